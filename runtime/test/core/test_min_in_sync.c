/* With min_in_sync=2, no write succeeds while only the primary has it. */
#include "outbox_kit.h"

#define STRICT " replicas=1 min_in_sync=2"

/* Isolates the replica of the first shard, and returns the primary. */
static struct myco_core *lose_replica(const char *name)
{
    settle();
    unsigned host = primary_host(name, 0), replica = 0;
    const struct myco_replica_set *set = &septum(name)->shards[0].set;
    while (replica == host || !myco_set_has_in_sync(set, kit.nodes[replica].identity.id, 0))
        replica++;
    myco_sim_isolate(kit.sim, replica);
    return kit.nodes[host].core;
}

static uint64_t id_at(const struct myco_core *node, const char *name)
{
    return myco_state_septum_named(node->state, name)->id;
}

static void put(struct myco_core *node, struct backup_reply *reply)
{
    myco_core_put(node, id_at(node, "s"), myco_str("k"), myco_str("v"),
        &(struct myco_put_options){.timeout_ms = 20000}, backup_kit_on_reply, reply);
}

static void test_keys(void)
{
    struct backup_reply written = {0}, counted = {0}, read = {0}, again = {0};
    backup_kit_start(3);
    backup_kit_septum("s", ONE_SHARD STRICT);
    struct myco_core *node = lose_replica("s");
    put(node, &written);
    start_commit(node, "s", put_of("t"), &(struct myco_outbox_item){.queue = "q"}, 1, NULL);
    if (kit_engine)
        myco_core_run_redis(node, id_at(node, "s"), myco_str("*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n"), 0,
            20000, backup_kit_on_reply, &counted);
    is_int(backup_kit_wait(&written), MYCO_EUNKNOWN, "a put in flight is not acknowledged");
    ok(strstr(written.message, "min_in_sync"), "the error names the cause: %s", written.message);
    is_int(backup_kit_wait(&last), MYCO_EUNKNOWN, "nor is a transaction");
    if (kit_engine) is_int(backup_kit_wait(&counted), MYCO_EUNKNOWN, "nor is a Redis command");
    myco_core_get(node, id_at(node, "s"), myco_str("k"), 100, backup_kit_on_reply, &read);
    is_int(backup_kit_wait(&read), 0, "reads do not wait for a replica");
    myco_sim_repair_all_links(kit.sim);
    put(node, &again);
    is_int(backup_kit_wait(&again), 0, "writes succeed once a replica is in sync again");
    backup_kit_stop();
}

struct append_reply {
    struct backup_reply reply;
    const struct core_replica *copy;
    unsigned copies; /* At the moment of the answer. */
};

static void on_appended(const struct myco_result *result, void *data)
{
    struct append_reply *append = data;
    backup_kit_on_reply(result, &append->reply);
    append->copies = myco_shard_replica_set(append->copy->shard)->in_sync_count;
}

/* An append with an ID is sent again after EUNKNOWN, and the second one is a duplicate from the
 * start. */
static void test_duplicates(void)
{
    struct append_reply appends[2] = {0};
    const struct core_append message = {
        .subject = myco_str("a"), .id = myco_str("id"), .data = myco_str("1"), .timeout_ms = 20000};
    backup_kit_start(3);
    open_stream("a", "hyphae=1" STRICT);
    struct myco_core *node = lose_replica("a");
    for (int i = 0; i < 2; i++) {
        appends[i].copy = core_replica_find(node, id_at(node, "a"), 0);
        core_stream_append(node, id_at(node, "a"), &message, on_appended, &appends[i]);
    }
    myco_sim_run_for(kit.sim, 5000);
    myco_sim_repair_all_links(kit.sim);
    for (int i = 0; i < 2; i++) {
        is_int(backup_kit_wait(&appends[i].reply), 0, "append %d succeeds", i + 1);
        is_int(appends[i].copies, 2, "but only when the message has two copies");
    }
    is_str(stream_text("a"), "1", "the message is stored once");
    backup_kit_stop();
}

int main(void)
{
    test_keys();
    test_duplicates();
    return plan_done();
}
