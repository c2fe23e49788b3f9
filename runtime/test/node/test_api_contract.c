/* Checks that every public function follows the rules at the top of mycorrizal.h. api_rows.inc has
 * one row per function. A first run of a row shows which kinds of argument it has. The test then
 * varies those arguments, the calling thread, and the state of the handles. */
#include "node/node.h"
/* This comes last, because its macros have short names that the other headers use too. */
#include "api_row_runner.h"

#ifndef _WIN32
#include <sys/wait.h>
#include <unistd.h>
#endif

/* ── The rules ── */

static struct objects stale;

/* The first run of each row, which records the arguments that the row uses. It runs on the
 * event-loop thread, where every function may be called and none blocks. */
static const struct run *probes[ROW_COUNT];

static void check_valid_calls(const struct row *row)
{
    const struct run *probe = probes[row - rows] =
        run_row(row, (struct variant){"first run", .on_loop = true});
    bool refused = row->has_status ? probe->rc == MYCO_EBUSY : probe->rc != 0;
    if (refused && row->has_status)
        expect(row, (struct variant){"on the event loop", .on_loop = true}, MYCO_EBUSY);
    if (!refused)
        is_str(myco_errname(probe->status), myco_errname(row->status), "%s, on the event loop",
            row->name);
    expect(row, (struct variant){"valid arguments", .on_loop = probe->loop_only}, row->status);
}

static char oversized[2 * MYCO_VALUE_SIZE_MAX + 1];

/* Passes strings that most functions reject. A function may accept them, but must not crash or fail
 * without an error message. */
static void check_invalid_texts(const struct row *row, const struct run *probe, unsigned at)
{
    const char *const end = oversized + sizeof oversized - 1;
    const char *const texts[] = {"not/a valid..name", "", end - 200, end - MYCO_KEY_SIZE_MAX - 1};
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++)
        status_of(row, (struct variant){"an invalid string", .invalid_at = at,
                           .invalid_text = texts[i], .on_loop = probe->loop_only});
}

/* Expects `status`. A row that fails even with valid arguments may report its usual error
 * instead. */
static void expect_failure(const struct row *row, struct variant variant, int status)
{
    int got = status_of(row, variant);
    is_str(myco_errname(got), myco_errname(row->status && got == row->status ? got : status),
        "%s, %s", row->name, variant.title);
}

static void check_sizes_and_options(const struct row *row, const struct run *probe)
{
    const struct myco_slice long_key = {oversized, MYCO_KEY_SIZE_MAX + 1}, empty = {0};
    const struct myco_slice long_value = {oversized, sizeof oversized};
    const size_t defaults[32] = {probe->options_size}, uninitialised[32] = {1};
    bool on_loop = probe->loop_only;
    if (probe->uses_key) {
        expect_failure(row, (struct variant){"a long key", .key = &long_key}, MYCO_ETOOBIG);
        status_of(row, (struct variant){"an empty key", .key = &empty}); /* Valid as a prefix. */
    }
    if (probe->uses_value)
        expect_failure(row, (struct variant){"a long value", .value = &long_value}, MYCO_ETOOBIG);
    if (!probe->options_size) return;
    expect(row, (struct variant){"default options", .options = defaults, .on_loop = on_loop},
        row->status);
    expect(row, (struct variant){"invalid options", .options = uninitialised, .on_loop = on_loop},
        MYCO_EINVAL);
}

static void check_arguments(const struct row *row, const struct run *probe)
{
    if (row->has_status) check_sizes_and_options(row, probe);
    if (row->has_status && probe->loop_only)
        ok(status_of(row, (struct variant){"on another thread"}), "%s fails on another thread",
            row->name);
    else if (probe->loop_only)
        call(new_run(row, (struct variant){"on another thread"})); /* It must not crash. */
    for (unsigned at = 1; at <= probe->argument_count; at++) {
        enum argument kind = probe->arguments[at - 1];
        struct variant null = {kind <= OPTIONAL_TEXT ? "a NULL string" : "a NULL callback",
            .null_at = at, .on_loop = probe->loop_only};
        if (kind == REQUIRED_TEXT || kind == REQUIRED_CB)
            expect(row, null, MYCO_EINVAL);
        else if (kind == OPTIONAL_TEXT)
            status_of(row, null);
        else
            expect(row, null, probe->awaits && !run_row(row, null)->awaits ? 0 : row->status);
        if (kind <= OPTIONAL_TEXT) check_invalid_texts(row, probe, at);
    }
    expect(row, (struct variant){"after invalid calls", .on_loop = probe->loop_only}, row->status);
}

