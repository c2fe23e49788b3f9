/* Catches: a call that accepts an invalid argument, a call that exceeds the limit of a callback
 * queue, and a queued result that still reports success after its node was closed. */
#include "api_kit.h"
#include "base/mem.h"
#include "mycorrizal_ffi.h"
#include "mycorrizal_redis.h"
#include "mycorrizal_relay.h"

static struct myco *node;
static struct myco_septum *septum;
static struct myco_stream *stream;
static struct myco_err err;
static struct kit_result unexpected; /* For the callbacks of calls that must fail at once. */

static void must(int rc)
{
    if (rc) bail_out("%s: %s", myco_errname(rc), err.message);
}

static void on_results(const struct myco_result *results, size_t count, void *data)
{
    for (size_t i = 0; i < count; i++) kit_done(&results[i], data);
}

static void on_page(const struct myco_page *page, void *data)
{
    kit_done(&(struct myco_result){page->status, "", .count = page->count}, data);
}

static void on_stream_page(const struct myco_stream_page *page, void *data)
{
    kit_done(&(struct myco_result){page->status, ""}, data);
}

static void on_septum(struct myco_septum *opened, int status, const char *message, void *data)
{
    (void)opened;
    kit_done(&(struct myco_result){status, message}, data);
}

static void on_stream(struct myco_stream *opened, int status, const char *message, void *data)
{
    (void)opened;
    kit_done(&(struct myco_result){status, message}, data);
}

static void on_election(const struct myco_election_state *state, void *data)
{
    (void)state;
    kit_done(&(struct myco_result){0, ""}, data);
}

/* ── Arguments ── */

static void test_diskless_options(void)
{
    struct myco *rejected;
    struct myco_options options = MYCO_OPTIONS_INIT;
    options.diskless = 1;
    options.store_lease_ms = 3600001;
    ok(myco_open(&rejected, &options, &err) == MYCO_EINVAL && strstr(err.message, "store_lease"),
        "a store lease of more than an hour is rejected: %s", err.message);
    options.store_lease_ms = 0;
    options.client = 1;
    options.store = "file:unused";
    options.join = myco_listen_address(node);
    ok(myco_open(&rejected, &options, &err) == MYCO_EINVAL && strstr(err.message, "diskless"),
        "a diskless client is rejected: %s", err.message);
}

static void test_long_arguments(void)
{
    enum { SUBJECTS_SIZE = 65537 };
    char *text = myco_alloc(SUBJECTS_SIZE + 1);
    struct myco_election *election;
    struct myco_campaign_options campaign = MYCO_CAMPAIGN_OPTIONS_INIT;
    campaign.labels = memset(text, 'a', 256);
    is_int(myco_campaign_async(node, "duty", &campaign, on_election, &unexpected, kit_done,
               &unexpected, &election, &err),
        MYCO_EINVAL, "a candidate's labels have at most 255 bytes");
    for (size_t i = 0; i < SUBJECTS_SIZE; i++) text[i] = i % 2 ? ' ' : 'a';
    is_int(myco_stream_set_subjects_async(stream, text, 0, kit_done, &unexpected), MYCO_ETOOBIG,
        "the subjects of a stream have less than 64 KiB");
    myco_free(text);
}

static void test_invalid_arguments(void)
{
    struct myco_value value;
    is_int(myco_activate_features_async(node, 1u << 31, 0, kit_done, &unexpected), MYCO_EINVAL,
        "an unknown flag of an activation is rejected");
    is_int(myco_outbox_discard_async(septum, "events", "mail", kit_done, &unexpected), MYCO_EINVAL,
        "discarding from a stream and a queue at once is rejected");
    is_int(myco_access_update_async(
               node, &(struct myco_access_change){.name = "user/a"}, kit_done, &unexpected),
        MYCO_EINVAL, "an access change without its size is rejected");
    is_int(myco_read(septum, myco_str("k"), &(struct myco_read_options){0}, &value, &err),
        MYCO_EINVAL, "read options without their size are rejected");
    is_int(myco_close_async(NULL, kit_done, &unexpected), MYCO_EINVAL, "closing NULL is rejected");
    is_int(myco_transfer_raft_leader(node, NULL, &err), MYCO_ENOTFOUND,
        "the only voter cannot transfer its leadership");
    ok(strstr(err.message, "there is no other voter"), "%s", err.message);

    unsigned char tiny[2] = {1, 1};
    myco_sized_init(tiny, 1);
    ok(tiny[0] == 0 && tiny[1] == 1, "an initialiser writes only the given number of bytes");
}

