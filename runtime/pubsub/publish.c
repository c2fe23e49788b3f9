/* Routes a message to each of its receivers once.
 *
 *   matching local subscriptions   plain: all        queue group: the least busy member
 *   peers with matching interest   plain: each peer  queue group: the least busy member, unless a
 *                                                    local one can take the message immediately
 *
 * A message crosses each connection once. It names the queue groups for which that node must pick a
 * member, and says whether plain subscribers get it too.
 *
 * All receivers are chosen and checked for capacity first (flow_control.c, slow_subscribers.c). If
 * one must be waited for, nobody gets the message, and the publish fails with EFULL. If a peer's
 * lane turns out to be full during sending, its groups go to other candidates, in a second message
 * if necessary. Subscribers that still lose the message are notified of the gap. */
#include "pubsub/bus_internal.h"

#include <string.h>

#include "base/assert.h"
#include "base/err.h"
#include "wire/message.h"

#define MESSAGE_OVERHEAD 32 /* Added to a message's size for flow control. */

static bool ends_with_full_wildcard(struct myco_slice pattern)
{
    const char *end = (const char *)pattern.data + pattern.size;
    return end[-1] == '>' && (pattern.size == 1 || end[-2] == '.');
}

void myco__keep_widest(const struct myco__interest **widest, const struct myco__interest *interest)
{
    if (*widest) {
        struct myco_slice known = myco__interest_pattern(*widest);
        struct myco_slice added = myco__interest_pattern(interest);
        if (!myco_subject_matches(added, known)) return;
        if (ends_with_full_wildcard(known) && !ends_with_full_wildcard(added)) return;
    }
    *widest = interest;
}

static void on_remote_match(void *value, void *data)
{
    struct myco_bus *bus = data;
    struct myco__interest *interest = value;
    if (interest->group) {
        myco__queue_group_add_remote(bus, interest);
        return;
    }
    MYCO__ARRAY_ADD(&bus->plain_interests, interest);
    enum myco__credit_status credit_status = myco__credit_check(bus, interest, bus->message_size);
    if (credit_status == MYCO__CREDIT_WAIT) myco__keep_widest(&bus->full_receiver, interest);
    if (credit_status != MYCO__CREDIT_OK) return;
    myco__credit_report_missed(bus, interest);
    interest->peer->has_plain_match = true;
    myco__add_target_peer(bus, interest->peer);
}

static void encode_publish(const struct myco_bus *bus, const struct myco__peer *peer,
    const struct myco_msg *msg, struct myco_buf *payload)
{
    myco_buf_reserve(
        payload, msg->data.size + msg->headers.size + msg->subject.size + msg->reply.size + 16);
    if (msg->headers.size)
        myco__message_metadata_write(payload, msg);
    else if (msg->fence.name)
        myco__fence_write(payload, &msg->fence);
    else if (msg->id)
        myco__write_short_string(payload, myco_str(msg->id));
    myco_buf_u8(payload, peer->has_plain_match ? MYCO__PUBLISH_PLAIN : 0);
    myco_buf_u16(payload, peer->assigned_queue_group_count);
    for (size_t pos = peer->first_assigned; pos;
         pos = bus->assigned.items[pos - 1].next_assignment_number) {
        myco__write_short_string(payload, myco__queue_name(bus->assigned.items[pos - 1].group));
    }
    myco__write_subject(payload, msg->subject);
    myco__write_subject(payload, msg->reply);
    myco_buf_bytes(payload, msg->data.data, msg->data.size);
}

static uint8_t message_type(const struct myco_msg *msg)
{
    if (msg->headers.size) return MYCO_MESSAGE_PUBLISH_HEADED;
    if (msg->fence.name) return MYCO_MESSAGE_PUBLISH_FENCED;
    return msg->id ? MYCO_MESSAGE_PUBLISH_ONCE : MYCO_MESSAGE_PUBLISH;
}

