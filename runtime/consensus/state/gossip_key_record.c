/* The gossip key ring in the replicated state: an opaque document, changed by compare-and-set. */
#include "consensus/state/internal.h"

void myco_command_keyring(struct myco_buf *out, uint64_t version_before, struct myco_slice document)
{
    myco_buf_u64(out, version_before);
    myco_buf_slice(out, document);
}

int myco__apply_keyring(struct myco__apply_context *apply)
{
    struct myco_keyring_record *ring = &apply->state->keyring;
    uint64_t expected_version = myco_read_u64(&apply->in);
    struct myco_slice document = myco_read_slice(&apply->in);
    if (!myco_read_done(&apply->in) || !document.size || document.size > MYCO_KEYRING_SIZE_MAX)
        return myco__reject(apply, MYCO_EINVAL, "malformed");
    if (expected_version != ring->version)
        return myco__reject(apply, MYCO_ECONFLICT,
            "the gossip key ring was changed concurrently: read it again and retry");
    myco_buf_clear(&ring->encoded_keys);
    myco_buf_bytes(&ring->encoded_keys, document.data, document.size);
    apply->result->value = ++ring->version;
    if (apply->state->events.on_keyring) apply->state->events.on_keyring(apply->state->events.data);
    return 0;
}

void myco__keyring_save(const struct myco_state *state, struct myco_buf *out)
{
    myco_buf_u64(out, state->keyring.version);
    myco_buf_nest(out, &state->keyring.encoded_keys);
}

void myco__keyring_load(struct myco_state *state, struct myco_reader *in)
{
    state->keyring.version = myco_read_u64(in);
    struct myco_slice document = myco_read_slice(in);
    if (document.size > MYCO_KEYRING_SIZE_MAX) in->failed = true;
    myco_buf_clear(&state->keyring.encoded_keys);
    if (!in->failed && document.size)
        myco_buf_bytes(&state->keyring.encoded_keys, document.data, document.size);
}
