/* Deduplicates messages that have an id, and confirms their delivery. The publisher learns when
 * every receiving node has delivered the message. If a connection breaks first, it publishes the
 * message again with the same id, and the nodes that already had it discard the duplicate. So a
 * message is sent at least once, and delivered once. A node remembers the last
 * MYCO__SEEN_MESSAGE_IDS_MAX ids as 64-bit hashes, with a 1 in 8 billion chance of a collision. */
#include "pubsub/bus_internal.h"

#include "base/err.h"
#include "base/hash.h"
#include "wire/message.h"

#define CONFIRM_TIMEOUT_MS 5000 /* Confirmations are lost if the peer's send queue is full. */

struct pending_confirm {
    struct myco_list link; /* In bus->pending_confirms. */
    struct myco_deferred deferred;
    struct myco_timer timer;
    uint64_t id_hash;
    struct myco_map awaited_nodes; /* The set of nodes that have not confirmed yet. */
    int status;
    void (*done)(int status, void *data);
    void *data;
};

/* ── Deduplication ── A ring holds the most recent hashes. For a queue group, the hash includes the
 * group's name, because a retry may reach a group that the first attempt did not. */

static uint64_t hash_id_for_sub(const char *id, const struct myco_bus_sub *sub)
{
    struct myco_slice group_name = myco__queue_name(sub->interest->group);
    return myco_hash_str(id) ^ (group_name.size ? myco_hash(group_name.data, group_name.size) : 0);
}

static void remember_message_id_hash(struct myco_bus *bus, uint64_t hash)
{
    if (!bus->ids_ring)
        bus->ids_ring = myco_alloc(MYCO__SEEN_MESSAGE_IDS_MAX * sizeof *bus->ids_ring);
    uint64_t *slot = &bus->ids_ring[bus->ids_next++ % MYCO__SEEN_MESSAGE_IDS_MAX];
    if (*slot) myco_map_del(&bus->seen_ids, *slot);
    *slot = hash;
    myco_map_put(&bus->seen_ids, hash, bus);
}

/* Skips receivers that have seen this message id. All those outside queue groups count as one. */
void myco__dedup_drop_duplicates(struct myco_bus *bus, const char *id)
{
    size_t kept_count = 0;
    bool plain_subscriptions_checked = false, plain_is_new = false;
    for (size_t i = 0; id && i < bus->chosen.count; i++) {
        struct myco_bus_sub *sub = bus->chosen.items[i];
        bool plain = !sub->interest->group, is_new = plain_is_new;
        if (!plain || !plain_subscriptions_checked) {
            uint64_t hash = hash_id_for_sub(id, sub);
            is_new = !myco_map_get(&bus->seen_ids, hash);
            if (is_new)
                remember_message_id_hash(bus, hash);
            else
                MYCO_METRIC_ADD(bus->env->metrics, MESSAGES_REPEATED, 1);
        }
        if (plain) plain_subscriptions_checked = true, plain_is_new = is_new;
        if (is_new) bus->chosen.items[kept_count++] = sub;
    }
    if (id) bus->chosen.count = kept_count;
}

void myco__dedup_forget_id(struct myco_bus *bus, const char *id)
{
    for (size_t i = 0; id && i < bus->chosen.count; i++)
        myco_map_del(&bus->seen_ids, hash_id_for_sub(id, bus->chosen.items[i]));
}

int myco__message_id_check(const struct myco_msg *msg, struct myco_err *err)
{
    size_t id_size = msg->id ? strlen(msg->id) : 1;
    if (id_size == 0 || id_size > MYCO_MESSAGE_ID_SIZE_MAX)
        return myco_err(err, MYCO_EINVAL, "a message ID must be 1 to %d bytes long, not %zu",
            MYCO_MESSAGE_ID_SIZE_MAX, id_size);
    if (msg->id && msg->fence.name)
        return myco_err(err, MYCO_EINVAL, "a message cannot have both an ID and a fencing token");
    return 0;
}

