/* The subjects that each stream stores, in the replicated state. The patterns of two streams never
 * overlap, so a message belongs to at most one stream. */
#include <string.h>

#include "base/mem.h"
#include "consensus/state/internal.h"
#include "stream/subjects.h"

#define SUBJECTS_RECORD_KIND "stream_subjects" /* Tags of these settings in a backup manifest. */
#define RELAY_KIND           "stream_relay"

enum {
    NARROW_SUBJECTS_MAX = 2047, /* The limit without the feature wide_subjects. */
    /* For all longer lists together, because one Raft command restores them from a backup. */
    WIDE_SUBJECTS_TOTAL_MAX = 512 * 1024
};

bool myco_subjects_next(const char **cursor, struct myco_slice *pattern)
{
    /* A new stream is compared with all others, and strspn() is slow for such short strings. */
    const char *start = *cursor;
    while (*start == ' ') start++;
    const char *end = start;
    while (*end && *end != ' ') end++;
    *pattern = myco_bytes(start, (size_t)(end - start));
    *cursor = end;
    return pattern->size > 0;
}

static bool list_overlaps_subject(const char *list, struct myco_slice wanted)
{
    struct myco_slice pattern;
    while (myco_subjects_next(&list, &pattern))
        if (myco_subject_overlap(pattern, wanted)) return true;
    return false;
}

bool myco_subjects_overlap(const char *first, const char *second)
{
    struct myco_slice pattern;
    while (myco_subjects_next(&first, &pattern))
        if (list_overlaps_subject(second, pattern)) return true;
    return false;
}

void myco_command_set_subjects(struct myco_buf *out, const char *stream, const char *subjects)
{
    myco_buf_str(out, stream);
    myco_buf_str(out, subjects);
}

static bool overlaps_other_stream(const struct myco_state *state,
    const struct myco_septum_record *stream, struct myco_slice wanted)
{
    for (uint32_t i = 0; i < state->septum_count; i++) {
        const struct myco_septum_record *other = state->septa[i];
        if (other != stream && other->subjects && list_overlaps_subject(other->subjects, wanted))
            return true;
    }
    return false;
}

static size_t subjects_size_max(const struct myco_state *state)
{
    return myco_state_feature(state, MYCO_FEATURE_WIDE_SUBJECTS) ? MYCO_SUBJECTS_MAX
                                                                 : NARROW_SUBJECTS_MAX;
}

char *myco__read_stream_subjects(struct myco__apply_context *apply)
{
    return myco_read_strdup(&apply->in, subjects_size_max(apply->state));
}

int myco_state_check_subjects_size(
    const struct myco_state *state, const char *subjects, struct myco_err *err)
{
    if (strlen(subjects) > MYCO_SUBJECTS_MAX)
        return myco_err(err, MYCO_ETOOBIG, "the subjects of the stream exceed %d bytes in total",
            MYCO_SUBJECTS_MAX);
    if (strlen(subjects) > subjects_size_max(state))
        return myco_err(err, MYCO_EINVAL,
            "subjects of more than %d bytes in total need the feature wide_subjects: upgrade all "
            "nodes",
            NARROW_SUBJECTS_MAX);
    return 0;
}

static size_t wide_size(const char *subjects)
{
    return subjects && strlen(subjects) > NARROW_SUBJECTS_MAX ? strlen(subjects) : 0;
}

static bool exceeds_cluster_total(
    const struct myco_state *state, const struct myco_septum_record *stream, const char *subjects)
{
    size_t total = wide_size(subjects);
    for (uint32_t i = 0; total && i < state->septum_count; i++)
        if (state->septa[i] != stream) total += wide_size(state->septa[i]->subjects);
    return total > WIDE_SUBJECTS_TOTAL_MAX;
}

int myco_state_check_subjects(const struct myco_state *state,
    const struct myco_septum_record *stream, const char *subjects, struct myco_err *err)
{
    struct myco_slice pattern;
    int rc = myco_state_check_subjects_size(state, subjects, err);
    if (rc) return rc;
    if (exceeds_cluster_total(state, stream, subjects))
        return myco_err(err, MYCO_EINVAL,
            "the long subject lists of all streams exceed 512 KiB in total: use wildcards");
    for (const char *cursor = subjects; myco_subjects_next(&cursor, &pattern);) {
        if (myco_subject_check(pattern, true, err))
            return myco_err_wrap(
                err, myco_err_code(err), "a subject in the stream's list of subjects is malformed");
        if (myco_subject_is_long(pattern) && !myco_state_feature(state, MYCO_FEATURE_SUBJECT_INDEX))
            return myco_err(err, MYCO_EINVAL,
                "a subject of more than 255 bytes needs the feature subject_index: upgrade all "
                "nodes");
        if (overlaps_other_stream(state, stream, pattern))
            return myco_err(err, MYCO_EEXISTS,
                "another stream already stores some of these subjects: see pulse streams");
    }
    return 0;
}

