/* Creates a node from its options, opens it on its own event-loop thread or on the host's loop, and
 * closes and frees it. component_lifecycle.c opens and closes its components. */
#include <stdlib.h>
#include <string.h>

#include "base/descriptors.h"
#include "base/parse_units.h"
#include "bridge/dependencies.h"
#include "consensus/state/feature_hold.h"
#include "core/client/direct_calls.h"
#include "node/call.h"
#include "node/password_checks.h"
#include "node/seed_addresses.h"
#include "node/shutdown_watchdog.h"
#include "node/testing/hooks.h"
#include "node/token_enrolment.h"
#include "platform/descriptors.h"
#include "platform/library.h"
#include "platform/race_detector.h"
#include "platform/sigpipe.h"

unsigned node_fork_count;

static void on_fork(void)
{
    node_fork_count++;
}

/* A child must also know of a fork that preceded the first node: see create_node(). */
static __attribute__((constructor(102))) void register_fork_handler(void)
{
    myco_os_handle_forks(on_fork);
}

static void free_septum_handles(struct myco_septum *septum)
{
    for (struct myco_septum *next; septum; septum = next) {
        next = septum->next;
        myco_free(septum);
    }
}

void myco_unref(struct myco *node)
{
    if (!node || !MYCO_DROP_REFERENCE(&node->refcount)) return;
    MYCO_DEFER_CANCEL();
    char *owned_strings[] = {node->name, node->cluster, node->listen, node->advertise, node->admin,
        node->join, node->data, node->store, node->labels, node->tls, node->key, node->store_key,
        node->lua_path, node->config, node->absolute_data_dir, node->rejoin_dir};
    for (size_t i = 0; i < sizeof owned_strings / sizeof *owned_strings; i++)
        myco_free(owned_strings[i]);
    node_join_free(node);
    for (struct node_host_function *function = node->functions, *next; function; function = next) {
        next = function->next;
        myco_free(function);
    }
    free_septum_handles(node->septa);
    free_septum_handles(node->deleted_septa);
    node_handles_free(node);
    node_enrolment_free(node->enrolment);
    node_logins_free(node);
    node_failures_free(&node->failures);
    myco_policies_free(node->policies);
    core_reads_free(node->reads);
    myco_call_pool_free(node->call_pool);
    myco_log_ring_close(&node->recent_log);
    if (node->queued_log) node_handle_unref(node->queued_log);
    myco__queue_unref(node->opening_queue);
    myco_mutex_destroy(&node->mutex);
    node_publish_queue_free(&node->publish_queue);
    myco_cond_destroy(&node->state_changed);
    node_test_release(node);
    myco_free(node);
}

void myco_ref(struct myco *node)
{
    __atomic_add_fetch(&node->refcount, 1, __ATOMIC_RELAXED);
}

static void on_wakeup_closed(void *arg)
{
    struct myco *node = arg;
    node_run_posted_tasks(node, true);
    if (node->has_own_thread) return; /* The thread exits, and myco_close() frees the node. */
    void (*closed)(void *) = node->closed_cb;
    void *data = node->closed_data;
    node_mark_released(node);
    myco_unref(node);
    if (closed) closed(data);
}

void node_on_components_closed(void *data)
{
    struct myco *node = data;
    /* If background work is still running, it calls this function again when it ends. */
    if (node_password_hashing_drain(node, node_on_components_closed)) return;
    __atomic_store_n(&node->is_shut_down, true, __ATOMIC_SEQ_CST);
    while (__atomic_load_n(&node->posting_thread_count, __ATOMIC_SEQ_CST)) myco_thread_yield();
    myco_wakeup_close(&node->wakeup, on_wakeup_closed);
}

static void signal_startup_result(struct myco *node, bool ok)
{
    myco_mutex_lock(&node->mutex);
    node->started = true;
    node->has_start_failed = !ok;
    myco_cond_broadcast(&node->state_changed);
    myco_mutex_unlock(&node->mutex);
}

