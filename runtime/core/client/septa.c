/* Creates, opens, deletes and alters septa through Raft commands. The local Raft log may lag, so an
 * unknown septum is looked up again after a no-op command has been applied. A newly created septum
 * is looked up too, because its command may have arrived inside a snapshot. A command that needs an
 * inactive cluster feature is retried, because features are activated soon after bootstrap. */
#include <string.h>

#include "base/hash.h"
#include "base/parse_units.h"
#include "consensus/state/policy_msgpack.h"
#include "core/client/client_internal.h"
#include "core/common/event_log.h"
#include "core/election/election.h"
#include "core/member/member.h"

#define ALTER_ATTEMPTS_MAX 8 /* Other nodes may change the options concurrently. */

#define INACTIVE_FEATURE_RETRY_MS      50
#define REPORTED_OPTION_MISMATCHES_MAX 256

struct septum_request {
    struct myco_core *core;
    struct myco_list link; /* core->client->septum_requests */
    struct myco_timer timer;
    uint64_t deadline_ms;
    char name[MYCO_STATE_NAME_MAX + 1];
    char *options_text;                 /* NULL if the septum must already exist. */
    char *subjects;                     /* A new stream's subjects, or NULL. */
    struct myco_septum_options options; /* `options_text` on top of the defaults. */
    bool is_delete, is_stream;          /* `is_stream`: the kind to delete. */
    uint64_t delete_id;                 /* The septum to delete, or 0 until it is found. */
    myco_result_cb cb;
    void *data;
};

/* An ID must be reported in the same step as its lookup. Otherwise the caller could create a handle
 * for a septum whose deletion or renaming it has already missed. */
static void finish_request(const struct myco_result *result, void *data)
{
    struct septum_request *request = data;
    myco_timer_stop(&request->timer);
    myco_list_remove(&request->link);
    MYCO_COMPLETE(request->cb, request->data, result);
    myco_free(request->options_text);
    myco_free(request->subjects);
    myco_free(request);
}

/* Reports that a septum was opened with options it does not have. Logs each difference once. */
static void report_option_mismatch(struct myco_core *core, const char *name, const char *text)
{
    struct myco_map *reported = &core->client->logged_option_mismatches;
    uint64_t key = myco_hash_str(text) ^ myco_hash_str(name);
    if (name[0] == '_' || myco_map_get(reported, key)) return;
    if (reported->count >= REPORTED_OPTION_MISMATCHES_MAX) myco_map_free(reported);
    myco_map_put(reported, key, core);
    struct event_builder event = event_builder(MYCO_EVENT_SEPTUM_DIFFERS, name);
    event_add_text(&event, "differences", text);
    event_log_emit(core->event_log, &event,
        "%s was opened with different options, which are ignored: its options remain %s", name,
        text);
}

/* Compares an existing septum's options with the requested ones. Weaker options are an error. */
static void compare_options(struct septum_request *request, const struct myco_septum_record *septum,
    struct myco_result *result, struct myco_err *err)
{
    struct myco_buf difference = {0};
    struct myco_septum_options existing_options = septum->options;
    /* After resharding, ignore the shard count: programs still pass the original one. */
    if (septum->reshard_count) existing_options.shard_count = request->options.shard_count;
    bool has_weaker_options = myco_septum_options_differ(
        &existing_options, &request->options, request->options_text, &difference);
    myco_buf_u8(&difference, 0);
    const char *text = difference.failed ? "different options" : (const char *)difference.data;
    if (has_weaker_options) {
        result->status =
            myco_err(err, MYCO_EEXISTS, "%s already exists with %s", request->name, text);
        result->message = err->message;
    } else if (*text) {
        report_option_mismatch(request->core, request->name, text);
    }
    myco_buf_free(&difference);
}

/* Validates the options for a new septum only: the defaults may not apply to an existing one. */
static int check_creation(const struct septum_request *request, struct myco_err *err)
{
    const struct myco_core *core = request->core;
    const struct myco_septum_options *options = &request->options;
    if (myco_septum_options_check(options, err)) return MYCO_EINVAL;
    if (options->object_level && !core_cluster_has_store(core))
        return myco_err(err, MYCO_EINVAL,
            "level=object requires an object store: start the nodes with --store");
    if (options->memory_max && !core_cluster_has_store(core))
        return myco_err(err, MYCO_EINVAL,
            "the stream option 'memory' requires an object store: start the nodes with --store");
    if (!request->subjects) return 0;
    return myco_state_check_subjects(core->state, NULL, request->subjects, err);
}

