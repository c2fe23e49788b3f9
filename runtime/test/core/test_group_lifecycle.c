/* Consumer groups from their creation to their deletion: idle timeouts, stored state, owners and
 * dead letters. */
#include "consensus/state/policy_msgpack.h"
#include "core/client/op.h"
#include "core/lifecycle/lifecycle.h"
#include "core/stream/consumer.h"
#include "data_kit.h"

static uint64_t stream;

static bool has_group(const char *name)
{
    return core_group_find(partition_of(stream), name) != NULL;
}

static void start(const char *spec)
{
    scenario_start();
    stream = open_stream("events", spec);
}

static unsigned warning_count;

static void count_warning(
    int level, const char *subsystem, const char *message, const char *fields, void *text)
{
    (void)subsystem, (void)fields;
    warning_count += level == MYCO_LOG_WARN && strstr(message, text);
}

/* Counts the warnings of all nodes that contain `text`, from now on. */
static void watch_warnings(const char *text)
{
    warning_count = 0;
    for (unsigned host = 0; host < CORE_TRIO; host++)
        *core_of(host)->env->log =
            (struct myco_log){.level = MYCO_LOG_WARN, .sink = count_warning, .data = (void *)text};
}

static void acknowledge(const char *group, uint64_t offset)
{
    struct myco_buf request = core_begin_ack_request(group);
    core_ack_request_add(&request, offset, CORE_ACK_DONE, 0, "");
    if (send_to_partition(stream, request)) bail_out("cannot acknowledge a message");
}

static int delete_group(const char *name, uint64_t owner)
{
    struct myco_buf request = core_group_request(CORE_VERB_LEAVE, name);
    myco_buf_u64(&request, 0);
    myco_buf_u8(&request, true);
    myco_buf_u32(&request, 0);
    myco_buf_u64(&request, owner);
    return send_to_partition(stream, request);
}

static void fetch_and_leave(const char *group, struct myco_consume_options options)
{
    struct core_consumer *consumer = join_group(stream, group, options);
    if (fetch(consumer, 1, 0).count != 1) bail_out("no message is delivered");
    if (options.backoff_ms)
        core_consumer_ack(consumer, &(struct myco_position){.offset = 1}, CORE_ACK_FAILED,
            options.backoff_ms, "");
    core_consumer_close(consumer);
}

static void test_idle_timeout(void)
{
    start("replicas=1");
    append(stream, "a", zeros(1));
    fetch_and_leave("plain", (struct myco_consume_options){.idle_ms = 2000});
    fetch_and_leave("relayed", (struct myco_consume_options){.idle_ms = 2000, .relayed = true});
    fetch_and_leave("delayed",
        (struct myco_consume_options){.idle_ms = 2000, .relayed = true, .backoff_ms = 30000});
    run_for(1000);
    ok(has_group("plain"), "a group still exists after its last member has left");
    run_for(5000);
    ok(!has_group("plain"), "a group without members is deleted after its idle timeout");
    ok(has_group("relayed"), "an idle relayed group is retained while a message is unacknowledged");
    ok(has_group("delayed"), "an idle relayed group is retained while a message waits for a retry");
    acknowledge("relayed", 1);
    run_for(3000);
    ok(!has_group("relayed"), "an idle relayed group is deleted once its message is acknowledged");
    scenario_stop();
}

static struct core_group *group_named(const char *name)
{
    return core_group_find(partition_of(stream), name);
}