static int start_node(struct myco *node, struct myco_err *err)
{
    int rc = myco_wakeup_open(&node->wakeup, node->loop, node_on_loop_wakeup, node, err);
    node->is_wakeup_open = rc == 0;
    if (rc == 0) rc = node_components_open(node, err);
    bool is_system_error = rc == MYCO_EUNAVAILABLE || rc == MYCO_EIO;
    return is_system_error && myco_descriptors_check_free(err) ? MYCO_EMFILE : rc;
}

static void run_loop(struct myco *node)
{
    int rc = myco_loop_open(node->loop, &node->start_error);
    if (rc) {
        signal_startup_result(node, false);
        return;
    }
    rc = start_node(node, &node->start_error);
    if (rc) {
        __atomic_store_n(&node->is_closing, true, __ATOMIC_SEQ_CST);
        if (node->is_wakeup_open) node_components_close(node);
    } else {
        signal_startup_result(node, true);
    }
    uv_run(node->loop, UV_RUN_DEFAULT);
    rc = uv_loop_close(node->loop);
    if (rc)
        MYCO_ERROR(&node->log, "hypha", "cannot close the event loop", "error=%s", uv_strerror(rc));
    if (node->start_error.code) signal_startup_result(node, false);
}

/* While Python exits, it ends each thread that calls back into it. */
static bool is_python_exiting(void)
{
    void *function = myco_os_global_symbol("Py_IsFinalizing");
    if (!function) function = myco_os_global_symbol("_Py_IsFinalizing"); /* before Python 3.13 */
    return function && ((int (*)(void))function)();
}

/* Aborts if a callback ends the loop's thread, as all calls to the node would then hang. If the
 * process is exiting anyway, later calls fail instead, and the node is never freed. */
static void on_thread_exit(void *data)
{
    struct myco *node = data;
    if (is_python_exiting()) {
        myco_ref(node);
        __atomic_store_n(&node->is_closing, true, __ATOMIC_SEQ_CST);
        __atomic_store_n(&node->is_shut_down, true, __ATOMIC_SEQ_CST);
        return;
    }
    fprintf(stderr,
        "mycorrizal: a callback of node %s called pthread_exit(): callbacks must return\n",
        node->name);
    abort();
}

static void *run_thread(void *data)
{
    MYCO_DEFER_CANCEL();
    struct myco *node = data;
    node->thread = myco_thread_self();
    MYCO_CLEANUP_PUSH(on_thread_exit, node);
    run_loop(node);
    MYCO_CLEANUP_POP();
    __atomic_store_n(&node->has_thread_ended, true, __ATOMIC_RELEASE);
    return NULL;
}

static char *strdup_nonempty(const char *text)
{
    return text && *text ? myco_strdup(text) : NULL;
}

static int parse_feature_hold(const char *text, uint64_t *hold_ms, struct myco_err *err)
{
    if (!text || !*text) return 0;
    if (strcmp(text, "manual") == 0)
        *hold_ms = MYCO_HOLD_MANUAL_MS;
    else if (myco_parse_duration(text, hold_ms, NULL))
        return myco_err(err, MYCO_EINVAL,
            "invalid feature_hold '%.40s': use a duration such as '24h' or '0s', or 'manual'",
            text);
    if (!*hold_ms) *hold_ms = MYCO_HOLD_IMMEDIATE_MS;
    return 0;
}

/* The handle is not tied to the node, because log lines may be delivered after that is freed. */
static void redirect_log_to_queue(struct myco *node, struct myco_callback_queue *queue)
{
    if (!queue || !node->options.log) return;
    node->host_log.sink = node_forward_log;
    node->host_log.data = node->queued_log = myco_alloc(sizeof *node->queued_log);
    *node->queued_log = (struct node_handle){.cb.log = node->options.log,
        .data = node->options.log_data,
        .refcount = 1,
        .queue = myco__queue_ref(queue)};
}