static bool peer_supports(
    const struct myco_bus *bus, const struct myco__peer *peer, const struct myco_msg *msg)
{
    uint8_t type = message_type(msg);
    return type == MYCO_MESSAGE_PUBLISH || myco__peer_supports(bus, peer->id, type);
}

static int send_to(struct myco_bus *bus, struct myco__peer *peer, const struct myco_msg *msg)
{
    struct myco_buf payload = {0};
    if (!peer_supports(bus, peer, msg)) return MYCO_ENOTCONN;
    encode_publish(bus, peer, msg, &payload);
    return myco__bus_send(bus, peer->id, message_type(msg), &payload);
}

static void record_missed_delivery(struct myco_bus *bus, struct myco__interest *interest)
{
    bus->has_skipped_receiver = true;
    myco__credit_add_missed(bus, interest, 1);
}

/* Handles the result of sending a message to one peer. If that failed, its queue groups get the
 * message through members on other nodes. A disconnected peer does not count as a subscriber. */
static void handle_send_result(
    struct myco_bus *bus, struct myco__peer *peer, int rc, size_t *node_count)
{
    size_t next_assignment_number = peer->first_assigned;
    if (peer->has_plain_match) *(rc ? &peer->lost_stamp : &peer->plain_stamp) = bus->match_stamp;
    if (rc == MYCO_ENOTCONN) peer->lost_stamp = 0;
    if (rc) peer->failed_stamp = bus->match_stamp;
    if (!rc) myco__count_message_to_peer(peer);
    peer->is_target = peer->has_plain_match = false;
    peer->first_assigned = 0;
    peer->assigned_queue_group_count = 0;
    while (next_assignment_number) {
        struct myco__queue_group_assignment item = bus->assigned.items[next_assignment_number - 1];
        if (!rc)
            myco__credit_use(bus, item.interest, bus->message_size);
        else if (!myco__queue_group_assign(bus, item.group) && rc != MYCO_ENOTCONN)
            MYCO__ARRAY_ADD(&bus->lost_interests, item.interest);
        next_assignment_number = item.next_assignment_number;
    }
    if (rc || peer->sent_stamp == bus->match_stamp) return;
    peer->sent_stamp = bus->match_stamp;
    ++*node_count;
}

/* Sends a message to all peers that serve no queue group for it. They get identical bytes, in one
 * call to the transport, so that it crosses each connection only once when hubs relay it. */
static void send_multicast(struct myco_bus *bus, const struct myco_msg *msg, size_t *node_count)
{
    struct myco_buf payload = {0};
    bus->multicast_peers.count = bus->multicast_ids.count = bus->multicast_results.count = 0;
    for (size_t i = 0; i < bus->targets.count; i++) {
        struct myco__peer *peer = bus->targets.items[i];
        if (peer->assigned_queue_group_count || !peer_supports(bus, peer, msg)) continue;
        MYCO__ARRAY_ADD(&bus->multicast_peers, peer);
        MYCO__ARRAY_ADD(&bus->multicast_ids, peer->id);
        MYCO__ARRAY_ADD(&bus->multicast_results, MYCO_ENOMEM);
    }
    if (bus->multicast_peers.count < 2 || !bus->events.send_many) return;
    encode_publish(bus, bus->multicast_peers.items[0], msg, &payload);
    bus->is_in_send_callback = true;
    if (!payload.failed)
        bus->events.send_many(bus->multicast_ids.items, bus->multicast_peers.count,
            message_type(msg), &payload, bus->multicast_results.items, bus->events.data);
    bus->is_in_send_callback = false;
    myco_buf_free(&payload);
    for (size_t i = 0; i < bus->multicast_peers.count; i++)
        handle_send_result(
            bus, bus->multicast_peers.items[i], bus->multicast_results.items[i], node_count);
}