static void submit_command(void *data);

/* If the septum must not be deleted, fails the request and returns false. */
static bool check_deletable(struct septum_request *request, const struct myco_septum_record *septum)
{
    struct myco_err err = {0};
    if (request->name[0] == '_')
        myco_err(&err, MYCO_EINVAL, "%s is reserved for the cluster's internal use", request->name);
    else if (!septum)
        myco_err(&err, MYCO_ENOTFOUND, "there is no %s %s",
            request->is_stream ? "stream" : "septum", request->name);
    else if (septum->options.stream != request->is_stream)
        myco_err(&err, MYCO_EINVAL,
            request->is_stream ? "%s is a septum, not a stream: delete it as a septum"
                               : "%s is a stream, and must be deleted as a stream",
            request->name);
    else
        return true;
    struct myco_result error = {.status = err.code, .message = err.message};
    finish_request(&error, request);
    return false;
}

/* Continues a deletion: after catching up with Raft, finds the septum and submits the command. */
static void continue_septum_delete(struct septum_request *request, const struct myco_result *result)
{
    const struct myco_septum_record *septum =
        myco_state_septum_named(request->core->state, request->name);
    if (result->status || request->delete_id) {
        finish_request(result, request);
    } else if (check_deletable(request, septum)) {
        request->delete_id = septum->origin_id;
        submit_command(request);
    }
}

static void on_command_applied(const struct myco_result *result, void *data)
{
    struct septum_request *request = data;
    struct myco_result outcome = *result;
    struct myco_err err = {0};
    const struct myco_septum_record *septum =
        myco_state_septum_named(request->core->state, request->name);
    bool must_retry = result->status == MYCO_EVERSION ||
                      (request->options_text && result->status == MYCO_ECONFLICT);
    if (must_retry && myco_now_ms(request->core->env) < request->deadline_ms) {
        myco_timer_start(&request->timer, INACTIVE_FEATURE_RETRY_MS, 0);
        return;
    }
    if (request->is_delete) {
        continue_septum_delete(request, result);
        return;
    }
    if (septum && (!result->status || result->status == MYCO_EEXISTS)) {
        outcome = (struct myco_result){.message = "", .version = septum->origin_id};
        if (request->options_text) compare_options(request, septum, &outcome, &err);
    } else if (!result->status) {
        outcome.status = request->options_text ? check_creation(request, &err)
                                               : myco_err(&err, MYCO_ENOTFOUND,
                                                     "there is no septum %s", request->name);
        outcome.message = err.message;
        if (!outcome.status) { /* Retry: the septum, or what blocked it, was just deleted. */
            submit_command(request);
            return;
        }
    }
    finish_request(&outcome, request);
}

int core_sharding_evaluate(struct myco_core *core, const char *name,
    const struct myco_septum_options *options, struct myco_buf *table, struct myco_err *err)
{
    struct myco_buf policy_input = {0}, result = {0};
    msgpack_packer pack;
    if (!myco_state_sharding_policy(core->state, name, options)) return 0;
    myco_pack_init(&pack, &policy_input);
    msgpack_pack_map(&pack, 3);
    myco_pack_key_str(&pack, "septum", name);
    myco_pack_key_str(&pack, "kind", options->kind == MYCO_SEPTUM_DURABLE ? "durable" : "cache");
    myco_pack_key_u64(&pack, "hyphae", options->shard_count);
    int rc =
        myco_core_evaluate_policy(core, "sharding", myco_buf_as_slice(&policy_input), &result, err);
    if (!rc)
        rc = myco_sharding_compile(myco_buf_as_slice(&result), options->shard_count, table, err);
    myco_buf_free(&policy_input);
    myco_buf_free(&result);
    return rc ? myco_err_wrap(err, rc, "the sharding policy rejects the septum") : 0;
}