static void test_retry_delay_survives_reloads(unsigned message_count)
{
    start("replicas=1");
    append_many(stream, message_count, 1);
    struct core_consumer *consumer =
        join_group(stream, "later", (struct myco_consume_options){.ack_ms = 600000});
    fetch(consumer, message_count, 0);
    for (unsigned round = 0; round < 2; round++) {
        for (uint64_t offset = 1 + round; offset <= message_count; offset += 2)
            core_consumer_ack(
                consumer, &(struct myco_position){.offset = offset}, CORE_ACK_FAILED, 20000, "");
        run_for(100);
    }
    for (unsigned round = 0; round < 3; round++) {
        run_for(6000);
        acknowledge("later", 0);                 /* Ends idle mode, and changes nothing. */
        core_groups_close(partition_of(stream)); /* As after a restart or a failover. */
        core_groups_load(partition_of(stream));
        if (round == 1) acknowledge("later", message_count);
    }
    is_int(fetch(consumer, 1, 0).count, 0, "reloads do not shorten a retry delay");
    run_for(2500);
    is_int(fetch(consumer, 1, 0).count, 1, "reloads do not restart a retry delay");
    scenario_stop();
}

static void test_slow_member(void)
{
    struct myco_consume_options options = {.idle_ms = 3000, .ack_ms = 600000};
    struct answer waiting = {0};
    start("replicas=2");
    append_many(stream, 3, 1);
    struct core_consumer *slow = join_group(stream, "slow", options);
    fetch(slow, 3, 0);
    settle_message(slow, 1, CORE_ACK_DONE);
    options.filter = "rare";
    core_consumer_fetch(join_group(stream, "waits", options), 1, 9000, on_stream_page, &waiting);
    watch_warnings("created again");
    run_for(8000);
    ok(has_group("slow"), "a group is not idle while a member handles a message");
    ok(has_group("waits") && !warning_count, "a group is not idle while a member waits");
    core_groups_close(partition_of(stream)); /* A new primary knows no members. */
    core_groups_load(partition_of(stream));
    run_for(70000);
    append(stream, "a", zeros(1)); /* Ends idle mode. */
    ok(has_group("slow") && group_named("slow")->members_by_id.count == 1,
        "an open consumer remains a member although it does not fetch");
    is_int(delete_group("slow", 0), 0, "a group with a member is deleted");
    fetch(slow, 3, 0);
    is_int(warning_count, 1, "a fetch that creates a group again is logged");

    options = (struct myco_consume_options){.ack_ms = 600000};
    slow = join_group(stream, "silent", options);
    fetch(slow, 3, 0);
    myco_timer_stop(&slow->tick_timer); /* As if its keep-alives were lost. */
    run_for(65000);
    core_consumer_close(slow);
    is_int(fetch(join_group(stream, "silent", options), 3, 1000).count, 3,
        "a member that the primary has forgotten returns its messages when it leaves");
    scenario_stop();
}

static bool has_filter(const char *filter)
{
    return strcmp(myco_group_options(group_named("g")->state)->filter, filter) == 0;
}

static void test_newest_options(void)
{
    start("replicas=1");
    struct core_consumer *old =
        join_group(stream, "g", (struct myco_consume_options){.filter = "paid"});
    run_for(10);
    struct core_consumer *new =
        join_group(stream, "g", (struct myco_consume_options){.filter = "*"});
    append(stream, "refunded", zeros(1));
    is_int(fetch(old, 1, 0).count, 1, "an older member's fetch uses the newest member's filter");
    core_groups_close(partition_of(stream));
    core_groups_load(partition_of(stream));
    fetch(old, 1, 0);
    ok(has_filter("*"), "a new primary knows which options are the newest");
    old->partitions[0].joined = false; /* As after the replacement of its core. */
    old->joined_count = 0;
    run_for(1000);
    ok(old->joined_count && has_filter("*"), "a member that joins again does not become newer");

    is_int(delete_group("g", 0), 0, "the group loses its options");
    fetch(old, 1, 0);
    fetch(new, 1, 0);
    fetch(old, 1, 0);
    ok(has_filter("*"), "the newest member's fetch restores options that were lost");

    struct core_consumer *newest =
        join_group(stream, "g", (struct myco_consume_options){.filter = "*"});
    core_consumer_close(newest);
    run_for(100);
    fetch(old, 1, 0);
    ok(has_filter("*"), "after a leave, the newest remaining member decides");
    core_consumer_close(new);
    run_for(100);
    fetch(old, 1, 0);
    ok(has_filter("paid"), "the older member's options apply again after the newer one has left");
    scenario_stop();
}

