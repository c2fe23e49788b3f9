/* Sends a new node the bootstrap messages of competing proposers, late and malformed ones too. The
 * node may promise only one list at a time, and may form a cluster only from the list it promised. */
#include "consensus/leader/bootstrap_expected_nodes.h"
#include "core_kit.h"

enum { PROPOSE = 1, PROMISE_OK, PROMISE_NO, RELEASE, FORM, PROPOSE_LONG, FORM_LONG };
enum { NO_REPLY = 0, ANN = 1, BOB = 2 };

static struct core_kit kit;
static struct myco_sim *sim;
static struct myco_bootstrap *bootstrap;
static uint8_t reply;
static unsigned formed;

static void on_start(struct myco_sim *on, unsigned host, void *data)
{
    core_kit_start(&kit, on, host, "c", 0, data);
}

static void on_crash(struct myco_sim *on, unsigned host, void *data)
{
    (void)data;
    core_kit_crash(&kit, on, host);
}

static void on_send(uint64_t to, struct myco_buf *payload, void *data)
{
    (void)to, (void)data;
    reply = payload->data[0];
    myco_buf_free(payload);
}

static void on_formed(void *data)
{
    (void)data;
    formed++;
}

/* Opens a bootstrap beside the node's own, which only joins, so that its replies can be seen. */
static int reopen(uint32_t expected_nodes, struct myco_err *err)
{
    struct myco_bootstrap_options options = {myco_sim_env(sim, 0), myco_sim_disk(sim, 0),
        kit.core->swim, kit.core->log, kit.identity.id, expected_nodes, on_send, on_formed};
    if (bootstrap) myco_bootstrap_free(bootstrap);
    bootstrap = NULL;
    return myco_bootstrap_new(&options, &bootstrap, err);
}

/* Sends a list of `count` consecutive IDs from `first` on, and returns the type of the reply. */
static uint8_t send_list(
    uint64_t from, uint8_t type, uint64_t nonce, uint64_t first, uint32_t count)
{
    struct myco_buf message = {0};
    myco_buf_u8(&message, type);
    myco_buf_u64(&message, nonce);
    myco_buf_u32(&message, count);
    for (uint32_t i = 0; i < count; i++) myco_buf_u64(&message, first + i);
    reply = NO_REPLY;
    myco_bootstrap_receive(bootstrap, from, myco_buf_as_slice(&message));
    myco_buf_free(&message);
    return reply;
}

static uint8_t send_message(uint64_t from, uint8_t type, uint64_t nonce, uint32_t count)
{
    return send_list(from, type, nonce, kit.identity.id, count);
}

static void test_invalid_proposals(void)
{
    myco_bootstrap_receive(bootstrap, ANN, myco_str("\x01"));
    is_int(reply, NO_REPLY, "a truncated proposal is ignored");
    is_int(send_message(ANN, PROPOSE, 0, 9), NO_REPLY, "so is one without a nonce");
    is_int(send_message(ANN, PROPOSE, 7, 0), NO_REPLY, "or with an empty list");
    is_int(send_message(ANN, PROPOSE_LONG, 7, 65), NO_REPLY, "or with too many nodes");
    is_int(send_message(ANN, PROPOSE, 7, 9), NO_REPLY, "or a long list from an older release");
    is_int(send_message(ANN, PROPOSE, 7, 3), PROMISE_NO, "another cluster size is rejected");
    is_int(send_list(ANN, PROPOSE_LONG, 7, 100, 9), PROMISE_NO, "so is a list without this node");
}

static void test_competing_proposals(void)
{
    is_int(send_message(ANN, PROPOSE_LONG, 7, 9), PROMISE_OK, "the first proposal is promised");
    is_int(reopen(9, NULL), 0, "the node restarts");
    is_int(send_message(BOB, PROPOSE_LONG, 8, 9), PROMISE_NO, "a second proposal is rejected");
    is_int(send_message(BOB, PROPOSE_LONG, 7, 9), PROMISE_NO, "even with the same nonce");
    send_message(BOB, RELEASE, 7, 0);
    send_message(ANN, RELEASE, 6, 0);
    send_message(ANN, PROMISE_NO, 7, 0);
    is_int(send_message(BOB, PROPOSE_LONG, 8, 9), PROMISE_NO, "no other message ends the promise");
    send_message(ANN, RELEASE, 7, 0);
    is_int(send_message(BOB, PROPOSE_LONG, 8, 9), PROMISE_OK, "its proposer's RELEASE does");
}

static void test_corrupt_promise(void)
{
    struct myco_disk *disk = myco_sim_disk(sim, 0);
    struct myco_err err = {0};
    uint8_t bytes[256];
    size_t size, accepted = 0;
    if (myco_disk_read_start(disk, "pledge", bytes, sizeof bytes, &size, &err))
        bail_out("%s", err.message);
    for (size_t at = 0; at < size; at++) {
        disk->ops->put_blocking(disk, "pledge", myco_bytes(bytes, at), 0);
        accepted += reopen(9, &err) != MYCO_ECORRUPT;
        bytes[at] ^= 0x40;
        disk->ops->put_blocking(disk, "pledge", myco_bytes(bytes, size), 0);
        accepted += reopen(9, &err) != MYCO_ECORRUPT;
        bytes[at] ^= 0x40;
    }
    is_int(accepted, 0, "every damaged promise is rejected: %s", err.message);
    disk->ops->put_blocking(disk, "pledge", myco_bytes(bytes, size), 0);
    is_int(reopen(65, &err), MYCO_EINVAL, "%s", err.message);
    is_int(reopen(9, &err), 0, "the intact promise loads");
}

static void test_forming(void)
{
    send_message(ANN, FORM_LONG, 7, 9);
    send_message(BOB, FORM, 8, 9);
    send_message(BOB, FORM_LONG, 8, 0);
    is_int(formed, 0, "a released or malformed list forms no cluster");
    send_message(BOB, FORM_LONG, 8, 9);
    send_message(BOB, FORM_LONG, 8, 9);
    is_int(formed, 1, "the promised list forms one, once");
    send_message(BOB, RELEASE, 8, 0);
    is_int(send_message(ANN, PROPOSE_LONG, 9, 9), PROMISE_NO, "a member promises nothing more");
}

int main(void)
{
    struct myco_core_events events = {0};
    struct myco_sim_options options;
    myco_sim_options_init(&options, 7, 1);
    options.on_start = on_start;
    options.on_crash = on_crash;
    options.data = &events;
    sim = myco_sim_new(&options);
    myco_sim_start(sim, 0);
    if (reopen(9, NULL)) bail_out("cannot open the bootstrap");
    test_invalid_proposals();
    test_competing_proposals();
    test_corrupt_promise();
    test_forming();
    myco_bootstrap_free(bootstrap);
    myco_sim_free(sim);
    return plan_done();
}
