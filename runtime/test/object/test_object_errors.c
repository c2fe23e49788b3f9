/* The encrypted store and the manifest chain when memory or the underlying store fails. The error
 * must name its real cause: callers give up an object that is reported as corrupt. */
#include "chain_kit.h"
#include "object/encryption_at_rest.h"

#define OBJECT_SIZE 100000

static struct myco_object_store *file_store;
static struct myco_object_ops inner_ops;
static const struct myco_object_ops *file_ops;
static unsigned failing_get, batch_size;
static int get_error;

struct failed_get {
    struct myco_deferred deferred;
    myco_object_get_cb cb;
    void *data;
};

static void finish_failed_get(void *data)
{
    struct failed_get *get = data;
    get->cb(get_error, "injected", &(struct myco_buf){0}, get->data);
}

static void get_or_fail(struct myco_object_store *store, const char *key, uint64_t offset,
    uint64_t size, myco_object_get_cb cb, void *data)
{
    static struct failed_get get;
    if (!failing_get || --failing_get) {
        file_ops->get(store, key, offset, size, cb, data);
        return;
    }
    get = (struct failed_get){.cb = cb, .data = data};
    myco_defer(store->env, &get.deferred, finish_failed_get, &get);
}

/* Records the size of the batch, and deletes its last key. */
static void del_many(struct myco_object_store *store, const char *const *keys, size_t count,
    myco_object_cb cb, void *data)
{
    batch_size = (unsigned)count;
    file_ops->del(store, keys[count - 1], cb, data);
}

static bool wait_for(bool *done, void *data)
{
    return object_world_wait(data, done);
}

/* Each key repeats one byte. `second` may be 0. */
static struct conformance open_encrypted(int first, int second, bool allows_plaintext)
{
    struct myco_store_keys keys = {
        .key_count = second ? 2 : 1, .allow_plaintext = allows_plaintext};
    memset(&keys.keys[0], first, sizeof keys.keys[0]);
    memset(&keys.keys[1], second, sizeof keys.keys[1]);
    file_store = myco_object_file_store_new(world.env, world.disk);
    file_ops = file_store->ops;
    inner_ops = *file_ops;
    inner_ops.get = get_or_fail;
    inner_ops.del_many = del_many;
    file_store->ops = &inner_ops;
    return (struct conformance){myco_object_encrypted_new(file_store, &keys), wait_for, &world};
}

static struct conformance_answer answer;
static struct myco_slice contents;

static int put(struct conformance *run)
{
    return conformance_put(run, &answer, "d/x", contents, 0);
}

static int get(struct conformance *run)
{
    return conformance_get(run, &answer, "d/x", 0, 0);
}

static int get_range(struct conformance *run)
{
    return conformance_get(run, &answer, "d/x", 10, OBJECT_SIZE);
}

static int list(struct conformance *run)
{
    return conformance_list(run, &answer, "d/");
}

static int reencrypt(struct conformance *run)
{
    conformance_reset(&answer);
    run->store->ops->reencrypt(run->store, "d/x", conformance_on_done, &answer);
    return conformance_end(run, &answer);
}

/* Returns a store with the keys 2 and 1, whose object d/x has the old key 1. */
static struct conformance open_rotated_store(void)
{
    struct conformance run = open_encrypted(1, 0, false);
    if (put(&run)) bail_out("cannot put an object: %s", answer.message);
    run.store->ops->close(run.store);
    return open_encrypted(2, 1, false);
}

static void sweep_allocations(const char *name, int (*operation)(struct conformance *run))
{
    unsigned failures = 0, wrong = 0;
    for (long nth = 1; nth <= 12; nth++) {
        struct conformance run = open_rotated_store();
        myco_mem_fail_nth_allocation(nth);
        int rc = operation(&run);
        myco_mem_fail_nth_allocation(0);
        failures += rc != 0;
        if (rc && (rc != MYCO_ENOMEM || !*answer.message) && ++wrong)
            note("allocation %ld: %s: %s", nth, myco_strerror(rc), answer.message);
        wrong += get(&run) || answer.bytes.size != OBJECT_SIZE;
        run.store->ops->close(run.store);
    }
    ok(failures && !wrong, "%s reports a lack of memory as ENOMEM", name);
}