static void test_wrong_thread(void)
{
    is_int(myco_redis_placement(septum).primary, 0, "only the event loop sees a placement");
    is_int(myco_redis_receivers(node, myco_str("c"), false), 0,
        "only the event loop counts receivers");
}

/* ── Callback queues ── */

static void test_missing_callbacks(void)
{
    is_int(myco_scan_with_async(septum, NULL, NULL, NULL), MYCO_EINVAL, "a scan needs a callback");
    is_int(myco_stream_select_async(stream, NULL, NULL, NULL), MYCO_EINVAL,
        "a stream query needs a callback");
    is_int(myco_stream_read_async(stream, 0, MYCO_FROM_OFFSET, 1, 1, 0, NULL, NULL), MYCO_EINVAL,
        "a stream read needs a callback");
}

#define IS_FULL(call) is_int(call, MYCO_EFULL, "a full queue rejects %s", #call)

static void test_full_queue(void)
{
    struct myco_slice text = myco_str("x");
    struct myco_msg msg = {.subject = text};
    struct myco_access_change change = MYCO_ACCESS_CHANGE_INIT;
    change.name = "user/a";
    IS_FULL(myco_login_async(node, text, kit_done, &unexpected));
    IS_FULL(myco_access_update_async(node, &change, kit_done, &unexpected));
    IS_FULL(myco_publish_async(node, "s", text, NULL, kit_done, &unexpected));
    IS_FULL(myco_relay_deliver(node, &msg, kit_done, &unexpected));
    IS_FULL(myco_gather_async(node, "s", text, NULL, NULL, kit_done, &unexpected));
    IS_FULL(myco_scan_with_async(septum, NULL, on_page, &unexpected));
    IS_FULL(myco_septum_async(node, "keys", NULL, 0, on_septum, &unexpected));
    IS_FULL(myco_stream_async(node, "events", NULL, 0, on_stream, &unexpected));
    IS_FULL(myco_stream_select_async(stream, NULL, on_stream_page, &unexpected));
    IS_FULL(
        myco_stream_read_async(stream, 0, MYCO_FROM_OFFSET, 1, 1, 0, on_stream_page, &unexpected));
}

/* Closes the node. */
static void test_queue(void)
{
    struct myco_callback_queue *queue;
    struct kit_result batch = {0}, page = {0}, filler = {0};
    struct myco_slice keys[] = {myco_str("k"), myco_str("k")};
    must(myco_put(septum, keys[0], myco_str("v"), NULL, NULL, &err));
    must(myco_callback_queue_open(&queue, &err));
    test_missing_callbacks();
    must(myco_get_many_async(septum, keys, 2, on_results, &batch));
    must(myco_scan_with_async(septum, NULL, on_page, &page));
    while (myco_access_version_async(node, kit_done, &filler) == 0) continue;
    test_full_queue();
    myco_close(node);
    while (myco_callback_queue_run(queue) > 0) continue;
    ok(batch.calls == 2 && batch.status == MYCO_ECLOSED && batch.size == 0,
        "a batch that is delivered after its node was closed fails, and has no values");
    ok(page.calls == 1 && page.status == MYCO_ECLOSED && page.count == 0,
        "a page that is delivered after its node was closed fails, and has no keys");
    myco_callback_queue_close(queue);
    myco_callback_queue_close(NULL);
}

int main(void)
{
    node = kit_single("anna");
    septum = kit_septum(node, "keys", "kind=durable shards=1");
    must(myco_stream(node, "events", "", &stream, &err));
    test_diskless_options();
    test_long_arguments();
    test_invalid_arguments();
    test_wrong_thread();
    test_queue();
    is_int(unexpected.calls, 0, "no rejected call runs its callback");
    return plan_done();
}
