/* New shards that reject what a resharding sends them. */
#include "core/reshard/reshard.h"
#include "scenario_kit.h"
#include "store/container.h"

#define ELEMENTS     40
#define ELEMENT_SIZE (32 * 1024) /* The list is sent in several parts. */

static const struct myco_septum_record *rows(void)
{
    return myco_state_septum_named(core_of(0)->state, "rows");
}

static void start_resharding(uint32_t shards)
{
    struct answer answer = {0};
    core_reshard_start(core_of(0), "rows", shards, false, 0, on_answer, &answer);
    require(&answer, "start the resharding");
}

static bool has_resharding_ended(void *data)
{
    (void)data;
    return !rows()->reshard;
}

/* Returns the length of the list in a septum, or 0, and sets `*primary` if the list exists. */
static uint64_t find_list(uint64_t septum, struct core_replica **primary)
{
    struct myco_table_item item;
    for (unsigned host = 0; host < CORE_TRIO; host++) {
        for (uint32_t shard = 0; shard < 3; shard++) {
            *primary = core_replica_find(core_of(host), septum, shard);
            if (*primary && (*primary)->shard &&
                myco_table_find(myco_shard_table((*primary)->shard), myco_str("list"), &item))
                return item.container->element_count;
        }
    }
    return 0;
}

static bool has_first_part_arrived(void *primary)
{
    return rows()->reshard && find_list(rows()->reshard->hidden_septum, primary);
}

static void test_collection_lost_during_transfer(void)
{
    struct answer answer = {0};
    struct core_replica *target;
    struct myco_buf edits = {0};
    scenario_start();
    uint64_t septum = create_septum("rows", "kind=durable hyphae=2 replicas=0 types=yes");
    myco_edits_begin(&edits, MYCO_TYPE_LIST);
    myco_edit_insert(&edits, 0, zeros(ELEMENT_SIZE));
    struct myco_change push = {
        .kind = MYCO_CHANGE_EDIT, .key = myco_str("list"), .value = myco_buf_as_slice(&edits)};
    for (unsigned i = 0; i < ELEMENTS; i++) {
        myco_core_change(core_of(0), septum, &push, 0, NULL, on_answer, &answer);
        require(&answer, "extend the list");
    }
    myco_buf_free(&edits);
    start_resharding(3);
    run_until(has_first_part_arrived, &target, "the first part of the list");
    ok(find_list(rows()->reshard->hidden_septum, &target) < ELEMENTS, "the list arrives in parts");
    /* An eviction or an expiry in the new shard has the same effect. */
    struct myco_write removal = {.op = MYCO_OP_DEL, .key = myco_str("list")};
    is_int(myco_shard_write(target->shard, &removal, 0), 0, "the new shard loses the first part");
    run_until(has_resharding_ended, NULL, "the resharding");
    is_int(rows()->options.shard_count, 3, "the resharding succeeds");
    is_int(find_list(rows()->id, &target), ELEMENTS, "the new shard has the whole list");
    scenario_stop();
}

/* Each fencing token goes to every new shard, so two old shards can have too many for one. */
static void test_too_many_fence_names(void)
{
    enum { NAMES = MYCO_FENCES_MAX + 100 };
    unsigned written = 0;
    struct answer answer = {0};
    scenario_start();
    uint64_t septum = create_septum("rows", "kind=durable hyphae=2 replicas=0");
    for (unsigned i = 0; i < NAMES; i++) {
        struct myco_slice key = numbered("k", i);
        struct myco_put_options options = {.fence = {key.data, 1}};
        myco_core_put(core_of(0), septum, key, key, &options, count_success, &written);
    }
    run_for(2000);
    start_resharding(3);
    run_until(has_resharding_ended, NULL, "the resharding");
    is_int(rows()->options.shard_count, 2, "the resharding is cancelled");
    ok(strstr(rows()->reshard_error, "fencing token names") != NULL, "the cause is recorded: %s",
        rows()->reshard_error);
    myco_core_count_keys(core_of(0), septum, myco_str(""), 0, on_answer, &answer);
    require(&answer, "count the keys");
    is_int(answer.count, NAMES, "the old shards still serve every key");
    scenario_stop();
}

int main(void)
{
    test_collection_lost_during_transfer();
    test_too_many_fence_names();
    return plan_done();
}
