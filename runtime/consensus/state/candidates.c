/* The options of election candidates: a priority and labels. They are stored, sorted by node ID,
 * only for candidates that set any with CAMPAIGN_WITH, and are removed with the candidacy. */
#include "base/array.h"
#include "base/assert.h"
#include "consensus/state/internal.h"

static uint32_t candidacy_index(const struct myco_election_record *election, uint64_t node)
{
    uint32_t index = 0;
    MYCO_ASSERT(election != NULL);
    while (index < election->candidacy_count && election->candidacies[index].node < node) index++;
    return index;
}

const struct myco_candidacy *myco_election_candidacy(
    const struct myco_election_record *election, uint64_t node)
{
    uint32_t index = candidacy_index(election, node);
    bool has_candidacy =
        index < election->candidacy_count && election->candidacies[index].node == node;
    return has_candidacy ? &election->candidacies[index] : NULL;
}

void myco__candidacy_set(
    struct myco_election_record *election, uint64_t node, const struct myco_candidacy *candidacy)
{
    MYCO_ASSERT(election != NULL);
    uint32_t index = candidacy_index(election, node);
    if (myco_election_candidacy(election, node))
        MYCO_ARRAY_REMOVE(election->candidacies, election->candidacy_count, index, 1);
    if (!candidacy || (!candidacy->priority && !*candidacy->labels)) return;
    MYCO_ARRAY_INSERT(election->candidacies, election->candidacy_count, index, *candidacy);
    election->candidacies[index].node = node;
}

static void write_candidacy(struct myco_buf *out, int32_t priority, const char *labels)
{
    myco_buf_u32(out, (uint32_t)priority);
    myco_buf_str(out, labels);
}

void myco__candidacy_read(struct myco_reader *in, struct myco_candidacy *candidacy)
{
    *candidacy = (struct myco_candidacy){.priority = (int32_t)myco_read_u32(in)};
    myco_read_str(in, candidacy->labels, sizeof candidacy->labels);
}

void myco_command_campaign(
    struct myco_buf *out, const char *name, int32_t priority, const char *labels)
{
    myco_buf_str(out, name);
    write_candidacy(out, priority, labels);
}

/* Snapshot section: u32 count, each: str election, u32 count, each: u64 node, its options. */
void myco__candidates_save(const struct myco_state *state, struct myco_buf *out)
{
    uint32_t election_count = 0;
    for (uint32_t i = 0; i < state->election_count; i++)
        election_count += state->elections[i]->candidacy_count > 0;
    myco_buf_u32(out, election_count);
    for (uint32_t i = 0; i < state->election_count; i++) {
        const struct myco_election_record *election = state->elections[i];
        if (!election->candidacy_count) continue;
        myco_buf_str(out, election->name);
        myco_buf_u32(out, election->candidacy_count);
        for (uint32_t entry = 0; entry < election->candidacy_count; entry++) {
            myco_buf_u64(out, election->candidacies[entry].node);
            write_candidacy(
                out, election->candidacies[entry].priority, election->candidacies[entry].labels);
        }
    }
}

/* Loads the candidates' options from a snapshot. The elections must already be loaded. */
void myco__candidates_load(struct myco_state *state, struct myco_reader *in)
{
    char name[MYCO_STATE_NAME_MAX + 1];
    for (uint32_t count = myco_read_u32(in); count > 0 && !in->failed; count--) {
        myco_read_str(in, name, sizeof name);
        struct myco_election_record *election =
            in->failed ? NULL : myco__state_ensure_election(state, name);
        if (!election) in->failed = true;
        for (uint32_t remaining = myco_read_u32(in); remaining > 0 && !in->failed; remaining--) {
            struct myco_candidacy candidacy;
            uint64_t node = myco_read_u64(in);
            myco__candidacy_read(in, &candidacy);
            if (!in->failed) myco__candidacy_set(election, node, &candidacy);
        }
    }
}