static void send_to_all_peers(struct myco_bus *bus, const struct myco_msg *msg, size_t *node_count)
{
    send_multicast(bus, msg, node_count);
    for (size_t i = 0; i < bus->targets.count; i++) { /* A failed send can add targets. */
        struct myco__peer *peer = bus->targets.items[i];
        if (peer->is_target) handle_send_result(bus, peer, send_to(bus, peer, msg), node_count);
    }
    for (size_t i = 0; i < bus->plain_interests.count; i++) {
        struct myco__interest *interest = bus->plain_interests.items[i];
        if (interest->peer->plain_stamp == bus->match_stamp)
            myco__credit_use(bus, interest, bus->message_size);
        else if (interest->peer->lost_stamp == bus->match_stamp)
            MYCO__ARRAY_ADD(&bus->lost_interests, interest);
    }
}

/* Call it only once the publish cannot fail with EFULL, because a retry would be counted again. */
static void count_missed_by_peers(struct myco_bus *bus, struct myco_slice subject)
{
    for (size_t i = 0; i < bus->plain_interests.count; i++) {
        struct myco__interest *interest = bus->plain_interests.items[i];
        const struct myco__peer *peer = interest->peer;
        if (peer->plain_stamp == bus->match_stamp || peer->lost_stamp == bus->match_stamp) continue;
        if (peer->failed_stamp != bus->match_stamp)
            record_missed_delivery(bus, interest); /* The peer has stopped acknowledging. */
        else
            interest->credit.missed_count++; /* The peer is offline, and is told on reconnect. */
    }
    for (size_t i = 0; i < bus->lost_interests.count; i++)
        record_missed_delivery(bus, bus->lost_interests.items[i]);
    myco__count_missed_by_offline_peers(bus, subject);
}

static void clear_publish_target_peers(struct myco_bus *bus)
{
    for (size_t i = 0; i < bus->targets.count; i++) {
        struct myco__peer *peer = bus->targets.items[i];
        peer->is_target = peer->has_plain_match = false;
        peer->first_assigned = 0;
        peer->assigned_queue_group_count = 0;
    }
}

/* Chooses the remote receivers. Sets bus->full_receiver if the publisher must wait for one. */
static void choose_remote(struct myco_bus *bus, const struct myco_msg *msg, bool *too_many_groups)
{
    bus->remote_groups.count = bus->candidates.count = bus->plain_interests.count = 0;
    bus->assigned.count = bus->targets.count = bus->lost_interests.count = 0;
    bus->full_receiver = NULL;
    bus->has_skipped_receiver = false;
    bus->message_size = msg->subject.size + msg->headers.size + msg->data.size + MESSAGE_OVERHEAD;
    if (myco_trie_match(bus->remote_trie, msg->subject, on_remote_match, bus) == 0) return;
    for (size_t i = 0; i < bus->remote_groups.count; i++) {
        struct myco__queue_group *group = bus->remote_groups.items[i];
        if (myco__queue_group_assign(bus, group)) continue;
        *too_many_groups |= group->candidate_count > 0;
        if (group->full_member)
            myco__keep_widest(&bus->full_receiver, group->full_member);
        else if (group->stalled_member)
            MYCO__ARRAY_ADD(&bus->lost_interests, group->stalled_member);
    }
}

static int check_message(const struct myco_msg *msg, bool wildcards, struct myco_err *err)
{
    int rc = myco_subject_check_lenient(msg->subject, wildcards, err);
    if (!rc && msg->reply.size > 0) rc = myco_subject_check_lenient(msg->reply, wildcards, err);
    if (!rc && msg->data.size > MYCO_MESSAGE_DATA_MAX) {
        rc = myco_err(err, MYCO_ETOOBIG, "the message is %zu bytes long; the limit is %d",
            msg->data.size, MYCO_MESSAGE_DATA_MAX);
    }
    return rc;
}

struct myco_slice myco_bus_full_pattern(const struct myco_bus *bus)
{
    return myco_bytes(bus->full_pattern, bus->full_pattern_size);
}

static int fail_full(struct myco_bus *bus, struct myco_err *err)
{
    const struct myco__interest *full = bus->full_receiver;
    MYCO_ASSERT(full->pattern_size <= sizeof bus->full_pattern);
    memcpy(bus->full_pattern, full->pattern, full->pattern_size);
    bus->full_pattern_size = full->pattern_size;
    MYCO_METRIC_ADD(bus->env->metrics, PUBLISH_HELD, 1);
    return myco_err(err, MYCO_EFULL,
        "a subscriber's buffer is full, so the message was not delivered to anyone; retry later");
}

