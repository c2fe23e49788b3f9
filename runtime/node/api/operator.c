/* What an operator asks of the cluster: to know what is agreed on, to remove members, to accept
 * that data is lost, to hand over the lead of the consensus group, to change the keys of gossip. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "core/internal.h"
#include "core/member/member.h"
#include "node/call.h"

struct syncing {
    struct node_ask ask;
    unsigned timeout_ms;
};

static void begin_sync(struct myco *node, struct node_ask *ask)
{
    const struct syncing *asked = MYCO_CONTAINER(ask, struct syncing, ask);
    myco_core_sync(node->core, asked->timeout_ms, ask->cb, ask->data);
}

int myco_sync_async(struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    struct syncing *asked = myco_alloc(sizeof *asked);
    *asked = (struct syncing){{.begin = begin_sync, .cb = cb, .data = data}, timeout_ms};
    return node_ask(node, &asked->ask);
}

int myco_sync(struct myco *node, unsigned timeout_ms, struct myco_err *err)
{
    struct node_waiter waiter;
    int rc = node_refuse_on_loop(node, err);
    if (rc) return rc;
    node_waiter_init(&waiter, node, err, NULL);
    rc = myco_sync_async(node, timeout_ms, node_waiter_wake, &waiter);
    return node_waiter_wait(&waiter, rc, "sync");
}

struct setting_lease {
    struct node_ask ask;
    unsigned lease_ms, timeout_ms;
};

static void begin_set_lease(struct myco *node, struct node_ask *ask)
{
    const struct setting_lease *asked = MYCO_CONTAINER(ask, struct setting_lease, ask);
    myco_core_set_lease(node->core, asked->lease_ms, asked->timeout_ms, ask->cb, ask->data);
}

int myco_set_lease_async(
    struct myco *node, unsigned lease_ms, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    if (lease_ms < MYCO_LEASE_MS_MIN || lease_ms > MYCO_LEASE_MS_MAX)
        return node_refuse(MYCO_EINVAL,
            "cannot set the lease to %u ms: choose a length from 50ms to 60s", lease_ms);
    struct setting_lease *asked = myco_alloc(sizeof *asked);
    *asked = (struct setting_lease){
        {.begin = begin_set_lease, .cb = cb, .data = data}, lease_ms, timeout_ms};
    return node_ask(node, &asked->ask);
}

struct member_request {
    struct node_ask ask;
    unsigned timeout_ms, flags;
    char member[];
};

static int ask_about_member(
    struct myco *node, const char *member, unsigned flags, unsigned timeout_ms, struct node_ask ask)
{
    size_t size = strlen(member) + 1;
    struct member_request *asked = myco_try_alloc(sizeof *asked + size);
    if (!asked) return MYCO_ENOMEM;
    *asked = (struct member_request){ask, .timeout_ms = timeout_ms, .flags = flags};
    memcpy(asked->member, member, size);
    return node_ask(node, &asked->ask);
}

static void begin_remove(struct myco *node, struct node_ask *ask)
{
    const struct member_request *asked = MYCO_CONTAINER(ask, struct member_request, ask);
    myco_core_remove(node->core, asked->member, asked->flags & MYCO_REMOVE_FORCE, asked->timeout_ms,
        ask->cb, ask->data);
}

int myco_remove_async(struct myco *node, const char *member, unsigned flags, unsigned timeout_ms,
    myco_result_cb cb, void *data)
{
    NODE_REQUIRE(member, myco_err_said());
    struct node_ask ask = {.begin = begin_remove, .cb = cb, .data = data};
    return ask_about_member(node, member, flags, timeout_ms, ask);
}

static void begin_drain(struct myco *node, struct node_ask *ask)
{
    const struct member_request *asked = MYCO_CONTAINER(ask, struct member_request, ask);
    myco_core_drain(node->core, asked->member, asked->flags & MYCO_DRAIN_UNDO, asked->timeout_ms,
        ask->cb, ask->data);
}

int myco_drain_async(struct myco *node, const char *member, unsigned flags, unsigned timeout_ms,
    myco_result_cb cb, void *data)
{
    NODE_REQUIRE(member, myco_err_said());
    struct node_ask ask = {.begin = begin_drain, .cb = cb, .data = data};
    return ask_about_member(node, member, flags, timeout_ms, ask);
}

/* ── accepted losses ── */

struct losing {
    struct node_ask ask;
    uint32_t hyphae[MYCO_LOSSES_MAX];
    unsigned count, flags, timeout_ms;
    bool all;
    char septum[MYCO_STATE_NAME_MAX + 1], reason[MYCO_LOSS_REASON_MAX + 1];
};