/* Returns whether the call has stored its handle. The event loop is blocked, so no callback can
 * have run yet. */
__attribute__((no_sanitize("thread"))) static bool handle_appears(void *data)
{
    void **handle = __atomic_load_n(&((struct run *)data)->handle, __ATOMIC_ACQUIRE);
    return handle && *(void *volatile *)handle;
}

static void check_handle_comes_first(const struct row *row)
{
    struct run *run = new_run(row, (struct variant){"while the event loop is busy"});
    struct kit_hold hold;
    myco_thread thread;
    kit_hold(live.septum, &hold);
    thread = kit_thread(call, run);
    ok(kit_poll(handle_appears, run, KIT_WAIT_MS), "%s stores its handle before a callback can run",
        row->name);
    kit_go_on(&hold);
    myco_thread_join(thread);
    finish(run);
}

static void check_stale_handles(const char *title)
{
    for (size_t i = 0; i < ROW_COUNT; i++)
        if (probes[i] && probes[i]->uses_data)
            expect(&rows[i],
                (struct variant){title, &stale, .on_loop = probes[i]->loop_only, .stale = true},
                rows[i].has_status ? MYCO_ECLOSED : 0);
}

static bool is_node_operation(size_t i)
{
    return rows[i].has_status && probes[i]->uses_node && !probes[i]->loop_only;
}

static void *sync_closed_node(void *status)
{
    *(int *)status = myco_sync(live.node, 0, NULL);
    return NULL;
}

/* A new thread may reuse the ID of the closed node's event-loop thread, and must not be mistaken
 * for that thread. */
static void check_new_threads_on_closed_node(void)
{
    enum { THREADS = 8 };
    myco_thread threads[THREADS];
    int statuses[THREADS];
    for (int i = 0; i < THREADS; i++)
        if (myco_thread_start(&threads[i], sync_closed_node, &statuses[i]))
            bail_out("cannot start a thread");
    for (int i = 0; i < THREADS; i++) {
        myco_thread_join(threads[i]);
        is_int(statuses[i], MYCO_ECLOSED,
            "a call on a closed node from a new thread fails with ECLOSED");
    }
}

static void check_closed_node(void)
{
    check_new_threads_on_closed_node();
    for (size_t i = 0; i < ROW_COUNT; i++)
        if (is_node_operation(i)) expect(&rows[i], (struct variant){"a closed node"}, MYCO_ECLOSED);
}

static void check_forked_child(void)
{
#ifndef _WIN32
    int status = -1;
    kit_lock();
    /* The child inherits these locked, as it does if another thread of the parent holds them. */
    myco_mutex_lock(&live.node->mutex);
    myco_mutex_lock(&live.node->publish_queue.mutex);
    pid_t child = fork();
    myco_mutex_unlock(&kit_mutex);
    if (child != 0) {
        myco_mutex_unlock(&live.node->publish_queue.mutex);
        myco_mutex_unlock(&live.node->mutex);
        if (child > 0) waitpid(child, &status, 0);
        is_int(status, 0, "in a forked child, every call fails with EFORKED");
        return;
    }
    alarm(KIT_WAIT_MS / 1000);
    status = 0;
    for (size_t i = 0; i < ROW_COUNT; i++) {
        if (!rows[i].call || !probes[i]->uses_node) continue;
        struct run *run = new_run(&rows[i], (struct variant){"in a forked child"});
        call(run);
        if (!rows[i].has_status || run->rc == MYCO_EFORKED) continue;
        note("%s returns %s", rows[i].name, myco_errname(run->rc));
        status = 1;
    }
    fflush(stdout);
    _exit(status);
#endif
}

static void *close_node(void *node)
{
    myco_close(node);
    return NULL;
}

static void start_closing(struct myco *node, struct node_post *post, bool closed)
{
    (void)post, (void)closed;
    node_components_stop(node);
}

