/* Opens or creates a stream, and sets the subjects that it stores. One Raft command creates a
 * stream with its subjects, so that no stream is left behind if they are rejected. Until the
 * cluster feature `outbox` is active, only this node validates the subjects. */
#include <string.h>

#include "base/parse_units.h"
#include "core/client/client.h"
#include "core/common/event_log.h"
#include "core/stream/stream.h"

#define SUBJECTS_OPTION "subjects="

struct open_request {
    struct myco_core *core;
    char name[MYCO_STATE_NAME_MAX + 1];
    char *subjects; /* The subjects to store, or NULL to leave them unchanged. */
    unsigned timeout_ms;
    myco_result_cb cb;
    void *data;
};

/* Reports that opening a stream changed its subjects: an outdated program may be reverting them. */
static void report_subjects_replaced(
    struct myco_core *core, const struct myco_septum_record *stream, const char *subjects)
{
    if (!stream->subjects || strcmp(stream->subjects, subjects) == 0) return;
    struct event_builder event = event_builder(MYCO_EVENT_SEPTUM_DIFFERS, stream->name);
    event_add_text(&event, "differences", "subjects");
    event_log_emit(core->event_log, &event,
        "%s was opened with different subjects: '%.80s' replaces '%.80s'", stream->name, subjects,
        stream->subjects);
}

static void on_opened(const struct myco_result *result, void *data)
{
    struct open_request *request = data;
    struct myco_core *core = request->core;
    struct myco_err err = {0};
    const struct myco_septum_record *septum =
        result->status ? NULL : myco_state_visible_septum(core->state, result->version);
    if (result->status == MYCO_ENOTFOUND)
        myco_err(&err, MYCO_ENOTFOUND, "there is no stream %s", request->name);
    else if (septum && !septum->options.stream)
        myco_err(&err, MYCO_EEXISTS,
            "a septum with this name exists and is not a stream: choose another name");
    else if (septum && request->subjects)
        /* This sets `err` if it fails. */
        (void)myco_state_check_subjects(core->state, septum, request->subjects, &err);

    if (err.code) {
        core_call_back_with_error(err.code, err.message, request->cb, request->data);
    } else if (septum && request->subjects) {
        report_subjects_replaced(core, septum, request->subjects);
        core_stream_bind(
            core, septum->id, request->subjects, request->timeout_ms, request->cb, request->data);
    } else {
        MYCO_COMPLETE(request->cb, request->data, result);
    }
    myco_free(request->subjects);
    myco_free(request);
}

void core_stream_open(struct myco_core *core, const char *name, const char *spec,
    const char *subjects, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct open_request *request = myco_alloc(sizeof *request);
    *request =
        (struct open_request){.core = core, .timeout_ms = timeout_ms, .cb = cb, .data = data};
    myco_text_copy(request->name, sizeof request->name, name);
    if (subjects) request->subjects = myco_strdup(subjects);
    core_septum_open(core, name, spec, subjects ? subjects : "", timeout_ms, on_opened, request);
}

/* Returns a copy of the option `subjects`, and blanks it out in `spec`. Returns NULL if it is
 * missing or lacks its closing quote. The ordinary option parser cannot read it, because a subject
 * may contain commas and quotes. */
static char *extract_subjects(char *spec)
{
    char *option = strstr(spec, SUBJECTS_OPTION);
    if (!option || (option > spec && !strchr(" ,", option[-1]))) return NULL;
    char *value = option + strlen(SUBJECTS_OPTION), *end = value + strcspn(value, " ");
    if (*value == '"') {
        end = strchr(++value, '"');
        while (end && end[1] && end[1] != ' ') end = strchr(end + 1, '"');
        if (!end) return NULL;
    }
    char *subjects = myco_alloc((size_t)(end - value) + 1);
    memcpy(subjects, value, (size_t)(end - value));
    memset(option, ' ', (size_t)(end - option) + (*end == '"'));
    return subjects;
}

void myco_core_stream_open(struct myco_core *core, const char *name, const char *spec,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    char *other_options = spec ? myco_strdup(spec) : NULL;
    char *subjects = other_options ? extract_subjects(other_options) : NULL;
    core_stream_open(core, name, other_options, subjects, timeout_ms, cb, data);
    myco_free(subjects);
    myco_free(other_options);
}