static struct myco *create_node(const struct myco_options *user_options, struct myco_err *err)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    char host[UV_MAXHOSTNAMESIZE] = "node";
    size_t host_size = sizeof host;
    if (user_options && (user_options->size == 0 || user_options->size > sizeof options)) {
        myco_err(err, MYCO_EINVAL,
            "options.size is %zu, which is invalid: initialise with MYCO_OPTIONS_INIT",
            user_options->size);
        return NULL;
    }
    if (user_options) memcpy(&options, user_options, user_options->size);
    if (myco_descriptors_ensure_standard(err)) return NULL;
    if (myco_dependencies_check(!options.no_lua, err)) return NULL;
    if (node_fork_count > 0 && options.tls && *options.tls &&
        myco_net_check_tls_after_fork(options.tls, err))
        return NULL;
    struct myco *node = myco_alloc(sizeof *node);
    node->fork_count_at_open = node_fork_count;
    node->refcount = 1;
    uv_os_gethostname(host, &host_size);
    node->options = options;
    node->name = myco_strdup(options.name && *options.name ? options.name : host);
    node->cluster = myco_strdup(options.cluster && *options.cluster ? options.cluster : "default");
    node->listen = myco_strdup(options.listen && *options.listen ? options.listen : "127.0.0.1:0");
    node->advertise = strdup_nonempty(options.advertise);
    node->admin = strdup_nonempty(options.admin);
    node->join = strdup_nonempty(options.join);
    node->store = strdup_nonempty(options.store);
    node->labels = strdup_nonempty(options.labels);
    node->tls = strdup_nonempty(options.tls);
    node->key = strdup_nonempty(options.key);
    node->store_key = strdup_nonempty(options.store_key);
    node->lua_path = strdup_nonempty(options.lua_path);
    node->config = strdup_nonempty(options.config);
    node->data = strdup_nonempty(options.data);
    if (!node->data && !options.client) {
        char directory[MYCO_NAME_SIZE_MAX + 64];
        snprintf(directory, sizeof directory, "%.63s.myco", node->name);
        node->data = myco_strdup(directory);
    }
    if (!options.expect && !node->join && !options.client) node->options.expect = 1;
    node->host_log = (struct myco_log){.level = options.log ? options.log_level : MYCO_LOG_OFF,
        .sink = options.log,
        .data = options.log_data};
    struct myco_callback_queue *queue = node_thread_queue(node);
    node_queue_add_node(queue, node);
    redirect_log_to_queue(node, queue);
    myco_log_ring_init(&node->recent_log, &node->host_log);
    node->log = (struct myco_log){
        .level = node->host_log.level < MYCO_LOG_INFO ? node->host_log.level : MYCO_LOG_INFO,
        .sink = myco_log_ring_sink,
        .data = &node->recent_log};
    myco_text_copy(node->log.name, sizeof node->log.name, node->name);
    myco_cond_init(&node->state_changed);
    myco_mutex_init(&node->mutex);
    node_publish_queue_init(&node->publish_queue);
    node->call_pool = myco_call_pool_new(&node->metrics);
    node_failures_init(&node->failures);
    myco_list_init(&node->handles);
    if (strlen(node->name) > MYCO_NAME_SIZE_MAX || !myco__state_name_is_valid(node->name)) {
        myco_err(err, MYCO_EINVAL,
            "node name '%.80s' must be 1 to 63 printable characters without spaces, '/' or '\"'",
            node->name);
    } else if (strlen(node->cluster) > MYCO_NAME_SIZE_MAX) {
        myco_err(err, MYCO_EINVAL, "option cluster: the name is longer than 63 characters");
    } else if (node->labels && strlen(node->labels) > MYCO_LABELS_SIZE_MAX) {
        myco_err(err, MYCO_EINVAL, "option labels: the list is longer than 255 characters");
    } else if (options.client && (node->data || options.expect || node->admin || node->config)) {
        myco_err(err, MYCO_EINVAL,
            "option client: a client node stores nothing and founds no cluster, so remove the "
            "options data, expect, admin and config");
    } else if (node_queue_admit(options.log ? queue : NULL, true, err) == 0 &&
               parse_feature_hold(options.feature_hold, &node->feature_hold_ms, err) == 0 &&
               node_tls_mode_parse(node, options.tls_mode, &node->security.mode, err) == 0) {
        return node;
    }
    myco_unref(node);
    return NULL;
}

