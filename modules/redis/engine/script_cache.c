/* Caches scripts and functions, and fetches misses from the septa that store them. */
#include "redis/engine/script_cache.h"

#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/sha1.h"
#include "platform/text.h"

/* These must match modules/redis/script_storage.lua. */
#define SCRIPTS_SEPTUM         "_redis-scripts"
#define SCRIPTS_SEPTUM_OPTIONS "kind=cache hyphae=1 size=64MiB eviction=lru"
#define FUNCTIONS_SEPTUM       "_redis-functions"
#define FUNCTIONS_SEPTUM_SPEC  "kind=durable hyphae=1"
#define LIBRARIES_KEY          "libraries"

#define CACHED_SCRIPTS_MAX 4096 /* The oldest are evicted, and fetched again when needed. */
#define CACHE_SIZE_MAX     (16u * 1024 * 1024)
#define CACHE_REQUESTS_MAX 1024
#define REQUEST_TIMEOUT_MS 2000
#define NOT_FOUND_VALID_MS 1000 /* how long a retried command may trust a cached "not found" */
/* A script in use is re-stored this often, to avoid eviction. */
#define STORE_SCRIPT_AGAIN_AFTER_MS 60000
/* Cached functions expire, as a node that changes one may crash before telling the primaries. At
 * the first age they are refreshed in the background; at the second, calls wait for that. */
#define FUNCTIONS_REFRESH_MS     1000
#define FUNCTIONS_STALE_AFTER_MS 10000

void redis_script_sha(struct myco_slice source, char sha[REDIS_SHA_SIZE + 1])
{
    uint8_t digest[MYCO_SHA1_SIZE];
    myco_sha1(source, digest);
    for (size_t i = 0; i < REDIS_SHA_SIZE; i++)
        sha[i] = "0123456789abcdef"[i % 2 ? digest[i / 2] % 16 : digest[i / 2] / 16];
    sha[REDIS_SHA_SIZE] = 0;
}

static uint64_t hash_sha(const char *sha)
{
    return myco_hash(sha, REDIS_SHA_SIZE);
}

static struct redis_script *find_cached(const struct redis_instance *instance, const char *sha)
{
    struct redis_script *script = myco_map_get(&instance->scripts_by_sha, hash_sha(sha));
    return script && strcmp(script->sha, sha) == 0 ? script : NULL;
}

void redis_cache_sha(
    const struct redis_instance *instance, struct myco_slice source, char sha[REDIS_SHA_SIZE + 1])
{
    const struct redis_script *script =
        myco_map_get(&instance->by_source, myco_hash(source.data, source.size));
    if (script && script->source.size == source.size &&
        memcmp(script->source.data, source.data, source.size) == 0)
        memcpy(sha, script->sha, sizeof script->sha);
    else
        redis_script_sha(source, sha);
}

static void clear_source(struct redis_instance *instance, struct redis_script *script)
{
    if (script->source.size)
        myco_map_del(&instance->by_source, myco_hash(script->source.data, script->source.size));
    redis_forget_compiled(instance, &script->compiled);
    instance->cached_script_bytes -= script->source.size;
    myco_buf_free(&script->source);
    script->has_source = false;
}

void redis_cache_drop_script(struct redis_instance *instance, struct redis_script *script)
{
    myco_map_del(&instance->scripts_by_sha, hash_sha(script->sha));
    clear_source(instance, script);
    myco_free(script);
}

static void evict_oldest(struct redis_instance *instance, const struct redis_script *protected)
{
    MYCO_MAP_EACH (struct redis_script, script, &instance->scripts_by_sha) {
        if (instance->scripts_by_sha.count <= CACHED_SCRIPTS_MAX &&
            instance->cached_script_bytes <= CACHE_SIZE_MAX)
            return;
        if (script != protected) redis_cache_drop_script(instance, script);
    }
}

static struct redis_script *find_or_add_script(struct redis_instance *instance, const char *sha)
{
    struct redis_script *script = myco_map_get(&instance->scripts_by_sha, hash_sha(sha));
    if (script && strcmp(script->sha, sha) == 0) return script;
    if (script) redis_cache_drop_script(instance, script);
    script = myco_alloc(sizeof *script);
    memcpy(script->sha, sha, REDIS_SHA_SIZE);
    myco_map_put(&instance->scripts_by_sha, hash_sha(sha), script);
    evict_oldest(instance, script);
    return script;
}