static void test_filter_releases_unread(void)
{
    struct answer waiting = {0};
    start("replicas=1 keep=unread");
    struct core_consumer *consumer =
        join_group(stream, "g", (struct myco_consume_options){.filter = "rare"});
    core_consumer_fetch(consumer, 1, 600000, on_stream_page, &waiting);
    run_for(3000);
    append_many(stream, 3, 1);
    run_for(2000);
    is_int(partition_of(stream)->live.count, 0,
        "keep=unread deletes the messages that a group's filter has skipped");
    core_consumer_close(consumer);
    append_many(stream, 3, 1);
    run_for(2000);
    is_int(
        partition_of(stream)->live.count, 0, "it also deletes them while the group has no member");
    scenario_stop();
}

static void set_flag(void *flag)
{
    *(bool *)flag = true;
}

static bool is_set(void *flag)
{
    return *(bool *)flag;
}

static void store_attempt(const struct myco_stream_record *record, void *attempt)
{
    *(uint32_t *)attempt = record->attempt;
}

static void test_node_stops(void)
{
    struct myco_consume_options options = {0};
    uint32_t attempt = 0;
    bool has_left = false;
    start("replicas=1");
    unsigned host = remote_host(stream);
    append_many(stream, 3, 1);
    core_consumer_open(core_of(host), stream, "g", &options, store_attempt, &attempt, NULL, NULL);
    core_consumer_open(core_of(host), stream, NULL, &options, store_attempt, &attempt, NULL, NULL);
    run_for(1000);
    myco_core_leave(core_of(host), 5000, set_flag, &has_left);
    run_until(is_set, &has_left, "the node stops");
    myco_sim_crash_kind(trio.sim, host, MYCO_SIM_KILL);
    run_for(2000);
    attempt = 0;
    struct myco_core *core = core_of(primary_host(stream));
    core_consumer_open(core, stream, "g", &options, store_attempt, &attempt, NULL, NULL);
    run_for(1000);
    is_int(
        attempt, 1, "a node that stops returns its consumers' messages without a failed attempt");
    is_int(partition_of(stream)->groups_by_name.count, 1, "its private group is deleted");
    scenario_stop();
}

static void test_deletion(void)
{
    struct answer other_fetch = {0}, own_fetch = {0};
    start("replicas=1");
    struct core_consumer *other = join_group(stream, "other", (struct myco_consume_options){0});
    struct core_consumer *own =
        join_group(stream, "own", (struct myco_consume_options){.owner = 7});
    core_consumer_fetch(other, 1, 9000, on_stream_page, &other_fetch);
    core_consumer_fetch(own, 1, 3000, on_stream_page, &own_fetch);
    run_for(100);
    is_int(delete_group("own", 8), MYCO_ECONFLICT,
        "a group cannot be deleted with a different owner ID");
    is_int(delete_group("own", 7), 0, "a group can be deleted with its owner's ID");
    is_int(await(&own_fetch), MYCO_ECONFLICT, "a waiting fetch fails when its group is deleted");
    append(stream, "a", zeros(1));
    ok(await(&other_fetch) == 0 && other_fetch.count == 1,
        "a waiting fetch of another group still receives a message");

    is_int(delete_group("other", 0), 0, "a group is deleted just before a power failure");
    for (unsigned host = 0; host < CORE_TRIO; host++)
        myco_sim_crash_kind(trio.sim, host, MYCO_SIM_POWER_LOSS);
    for (unsigned host = 0; host < CORE_TRIO; host++) myco_sim_start(trio.sim, host);
    scenario_settle();
    ok(!has_group("other"), "the deleted group does not reappear after the power failure");
    scenario_stop();
}

static void hang_disks(uint64_t ms)
{
    for (unsigned host = 0; host < CORE_TRIO; host++)
        myco_sim_disk_hang(myco_sim_disk(trio.sim, host), ms);
}