static void sweep_reads(const char *name, int (*operation)(struct conformance *run))
{
    unsigned wrong = 0;
    for (unsigned i = 0; i < 4; i++) {
        struct conformance run = open_rotated_store();
        failing_get = 1 + i % 2;
        get_error = i < 2 ? MYCO_EIO : MYCO_EDENIED;
        wrong += operation(&run) != get_error;
        run.store->ops->close(run.store);
    }
    is_int(wrong, 0, "%s passes on the error of each read", name);
}

static void test_foreign_objects(void)
{
    static const char *const texts[] = {
        "short", "a text that is longer than the header of an object"};
    struct conformance run;
    for (size_t i = 0; i < 2; i++) {
        world.disk->ops->put_blocking(world.disk, "d/x", myco_str(texts[i]), 0);
        run = open_encrypted(1, 0, false);
        ok(get(&run) == MYCO_EDENIED && get_range(&run) == MYCO_EDENIED, "plaintext is rejected");
        is_int(reencrypt(&run), MYCO_ECORRUPT, "a plaintext object is not re-encrypted by default");
        run.store->ops->close(run.store);
        run = open_encrypted(1, 0, true);
        ok(get(&run) == 0 && conformance_holds(&answer, texts[i]),
            "plaintext is readable with allow_plaintext");
        failing_get = 2;
        get_error = MYCO_EIO;
        is_int(get_range(&run), MYCO_EIO, "a failed read of plaintext is reported");
        is_int(reencrypt(&run), 0, "a plaintext object is encrypted with allow_plaintext");
        is_int(reencrypt(&run), MYCO_EEXISTS,
            "re-encrypting an object with the current key fails with EEXISTS");
        run.store->ops->close(run.store);
    }
    run = open_encrypted(2, 0, false);
    is_int(reencrypt(&run), MYCO_ECORRUPT, "an object with an unknown key is unreadable");
    put(&run);
    myco_sim_disk_flip_bit(world.disk, "d/x", 4, 1);
    is_int(get(&run), MYCO_EVERSION, "an unknown encryption format is reported as EVERSION");
    conformance_reset(&answer);
    run.store->ops->del_many(
        run.store, (const char *const[]){"d/w", "d/x"}, 2, conformance_on_done, &answer);
    ok(conformance_end(&run, &answer) == 0 && batch_size == 2 && get(&run) == MYCO_ENOTFOUND,
        "a batch of deletions stays one request");
    run.store->ops->close(run.store);
}

/* A manifest that was not written for lack of memory must not block the next one. */
static void test_manifest_without_memory(void)
{
    struct result result = {0};
    struct myco_object_store *store = myco_object_file_store_new(world.env, world.disk);
    struct myco_chain *chain = myco_chain_new(store);
    struct myco_manifest manifest = {0};
    if (take_over(chain, 1, &result) || write_text(chain, "first"))
        bail_out("cannot start a chain");
    myco_buf_bytes(&manifest.definitions, contents.data, contents.size);
    unsigned failures = 0, wrong = 0;
    for (long nth = 1; nth <= 6; nth++) {
        reset(&result);
        myco_mem_fail_nth_allocation(nth);
        myco_chain_write_manifest(chain, &manifest, on_done, &result);
        myco_mem_fail_nth_allocation(0);
        int rc = end(&result);
        failures += rc != 0;
        wrong += rc ? rc != MYCO_ENOMEM || !*result.message
                    : latest(chain, &result) || result.manifest.definitions.size != OBJECT_SIZE;
        wrong += write_text(chain, "next") || latest(chain, &result) || !says(&result, "next");
    }
    ok(failures && !wrong, "a manifest that lacks memory fails, and the chain continues");
    reset(&result);
    myco_chain_write_manifest(chain, &manifest, on_done, &result);
    wrong = end(&result) != 0;
    for (long nth = 1; nth <= 40; nth++) {
        myco_mem_fail_nth_allocation(nth);
        int rc = latest(chain, &result);
        myco_mem_fail_nth_allocation(0);
        if (rc ? rc == MYCO_ENOMEM && *result.message
               : result.manifest.definitions.size == OBJECT_SIZE)
            continue;
        note("allocation %ld: %s: %s", nth, myco_strerror(rc), result.message);
        wrong++;
    }
    is_int(wrong, 0, "a read without memory neither reports damage nor returns an older manifest");
    reset(&result);
    myco_manifest_free(&manifest);
    myco_chain_free(chain);
    store->ops->close(store);
}