/* Stores a script's source, unless it already has one. Returns false if memory runs out. */
static bool set_source(
    struct redis_instance *instance, struct redis_script *script, struct myco_slice source)
{
    if (script->has_source) return true;
    myco_buf_clear(&script->source);
    myco_buf_bytes(&script->source, source.data, source.size);
    script->has_source = !script->source.failed;
    if (script->has_source && source.size)
        myco_map_put(&instance->by_source, myco_hash(source.data, source.size), script);
    script->sync_state.cache_generation = 0;
    instance->cached_script_bytes += script->source.size;
    evict_oldest(instance, script);
    return script->has_source;
}

static void drop_libraries(struct redis_instance *instance)
{
    struct redis_library *libraries = (void *)instance->libraries.data;
    struct redis_function *functions = (void *)instance->functions.data;
    for (size_t i = 0; i < instance->libraries.size / sizeof *libraries; i++)
        redis_forget_compiled(instance, &libraries[i].compiled);
    for (size_t i = 0; i < instance->functions.size / sizeof *functions; i++)
        myco_free(functions[i].name);
    myco_buf_free(&instance->libraries);
    myco_buf_free(&instance->functions);
    myco_buf_free(&instance->library_data);
    instance->library_version = 0;
}

static int compare_names(const void *a, const void *b)
{
    return myco_strcasecmp(
        ((const struct redis_function *)a)->name, ((const struct redis_function *)b)->name);
}

static void cache_functions(struct redis_instance *instance, struct myco_slice list, size_t library)
{
    struct myco_reader in = myco_reader(list.data, list.size);
    while (myco_read_left(&in) && !in.failed) {
        struct redis_function function = {.name = myco_read_strdup(&in, list.size)};
        function.flags = myco_read_u8(&in);
        function.library_index = library;
        myco_read_u8(&in);
        myco_read_slice(&in);
        if (!in.failed) myco_buf_bytes(&instance->functions, &function, sizeof function);
        if (in.failed || instance->functions.failed) myco_free(function.name);
    }
}

/* Replaces the cached Redis function libraries with fetched ones. False if memory runs out. */
static bool load_libraries(struct redis_instance *instance, const struct myco_result *result)
{
    if (result->version == instance->library_version) return true;
    drop_libraries(instance);
    myco_buf_bytes(&instance->library_data, result->value.data, result->value.size);
    struct myco_reader in = myco_reader(instance->library_data.data, instance->library_data.size);
    for (size_t i = 0; myco_read_left(&in) && !in.failed; i++) {
        myco_read_slice(&in);
        struct redis_library library = {.code = myco_read_slice(&in)};
        myco_buf_bytes(&instance->libraries, &library, sizeof library);
        cache_functions(instance, myco_read_slice(&in), i);
    }
    size_t function_count = instance->functions.size / sizeof(struct redis_function);
    if (function_count)
        qsort(
            instance->functions.data, function_count, sizeof(struct redis_function), compare_names);
    bool ok = !instance->library_data.failed && !instance->libraries.failed &&
              !instance->functions.failed;
    if (!ok) drop_libraries(instance);
    if (ok) instance->library_version = result->version;
    return ok;
}

/* ── Reads and writes of the two septa, which start after the run that needs them ── */

enum request_kind { GET_SCRIPT, PUT_SCRIPT, GET_LIBRARIES };

struct script_store_request {
    struct myco_list link;
    struct redis_instance *instance;
    enum request_kind kind;
    char sha[REDIS_SHA_SIZE + 1];
    uint64_t generation;
};

static void send_store_requests(void *data);

/* Returns whether a status needs no retry. ENOSPC needs none: an unstored script still runs. */
static bool is_final_status(int status)
{
    return !status || status == MYCO_ENOTFOUND || status == MYCO_ETOOBIG || status == MYCO_ENOSPC;
}

/* Updates a cached script from a request's result. Returns false if the request must be retried. */
static bool apply_script_result(struct redis_instance *instance, struct redis_script *script,
    enum request_kind kind, const struct myco_result *result)
{
    char sha[REDIS_SHA_SIZE + 1] = "";
    int status = result->status;
    if (!is_final_status(status)) return false;
    if (kind == PUT_SCRIPT) return true;
    if (!status) redis_script_sha(result->value, sha);
    script->last_noscript_iteration = 0;
    if (strcmp(sha, script->sha) == 0) return set_source(instance, script, result->value);
    clear_source(instance, script);
    return true;
}

