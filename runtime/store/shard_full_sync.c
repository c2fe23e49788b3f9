/* A whole state on its way to a member that can't be brought up to date by records.
 *
 * The primary writes an image of its table (shard_snapshot.c) a piece at a time, as the member takes
 * them and as its host has room for it (copy_room), and sends them on the bulk lane, at most four
 * in flight; the records after the image are kept meanwhile. The member puts the pieces into its
 * journal as they come, and into a table aside; at the end it swaps. Until then its old state
 * stands, in memory as in the journal. Neither side ever does more than a piece in one turn.
 *
 * A member that is to be copied to and whose turn has not come has no image yet: it costs nothing.
 */
#include "base/mem.h"
#include "store/shard_internal.h"

#define ROOM_MIN (4u * 1024) /* less is not worth a message */

void myco__copy_end(struct myco__member *member)
{
    myco_image_free(member->image);
    member->image = NULL;
    myco_buf_free(&member->pieces);
    member->copy_whole = false;
    member->copy_sent = member->copy_acked = member->copy_size = 0;
}

void myco__copy_begin(struct myco_hypha *hypha, struct myco__member *member)
{
    (void)hypha;
    myco__copy_end(member);
    member->stage = MYCO__STAGE_COPY;
}

/* Writes more of the image, when all that there is was sent. False: not now. */
static bool make_piece(struct myco_hypha *hypha, struct myco__member *member)
{
    size_t room = MYCO__PIECE_SIZE_MAX;
    if (member->image == NULL && hypha->applying.partial) return false;
    /* writes, or even the service, wait for one that is in sync: it gets all that it takes */
    if (hypha->effects.copy_room && !member->in_sync)
        room = hypha->effects.copy_room(hypha->effects.data);
    if (room < ROOM_MIN) return false;
    if (room > MYCO__PIECE_SIZE_MAX) room = MYCO__PIECE_SIZE_MAX;
    if (member->image == NULL) {
        member->image = myco__image_new(hypha, false);
        member->copy_size = myco_table_bytes(hypha->table) + myco_table_count(hypha->table) * 8;
    }
    int rc = myco_image_read(member->image, room, &member->pieces, &member->copy_whole);
    if (rc == 0 && myco_image_offset(member->image) >= hypha->log.base) return true;
    /* no memory now, or the records that follow it are gone: from the beginning, at the next tick
     */
    myco__member_greet(hypha, member);
    member->blocked = true;
    return false;
}

void myco__copy_pump(struct myco_hypha *hypha, struct myco__member *member)
{
    while (member->copy_sent - member->copy_acked < MYCO__PIECES_MAX * MYCO__PIECE_SIZE_MAX) {
        uint64_t made = member->copy_acked + member->pieces.size;
        if (member->copy_sent == made) {
            if (member->copy_whole || !make_piece(hypha, member)) return;
            continue;
        }
        uint64_t size = made - member->copy_sent;
        if (size > MYCO__PIECE_SIZE_MAX) size = MYCO__PIECE_SIZE_MAX;
        struct myco_buf payload = {0};
        myco_buf_reserve(&payload, 64 + size);
        myco__member_head(hypha, member, MYCO__PIECE, &payload);
        myco_buf_u64(&payload, member->copy_sent);
        myco_buf_slice(&payload,
            myco_bytes(member->pieces.data + (member->copy_sent - member->copy_acked), size));
        if (myco__member_send(hypha, member, true, &payload) != 0) return;
        member->copy_sent += size;
    }
}

void myco__copy_taken(
    struct myco_hypha *hypha, struct myco__member *member, struct myco_reader *reader)
{
    uint64_t at = myco_read_u64(reader);
    bool again = myco_read_u8(reader) != 0;
    if (!myco_read_done(reader) || at > member->copy_sent || at < member->copy_acked) {
        myco__hypha_drop(hypha);
        return;
    }
    myco_buf_drop_front(&member->pieces, at - member->copy_acked);
    member->copy_acked = at;
    if (again) member->copy_sent = at;
    if (!member->copy_whole || member->pieces.size > 0) return;
    member->stage = MYCO__STAGE_STREAM;
    member->sent = myco_image_offset(member->image);
    myco__copy_end(member);
}

