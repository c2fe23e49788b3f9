/* Subscriptions that take their time: with a window, a message is handled when the subscriber says
 * so, and others wait for it.
 *
 *     published here, or came  →  waiting  →  handling  →  myco_bus_handled()
 *                                 waiting_max   window
 *
 * When waiting_max bytes wait, one of four things happens, by the subscriber's own choice or the
 * policy's (asked when its queue is full for the first time, and again after the policy changed):
 *
 *   block         it waits too; who publishes here gets EFULL from now on, and peers run out of
 *                 credit (flow_control.c), until half of the queue is empty
 *   drop_oldest   the head of the queue goes
 *   drop_newest   the message goes
 *   disconnect    all go, and the subscription ends
 *
 * Whatever is dropped leaves a number at its place in the queue, which is told to the subscriber
 * when that place is reached. */
#include "stream/state.h"

#include "base/assert.h"
#include "base/mem.h"

#define WAITING_MAX (16 * 1024 * 1024)
#define TURN_MAX    1024 /* messages for one subscription in one turn of the loop */

struct waiting {
    struct myco_list link;
    struct myco__delivery *delivery;
    uint64_t missed; /* just before it */
};

static size_t weight(const struct myco__delivery *delivery)
{
    return delivery->size + sizeof(struct waiting);
}

size_t myco__sub_load(const struct myco_bus_sub *sub)
{
    return sub->handling + sub->waiting_count;
}

/* ── Turns ──────────────────────────────────────────────────────────────────────────────────── */

static void on_turns(void *data);

static void take_turn(struct myco_bus *bus, struct myco_bus_sub *sub)
{
    if (!myco_list_empty(&sub->turn)) return;
    if (myco_list_empty(&bus->turns)) myco_defer(bus->env, &bus->turn, on_turns, bus);
    myco_list_append(&bus->turns, &sub->turn);
}

static void tell_gap(struct myco_bus_sub *sub, uint64_t missed, bool ended)
{
    if (sub->gap && !sub->closed) sub->gap(missed, ended, sub->data);
}

static void unblock(struct myco_bus *bus, struct myco_bus_sub *sub)
{
    if (!sub->blocked) return;
    MYCO_ASSERT(sub->interest != NULL); /* it is let go afterwards */
    sub->blocked = false;
    if (--sub->interest->blocked == 0) myco__credit_release(bus, sub->interest);
    myco__room(bus);
}

static struct myco__delivery *pop(struct myco_bus *bus, struct myco_bus_sub *sub, uint64_t *missed)
{
    struct waiting *waiting = MYCO_CONTAINER(myco_list_pop(&sub->waiting), struct waiting, link);
    struct myco__delivery *delivery = waiting->delivery;
    *missed = waiting->missed;
    myco_free(waiting);
    sub->waiting_count--;
    sub->waiting_bytes -= weight(delivery);
    if (sub->waiting_bytes <= sub->waiting_max / 2) unblock(bus, sub);
    return delivery;
}

static void hand_over(struct myco_bus *bus, struct myco_bus_sub *sub, const struct myco_msg *msg)
{
    sub->handling++;
    MYCO_METRIC_ADD(bus->env->metrics, DELIVERED, 1);
    sub->cb(msg, sub->data);
}

/* What it can handle now. Its callbacks may end it. */
static void work(struct myco_bus *bus, struct myco_bus_sub *sub)
{
    for (unsigned i = 0; i < TURN_MAX && !sub->closed; i++) {
        if (sub->handling >= sub->window || myco_list_empty(&sub->waiting)) break;
        uint64_t missed;
        struct myco__delivery *delivery = pop(bus, sub, &missed);
        if (missed) tell_gap(sub, missed, false);
        bool passes = !sub->closed && myco__fence_passes(bus, &delivery->msg);
        if (passes)
            hand_over(bus, sub, &delivery->msg);
        else if (sub->interest)
            sub->interest->load--;
        myco__delivery_unref(delivery);
    }
    if (sub->closed) return;
    if (!myco_list_empty(&sub->waiting)) {
        if (sub->handling < sub->window) take_turn(bus, sub);
        return;
    }
    uint64_t missed = sub->missed;
    sub->missed = 0;
    if (missed) tell_gap(sub, missed, sub->ended);
}

static void on_turns(void *data)
{
    struct myco_bus *bus = data;
    struct myco_list now;
    myco_list_init(&now);
    for (struct myco_list *link; (link = myco_list_pop(&bus->turns));) myco_list_append(&now, link);
    for (struct myco_list *link; (link = myco_list_pop(&now));) {
        struct myco_bus_sub *sub = MYCO_CONTAINER(link, struct myco_bus_sub, turn);
        sub->refs++;
        work(bus, sub);
        myco__sub_unref(sub);
    }
}

void myco_bus_handled(struct myco_bus *bus, struct myco_bus_sub *sub, unsigned count)
{
    if (count > sub->handling) count = sub->handling;
    sub->handling -= count;
    if (sub->interest) sub->interest->load -= count;
    if (!myco_list_empty(&sub->waiting)) take_turn(bus, sub);
}

/* ── Full ───────────────────────────────────────────────────────────────────────────────────── */

static void count_dropped(struct myco_bus *bus, struct myco_bus_sub *sub, uint64_t count)
{
    MYCO_METRIC_ADD(bus->env->metrics, DROPPED, count);
    if (sub->interest) sub->interest->dropped += count;
}