static int open_node(struct myco **node_out, const struct myco_options *options, bool is_standalone,
    struct node_test *test, struct myco_err *err)
{
    MYCO_DEFER_CANCEL();
    struct myco_err local_err = {0};
    struct myco *node = create_node(options, err ? err : &local_err);
    if (!node) return myco_err_code(err ? err : &local_err);
    node->has_own_thread = true;
    node->is_standalone = is_standalone;
    node_test_attach(node, test);
    node->loop = &node->own_loop;
    myco_thread thread;
    int rc = myco_thread_start(&thread, run_thread, node);
    if (rc) {
        myco_unref(node);
        return myco_err_sys(err, rc, "cannot start the event-loop thread");
    }
    myco_mutex_lock(&node->mutex);
    while (!node->started) myco_cond_wait(&node->state_changed, &node->mutex);
    bool ok = !node->has_start_failed;
    myco_mutex_unlock(&node->mutex);
    if (ok) {
        *node_out = node;
        return 0;
    }
    myco_thread_join(thread);
    if (err) *err = node->start_error;
    rc = myco_err_code(&node->start_error);
    myco_unref(node);
    return rc;
}

int myco_open(struct myco **node_out, const struct myco_options *options, struct myco_err *err)
{
    return open_node(node_out, options, false, NULL, err);
}

int node_open_standalone(
    struct myco **node_out, const struct myco_options *options, struct myco_err *err)
{
    return open_node(node_out, options, true, NULL, err);
}

int node_open_for_test(struct myco **node_out, const struct myco_options *options,
    struct node_test *test, struct myco_err *err)
{
    return open_node(node_out, options, false, test, err);
}

static void run_close(struct myco *node, struct node_post *post, bool closed)
{
    myco_free(post);
    if (!closed) node_components_stop(node);
}

static void stop_and_join(struct myco *node, void (*on_hung)(void))
{
    if (node_test_mark_closed(node)) {
        myco_ref(node); /* Replaces the opener's reference, which the first close has dropped. */
        return;
    }
    MYCO_DEFER_CANCEL();
    myco_thread thread = node->thread;
    struct node_watchdog watchdog;
    bool has_disk = !node->options.client;
    if (has_disk) node_watchdog_start(&watchdog, node, on_hung);
    struct node_post *post = myco_alloc(sizeof *post);
    post->run = run_close;
    if (node_post(node, post)) myco_free(post);
    node_queue_serve_close(node);
    myco_thread_join(thread);
    if (has_disk) node_watchdog_stop(&watchdog);
}

static bool begin_close(struct myco *node)
{
    return !__atomic_exchange_n(&node->has_close_begun, true, __ATOMIC_ACQ_REL);
}

void node_close_with_watchdog(struct myco *node, void (*on_hung)(void))
{
    if (!node || !node->has_own_thread || node_is_forked(node)) return;
    if (node_on_loop(node)) { /* Also true in exit handlers, if a callback called exit(). */
        MYCO_ERROR(&node->log, "hypha",
            "myco_close() was ignored, because a callback called it: close the node from another "
            "thread",
            "name=%s", node->name);
        return;
    }
    if (!node->test && !begin_close(node)) return; /* A test cluster also closes its nodes. */
    stop_and_join(node, on_hung);
    node_mark_released(node);
    myco_unref(node);
}