/* Starts a request about the group or producer "g", or about the message at offset 1. */
static void start_request(
    unsigned host, enum core_stream_verb verb, unsigned timeout_ms, struct answer *answer)
{
    struct myco_core *core = core_of(host);
    struct myco_position first = {.offset = 1}, second = {.offset = 2};
    if (verb == CORE_VERB_LEAVE) {
        core_stream_delete_reader(core, stream, "g", 0, timeout_ms, on_answer, answer);
    } else if (verb == CORE_VERB_DROP) {
        core_stream_delete_message(core, stream, &first, timeout_ms, on_answer, answer);
    } else if (verb == CORE_VERB_TRIM) {
        core_stream_trim(core, stream, &second, timeout_ms, on_answer, answer);
    } else if (verb == CORE_VERB_PURGE) {
        struct myco_stream_query query = {.timeout_ms = timeout_ms};
        core_stream_query(core, stream, verb, &query, on_answer, answer);
    } else {
        struct myco_buf request =
            verb == CORE_VERB_ACK ? core_begin_ack_request("g") : core_group_request(verb, "g");
        if (verb == CORE_VERB_ACK) core_ack_request_add(&request, 1, CORE_ACK_DONE, 0, "");
        if (verb == CORE_VERB_SEEK || verb == CORE_VERB_ACK_UP_TO) myco_buf_u64(&request, 2);
        core_stream_request(core, stream, 0, &request, timeout_ms, on_answer, answer);
    }
}

/* Creates everything that start_request() refers to. */
static void open_request_target(const char *spec)
{
    struct answer answer = {0};
    struct core_sequenced_batch batch = {.producer_name = myco_str("g"), .new_mark = 1};
    stream = open_stream("target", spec);
    append_many(stream, 3, 1);
    core_consumer_close(join_group(stream, "g", (struct myco_consume_options){0}));
    core_stream_publish_sequenced(core_of(0), stream, &batch, on_answer, &answer);
    require(&answer, "store a producer's sequence number");
}

static void test_uncommitted_deletion(void)
{
    struct answer first = {0}, second = {0}, seek = {0};
    scenario_start();
    open_request_target("replicas=1");
    hang_disks(200);
    start_request(primary_host(stream), CORE_VERB_LEAVE, 0, &first);
    start_request(primary_host(stream), CORE_VERB_LEAVE, 0, &second);
    start_request(primary_host(stream), CORE_VERB_SEEK, 0, &seek);
    run_for(100);
    is_int(first.calls + second.calls + seek.calls, 0, "no reply reveals an uncommitted deletion");
    ok(!await(&first) && await(&second) == MYCO_ENOTFOUND && await(&seek) == MYCO_ENOTFOUND,
        "the group is reported as missing after the commit");
    scenario_stop();
}

static void test_unknown_outcomes(void)
{
    static const struct {
        const char *name;
        enum core_stream_verb verb;
    } requests[] = {{"a group's deletion", CORE_VERB_LEAVE},
        {"a message's deletion", CORE_VERB_DROP}, {"a producer's deletion", CORE_VERB_DELETE_MARK},
        {"a trim", CORE_VERB_TRIM}, {"a purge", CORE_VERB_PURGE}, {"a seek", CORE_VERB_SEEK},
        {"an acknowledgement", CORE_VERB_ACK}, {"an offset's commit", CORE_VERB_ACK_UP_TO}};
    struct answer answer = {0};
    scenario_start();
    for (size_t i = 0; i < sizeof requests / sizeof *requests; i++) {
        open_request_target("replicas=1");
        hang_disks(200);
        start_request(remote_host(stream), requests[i].verb, 100, &answer);
        is_int(await(&answer), MYCO_EUNKNOWN, "%s fails with EUNKNOWN if it times out in flight",
            requests[i].name);
        delete_septum("target");

        open_request_target("replicas=1");
        hang_disks(200);
        start_request(remote_host(stream), requests[i].verb, 0, &answer);
        run_for(100);
        myco_sim_break_connection(trio.sim, remote_host(stream), primary_host(stream));
        is_int(await(&answer), 0, "%s succeeds although its reply is lost", requests[i].name);
        delete_septum("target");
    }

    open_request_target("replicas=1");
    struct core_partition *partition = partition_of(stream);
    unsigned primary = primary_host(stream);
    for (unsigned host = 0; host < CORE_TRIO; host++) myco_sim_isolate(trio.sim, host);
    start_request(primary, CORE_VERB_SEEK, 20000, &answer);
    run_for(15000);
    core_partition_fail_parked_requests(partition, NULL); /* As when the primary steps down. */
    is_int(await(&answer), MYCO_EUNKNOWN,
        "a seek that is logged but not committed fails with EUNKNOWN without a new primary");
    scenario_stop();
}