static void drop_head(struct myco_bus *bus, struct myco_bus_sub *sub)
{
    uint64_t missed;
    struct myco__delivery *delivery = pop(bus, sub, &missed);
    uint64_t *place = myco_list_empty(&sub->waiting)
                          ? &sub->missed
                          : &MYCO_CONTAINER(sub->waiting.next, struct waiting, link)->missed;
    *place += missed + 1;
    sub->interest->load--;
    count_dropped(bus, sub, 1);
    myco__delivery_unref(delivery);
}

/* It may not miss anything: peers are told (flow_control.c). */
static void be_patient(struct myco_bus_sub *sub)
{
    if (!sub->patient) sub->interest->patient++;
    sub->patient = true;
}

/* The policy is asked once for each subscription that it concerns. */
static enum myco_slow reaction(struct myco_bus *bus, struct myco_bus_sub *sub)
{
    if (sub->slow != MYCO_SLOW_POLICY) return sub->slow;
    if (!sub->asked || sub->asked != bus->policy_turn) {
        struct myco_bus_slow who = {myco__interest_pattern(sub->interest),
            myco__group_name(sub->interest->group), sub->waiting_count, sub->waiting_bytes};
        enum myco_slow told =
            bus->events.slow ? bus->events.slow(&who, bus->events.data) : MYCO_SLOW_DROP_OLDEST;
        sub->asked = bus->policy_turn;
        sub->told = told == MYCO_SLOW_POLICY ? MYCO_SLOW_DROP_OLDEST : told;
    }
    return sub->told;
}

static void end(struct myco_bus *bus, struct myco_bus_sub *sub)
{
    sub->missed++;
    count_dropped(bus, sub, 1);
    while (!myco_list_empty(&sub->waiting)) drop_head(bus, sub);
    MYCO_METRIC_ADD(bus->env->metrics, SUBSCRIBERS_ENDED, 1);
    MYCO_WARN(bus->env->log, "stream", "closed a subscription because the subscriber is too slow",
        "subject=%.*s", (int)sub->interest->pattern_size, sub->interest->pattern);
    sub->ended = true;
    myco__sub_detach(bus, sub);
    take_turn(bus, sub);
}

/* Whether the message may wait, after all. */
static bool make_room(struct myco_bus *bus, struct myco_bus_sub *sub, size_t size)
{
    switch (reaction(bus, sub)) {
    case MYCO_SLOW_BLOCK:
        be_patient(sub);
        if (!sub->blocked) sub->interest->blocked++;
        sub->blocked = true;
        return true;
    case MYCO_SLOW_DISCONNECT: end(bus, sub); return false;
    case MYCO_SLOW_DROP_NEWEST:
        sub->missed++;
        count_dropped(bus, sub, 1);
        return false;
    case MYCO_SLOW_POLICY:
    case MYCO_SLOW_DROP_OLDEST: break;
    }
    while (!myco_list_empty(&sub->waiting) && sub->waiting_bytes + size > sub->waiting_max)
        drop_head(bus, sub);
    return true;
}

/* ── Taking ─────────────────────────────────────────────────────────────────────────────────── */

void myco__slow_take(
    struct myco_bus *bus, struct myco_bus_sub *sub, struct myco__delivery *delivery)
{
    size_t size = weight(delivery);
    if (!sub->interest) return; /* ended a moment ago */
    bool full = !myco_list_empty(&sub->waiting) && sub->waiting_bytes + size > sub->waiting_max;
    if (full && !make_room(bus, sub, size)) return;
    struct waiting *waiting = myco_alloc(sizeof *waiting);
    waiting->delivery = delivery;
    waiting->missed = sub->missed;
    sub->missed = 0;
    delivery->refs++;
    sub->waiting_bytes += size;
    sub->waiting_count++;
    sub->interest->load++;
    myco_list_append(&sub->waiting, &waiting->link);
    if (sub->handling < sub->window) take_turn(bus, sub);
}

bool myco__slow_now(struct myco_bus *bus, struct myco_bus_sub *sub, const struct myco_msg *msg)
{
    bool can = sub->interest && sub->handling < sub->window && myco_list_empty(&sub->waiting) &&
               !sub->missed;
    if (!can) return false;
    sub->interest->load++;
    hand_over(bus, sub, msg);
    return true;
}

void myco__slow_missed(struct myco_bus *bus, struct myco_bus_sub *sub, uint64_t missed)
{
    sub->missed += missed;
    take_turn(bus, sub);
}

void myco__slow_init(struct myco_bus_sub *sub, const struct myco_sub_options *options)
{
    myco_list_init(&sub->waiting);
    myco_list_init(&sub->turn);
    if (!options) return;
    sub->window = options->window;
    sub->slow = options->slow;
    sub->gap = options->gap;
    sub->waiting_max = options->waiting_max ? options->waiting_max : WAITING_MAX;
    if (sub->slow == MYCO_SLOW_BLOCK) be_patient(sub);
}

/* Before it leaves its interest. */
void myco__slow_drop(struct myco_bus *bus, struct myco_bus_sub *sub)
{
    sub->interest->load -= myco__sub_load(sub);
    sub->interest->patient -= sub->patient;
    unblock(bus, sub);
    while (!myco_list_empty(&sub->waiting)) {
        uint64_t missed;
        myco__delivery_unref(pop(bus, sub, &missed));
    }
}
