/* Delivers messages to local subscribers. slow_subscribers.c handles those that have a window.
 *
 * A message that is published here is queued, with the subscribers that matched at that time, for a
 * later loop iteration. At most 64 MiB are queued. A message from a peer is delivered immediately,
 * from the connection's buffer, because no application call is on the stack.
 *
 * A subscription that was closed meanwhile is skipped, and freed with its last queued message. */
#include "base/fixed_sizeof.h"
#include "base/internal_limits.h"
#include "pubsub/bus_internal.h"

#include "base/assert.h"

#define SUBS_ON_STACK_MAX 16

void myco__sub_unref(struct myco_bus_sub *sub)
{
    MYCO_ASSERT(sub->reference_count > 0);
    if (--sub->reference_count == 0) myco_free(sub);
}

static void on_subscription_match(void *value, void *data)
{
    struct myco_bus *bus = data;
    struct myco_bus_sub *sub = value;
    if (sub->drain && !myco__drain_accepts(bus, sub->drain)) return;
    MYCO__ARRAY_ADD(&bus->matched, sub);
    if (sub->interest->group) myco__queue_group_add_local(bus, sub);
}

void myco__choose_local_subscribers(
    struct myco_bus *bus, struct myco_slice subject, bool plain, bool all_groups)
{
    bus->matched.count = bus->chosen.count = 0;
    bus->is_local_match = all_groups;
    myco_trie_match(bus->local_trie, subject, on_subscription_match, bus);
    for (size_t i = 0; i < bus->matched.count; i++) {
        struct myco_bus_sub *sub = bus->matched.items[i];
        bool wanted = sub->interest->group ? myco__is_chosen_member(bus, sub, all_groups) : plain;
        if (wanted) MYCO__ARRAY_ADD(&bus->chosen, sub);
    }
}

static void invoke_subscriber(
    struct myco_bus *bus, struct myco_bus_sub *sub, const struct myco_msg *msg)
{
    if (!sub->closed) {
        MYCO_METRIC_ADD(bus->env->metrics, DELIVERED, 1);
        sub->cb(msg, sub->data);
    }
    myco__sub_unref(sub);
}

void myco__delivery_unref(struct myco__delivery *delivery)
{
    MYCO_ASSERT(delivery->refs > 0);
    if (--delivery->refs == 0) myco_free(delivery);
}

static void deliver_queued(void *data)
{
    struct myco_bus *bus = data;
    /* Messages that the callbacks publish wait for the next loop iteration. */
    struct myco_list *last_link = bus->queue.prev;
    for (unsigned i = 0;
         !myco_list_empty(&bus->queue) && !MYCO_AT_LIMIT(BUS_DELIVERIES_PER_STEP, i); i++) {
        struct myco_list *link = myco_list_pop(&bus->queue);
        struct myco__delivery *delivery = MYCO_CONTAINER(link, struct myco__delivery, link);
        bool is_current = myco__fence_check_delivery(bus, &delivery->msg);
        bus->queue_bytes -= delivery->size;
        for (size_t j = 0; j < delivery->sub_count; j++) {
            if (is_current)
                invoke_subscriber(bus, delivery->subs[j], &delivery->msg);
            else
                myco__sub_unref(delivery->subs[j]);
        }
        myco__delivery_unref(delivery);
        if (link == last_link) break;
    }
    if (!myco_list_empty(&bus->queue)) {
        myco_defer_cancel(&bus->deferred_delivery);
        myco_defer(bus->env, &bus->deferred_delivery, deliver_queued, bus);
    }
}

static size_t delivery_size(const struct myco_msg *msg, size_t subs)
{
    return MYCO_FIXED_SIZEOF(struct myco__delivery, 136) +
           subs * MYCO_FIXED_SIZEOF(struct myco_bus_sub *, 8) + myco_msg_size(msg);
}

/* Copies the message, with space for `subs` receivers. Returns NULL if memory runs out. */
static struct myco__delivery *delivery_new(const struct myco_msg *msg, size_t subs)
{
    size_t alloc_size = delivery_size(msg, subs);
    struct myco__delivery *delivery = myco_try_alloc(alloc_size);
    if (!delivery) return NULL;
    delivery->refs = 1;
    delivery->size = alloc_size;
    delivery->sub_count = 0;
    myco_msg_copy(&delivery->msg, msg, &delivery->subs[subs]);
    return delivery;
}

/* Returns true if a member on another node gets this group's message. */
static bool group_chose_remote_member(const struct myco_bus_sub *sub)
{
    return sub->interest->group && sub->interest->group->goes_remote;
}