static void replace_string_field(char **field, const char *text)
{
    myco_free(*field);
    *field = *text ? myco_strdup(text) : NULL;
}

static void read_string_field(struct myco_reader *in, char **field, size_t size_max)
{
    char *text = myco_read_strdup(in, size_max);
    if (!in->failed && field) replace_string_field(field, text);
    myco_free(text);
}

static int set_subjects(struct myco__apply_context *apply, const char *name, const char *subjects)
{
    struct myco_err err;
    char settings[MYCO_RELAY_SETTINGS_MAX + 1];
    bool has_settings =
        myco_read_left(&apply->in) && myco_state_feature(apply->state, MYCO_FEATURE_SUBJECT_INDEX);
    if (has_settings) myco_read_str(&apply->in, settings, sizeof settings);
    if (!myco_read_done(&apply->in)) return myco__reject(apply, MYCO_EINVAL, "malformed");
    struct myco_septum_record *septum = myco_state_septum_named(apply->state, name);
    if (!septum || !septum->options.stream)
        return myco__reject(apply, MYCO_ENOTFOUND, "no such stream");
    if (myco_state_check_subjects(apply->state, septum, subjects, &err))
        return myco__reject(apply, err.code, err.message);
    replace_string_field(&septum->subjects, subjects);
    if (has_settings) replace_string_field(&septum->relay_settings, settings);
    apply->result->value = septum->id;
    myco__notify_septum_changed(apply->state, septum);
    return 0;
}

int myco__apply_stream_subjects_command(struct myco__apply_context *apply)
{
    char name[MYCO_STATE_NAME_MAX + 1];
    myco_read_str(&apply->in, name, sizeof name);
    char *subjects = myco__read_stream_subjects(apply);
    int rc = set_subjects(apply, name, subjects);
    myco_free(subjects);
    return rc;
}

/* Snapshot section: for each septum in order, its subjects as a string. */

void myco__streams_save(const struct myco_state *state, struct myco_buf *out)
{
    for (uint32_t i = 0; i < state->septum_count; i++)
        myco_buf_str(out, state->septa[i]->subjects ? state->septa[i]->subjects : "");
}

void myco__streams_load(struct myco_state *state, struct myco_reader *in)
{
    for (uint32_t i = 0; i < state->septum_count && !in->failed; i++)
        read_string_field(in, &state->septa[i]->subjects, MYCO_SUBJECTS_MAX);
}

void myco__relay_settings_save(const struct myco_state *state, struct myco_buf *out)
{
    for (uint32_t i = 0; i < state->septum_count; i++)
        myco_buf_str(out, state->septa[i]->relay_settings ? state->septa[i]->relay_settings : "");
}

void myco__relay_settings_load(struct myco_state *state, struct myco_reader *in)
{
    for (uint32_t i = 0; i < state->septum_count && !in->failed; i++)
        read_string_field(in, &state->septa[i]->relay_settings, MYCO_RELAY_SETTINGS_MAX);
}

void myco__stream_subjects_save(const struct myco_state *state, struct myco_buf *out)
{
    for (uint32_t i = 0; i < state->septum_count; i++) {
        const struct myco_septum_record *septum = state->septa[i];
        const char *subjects = septum->subjects, *settings = septum->relay_settings;
        if (subjects)
            myco__write_pseudo_policy(out, SUBJECTS_RECORD_KIND, septum->name, myco_str(subjects));
        if (settings) myco__write_pseudo_policy(out, RELAY_KIND, septum->name, myco_str(settings));
    }
}

bool myco__streams_restore_from_backup(struct myco__apply_context *apply)
{
    struct myco_reader *in = &apply->in;
    struct myco_septum_record *septum;
    bool is_relay = myco__read_manifest_item(apply, RELAY_KIND, &septum);
    if (!is_relay && !myco__read_manifest_item(apply, SUBJECTS_RECORD_KIND, &septum)) return false;
    if (is_relay)
        read_string_field(in, septum ? &septum->relay_settings : NULL, MYCO_RELAY_SETTINGS_MAX);
    else
        read_string_field(in, septum ? &septum->subjects : NULL, MYCO_SUBJECTS_MAX);
    return true;
}
