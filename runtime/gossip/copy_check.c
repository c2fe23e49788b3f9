/* Looks for a running original before a node announces itself from what may be a copy of a data
 * directory. Its higher generation would otherwise displace the original.
 *
 * The node requests the member list from its previous address and from its seeds. It does so under
 * a random ID and without a record, so the requests change nothing, repeat no nonce of the
 * original, and are answered by every release. It ignores all gossip except its own ID's record:
 *
 *   dead, departed or at this address    the directory has moved, and normal gossip begins
 *   live, and sent by that process       the node is a duplicate
 *   live, with no older generation       the node is a duplicate
 *   live, with an older generation       it may have just crashed, so the check continues
 *   no record for a second               normal gossip begins, as all nodes may be restarting */
#include "gossip/swim_private.h"

#define ROUND_MS          250
#define SILENT_ROUNDS_MAX 4

void myco_swim_start_copy_check(struct myco_swim *swim, const struct myco_addr *previous_addr)
{
    swim->copy_check.original_addr = *previous_addr;
    while (!swim->copy_check.alias_id) swim->copy_check.alias_id = myco_random_u64(swim->env);
    swim->join_due_ms = myco_now_ms(swim->env);
    myco__swim_schedule_timer(swim);
}

bool myco_swim_is_checking_copy(const struct myco_swim *swim)
{
    return swim->copy_check.alias_id != 0;
}

uint64_t myco_swim_uptime_ms(const struct myco_swim *swim)
{
    return swim->copy_check.alias_id ? 0 : myco_now_ms(swim->env) - swim->self.pub.changed_ms;
}

static void begin_normal_gossip(struct myco_swim *swim)
{
    swim->copy_check.alias_id = 0;
    swim->join_due_ms = swim->self.pub.changed_ms = myco_now_ms(swim->env);
    myco__swim_schedule_timer(swim);
}

/* It counts rounds instead of time, so that a stalled process does not give up without asking. */
void myco__copy_check_tick(struct myco_swim *swim, uint64_t now_ms)
{
    struct myco__copy_check *check = &swim->copy_check;
    if (now_ms >= check->round_end_ms) {
        check->round_end_ms = now_ms + ROUND_MS;
        if (check->silent_rounds++ == SILENT_ROUNDS_MAX) {
            begin_normal_gossip(swim);
            return;
        }
    }
    swim->join_due_ms = check->round_end_ms;
    myco__begin_datagram_with(
        swim, &(struct myco__swim_message){.type = MYCO__SYNC, .flags = MYCO__SYNC_REQUEST});
    if (check->original_addr.family) myco__send_udp(swim, &check->original_addr);
    for (unsigned i = 0; i < swim->seed_count; i++) myco__send_udp(swim, &swim->seeds[i].addr);
}

void myco__copy_check_receive(struct myco_swim *swim, uint64_t sender, struct myco_reader reader)
{
    const struct myco_member *self = &swim->self.pub;
    struct myco__swim_message message;
    const struct myco__member_update *record = &message.record;
    do {
        if (!myco__decode_message(&reader, &message)) return;
    } while (message.type != MYCO__MEMBER || record->id != self->id);
    if (record->state >= MYCO_MEMBER_DEAD || myco_addr_equal(&record->addr, &self->addr)) {
        begin_normal_gossip(swim);
        return;
    }
    swim->copy_check.original_addr = record->addr;
    swim->copy_check.silent_rounds = 0;
    if (sender == self->id || record->generation >= self->generation)
        myco__report_duplicate_id(swim, record->generation, true);
}