int myco_bus_publish(struct myco_bus *bus, struct myco_slice subject, struct myco_slice data,
    struct myco_slice reply, size_t *receivers, struct myco_err *err)
{
    struct myco_msg msg = {.subject = subject, .data = data, .reply = reply};
    return myco_bus_publish_message(bus, &msg, receivers, err);
}

int myco_bus_publish_with(struct myco_bus *bus, const struct myco_msg *original, unsigned flags,
    size_t *receivers, struct myco_err *err)
{
    struct myco_msg msg = *original;
    msg.publisher = bus->self;
    if (receivers) *receivers = 0;
    int rc = check_message(&msg, flags & MYCO_BUS_RELAYED, err);
    if (!rc) rc = myco__message_id_check(&msg, err);
    if (!rc && msg.fence.name) rc = myco__fence_check_publish(bus, &msg, err);
    if (rc) return rc;
    if (bus->is_interest_sync_pending) myco__interest_sync(bus);
    bus->match_stamp++;
    bus->is_forced = flags & MYCO_BUS_FORCED;
    bool too_many_groups = false;
    myco__choose_local_subscribers(bus, msg.subject, true, true);
    choose_remote(bus, &msg, &too_many_groups);
    if (!bus->is_forced) myco__find_full_subscribers(bus, &msg);
    if (bus->full_receiver) {
        clear_publish_target_peers(bus);
        return fail_full(bus, err);
    }
    if (too_many_groups) {
        clear_publish_target_peers(bus);
        return myco_err(err, MYCO_ETOOBIG,
            "more than %d queue groups on one node match the subject: use fewer groups",
            MYCO__QUEUE_GROUPS_MAX);
    }
    MYCO_METRIC_ADD(bus->env->metrics, PUBLISHED, 1);
    size_t node_count = 0;
    if (bus->targets.count) send_to_all_peers(bus, &msg, &node_count);
    myco__drop_remotely_served_choices(bus);
    myco__dedup_drop_duplicates(bus, msg.id);
    size_t local_count = bus->chosen.count;
    if (bus->lost_interests.count > 0 && node_count + local_count == 0) {
        for (size_t i = 0; i < bus->lost_interests.count; i++)
            myco__keep_widest(&bus->full_receiver, bus->lost_interests.items[i]);
        return fail_full(bus, err);
    }
    count_missed_by_peers(bus, msg.subject);
    if (bus->is_forced) myco__skip_overfull_choices(bus);
    if (flags & MYCO_BUS_NOW && myco_list_empty(&bus->queue))
        myco__deliver_now(bus, &msg); /* Callbacks may publish, which overwrites bus->chosen. */
    else
        rc = myco__deliver_deferred(bus, &msg);
    if (rc) {
        myco__dedup_forget_id(bus, msg.id);
        return myco_err(err, rc, "out of memory for a message of %zu bytes", msg.data.size);
    }
    if (receivers) *receivers = local_count + node_count;
    return 0;
}

int myco_bus_publish_message(
    struct myco_bus *bus, const struct myco_msg *msg, size_t *receivers, struct myco_err *err)
{
    return myco_bus_publish_with(bus, msg, 0, receivers, err);
}

static void skip_local_match(void *sub, void *bus)
{
    myco__slow_skip_message(bus, sub);
}

static void skip_remote_match(void *interest, void *bus)
{
    myco__credit_add_missed(bus, interest, 1);
}

void myco_bus_report_loss(struct myco_bus *bus, struct myco_slice subject)
{
    if (myco_subject_check_lenient(subject, true, NULL)) return; /* It matches no pattern. */
    myco_trie_match(bus->local_trie, subject, skip_local_match, bus);
    myco_trie_match(bus->remote_trie, subject, skip_remote_match, bus);
    myco__count_missed_by_offline_peers(bus, subject);
}