/* Completes a request. After a transient failure, the next run that needs the entry retries. */
static void on_request_done(const struct myco_result *result, void *data)
{
    static const struct myco_result no_libraries = {.message = ""};
    struct script_store_request *request = data;
    struct redis_instance *instance = request->instance;
    struct redis_script *script =
        request->kind == GET_LIBRARIES ? NULL : find_cached(instance, request->sha);
    struct redis_sync_state *sync = script ? &script->sync_state : NULL;
    bool is_resolved = script && apply_script_result(instance, script, request->kind, result);
    if (request->kind == GET_LIBRARIES) {
        sync = &instance->library_sync;
        is_resolved = is_final_status(result->status) &&
                      load_libraries(instance, result->status ? &no_libraries : result);
    }
    if (sync) sync->in_flight = false;
    if (is_resolved) {
        *sync =
            (struct redis_sync_state){request->generation, myco_now_ms(instance->host.env), false};
        instance->has_store_response = true;
        if (!instance->is_closing)
            myco_defer(
                instance->host.env, &instance->deferred_dispatch, send_store_requests, instance);
    }
    instance->request_count--;
    myco_free(request);
}

static void on_septum_open(const struct myco_result *result, void *data)
{
    static const struct myco_result unavailable = {.status = MYCO_EUNAVAILABLE, .message = ""};
    struct script_store_request *request = data;
    struct redis_instance *instance = request->instance;
    const struct redis_script *script =
        request->kind == PUT_SCRIPT ? find_cached(instance, request->sha) : NULL;
    struct myco_slice key = myco_str(request->kind == GET_LIBRARIES ? LIBRARIES_KEY : request->sha);
    if (result->status && !instance->is_closing)
        MYCO_WARN(instance->host.env->log, "redis",
            "cannot create the septum that stores Redis scripts", "why=%s", result->message);
    if (result->status || instance->is_closing || (request->kind == PUT_SCRIPT && !script))
        on_request_done(result->status ? result : &unavailable, request);
    else if (script)
        redis_core.put(instance->host.core, result->version, key,
            myco_buf_as_slice(&script->source),
            &(struct myco_put_options){.timeout_ms = REQUEST_TIMEOUT_MS}, on_request_done, request);
    else
        redis_core.get(instance->host.core, result->version, key, REQUEST_TIMEOUT_MS,
            on_request_done, request);
}

static void send_store_requests(void *data)
{
    struct redis_instance *instance = data;
    while (!myco_list_empty(&instance->store_requests)) {
        struct script_store_request *request =
            MYCO_CONTAINER(instance->store_requests.next, struct script_store_request, link);
        bool is_script = request->kind != GET_LIBRARIES;
        const char *name = is_script ? SCRIPTS_SEPTUM : FUNCTIONS_SEPTUM;
        const char *spec = is_script ? SCRIPTS_SEPTUM_OPTIONS : FUNCTIONS_SEPTUM_SPEC;
        if (myco_state_septum_named(instance->host.state, name)) spec = NULL;
        myco_list_remove(&request->link);
        redis_core.open_septum(
            instance->host.core, name, spec, REQUEST_TIMEOUT_MS, on_septum_open, request);
    }
    bool has_response = instance->has_store_response;
    instance->has_store_response = false;
    if (has_response) redis_core.retry_operations(instance->host.core);
}

static void queue_request(struct redis_instance *instance, enum request_kind kind, const char *sha,
    struct redis_sync_state *sync)
{
    if (sync->in_flight || instance->request_count == CACHE_REQUESTS_MAX || instance->is_closing)
        return;
    struct script_store_request *request = myco_alloc(sizeof *request);
    *request = (struct script_store_request){
        .instance = instance, .kind = kind, .generation = instance->cache_generation};
    if (sha) memcpy(request->sha, sha, REDIS_SHA_SIZE);
    sync->in_flight = true;
    instance->request_count++;
    myco_list_append(&instance->store_requests, &request->link);
    myco_defer(instance->host.env, &instance->deferred_dispatch, send_store_requests, instance);
}

/* Returns the script engine's state. Invalidates its script cache if the primary has changed. */
static struct redis_instance *instance_with_valid_cache(const struct redis_run *run)
{
    struct redis_instance *instance = run->instance;
    uint64_t epoch = myco_shard_last_epoch(run->shard.shard);
    uint64_t *known_epoch = myco_map_get(&instance->primary_epochs, run->shard.septum);
    if (!known_epoch)
        myco_map_put(&instance->primary_epochs, run->shard.septum,
            known_epoch = myco_alloc(sizeof *known_epoch));
    if (*known_epoch != epoch) instance->cache_generation++;
    *known_epoch = epoch;
    return instance;
}