static void begin_lose(struct myco *node, struct node_ask *ask)
{
    const struct losing *lose = MYCO_CONTAINER(ask, struct losing, ask);
    myco_core_accept_loss(node->core, lose->septum, lose->all ? NULL : lose->hyphae, lose->count,
        lose->flags, lose->reason, lose->timeout_ms, ask->cb, ask->data);
}

int myco_accept_loss_async(struct myco *node, const char *septum, const uint32_t *hyphae,
    unsigned count, unsigned flags, const char *reason, unsigned timeout_ms, myco_result_cb cb,
    void *data)
{
    NODE_REQUIRE(septum, myco_err_said());
    if (!reason) reason = "";
    if (count > MYCO_LOSSES_MAX || strlen(septum) > MYCO_STATE_NAME_MAX ||
        strlen(reason) > MYCO_LOSS_REASON_MAX)
        return node_refuse(MYCO_ETOOBIG,
            "cannot accept the data loss: one request can have at most %d shards, and a reason of "
            "at most %d bytes",
            MYCO_LOSSES_MAX, MYCO_LOSS_REASON_MAX);
    struct losing *lose = myco_try_alloc(sizeof *lose);
    if (!lose) return MYCO_ENOMEM;
    *lose = (struct losing){.ask = {.begin = begin_lose, .cb = cb, .data = data}};
    lose->all = !hyphae;
    lose->count = hyphae ? count : 0;
    if (lose->count) memcpy(lose->hyphae, hyphae, count * sizeof *hyphae);
    strcpy(lose->septum, septum);
    strcpy(lose->reason, reason);
    lose->flags = flags;
    lose->timeout_ms = timeout_ms;
    return node_ask(node, &lose->ask);
}

/* ── the lead of the consensus group ── */

struct transfer {
    const char *to;
    struct myco_err *err;
};

static const char *name_of(const struct myco_core *core, uint64_t id)
{
    const struct myco_member_record *member = id ? myco_state_member(core->state, id) : NULL;
    return member ? member->name : "no known node";
}

/* A live one, when a dead one bears the same name. */
static uint64_t find(const struct myco_core *core, const char *name)
{
    uint64_t found = 0;
    MYCO_MAP_EACH (struct myco_member_record, member, &core->state->members) {
        if (member->left || strcmp(member->name, name) != 0) continue;
        const struct myco_member *seen = myco_swim_get(core->swim, member->id);
        bool live = member->id == core->identity.id || (seen && seen->state == MYCO_MEMBER_ALIVE);
        if (!found || live) found = member->id;
    }
    return found;
}

static int transfer(struct myco *node, void *arg)
{
    const struct transfer *ask = arg;
    struct myco_core *core = node->core;
    const char *to = ask->to ? ask->to : "another";
    uint64_t id = ask->to ? find(core, ask->to) : 0;
    if (ask->to && !id)
        return myco_err(ask->err, MYCO_ENOTFOUND, "there is no member '%.63s'", ask->to);
    if (!myco_rlog_is_leader(core->log))
        return myco_err(ask->err, MYCO_ENOTLEADER,
            "%s does not lead the consensus group: %s does. Send the request to that node",
            core->name, name_of(core, myco_rlog_leader(core->log)));
    if (id == core->identity.id) return 0;
    if (id && myco_rlog_role(core->log, id) != MYCO_ROLE_VOTER)
        return myco_err(ask->err, MYCO_EINVAL,
            "%s cannot lead the consensus group: it is not a voter (its role is %s)", to,
            myco_role_name(myco_rlog_role(core->log, id)));
    myco_lease_prepare(core->lease);
    int rc = myco_rlog_transfer(core->log, id);
    return rc ? myco_err(ask->err, rc, "cannot transfer consensus leadership to %s: %s", to,
                    rc == MYCO_ENOTFOUND ? "there is no other voter" : myco_strerror(rc))
              : 0;
}

int myco_lead_transfer(struct myco *node, const char *to, struct myco_err *err)
{
    struct myco_err failure = {0};
    struct transfer ask = {to, &failure};
    int rc = node_call(node, transfer, &ask);
    if (rc) return myco_err(err, rc, "%s", failure.code ? failure.message : myco_strerror(rc));
    return 0;
}

/* ── the keys of gossip ── */

struct change {
    const char *verb, *key;
    struct myco_err *err;
};

static int change(struct myco *node, void *arg)
{
    const struct change *ask = arg;
    return core_keys_change(node->core, ask->verb, ask->key, ask->err);
}

int myco_keys_change(struct myco *node, const char *verb, const char *key, struct myco_err *err)
{
    NODE_REQUIRE(verb, err);
    NODE_REQUIRE(key, err);
    struct myco_err failure = {0};
    struct change ask = {verb, key, &failure};
    int rc = node_call(node, change, &ask);
    if (rc) return myco_err(err, rc, "%s", failure.code ? failure.message : myco_strerror(rc));
    return 0;
}