/* Queues calls behind the task that myco_close() would post from another thread. They must fail
 * with ECLOSED, except that a node still sends the messages that it has accepted. */
static void check_calls_queued_behind_close(void)
{
    struct run *runs[ROW_COUNT] = {0};
    struct node_post post = {.run = start_closing};
    struct kit_hold hold;
    kit_hold(live.septum, &hold);
    if (node_post(live.node, &post)) bail_out("cannot reach the event loop");
    for (size_t i = 0; i < ROW_COUNT; i++)
        if (is_node_operation(i) && probes[i]->awaits && !probes[i]->handle)
            call(runs[i] = new_run(&rows[i], (struct variant){"queued when the node closes"}));
    kit_go_on(&hold);
    myco_close(live.node);
    for (size_t i = 0; i < ROW_COUNT; i++) {
        if (!runs[i]) continue;
        bool sends_message = strstr("myco_publish_async myco_publish_with_async myco_relay_deliver "
                                    "myco_channel_send_async",
            rows[i].name);
        is_str(myco_errname(finish(runs[i])->status), sends_message ? "OK" : "ECLOSED", "%s, %s",
            rows[i].name, runs[i]->variant.title);
    }
}

/* Makes all calls concurrently on a node that has no quorum, and closes the node after a pause. */
static void check_calls_without_quorum(unsigned pause_ms)
{
    struct run *runs[ROW_COUNT] = {0};
    for (size_t i = 0; i < ROW_COUNT; i++) {
        if (!is_node_operation(i)) continue;
        if (!live.septum && (probes[i]->uses_data || probes[i]->uses_shared)) continue;
        runs[i] = new_run(&rows[i], (struct variant){"without a quorum"});
        runs[i]->thread = kit_thread(call, runs[i]);
    }
    kit_sleep_ms(pause_ms); /* The checks hold whether or not a call has timed out by then. */
    myco_close(live.node);
    for (size_t i = 0; i < ROW_COUNT; i++) {
        if (!runs[i]) continue;
        const struct run *run = finish(runs[i]);
        myco_thread_join(run->thread);
        ok((!run->rc || (run->err.code == run->rc && *run->err.message)) &&
                (run->status || !rows[i].status),
            "%s, without a quorum: %s", rows[i].name, myco_errname(run->status));
    }
}

static void check_callback_counts(void)
{
    unsigned wrong = 0;
    for (const struct run *run = last_run; run; run = run->previous) {
        if (run->completions == (run->awaits && !run->rc ? 1 : 0)) continue;
        note("%s, %s: %u completions", run->row->name, run->variant.title, run->completions);
        wrong++;
    }
    is_int(
        wrong, 0, "a completion callback runs once if its call was accepted, and never otherwise");
    is_int(inline_callbacks, 0, "no callback runs before its call returns");
}

static void on_closing_fetch(const struct myco_result *result, void *data)
{
    struct run *run = data;
    (void)result;
    int rc = myco_fetch_async(run->out.consumer, 1, 0, on_messages, run);
    myco_consumer_close(run->out.consumer, NULL, NULL);
    run->out.consumer = NULL;
    kit_lock();
    run->rc = rc;
    run->awaits = run->returned = true;
    kit_unlock();
}

static void check_close_after_fetch(void)
{
    static const struct row row = {"myco_fetch_async"};
    struct run *run = new_run(&row, (struct variant){"closed in the same callback"});
    if (myco_consume(live.stream, NULL, NULL, NULL, NULL, OUT(consumer), NULL) ||
        myco_wait_ready_async(live.node, 0, on_closing_fetch, run))
        bail_out("cannot create a consumer");
    is_int(finish(run)->status, MYCO_ECLOSED,
        "a fetch fails if its consumer is closed before it starts");
}

/* ── Completeness ── */

