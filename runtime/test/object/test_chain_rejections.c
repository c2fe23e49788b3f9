/* Catches: an invalid key, a damaged marker or a misplaced manifest that is accepted; two
 * operations that change a chain at once; and a writer that continues after it was superseded. */
#include "chain_kit.h"
#include "object/cluster_marker.h"

static struct myco_object_store *store;
static struct myco_chain *chain;
static struct result result;

static void open_chain(void)
{
    store = open_store();
    chain = myco_chain_new(store);
}

static void close_chain(void)
{
    reset(&result);
    myco_chain_free(chain);
    store->ops->close(store);
    empty_store();
}

static void write_first_manifest(void)
{
    if (take_over(chain, 1, &result) || write_text(chain, "one")) bail_out("the first manifest");
}

/* Stores a manifest under the key of epoch 1 and `sequence`, as another writer would. */
static void put_manifest(uint64_t sequence, struct myco_manifest manifest)
{
    struct myco_buf bytes = {0};
    char key[64];
    myco_manifest_key(key, 1, sequence);
    myco_manifest_encode(&manifest, &bytes);
    put_key(key, myco_buf_as_slice(&bytes));
    myco_buf_free(&bytes);
}

static void test_keys(void)
{
    char key[1026] = {0};
    uint64_t epoch, sequence;
    memset(key, 'k', 1024);
    ok(myco_object_key_is_valid(key), "a key may have 1,024 characters");
    key[1024] = 'k';
    ok(!myco_object_key_is_valid(key), "a longer key is invalid");
    ok(!myco_object_key_is_valid("a\x7f"), "a key with an unprintable character is invalid");
    ok(myco_object_key_is_valid("a./b"), "a segment may end with a dot");
    ok(!myco_manifest_key_parse("m/000000000000000x/0000000000000001", &epoch, &sequence),
        "the epoch in a manifest's key must be hexadecimal");
}

static void test_markers(void)
{
    const struct myco_object_info infos[] = {
        {"cluster/live-10-0000000000000007"},
        {"cluster/live-11.tmp"},
        {"cluster/live-9-0000000000000007"},
    };
    struct myco_cluster_marker_summary summary = myco_markers_summarize(infos, 3, 7);
    is_int(summary.own_cluster_marker.incarnation, 10, "the newest marker need not be listed last");
    is_int(summary.foreign_marker.incarnation, 0, "a key without a cluster ID is not a marker");

    struct myco_buf bytes = {0};
    myco_marker_encode(false, &bytes);
    myco_marker_add_position((struct myco_chain_position){3, 4}, &bytes);
    is_int(myco_marker_manifest_position(&bytes).epoch, 3, "a marker holds a manifest's position");
    bytes.data[10] ^= 1;
    is_int(myco_marker_manifest_position(&bytes).epoch, 0, "a damaged position is ignored");
    is_int(myco_marker_decode(0, &bytes, NULL), 0, "the rest of that marker is still valid");
    is_int(myco_marker_decode(0, &(struct myco_buf){.data = bytes.data, .size = 8}, NULL),
        MYCO_ECORRUPT, "a truncated marker is corrupt");
    bytes.data[0] ^= 1;
    is_int(myco_marker_decode(0, &bytes, NULL), MYCO_ECORRUPT, "another format is corrupt");
    myco_buf_free(&bytes);
}

static void test_busy(void)
{
    struct result first = {0};
    open_chain();
    myco_chain_take_over(chain, 1, on_manifest, &first);
    is_int(take_over(chain, 2, &result), MYCO_EBUSY, "a takeover fails during another takeover");
    ok(object_world_wait(&world, &first.done) && first.status == 0, "the first takeover succeeds");
    is_int(chain_sweep(&world, chain, store, NULL), MYCO_EBUSY,
        "a sweep fails before the first commit");
    reset(&first);
    myco_chain_take_over(chain, 2, on_manifest, &first);
    is_int(write_text(chain, "early"), MYCO_EBUSY, "a write fails during a takeover");
    ok(object_world_wait(&world, &first.done) && first.status == 0, "that takeover succeeds");
    start_write(chain, "one", NULL, &first);
    is_int(take_over(chain, 3, &result), MYCO_EBUSY, "a takeover fails during a write");
    ok(object_world_wait(&world, &first.done) && first.status == 0, "that write succeeds");
    close_chain();
}

static void test_misplaced_manifest(uint64_t epoch, uint64_t sequence)
{
    open_chain();
    write_first_manifest();
    put_manifest(2, (struct myco_manifest){.epoch = epoch, .sequence = sequence});
    is_int(take_over(chain, 9, &result), MYCO_ECORRUPT,
        "a takeover rejects a manifest that is stored under another key");
    ok(strstr(result.message, "do not match its name"), "%s", result.message);
    close_chain();
}

static void test_sealed_epoch(void)
{
    open_chain();
    write_first_manifest();
    put_manifest(
        2, (struct myco_manifest){.is_seal = true, .sealed_by = 2, .epoch = 1, .sequence = 2});
    is_int(take_over(chain, 1, &result), MYCO_EFENCED,
        "a repeated takeover fails if a newer writer has sealed its epoch");
    is_int(write_text(chain, "two"), MYCO_EFENCED, "the superseded writer cannot write");
    close_chain();
}

static void test_foreign_manifest(void)
{
    open_chain();
    write_first_manifest();
    put_manifest(2, (struct myco_manifest){.epoch = 1, .sequence = 2});
    start_write(chain, "two", NULL, &result);
    is_int(end(&result), MYCO_EFENCED, "a write fails if another writer has used its key");
    ok(strstr(result.message, "another node has already written it"), "%s", result.message);
    is_int(chain_sweep(&world, chain, store, NULL), MYCO_EBUSY,
        "the superseded writer cannot delete objects");
    close_chain();
}

static void test_retention_order(void)
{
    open_chain();
    for (uint64_t septum = 3; septum > 0; septum--)
        myco_chain_set_retention(chain, septum, septum * 1000);
    for (uint64_t septum = 1; septum <= 3; septum++)
        is_int(myco_chain_retention_ms(chain, septum), septum * 1000,
            "retentions may be set in any order of the septa");
    close_chain();
}

int main(void)
{
    object_world_sim(&world, 1, 1);
    test_keys();
    test_markers();
    test_busy();
    test_misplaced_manifest(1, 3);
    test_misplaced_manifest(2, 2);
    test_sealed_epoch();
    test_foreign_manifest();
    test_retention_order();
    object_world_close(&world);
    return plan_done();
}
