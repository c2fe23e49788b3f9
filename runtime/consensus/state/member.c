/* The variable-size parts of a member record: its labels, and the bitmap that detects duplicate
 * commands. Every node stores a record for every member, so both are allocated only when needed. */
#include "consensus/state/internal.h"

#include <string.h>

#include "base/mem.h"

#define DEDUP_WORD_COUNT (MYCO_COMMANDS_IN_FLIGHT_PER_NODE_MAX / 64)

const char *myco_member_labels(const struct myco_member_record *member)
{
    return member->labels ? member->labels : "";
}

const struct myco_member_record *myco__current_member(const struct myco_state *state, uint64_t id)
{
    const struct myco_member_record *member = myco_state_member(state, id);
    return member && !member->has_left ? member : NULL;
}

bool myco__is_current_run(const struct myco_state *state, uint64_t id, uint64_t generation)
{
    const struct myco_member_record *member = myco__current_member(state, id);
    return member && member->generation == generation;
}

void myco__member_set_labels(struct myco_member_record *member, const char *labels)
{
    member->labels = labels[0] ? myco_memdup(labels, strlen(labels) + 1) : NULL;
}

void myco__member_clear(struct myco_member_record *member)
{
    myco_free(member->labels);
    myco_free(member->seen_commands_bitmap);
    member->labels = NULL;
    member->seen_commands_bitmap = NULL;
}

uint64_t myco__member_dedup_word(const struct myco_member_record *member, size_t index)
{
    if (member->seen_commands_bitmap) return member->seen_commands_bitmap[index];
    return index == 0 ? member->seen_sequences_first_word : 0;
}

void myco__member_set_dedup_word(struct myco_member_record *member, size_t index, uint64_t word)
{
    if (index == 0 && !member->seen_commands_bitmap) {
        member->seen_sequences_first_word = word;
    } else if (word || member->seen_commands_bitmap) {
        if (!member->seen_commands_bitmap) {
            member->seen_commands_bitmap =
                myco_alloc(DEDUP_WORD_COUNT * sizeof *member->seen_commands_bitmap);
            member->seen_commands_bitmap[0] = member->seen_sequences_first_word;
        }
        member->seen_commands_bitmap[index] = word;
    }
}

static void unmark_sequence(struct myco_member_record *member, uint64_t sequence)
{
    size_t index = sequence % MYCO_COMMANDS_IN_FLIGHT_PER_NODE_MAX / 64;
    uint64_t word = myco__member_dedup_word(member, index);
    myco__member_set_dedup_word(member, index, word & ~(UINT64_C(1) << sequence % 64));
}

bool myco__member_test_and_mark_sequence(struct myco_member_record *member, uint64_t sequence)
{
    if (sequence + MYCO_COMMANDS_IN_FLIGHT_PER_NODE_MAX <= member->max_sequence) return true;
    if (sequence >= member->max_sequence + MYCO_COMMANDS_IN_FLIGHT_PER_NODE_MAX) {
        myco_free(member->seen_commands_bitmap);
        member->seen_commands_bitmap = NULL;
        member->seen_sequences_first_word = 0;
        member->max_sequence = sequence - 1;
    }
    while (member->max_sequence < sequence) unmark_sequence(member, ++member->max_sequence);
    size_t index = sequence % MYCO_COMMANDS_IN_FLIGHT_PER_NODE_MAX / 64;
    uint64_t seen_word = myco__member_dedup_word(member, index);
    uint64_t mask = UINT64_C(1) << sequence % 64;
    myco__member_set_dedup_word(member, index, seen_word | mask);
    return seen_word & mask;
}
