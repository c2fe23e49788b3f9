/* Fuzzes a node's list of subscriptions in reply to a subject trace. The input is a count (u32) and
 * the entries. They are rejected, or converted to a MessagePack array with that many elements. */
#include "fuzz.h"

#include "base/assert.h"
#include "consensus/state/policy_msgpack.h"
#include "core/inspect/inspect_internal.h"

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size)
{
    struct myco_reader in = myco_reader(bytes, size);
    uint32_t count = myco_read_u32(&in);
    struct myco_slice entries = myco_read_bytes(&in, myco_read_left(&in));
    struct myco_buf out = {0};
    msgpack_packer pack;
    msgpack_unpacked doc;
    if (in.failed || !core_subject_trace_is_valid(entries, count)) return 0;
    myco_pack_init(&pack, &out);
    core_subject_trace_pack(&pack, entries, count);
    msgpack_unpacked_init(&doc);
    MYCO_ASSERT(msgpack_unpack_next(&doc, (const char *)out.data, out.size, NULL) ==
                MSGPACK_UNPACK_SUCCESS);
    MYCO_ASSERT(doc.data.type == MSGPACK_OBJECT_ARRAY);
    MYCO_ASSERT(doc.data.via.array.size == count);
    msgpack_unpacked_destroy(&doc);
    myco_buf_free(&out);
    return 0;
}