/* Encodes the command that creates a septum with policy-defined sharding, or fails the request. */
static bool write_sharded_create(
    struct septum_request *request, uint64_t policy_version, struct myco_buf *body)
{
    struct myco_buf table = {0};
    struct myco_err err = {0};
    int rc = core_sharding_evaluate(request->core, request->name, &request->options, &table, &err);
    if (rc) {
        core_fail_later(request->core, rc, err.message, finish_request, request);
    } else {
        myco_command_septum_create(body, request->name, &request->options);
        myco_command_append_sharding_table(body, policy_version, myco_buf_as_slice(&table));
    }
    myco_buf_free(&table);
    return rc == 0;
}

static void submit_command(void *data)
{
    struct septum_request *request = data;
    struct myco_core *core = request->core;
    struct myco_buf body = {0};
    uint8_t kind = MYCO_COMMAND_BARRIER;
    bool is_create = request->options_text &&
                     !myco_state_septum_named(core->state, request->name) &&
                     check_creation(request, NULL) == 0;
    const struct myco_policy_version *sharding =
        is_create ? myco_state_sharding_policy(core->state, request->name, &request->options)
                  : NULL;
    if (sharding) {
        kind = MYCO_COMMAND_SEPTUM_SHARDED;
        if (!write_sharded_create(request, sharding->version, &body)) return;
    } else if (request->delete_id) {
        kind = MYCO_COMMAND_SEPTUM_DELETE;
        myco_command_septum_delete(&body, request->delete_id);
    } else if (is_create && myco_septum_has_only_basic_options(&request->options)) {
        kind = MYCO_COMMAND_SEPTUM;
        myco_command_create_septum_legacy(&body, request->name, &request->options);
    } else if (is_create) {
        kind = MYCO_COMMAND_SEPTUM_MAKE;
        myco_command_septum_create(&body, request->name, &request->options);
        if (request->subjects && myco_state_feature(core->state, MYCO_FEATURE_OUTBOX))
            myco_buf_str(&body, request->subjects);
    }
    unsigned remaining_ms = core_timeout_until(core, request->deadline_ms);
    myco_core_submit(core, kind, &body, remaining_ms, on_command_applied, request);
}

/* Fails the septum requests that await a retry. The rest end when their Raft command does. */
void core_septa_close(struct myco_core *core)
{
    struct myco_result closed = {.status = MYCO_ECLOSED, .message = "the node is closing"};
    MYCO_LIST_EACH_OF (struct septum_request, request, &core->client->septum_requests, link)
        if (myco_timer_active(&request->timer)) finish_request(&closed, request);
}

static struct septum_request *new_request(
    struct myco_core *core, const char *name, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    struct septum_request *request = myco_alloc(sizeof *request);
    *request = (struct septum_request){.core = core, .cb = cb, .data = data};
    myco_list_append(&core->client->septum_requests, &request->link);
    myco_timer_init(&request->timer, core->env, submit_command, request);
    myco_text_copy(request->name, sizeof request->name, name);
    request->deadline_ms = myco_now_ms(core->env) + core_timeout_ms(core, timeout_ms);
    return request;
}

void core_septum_open(struct myco_core *core, const char *name, const char *spec,
    const char *subjects, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct myco_err err = {0};
    int rc = 0;
    struct septum_request *request = new_request(core, name, timeout_ms, cb, data);
    if (spec) {
        request->options_text = myco_strdup(spec);
        request->subjects = subjects ? myco_strdup(subjects) : NULL;
        rc = myco_septum_options_parse_unchecked(
            &request->options, subjects ? MYCO_STREAM_DEFAULTS : NULL, spec, &err);
        if (!rc && subjects && !request->options.stream)
            rc = myco_err(&err, MYCO_EINVAL, "a stream cannot have the option stream=no");
    }
    if (!rc && strlen(name) > MYCO_STATE_NAME_MAX)
        rc = myco_err(&err, spec ? MYCO_EINVAL : MYCO_ENOTFOUND,
            "a septum name must be 1 to 63 printable characters without spaces or '/'");
    if (rc)
        core_fail_later(core, rc, err.message, finish_request, request);
    else if (!spec && myco_state_septum_named(core->state, name)) /* It needs no command. */
        core_complete_later(core, &(struct myco_result){0}, on_command_applied, request);
    else
        submit_command(request);
}