void myco_close(struct myco *node)
{
    node_close_with_watchdog(node, NULL);
}

int myco_close_status(struct myco *node, struct myco_err *err)
{
    if (node_is_forked(node)) return myco_err(err, MYCO_EFORKED, "%s", myco_strerror(MYCO_EFORKED));
    myco_mutex_lock(&node->mutex);
    int rc = node->leave_error.code;
    if (rc && err) *err = node->leave_error;
    myco_mutex_unlock(&node->mutex);
    return rc;
}

struct closing {
    struct myco *node;
    myco_result_cb done;
    void *data;
};

/* The node's thread cannot report its own end, so a temporary thread waits for it. */
static void *close_in_background(void *data)
{
    struct closing closing = *(struct closing *)data;
    struct myco_err err = {0};
    myco_free(data);
    stop_and_join(closing.node, NULL);
    if (closing.done != node_forward_result) node_mark_released(closing.node);
    int rc = myco_close_status(closing.node, &err);
    myco_unref(closing.node);
    closing.done(&(struct myco_result){rc, err.message}, closing.data);
    return NULL;
}

int myco_close_async(struct myco *node, myco_result_cb done, void *data)
{
    NODE_REQUIRE(node, myco_thread_err());
    if (node_is_forked(node)) return MYCO_EFORKED;
    if (!node->has_own_thread)
        return node_fail(MYCO_EINVAL, "close a node from myco_open_uv() with myco_close_uv()");
    struct node_call_options route = {node, node_thread_queue(node), .is_ending = true};
    struct node_handle *call = NULL;
    if (!done) done = node_ignore_result;
    int rc =
        route.queue ? node_call_new(&route, (union node_callback){.result = done}, data, &call) : 0;
    if (rc) return rc;
    if (call) call->role = NODE_DONE_OF_NODE, done = node_forward_result, data = call;
    if (!begin_close(node))
        return node_call_submitted(call, node_fail(MYCO_ECLOSED, "the node is already closing"));
    struct closing *closing = myco_memdup(&(struct closing){node, done, data}, sizeof *closing);
    rc = myco_thread_start(NULL, close_in_background, closing);
    if (rc == 0) return 0;
    myco_free(closing);
    __atomic_store_n(&node->has_close_begun, false, __ATOMIC_RELEASE);
    return node_call_submitted(
        call, myco_err_sys(myco_thread_err(), rc, "cannot start a thread to close the node"));
}

static void on_failed_node_closed(void *data)
{
    (void)data;
    myco_bridge_add_failed_opens(-1);
}

int myco_open_uv(struct myco **node_out, uv_loop_t *loop, const struct myco_options *options,
    struct myco_err *err)
{
    MYCO_DEFER_CANCEL();
    struct myco_err ignored_error = {0};
    if (!err) err = &ignored_error;
    struct myco *node = create_node(options, err);
    if (!node) return myco_err_code(err);
    node->loop = loop;
    node->thread = myco_thread_self();
    myco_os_sigpipe_protect_thread();
    int rc = start_node(node, err);
    node->started = true;
    if (rc == 0) {
        *node_out = node;
        return 0;
    }
    /* Failed: the components that did open close on the host's loop, then the node frees itself. */
    __atomic_store_n(&node->is_closing, true, __ATOMIC_SEQ_CST);
    if (!node->is_wakeup_open) {
        myco_unref(node);
        return rc;
    }
    myco_bridge_add_failed_opens(1);
    node->closed_cb = on_failed_node_closed;
    node_components_close(node);
    return rc;
}

void myco_close_uv(struct myco *node, void (*closed)(void *data), void *data)
{
    if (!node || node->has_own_thread || node->is_stopping || node->is_closing ||
        node_is_forked(node))
        return;
    node->closed_cb = closed;
    node->closed_data = data;
    node_components_stop(node);
}

uv_loop_t *myco_loop(struct myco *node)
{
    return node->loop;
}