/* Returns the time since an entry was synchronised, or UINT64_MAX if it was invalidated. */
static uint64_t age_ms(const struct redis_instance *instance, const struct redis_sync_state *sync)
{
    if (sync->cache_generation != instance->cache_generation) return UINT64_MAX;
    return myco_now_ms(instance->host.env) - sync->last_sync_ms;
}

struct redis_script *redis_cache_add_script(
    struct redis_run *run, const char *sha, struct myco_slice source)
{
    struct redis_instance *instance = instance_with_valid_cache(run);
    struct redis_script *script = find_or_add_script(instance, sha);
    if (set_source(instance, script, source)) return script;
    run->status = MYCO_ENOMEM;
    return NULL;
}

bool redis_ensure_script_stored(struct redis_run *run, struct redis_script *script)
{
    struct redis_instance *instance = run->instance;
    uint64_t sync_age_ms = age_ms(instance, &script->sync_state);
    if (sync_age_ms > STORE_SCRIPT_AGAIN_AFTER_MS)
        queue_request(instance, PUT_SCRIPT, script->sha, &script->sync_state);
    if (sync_age_ms == UINT64_MAX) redis_postpone_run(run);
    return sync_age_ms != UINT64_MAX;
}

/* Returns whether a fetch's result "script not found" still applies. It does only for the requests
 * that waited for it (their clients load the script next), and a transaction postponed again. */
static bool is_known_missing(struct redis_instance *instance, struct redis_script *script)
{
    uint64_t missed_at = script->last_noscript_iteration,
             iteration = redis_loop_iteration_number(instance);
    bool is_valid =
        age_ms(instance, &script->sync_state) < NOT_FOUND_VALID_MS &&
        (!missed_at || missed_at == iteration || missed_at == instance->postponed_iteration);
    if (is_valid) script->last_noscript_iteration = iteration;
    return is_valid;
}

struct redis_script *redis_cache_find_script(struct redis_run *run, const char *sha)
{
    struct redis_instance *instance = instance_with_valid_cache(run);
    struct redis_script *script = find_or_add_script(instance, sha);
    if (script->has_source && age_ms(instance, &script->sync_state) != UINT64_MAX) return script;
    if (!script->has_source && is_known_missing(instance, script)) return NULL;
    queue_request(instance, GET_SCRIPT, sha, &script->sync_state);
    redis_postpone_run(run);
    return NULL;
}

const struct redis_function *redis_cache_find_function(
    struct redis_run *run, struct myco_slice name)
{
    struct redis_instance *instance = instance_with_valid_cache(run);
    uint64_t sync_age_ms = age_ms(instance, &instance->library_sync);
    size_t function_count = instance->functions.size / sizeof(struct redis_function);
    if (sync_age_ms > FUNCTIONS_REFRESH_MS)
        queue_request(instance, GET_LIBRARIES, NULL, &instance->library_sync);
    if (sync_age_ms > FUNCTIONS_STALE_AFTER_MS) redis_postpone_run(run);
    if (sync_age_ms > FUNCTIONS_STALE_AFTER_MS || !function_count || !name.size ||
        memchr(name.data, 0, name.size))
        return NULL;
    struct redis_function probe = {.name = redis_alloc(run, name.size + 1)};
    if (!probe.name) return NULL;
    memcpy(probe.name, name.data, name.size);
    probe.name[name.size] = 0;
    return bsearch(&probe, instance->functions.data, function_count, sizeof probe, compare_names);
}

void redis_do_doubt(struct redis_call *call)
{
    call->run->instance->cache_generation++;
    myco_resp_text(call->out, "OK");
}

void redis_script_cache_free(struct redis_instance *instance)
{
    drop_libraries(instance);
    MYCO_MAP_EACH (struct redis_script, script, &instance->scripts_by_sha)
        redis_cache_drop_script(instance, script);
    MYCO_MAP_EACH (uint64_t, epoch, &instance->primary_epochs) myco_free(epoch);
    MYCO_LIST_EACH (link, &instance->store_requests)
        myco_free(MYCO_CONTAINER(link, struct script_store_request, link));
    myco_map_free(&instance->scripts_by_sha);
    myco_map_free(&instance->by_source);
    myco_map_free(&instance->primary_epochs);
}