void myco__find_full_subscribers(struct myco_bus *bus, const struct myco_msg *msg)
{
    size_t subs_without_window = 0;
    for (size_t i = 0; i < bus->chosen.count; i++) {
        const struct myco_bus_sub *sub = bus->chosen.items[i];
        if (group_chose_remote_member(sub)) continue;
        if (sub->blocked) myco__keep_widest(&bus->full_receiver, sub->interest);
        subs_without_window += !sub->window;
    }
    if (!subs_without_window ||
        bus->queue_bytes + delivery_size(msg, subs_without_window) <= MYCO__QUEUE_BYTES_MAX)
        return;
    for (size_t i = 0; i < bus->chosen.count; i++) {
        const struct myco_bus_sub *sub = bus->chosen.items[i];
        if (!sub->window && !group_chose_remote_member(sub))
            myco__keep_widest(&bus->full_receiver, sub->interest);
    }
}

static void enqueue_delivery(struct myco_bus *bus, struct myco__delivery *delivery)
{
    bus->queue_bytes += delivery->size;
    delivery->refs++;
    if (myco_list_empty(&bus->queue)) {
        myco_defer_cancel(&bus->deferred_delivery);
        myco_defer(bus->env, &bus->deferred_delivery, deliver_queued, bus);
    }
    myco_list_append(&bus->queue, &delivery->link);
}

void myco__drop_remotely_served_choices(struct myco_bus *bus)
{
    size_t kept_count = 0;
    for (size_t i = 0; i < bus->chosen.count; i++)
        if (!group_chose_remote_member(bus->chosen.items[i]))
            bus->chosen.items[kept_count++] = bus->chosen.items[i];
    bus->chosen.count = kept_count;
}

int myco__deliver_deferred(struct myco_bus *bus, const struct myco_msg *msg)
{
    if (bus->chosen.count == 0) return 0;
    struct myco__delivery *delivery = delivery_new(msg, bus->chosen.count);
    if (!delivery) return MYCO_ENOMEM;
    for (size_t i = 0; i < bus->chosen.count; i++) {
        struct myco_bus_sub *sub = bus->chosen.items[i];
        if (sub->window) {
            myco__slow_subscriber_enqueue(bus, sub, delivery);
        } else {
            delivery->subs[delivery->sub_count++] = sub;
            sub->reference_count++;
        }
    }
    if (delivery->sub_count > 0) enqueue_delivery(bus, delivery);
    myco__delivery_unref(delivery);
    return 0;
}

/* Delivers now if the subscription is below its in-flight limit, or else queues a shared copy. */
static void deliver_or_queue(struct myco_bus *bus, struct myco_bus_sub *sub,
    const struct myco_msg *msg, struct myco__delivery **shared)
{
    if (sub->closed || myco__slow_subscriber_try_deliver(bus, sub, msg)) return;
    if (!*shared) *shared = delivery_new(msg, 0);
    if (*shared)
        myco__slow_subscriber_enqueue(bus, sub, *shared);
    else
        myco__slow_report_gap(bus, sub, 1);
}

/* Delivers to the subscriptions in bus->chosen. Copies that list, as callbacks may change it. */
void myco__deliver_now(struct myco_bus *bus, const struct myco_msg *msg)
{
    struct myco_bus_sub *on_stack[SUBS_ON_STACK_MAX], **subs = on_stack;
    struct myco__delivery *shared = NULL;
    size_t sub_count = bus->chosen.count;
    if (sub_count > SUBS_ON_STACK_MAX) subs = myco_alloc(sub_count * sizeof(*subs));
    for (size_t i = 0; i < sub_count; i++) {
        subs[i] = bus->chosen.items[i];
        subs[i]->reference_count++;
    }
    for (size_t i = 0; i < sub_count; i++) {
        if (subs[i]->window) {
            deliver_or_queue(bus, subs[i], msg, &shared);
            myco__sub_unref(subs[i]);
        } else {
            invoke_subscriber(bus, subs[i], msg);
        }
    }
    if (shared) myco__delivery_unref(shared);
    if (subs != on_stack) myco_free(subs);
}

void myco__delivery_free(struct myco_bus *bus)
{
    myco_defer_cancel(&bus->deferred_delivery);
    MYCO_LIST_POP_EACH (struct myco__delivery, delivery, &bus->queue, link) {
        for (size_t i = 0; i < delivery->sub_count; i++) myco__sub_unref(delivery->subs[i]);
        myco__delivery_unref(delivery);
    }
    myco_free(bus->matched.items);
    myco_free(bus->chosen.items);
}