void core_septum_delete(struct myco_core *core, const char *name, bool stream, unsigned timeout_ms,
    myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct septum_request *request = new_request(core, name, timeout_ms, cb, data);
    request->is_delete = true;
    request->is_stream = stream;
    submit_command(request);
}

void myco_core_septum_open(struct myco_core *core, const char *name, const char *spec,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    core_septum_open(core, name, spec, NULL, timeout_ms, cb, data);
}

/* A change of options, submitted as a compare-and-set on the options known here. After a conflict
 * it is retried on the new options, unless the caller requires a specific version. */

struct alter_request {
    struct myco_core *core;
    char name[MYCO_STATE_NAME_MAX + 1];
    uint64_t version;
    char *options_text;
    unsigned timeout_ms, attempts;
    myco_result_cb cb;
    void *data;
};

static void finish_alter(struct alter_request *alter, const struct myco_result *result)
{
    MYCO_COMPLETE(alter->cb, alter->data, result);
    myco_free(alter->options_text);
    myco_free(alter);
}

static void try_alter_septum(struct alter_request *alter);

static void on_altered(const struct myco_result *result, void *data)
{
    struct alter_request *alter = data;
    if (result->status == MYCO_ECONFLICT && alter->attempts < ALTER_ATTEMPTS_MAX)
        try_alter_septum(alter);
    else
        finish_alter(alter, result);
}

static void on_cluster_state_synced(const struct myco_result *result, void *data)
{
    struct alter_request *alter = data;
    if (result->status)
        finish_alter(alter, result);
    else
        try_alter_septum(alter);
}

static int compute_altered_options(const struct alter_request *alter,
    const struct myco_septum_record *septum, struct myco_septum_options *options,
    struct myco_err *err)
{
    if (!septum) return myco_err(err, MYCO_ENOTFOUND, "there is no septum %s", alter->name);
    if (alter->version != MYCO_CORE_ANY_VERSION && alter->version != septum->options_version)
        return myco_err(err, MYCO_ECONFLICT,
            "the options of %s were changed concurrently: read them again and retry", alter->name);
    *options = septum->options;
    int rc = myco_septum_options_alter(options, alter->options_text, err);
    if (rc) return rc;
    if (alter->name[0] == '_' && options->idle_ms && !septum->options.idle_ms)
        return myco_err(err, MYCO_EINVAL,
            "the option idle would delete internal data, such as jobs, from %s", alter->name);
    if (!options->memory_max || core_cluster_has_store(alter->core)) return 0;
    return myco_err(err, MYCO_EINVAL,
        "the stream option 'memory' requires an object store: start the nodes with --store");
}

static void try_alter_septum(struct alter_request *alter)
{
    struct myco_core *core = alter->core;
    const struct myco_septum_record *septum = myco_state_septum_named(core->state, alter->name);
    struct myco_septum_options options = {0};
    struct myco_err err = {0};
    alter->attempts++;
    if (compute_altered_options(alter, septum, &options, &err) || !septum) {
        finish_alter(alter, &(struct myco_result){.status = err.code, .message = err.message});
        return;
    }
    struct myco_buf body = {0};
    myco_command_septum_alter(&body, alter->name, septum->options_version, &options);
    myco_core_submit(core, MYCO_COMMAND_SEPTUM_ALTER, &body, alter->timeout_ms, on_altered, alter);
}

void myco_core_septum_alter(struct myco_core *core, const char *name, uint64_t version,
    const char *spec, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct alter_request *alter = myco_alloc(sizeof *alter);
    *alter = (struct alter_request){.core = core,
        .version = version,
        .options_text = myco_strdup(spec),
        .timeout_ms = timeout_ms,
        .cb = cb,
        .data = data};
    bool is_too_long = !myco_text_copy(alter->name, sizeof alter->name, name);
    if (version == MYCO_CORE_ANY_VERSION || is_too_long) { /* The lookup rejects such a name. */
        myco_core_septum_open(core, name, NULL, timeout_ms, on_cluster_state_synced, alter);
        return;
    }
    /* Catch up with the Raft log first: the caller may have seen a newer version elsewhere. */
    myco_core_catch_up(core, timeout_ms, on_cluster_state_synced, alter);
}