/* The test c/symbols keeps symbols.txt equal to what the library exports. */
static void check_completeness(void)
{
    char name[80];
    for (const char *at = read_file("../symbols.txt"); (at = strstr(at, "\nmyco_"));) {
        at++;
        snprintf(name, sizeof name, "%.*s", (int)strcspn(at, "\n"), at);
        if (!HAS_ENGINE && (!strcmp(name, "myco_redis") || strstr(name, "myco_redis_pubsub")))
            continue;
        size_t i = 0;
        while (i < ROW_COUNT && strcmp(rows[i].name, name) != 0) i++;
        ok(i < ROW_COUNT, "%s has a row in api_rows.inc", name);
    }
    for (size_t i = 0; i < ROW_COUNT; i++) {
        if (!rows[i].file) continue;
        const char *source = read_file(rows[i].file);
        snprintf(name, sizeof name, "%s(", rows[i].name);
        bool is_called = strstr(source, name);
        snprintf(name, sizeof name, "X(%s,", rows[i].name); /* A row in that file's table. */
        ok(is_called || strstr(source, name), "%s calls %s", rows[i].file, rows[i].name);
    }
}

/* ── Deleted septa, closing nodes and lost quorums ── */

static void check_deletion(void)
{
    struct myco_err err;
    struct myco_stream *stream;
    struct myco_stream_page page;
    uint64_t keys;
    if (myco_septum_delete(live.node, "old", &err) ||
        myco_stream_delete(live.node, "old-stream", &err))
        bail_out("%s", err.message);
    check_stale_handles("a deleted septum or stream");
    struct myco_septum *septum = kit_septum(live.node, "old", SEPTUM_SPEC);
    if (myco_stream(live.node, "old-stream", "", &stream, &err)) bail_out("%s", err.message);
    check_stale_handles("a recreated septum or stream");
    if (myco_count(septum, &keys, &err) ||
        myco_stream_read(stream, 0, MYCO_FROM_START, 0, 1, 0, &page, &err))
        bail_out("%s", err.message);
    is_int(keys + page.count, 0, "old handles wrote nothing to the new septum and stream");
    myco_stream_page_release(&page);
}

static void check_closing_node(void)
{
    struct myco_options options;
    char path[160];
    kit_options(&options, "closing", path);
    options.no_lua = 1; /* Otherwise the node serves calls until its Lua code has stopped. */
    struct myco *node = kit_open(&options);
    kit_ready(node);
    open_fixture(node);
    check_calls_queued_behind_close();
    release(&live);
    myco_unref(node);
}

static void check_unformed_cluster(const char *name, unsigned timeout_ms)
{
    struct myco_options options;
    char path[160];
    kit_options(&options, name, path);
    options.expect = KIT_NODES;
    options.timeout_ms = timeout_ms;
    live = (struct objects){kit_open(&options)};
    myco_ref(live.node);
    check_calls_without_quorum(300);
    myco_unref(live.node);
}

static void check_isolated_member(void)
{
    struct myco *nodes[KIT_NODES];
    struct kit_hold holds[KIT_NODES];
    kit_cluster(nodes);
    open_fixture(nodes[0]);
    struct myco_septum *septa[] = {
        NULL, kit_septum(nodes[1], "live", NULL), kit_septum(nodes[2], "live", NULL)};
    for (int i = 1; i < KIT_NODES; i++) kit_hold(septa[i], &holds[i]);
    check_calls_without_quorum(200);
    release(&live);
    myco_unref(live.node);
    for (int i = 1; i < KIT_NODES; i++) kit_go_on(&holds[i]);
    myco_thread closer = kit_thread(close_node, nodes[1]);
    myco_close(nodes[2]);
    myco_thread_join(closer);
}

int main(void)
{
    signal(SIGSEGV, on_crash);
    memset(oversized, 'x', sizeof oversized - 1);
    check_completeness();
    open_fixture(kit_single("solo"));
    open_data(&stale, "old", "old-stream");
    for (size_t i = 0; i < ROW_COUNT; i++) {
        if (!rows[i].call) continue;
        check_valid_calls(&rows[i]);
        check_arguments(&rows[i], probes[i]);
        if (probes[i]->handle) check_handle_comes_first(&rows[i]);
    }
    check_close_after_fetch();
    check_deletion();
    check_forked_child();
    myco_close(live.node);
    check_closed_node();
    release(&live);
    release(&stale);
    myco_unref(live.node);
    check_closing_node();
    check_unformed_cluster("timing-out", 20);
    check_unformed_cluster("waiting", KIT_WAIT_MS);
    check_isolated_member();
    check_callback_counts();
    return plan_done();
}