size_t myco_hypha_copying(const struct myco_hypha *hypha, struct myco_copying *copies, size_t max)
{
    size_t count = 0;
    for (size_t i = 0; i < hypha->member_count; i++) {
        const struct myco__member *member = hypha->members[i];
        if (member->stage != MYCO__STAGE_COPY) continue;
        uint64_t size =
            member->copy_size > member->copy_acked ? member->copy_size : member->copy_acked;
        if (count++ < max)
            copies[count - 1] = (struct myco_copying){member->node, member->copy_acked, size};
    }
    return count;
}

void myco_hypha_copy_on(struct myco_hypha *hypha)
{
    for (size_t i = 0; i < hypha->member_count; i++) {
        if (hypha->members[i]->stage != MYCO__STAGE_COPY) continue;
        myco__member_pump(hypha, hypha->members[i]);
    }
}

/* ── The member ────────────────────────────────────────────────────────────────────────────── */

/* A RESET in the journal: u8 first │ bytes of the state. The state is whole with its last byte. */
int myco__copy_journal(
    struct myco_hypha *hypha, bool first, struct myco_slice bytes, uint64_t *sequence)
{
    *sequence = 0;
    if (hypha->options.level == MYCO_LEVEL_MEMORY) return 0;
    struct myco_buf record = {0};
    myco_buf_reserve(&record, 1 + bytes.size);
    myco_buf_u8(&record, first);
    myco_buf_bytes(&record, bytes.data, bytes.size);
    int rc = MYCO_ENOMEM;
    if (!record.failed) {
        rc = hypha->effects.journal(hypha->log.last, MYCO__KIND_RESET, myco_buf_as_slice(&record),
            sequence, hypha->effects.data);
    }
    myco_buf_free(&record);
    return rc;
}

/* Nothing that was journaled of it counts: the next state begins with a `first`. */
static void give_up(struct myco_hypha *hypha)
{
    myco__backup_forget(hypha);
    hypha->ask_owed = true;
}

static void take_over(struct myco_hypha *hypha, uint64_t sequence)
{
    struct myco__staging *staging = hypha->staging;
    hypha->staging = NULL;
    myco__staging_install(hypha, staging);
    if (sequence > 0) myco__log_mark(&hypha->log, sequence, hypha->log.last);
    hypha->matched = true;
    hypha->recovered = false;
    hypha->ack_owed = true;
    hypha->effects.replaced(hypha->effects.data);
}

void myco__copy_receive(struct myco_hypha *hypha, struct myco_reader *reader)
{
    uint64_t at = myco_read_u64(reader), sequence;
    struct myco_slice bytes = myco_read_slice(reader);
    if (!myco_read_done(reader) || bytes.size == 0 || bytes.size > MYCO__PIECE_SIZE_MAX) {
        myco__hypha_drop(hypha);
        return;
    }
    if (hypha->matched || at != hypha->taken) return; /* follows one that was dropped */
    if (at == 0 && hypha->staging == NULL) hypha->staging = myco__staging_new(hypha);
    struct myco__staging *staging = hypha->staging;
    if (staging == NULL) {
        myco__hypha_drop(hypha);
        return;
    }
    bool whole;
    if (!myco__log_reserve(&staging->log)) {
        give_up(hypha);
        return;
    }
    if (myco__copy_journal(hypha, at == 0, bytes, &sequence) != 0) {
        hypha->again_wanted = true;
        return;
    }
    int rc = myco__staging_feed(staging, bytes, &whole);
    if (rc == 0 && staging->tail_left > 0) rc = MYCO_EPROTO;
    if (rc != 0) {
        if (rc == MYCO_EPROTO) myco__hypha_drop(hypha);
        give_up(hypha);
        return;
    }
    hypha->taken += bytes.size;
    hypha->taken_owed = true;
    if (whole) take_over(hypha, sequence);
}