static void test_too_few_replicas(void)
{
    struct answer answer = {0};
    scenario_start();
    open_request_target("replicas=2 min_in_sync=3");
    unsigned primary = primary_host(stream);
    myco_sim_isolate(trio.sim, (primary + 1) % CORE_TRIO);
    run_for(15000);
    start_request(primary, CORE_VERB_DROP, 0, &answer);
    is_int(await(&answer), MYCO_EUNAVAILABLE,
        "a message's deletion fails with fewer than min_in_sync replicas");
    start_request(primary, CORE_VERB_ACK, 0, &answer);
    is_int(await(&answer), 0, "an acknowledgement succeeds with fewer than min_in_sync replicas");
    scenario_stop();
}

static bool has_delta(const char *group)
{
    return core_group_find(partition_of(stream), group)->stored_size.delta_count > 0;
}

/* If many messages are pending, acknowledgements are stored as deltas instead of rewriting the
 * group's whole state. */
static void test_stored_changes(void)
{
    start("replicas=1");
    append_many(stream, 600, 1);
    struct core_consumer *consumer = join_group(stream, "g", (struct myco_consume_options){0});
    fetch(consumer, 600, 0);
    for (uint64_t offset = 2; offset <= 600; offset += 2) {
        settle_message(consumer, offset, CORE_ACK_DONE);
        if (offset % 200 == 0 || offset > 590) run_for(50);
    }
    ok(has_delta("g"), "the state of a large group is stored with deltas");
    restart_all_nodes();
    struct answer page =
        fetch(join_group(stream, "g", (struct myco_consume_options){0}), 600, 1000);
    ok(page.version == 1 && page.count == 300,
        "only unacknowledged messages are redelivered after a restart");
    scenario_stop();
}

static void test_malformed_state(void)
{
    start("replicas=1 keep=interest");
    join_group(stream, "bad", (struct myco_consume_options){0});
    append(stream, "a", zeros(1));
    log_directly(stream,
        (struct myco_write){.op = MYCO_OP_PUT, .key = myco_str("gbad"), .value = myco_str("?")});
    restart_all_nodes();
    ok(!has_group("bad"), "a group with malformed state is not loaded");
    is_int(partition_of(stream)->live.count, 1,
        "the messages that the malformed group may need are retained");
    is_int(fetch(join_group(stream, "bad", (struct myco_consume_options){0}), 1, 1000).count, 1,
        "the malformed group can be created again, and receives the message");
    scenario_stop();
}

static void test_start_positions(void)
{
    start("replicas=0");
    append_many(stream, 5000, 3);
    struct core_consumer *consumer =
        join_group(stream, "state", (struct myco_consume_options){.latest_at = 9000});
    struct answer page = fetch(consumer, 2000, 3000);
    ok(page.version == 4998 && page.count == 3, "latest_at delivers each subject's newest message");

    struct myco_buf seek = core_group_request(CORE_VERB_SEEK, "end");
    myco_buf_u64(&seek, 9000);
    consumer = join_group(stream, "end", (struct myco_consume_options){0});
    is_int(send_to_partition(stream, seek), 0, "a group seeks beyond the last message");
    uint64_t offset = append(stream, "a", zeros(1));
    is_int(fetch(consumer, 0, 1000).version, offset,
        "a group that has sought beyond the end receives the next new message");
    scenario_stop();
}