/* Fails each allocation of a read and of a takeover that skips corrupt manifests. */
static void test_manifest_lists_without_memory(bool is_incremental)
{
    struct result result = {0};
    struct myco_backup_section section = {.is_snapshot = true, .size = 1, .to = 1};
    struct myco_manifest manifest = {.objects = &(struct myco_manifest_object){(char[]){"d/x"}, 1},
        .object_count = 1,
        .shards = &(struct myco_manifest_shard){.section_count = 1, .sections = &section},
        .shard_count = 1};
    unsigned failures = 0, wrong = 0;
    for (unsigned i = 0; i < 2 * 60; i++) {
        empty_store();
        struct myco_object_store *store = open_store();
        struct myco_chain *writer = myco_chain_new(store), *reader = myco_chain_new(store);
        if (is_incremental) myco_chain_set_incremental(writer);
        myco_chain_skip_unreadable_manifests(reader);
        if (take_over(writer, 1, &result)) bail_out("cannot start a chain");
        reset(&result);
        myco_chain_write_manifest(writer, &manifest, on_done, &result);
        if (end(&result)) bail_out("cannot write a manifest: %s", result.message);
        myco_mem_fail_nth_allocation(1 + i / 2);
        int rc = i % 2 ? take_over(reader, 2, &result) : latest(reader, &result);
        myco_mem_fail_nth_allocation(0);
        failures += rc != 0;
        if (rc == MYCO_ENOMEM) rc = take_over(reader, 2, &result);
        if ((rc || result.manifest.shard_count != 1) && ++wrong)
            note("allocation %u: %s: %s", 1 + i / 2, myco_strerror(rc), result.message);
        myco_chain_free(writer);
        myco_chain_free(reader);
        store->ops->close(store);
    }
    ok(failures && !wrong, "a manifest of format %d that lacks memory for a list is read again",
        1 + is_incremental);
    reset(&result);
    myco_free(manifest.previous_key);
}

/* Denies each read of operations that give up an object if the store keys do not fit it. */
static void test_denied_reads(void)
{
    struct result result = {0};
    unsigned denials = 0, older_manifests = 0, stolen_stores = 0;
    get_error = MYCO_EDENIED;
    for (unsigned nth = 1; nth <= 8; nth++) {
        empty_store();
        struct myco_object_store *store = open_encrypted(1, 0, false).store;
        struct myco_chain *owner = myco_chain_new(store), *other = myco_chain_new(store);
        if (claim(owner, 42, &result) || take_over(owner, 1, &result) || write_text(owner, "old") ||
            write_text(owner, "new"))
            bail_out("cannot write a chain");
        myco_chain_skip_unreadable_manifests(other);
        failing_get = nth;
        int rc = take_over(other, 2, &result);
        denials += rc == MYCO_EDENIED;
        older_manifests += !rc && !says(&result, "new");
        failing_get = nth;
        stolen_stores += claim(other, 43, &result) == 0;
        failing_get = nth;
        reset(&result);
        myco_chain_repair_claim(other, 43, on_manifest, &result);
        stolen_stores += end(&result) == 0 && result.there;
        failing_get = 0;
        myco_chain_free(owner);
        myco_chain_free(other);
        store->ops->close(store);
    }
    ok(denials && !older_manifests, "a denied read does not make a takeover skip a manifest");
    is_int(stolen_stores, 0, "a denied read does not give the store to another cluster");
    reset(&result);
}

int main(void)
{
    static char bytes[OBJECT_SIZE];
    contents = myco_bytes(bytes, sizeof bytes);
    object_world_sim(&world, 1, 1);
    sweep_allocations("a put", put);
    sweep_allocations("a get", get);
    sweep_allocations("a get of a range", get_range);
    sweep_allocations("a listing", list);
    sweep_allocations("a re-encryption", reencrypt);
    sweep_reads("a get of a range", get_range);
    sweep_reads("a re-encryption", reencrypt);
    test_foreign_objects();
    test_manifest_without_memory();
    test_manifest_lists_without_memory(false);
    test_manifest_lists_without_memory(true);
    test_denied_reads();
    conformance_reset(&answer);
    object_world_close(&world);
    return plan_done();
}