static void free_pending_confirm(struct pending_confirm *confirm)
{
    myco_defer_cancel(&confirm->deferred);
    myco_timer_stop(&confirm->timer);
    myco_map_free(&confirm->awaited_nodes);
    myco_free(confirm);
}

static void finish_confirm(void *data)
{
    struct pending_confirm *confirm = data;
    myco_list_remove(&confirm->link);
    confirm->done(confirm->status, confirm->data);
    free_pending_confirm(confirm);
}

static void on_confirm_timeout(void *data)
{
    struct pending_confirm *confirm = data;
    if (confirm->awaited_nodes.count) confirm->status = MYCO_ETIMEDOUT;
    finish_confirm(confirm);
}

static void record_node_confirmation(
    struct myco_bus *bus, struct pending_confirm *confirm, uint64_t node, int status)
{
    if (!myco_map_del(&confirm->awaited_nodes, node)) return;
    if (status) confirm->status = status;
    if (confirm->awaited_nodes.count == 0)
        myco_defer(bus->env, &confirm->deferred, finish_confirm, confirm);
}

int myco_bus_publish_deduplicated(struct myco_bus *bus, const struct myco_msg *msg,
    void (*done)(int status, void *data), void *data, struct myco_err *err)
{
    if (!msg->id)
        return myco_err(
            err, MYCO_EINVAL, "delivery can be confirmed only for a message that has an ID");
    int rc = myco_bus_publish_message(bus, msg, NULL, err);
    if (rc) return rc;
    struct pending_confirm *confirm = myco_alloc(sizeof *confirm);
    confirm->id_hash = myco_hash_str(msg->id);
    confirm->status = bus->has_skipped_receiver ? MYCO_EFULL : 0;
    confirm->done = done;
    confirm->data = data;
    MYCO_MAP_EACH (struct myco__peer, peer, &bus->peers)
        if (peer->sent_stamp == bus->match_stamp)
            myco_map_put(&confirm->awaited_nodes, peer->id, peer);
    myco_list_append(&bus->pending_confirms, &confirm->link);
    myco_timer_init(&confirm->timer, bus->env, on_confirm_timeout, confirm);
    myco_timer_start(&confirm->timer, CONFIRM_TIMEOUT_MS, 0);
    if (confirm->awaited_nodes.count == 0)
        myco_defer(bus->env, &confirm->deferred, finish_confirm, confirm);
    return 0;
}

/* Confirms to the publisher that the message `id` arrived. The payload is the ID's u64 hash. */
void myco__dedup_send_confirm(struct myco_bus *bus, uint64_t to, const char *id)
{
    struct myco_buf payload = {0};
    if (!id || !myco_map_get(&bus->peers, to)) return; /* The publisher has disconnected. */
    myco_buf_u64(&payload, myco_hash_str(id));
    /* Without a confirmation, the publisher times out and sends the message again. */
    (void)myco__bus_send(bus, to, MYCO_MESSAGE_PUBLISH_ACK, &payload);
}

void myco__dedup_receive_confirm(struct myco_bus *bus, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    uint64_t id = myco_read_u64(&in);
    if (!myco_read_done(&in)) {
        MYCO_METRIC_ADD(bus->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    MYCO_LIST_EACH_OF (struct pending_confirm, confirm, &bus->pending_confirms, link)
        if (confirm->id_hash == id) record_node_confirmation(bus, confirm, from, 0);
}

void myco__dedup_on_peer_down(struct myco_bus *bus, uint64_t node)
{
    MYCO_LIST_EACH (item, &bus->pending_confirms)
        record_node_confirmation(
            bus, MYCO_CONTAINER(item, struct pending_confirm, link), node, MYCO_ENOTCONN);
}

void myco__dedup_drop_confirms(struct myco_bus *bus)
{
    MYCO_LIST_POP_EACH (struct pending_confirm, confirm, &bus->pending_confirms, link)
        free_pending_confirm(confirm);
}

void myco__dedup_free(struct myco_bus *bus)
{
    myco__dedup_drop_confirms(bus);
    myco_map_free(&bus->seen_ids);
    myco_free(bus->ids_ring);
}