static struct core_consumer *closing_consumer;

static void close_at_first_message(const struct myco_stream_record *record, void *count)
{
    core_consumer_ack(closing_consumer, &record->position, CORE_ACK_DONE, 0, NULL);
    core_consumer_close(closing_consumer);
    ++*(unsigned *)count;
}

static void test_members(void)
{
    unsigned count = 0;
    start("replicas=1");
    append_many(stream, 3, 1);
    closing_consumer = core_consumer_open(core_of(0), stream, "g",
        &(struct myco_consume_options){0}, close_at_first_message, &count, NULL, NULL);
    run_for(1000);
    is_int(count, 1, "a consumer that closes in its callback receives nothing more");
    struct core_consumer *consumer = join_group(stream, "g", (struct myco_consume_options){0});
    struct answer page = fetch(consumer, 3, 1000);
    ok(page.version == 2 && page.count == 2, "the next member gets the remaining messages");

    struct answer joined = {0};
    unsigned host = remote_host(stream);
    consumer = core_consumer_open(core_of(host), stream, "far", &(struct myco_consume_options){0},
        NULL, NULL, on_answer, &joined);
    require(&joined, "join a group");
    fetch(consumer, 3, 1000);
    myco_sim_isolate(trio.sim, host);
    for (uint64_t offset = 1; offset <= 3; offset++)
        settle_message(consumer, offset, CORE_ACK_DONE);
    core_consumer_ack(consumer, &(struct myco_position){9, 1}, CORE_ACK_DONE, 0, NULL);
    run_for(12000);
    myco_sim_repair_all_links(trio.sim);
    run_for(8000);
    is_int(core_group_find(partition_of(stream), "far")->ack_floor, 3,
        "acknowledgements survive a network partition that outlasts their timeout");
    scenario_stop();
}

static void test_failed_fetch(void)
{
    unsigned count = 0;
    start("replicas=1");
    closing_consumer = core_consumer_open(core_of(0), stream, "g",
        &(struct myco_consume_options){0}, close_at_first_message, &count, NULL, NULL);
    run_for(1000);
    watch_warnings("cannot fetch");
    core_op_on_result(
        closing_consumer->partitions[0].fetch, &(struct myco_result){MYCO_ENOMEM, ""});
    is_int(warning_count, 1, "a push consumer logs a warning when a fetch runs out of memory");
    append(stream, "a", zeros(1));
    run_for(1000);
    is_int(count, 1, "the consumer fetches again after the failure");
    scenario_stop();
}

static void fail_next_message(struct core_consumer *consumer)
{
    settle_message(consumer, fetch(consumer, 1, 1000).version, CORE_ACK_FAILED);
    run_for(1500);
}

static bool is_reported(const char *text)
{
    struct myco_buf report = {0};
    msgpack_packer pack;
    myco_pack_init(&pack, &report);
    core_streams_pack_failing_messages(primary_of(stream)->core, &pack);
    bool is_found = false;
    for (size_t i = 0; i + strlen(text) <= report.size; i++)
        is_found = is_found || memcmp(report.data + i, text, strlen(text)) == 0;
    myco_buf_free(&report);
    return is_found;
}