/* Tells a requester that nobody here subscribes, so that it need not wait for a reply. */
static void send_no_responders(struct myco_bus *bus, uint64_t to, struct myco_slice reply)
{
    struct myco_buf payload = {0};
    if (!myco_map_get(&bus->peers, to)) return;
    if (!myco__peer_supports(bus, to, MYCO_MESSAGE_NO_RESPONDERS)) return;
    myco__write_subject(&payload, reply);
    /* If this notice is lost, the request simply times out. */
    (void)myco__bus_send(bus, to, MYCO_MESSAGE_NO_RESPONDERS, &payload);
}

void myco__no_responders_receive(struct myco_bus *bus, uint64_t from, struct myco_slice payload)
{
    struct myco_reader reader = myco_reader(payload.data, payload.size);
    struct myco_slice reply = myco__read_subject(&reader);
    if (!myco_read_done(&reader) || myco_subject_check_lenient(reply, true, NULL))
        MYCO_METRIC_ADD(bus->env->metrics, FRAMES_REFUSED, 1);
    else if (!myco__drain_receive_barrier(bus, from, reply) && bus->events.on_no_responders)
        bus->events.on_no_responders(reply, bus->events.data);
}

/* Drops a message whose subject could overflow the subscribers' buffers, and tells them. */
static void drop_message_with_long_subject(struct myco_bus *bus, uint64_t from)
{
    if (!bus->chosen.count) return;
    if (!bus->warned_long_subject)
        MYCO_WARN(bus->env->log, "stream",
            "dropping messages whose subject exceeds 255 bytes: set the option long_subjects",
            "node=%016llx", (unsigned long long)from);
    bus->warned_long_subject = true;
    for (size_t i = 0; i < bus->chosen.count; i++)
        myco__slow_skip_message(bus, bus->chosen.items[i]);
    bus->chosen.count = 0;
}

void myco__publish_receive(
    struct myco_bus *bus, uint64_t from, uint8_t type, struct myco_slice payload)
{
    struct myco__publication publication;
    struct myco_msg msg = {.publisher = from};
    struct myco__msg_strings strings;
    if (!myco__metadata_decode(type, &payload, &strings, &msg) ||
        !myco__publication_decode(payload, &publication)) {
        MYCO_METRIC_ADD(bus->env->metrics, FRAMES_REFUSED, 1);
        MYCO_WARN(bus->env->log, "stream", "rejected a malformed message from a peer",
            "node=%016llx size=%zu", (unsigned long long)from, payload.size);
        return;
    }
    msg.subject = publication.subject;
    if (msg.fence.name && !myco__fence_check_delivery(bus, &msg)) return;
    bus->match_stamp++;
    for (unsigned i = 0; i < publication.group_count; i++) {
        struct myco__queue_group *group =
            myco__queue_group_find(bus, myco__read_short_string(&publication.queue_group_names));
        if (group) group->wanted_stamp = bus->match_stamp;
    }
    msg.data = publication.data;
    msg.reply = publication.reply;
    myco__choose_local_subscribers(bus, msg.subject, publication.for_ungrouped_subs, false);
    if (!bus->events.accepts_long_subjects &&
        (myco_subject_is_long(msg.subject) || myco_subject_is_long(msg.reply)))
        drop_message_with_long_subject(bus, from);
    if (bus->chosen.count == 0 && msg.reply.size > 0) send_no_responders(bus, from, msg.reply);
    myco__dedup_drop_duplicates(bus, msg.id);
    myco__deliver_now(bus, &msg);
    myco__dedup_send_confirm(bus, from, msg.id);
}

static void ignore_match(void *value, void *data)
{
    (void)value, (void)data;
}

size_t myco_bus_count_receivers(const struct myco_bus *bus, struct myco_slice subject)
{
    return myco_trie_match(bus->local_trie, subject, ignore_match, NULL) +
           myco_trie_match(bus->remote_trie, subject, ignore_match, NULL);
}