static void test_dead_letters(void)
{
    struct myco_consume_options options = {.attempts = 1, .dead_letters = "dead"};
    struct answer answer = {0};
    start("replicas=1");
    uint64_t dead = open_stream("dead", "entries=1 eviction=none");
    struct core_consumer *consumer = join_group(stream, "g", options);
    append_many(stream, 3, 1);
    watch_warnings("dead-letter stream");
    fail_next_message(consumer);
    fail_next_message(consumer);
    fail_next_message(consumer);
    is_int(core_group_find(partition_of(stream), "g")->ack_floor, 1,
        "a failed message remains pending while the dead-letter stream is full");
    is_int(warning_count, 1, "the repeated rejection is logged once");
    ok(is_reported("error"), "the node's health reports the rejection");
    core_stream_delete_message(
        core_of(0), stream, &(struct myco_position){.offset = 2}, 0, on_answer, &answer);
    require(&answer, "delete a message");
    alter("dead", "entries=10");
    run_for(1500);
    is_int(partition_of(dead)->last, 2,
        "failed messages become dead letters once there is space, unless they were deleted");
    is_int(
        metric_total(MYCO_METRIC_STREAM_DEAD), 2, "the metric counts dead letters, not attempts");
    ok(!is_reported("events"), "the report ends once the dead letters have moved");

    struct myco_buf headers = {0};
    myco_headers_write(&headers, &(struct myco_header){myco_str("Large"), zeros(65500)}, 1, NULL);
    try_append(stream, (struct core_append){myco_str("a"), .headers = myco_buf_as_slice(&headers)});
    myco_buf_free(&headers);
    fail_next_message(consumer);
    is_int(partition_of(dead)->last, 3,
        "a message whose headers are at the size limit also becomes a dead letter");

    delete_septum("dead");
    append(stream, "a", zeros(1));
    fail_next_message(consumer);
    run_for(1500);
    ok(myco_state_septum_named(core_of(0)->state, "dead"), "a deleted stream is created again");
    dead = open_stream("dead", "");
    run_for(1500);
    is_int(partition_of(dead)->last, 1, "the failed message moves to the new stream");

    alter("dead", "message_size=1KiB");
    uint64_t oversized = append(stream, "a", zeros(2000));
    append(stream, "a", zeros(1));
    fail_next_message(consumer);
    fail_next_message(consumer);
    is_int(partition_of(dead)->last, 2, "an oversized dead letter does not block later ones");
    ok(is_reported("error"), "the node's health reports the oversized dead letter");
    answer = (struct answer){0};
    core_stream_delete_message(
        core_of(0), stream, &(struct myco_position){.offset = oversized}, 0, on_answer, &answer);
    require(&answer, "delete a message");
    ok(!is_reported("events"), "the report ends once that message is deleted");

    watch_warnings("its own stream");
    join_group(stream, "loop", (struct myco_consume_options){.dead_letters = "events"});
    is_int(warning_count, 1, "a group that would receive its own dead letters is logged");
    scenario_stop();
}

static void test_replayed_dead_letters(void)
{
    struct myco_consume_options options = {.attempts = 1, .dead_letters = "dead"};
    struct answer answer = {0};
    start("replicas=1");
    uint64_t dead = open_stream("dead", "");
    append(stream, "a", zeros(1));
    struct core_consumer *consumer = join_group(stream, "g", options);
    fail_next_message(consumer);
    core_consumer_close(consumer);
    core_stream_trim(core_of(0), dead, &(struct myco_position){.offset = 2}, 0, on_answer, &answer);
    require(&answer, "trim a stream");
    struct myco_buf seek = core_group_request(CORE_VERB_SEEK, "g");
    myco_buf_u64(&seek, 1);
    if (send_to_partition(stream, seek)) bail_out("cannot move a group");
    restart_all_nodes();
    consumer = join_group(stream, "g", options);
    fail_next_message(consumer);
    core_consumer_close(consumer);
    is_int(partition_of(dead)->last, 2, "a message becomes a dead letter again after a seek");
    if (delete_group("g", 0)) bail_out("cannot delete a group");
    fail_next_message(join_group(stream, "g", options));
    is_int(partition_of(dead)->last, 3, "and again in a new group of the same name");
    scenario_stop();
}

int main(void)
{
    test_idle_timeout();
    test_retry_delay_survives_reloads(2);
    test_retry_delay_survives_reloads(200); /* This state is stored as deltas. */
    test_slow_member();
    test_newest_options();
    test_filter_releases_unread();
    test_node_stops();
    test_deletion();
    test_uncommitted_deletion();
    test_unknown_outcomes();
    test_too_few_replicas();
    test_stored_changes();
    test_malformed_state();
    test_start_positions();
    test_members();
    test_failed_fetch();
    test_dead_letters();
    test_replayed_dead_letters();
    return plan_done();
}
