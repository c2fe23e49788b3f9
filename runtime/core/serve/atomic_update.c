/* Encodes changes, and computes their outcome from a key's current value, without side effects. */
#include "core/serve/atomic_update.h"

#include <string.h>

#include "consensus/state/policy_msgpack.h"
#include "core/serve/lua_value.h"
#include "store/container.h"

#define NUMBER_SIZE_MAX 20 /* "-9223372036854775808" */

enum { IF_ABSENT = 1, IF_PRESENT = 2, KEEP_TTL = 4, ALL_FLAGS = 7 };

/* Writes an entry processor's call: the MessagePack array [name, argument]. */
static void write_processor_call(const struct myco_change *change, struct myco_buf *out)
{
    msgpack_packer pack;
    myco_pack_init(&pack, out);
    msgpack_pack_array(&pack, 2);
    myco_pack_str(&pack, change->processor);
    if (!change->value.size)
        msgpack_pack_nil(&pack);
    else if (change->packed)
        myco_buf_bytes(out, change->value.data, change->value.size);
    else
        myco_pack_slice(&pack, change->value);
}

void core_change_write(const struct myco_change *change, struct myco_buf *out)
{
    uint8_t flags =
        (uint8_t)((change->if_absent ? IF_ABSENT : 0) | (change->if_present ? IF_PRESENT : 0) |
                  (change->keep_ttl ? KEEP_TTL : 0));
    myco_buf_u8(out, (uint8_t)change->kind);
    myco_buf_u8(out, flags);
    myco_buf_u64(out, change->if_version);
    myco_buf_u64(out, change->ttl_ms);
    myco_buf_u64(out, (uint64_t)change->delta);
    myco_buf_u64(out, (uint64_t)change->initial);
    if (!change->processor) {
        myco_buf_slice(out, change->value);
        return;
    }
    struct myco_buf processor_call = {0};
    write_processor_call(change, &processor_call);
    myco_buf_nest(out, &processor_call);
    myco_buf_free(&processor_call);
}

bool core_change_read(struct myco_reader *in, struct myco_change *change)
{
    memset(change, 0, sizeof *change);
    uint8_t kind = myco_read_u8(in), flags = myco_read_u8(in);
    change->kind = (enum myco_change_kind)kind;
    change->if_version = myco_read_u64(in);
    change->ttl_ms = myco_read_u64(in);
    change->delta = (int64_t)myco_read_u64(in);
    change->initial = (int64_t)myco_read_u64(in);
    change->value = myco_read_slice(in);
    change->if_absent = flags & IF_ABSENT;
    change->if_present = flags & IF_PRESENT;
    change->keep_ttl = flags & KEEP_TTL;
    return !in->failed && kind >= MYCO_CHANGE_GET && kind <= MYCO_CHANGE_LAST &&
           !(flags & ~ALL_FLAGS);
}

enum myco_feature core_change_required_feature(const struct myco_change *change)
{
    if (change->kind >= MYCO_CHANGE_EDIT) return MYCO_FEATURE_TYPES;
    return change->kind == MYCO_CHANGE_PROCESS ? MYCO_FEATURE_PROCESSORS : (enum myco_feature)0;
}

int core_change_check(const struct myco_change *change, size_t value_size_max, const char **reason)
{
    bool takes_value = change->kind == MYCO_CHANGE_PUT || change->kind == MYCO_CHANGE_SWAP ||
                       change->kind == MYCO_CHANGE_APPEND || change->kind >= MYCO_CHANGE_PROCESS;
    *reason = "";
    if (change->kind < MYCO_CHANGE_GET || change->kind > MYCO_CHANGE_LAST)
        *reason = "unknown kind of change: the field 'kind' is not a MYCO_CHANGE_ constant";
    else if (change->key.size == 0)
        *reason = "the key is empty";
    else if (!takes_value && change->value.size)
        *reason =
            "a value was given, but this kind of change does not take one: leave the value empty";
    else if (change->kind != MYCO_CHANGE_PROCESS && change->processor)
        *reason = "a processor function can be set only in a change of kind MYCO_CHANGE_PROCESS";
    else if (change->if_absent && change->if_present)
        *reason = "if_absent and if_present are mutually exclusive";
    else if (change->kind == MYCO_CHANGE_EDIT && !myco_edits_are_valid_for_clients(change->value))
        *reason = "the value is not a valid list of edits: see myco_edits_pack()";
    if (**reason) return MYCO_EINVAL;
    if (change->key.size > MYCO_KEY_SIZE_MAX)
        *reason = "the key is longer than 64 KiB";
    else if (change->value.size > value_size_max)
        *reason = "the value is larger than the node's limit (option value_size_max)";
    return **reason ? MYCO_ETOOBIG : 0;
}

/* Parses a counter that is stored as decimal text. A counter can also be a Lua number (MessagePack
 * after CORE_LUA_VALUE_MARKER), and an increment preserves whichever form it has. */

static bool parse_decimal(struct myco_slice bytes, int64_t *number)
{
    const char *text = bytes.data;
    bool is_negative = bytes.size && text[0] == '-';
    uint64_t magnitude_max = is_negative ? UINT64_C(1) << 63 : INT64_MAX, sum = 0;
    if (bytes.size <= is_negative || bytes.size > NUMBER_SIZE_MAX) return false;
    for (size_t i = is_negative; i < bytes.size; i++) {
        uint64_t digit = (uint64_t)(text[i] - '0');
        if (text[i] < '0' || text[i] > '9' || sum > (magnitude_max - digit) / 10) return false;
        sum = sum * 10 + digit;
    }
    *number = is_negative ? (int64_t)(0 - sum) : (int64_t)sum;
    return true;
}

static bool parse_packed_integer(struct myco_slice bytes, int64_t *number)
{
    const uint8_t *payload = (const uint8_t *)bytes.data + 2;
    size_t payload_size = bytes.size - 3;
    uint8_t type_byte = *payload++;
    uint64_t raw_bits = 0;
    if (type_byte < 0x80 || type_byte >= 0xE0) {
        *number = type_byte < 0x80 ? type_byte : (int64_t)type_byte - 0x100;
        return payload_size == 0;
    }
    if (type_byte < 0xCC || type_byte > 0xD3) return false;
    size_t int_size = (size_t)1 << ((type_byte - 0xCC) & 3);
    if (payload_size != int_size) return false;
    for (size_t i = 0; i < int_size; i++) raw_bits = raw_bits << 8 | payload[i];
    bool is_signed = type_byte >= 0xD0;
    if (!is_signed && raw_bits > INT64_MAX) return false;
    bool is_negative = is_signed && (payload[0] & 0x80);
    if (is_negative && int_size < 8) raw_bits |= UINT64_MAX << (8 * int_size);
    *number = (int64_t)raw_bits;
    return true;
}

static bool is_msgpack_value(struct myco_slice bytes)
{
    return bytes.size >= 3 && memcmp(bytes.data, CORE_LUA_VALUE_MARKER, 2) == 0;
}

static void write_counter_value(int64_t number, bool packed, struct myco_buf *out)
{
    if (!packed) {
        char text[NUMBER_SIZE_MAX], *first = text + sizeof text;
        uint64_t remaining = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
        do *--first = (char)('0' + remaining % 10);
        while (remaining /= 10);
        if (number < 0) *--first = '-';
        myco_buf_bytes(out, first, (size_t)(text + sizeof text - first));
        return;
    }
    msgpack_packer pack;
    myco_buf_bytes(out, CORE_LUA_VALUE_MARKER, 2);
    myco_pack_init(&pack, out);
    msgpack_pack_int64(&pack, number);
}

static void set_put_outcome(struct core_outcome *out, struct myco_slice value)
{
    out->must_log_write = true;
    out->op = MYCO_OP_PUT;
    out->value = value;
}

static void compute_incr(const struct myco_change *change, const struct core_change_input *input,
    struct core_outcome *out)
{
    int64_t counter = change->initial;
    bool is_msgpack = false;
    if (input->item) {
        struct myco_slice bytes = input->item->value;
        is_msgpack = is_msgpack_value(bytes);
        if (!(is_msgpack ? parse_packed_integer(bytes, &counter)
                         : parse_decimal(bytes, &counter))) {
            core_outcome_fail(out, MYCO_EINVAL, "the value is not a 64-bit integer");
            return;
        }
    }
    if (__builtin_add_overflow(counter, change->delta, &counter)) {
        core_outcome_fail(out, MYCO_ERANGE, "the counter would overflow 64 bits");
        return;
    }
    write_counter_value(counter, is_msgpack, &out->owned_bytes);
    set_put_outcome(out, myco_buf_unchecked_slice(&out->owned_bytes));
    out->count = (uint64_t)counter;
}

static void compute_append(const struct myco_change *change, const struct core_change_input *input,
    struct core_outcome *out)
{
    const char *too_large =
        "the value would be larger than the node's limit (option value_size_max)";
    struct myco_slice old_value = input->item ? input->item->value : myco_bytes(NULL, 0);
    bool is_lua_string = change->delta == CORE_APPEND_TO_LUA_STRING;
    if (is_lua_string && !core_lua_read_string(old_value, &old_value)) {
        core_outcome_fail(
            out, MYCO_EINVAL, "cannot append: the value is not a string; use update instead");
        return;
    }
    if (old_value.size + change->value.size > input->value_size_max) {
        core_outcome_fail(out, MYCO_ETOOBIG, too_large);
        return;
    }
    myco_buf_bytes(&out->owned_bytes, old_value.data, old_value.size);
    myco_buf_bytes(&out->owned_bytes, change->value.data, change->value.size);
    out->count = out->owned_bytes.size;
    if (is_lua_string && !out->owned_bytes.failed &&
        core_lua_has_value_marker(myco_buf_as_slice(&out->owned_bytes))) {
        struct myco_buf text = out->owned_bytes;
        out->owned_bytes = (struct myco_buf){0};
        core_lua_write_string(myco_buf_as_slice(&text), &out->owned_bytes);
        myco_buf_free(&text);
    }
    if (out->owned_bytes.size > input->value_size_max)
        core_outcome_fail(out, MYCO_ETOOBIG, too_large);
    else
        set_put_outcome(out, myco_buf_unchecked_slice(&out->owned_bytes));
}

/* Checks the conditions that apply to every kind of change. */
static bool conditions_hold(const struct myco_change *change, const struct core_change_input *input,
    struct core_outcome *out)
{
    const struct myco_table_item *item = input->item;
    bool needs_existing_key =
        change->kind == MYCO_CHANGE_GET || change->kind == MYCO_CHANGE_DEL ||
        change->kind == MYCO_CHANGE_TAKE || change->kind == MYCO_CHANGE_TOUCH ||
        change->kind == MYCO_CHANGE_EXPIRE || change->kind == MYCO_CHANGE_ELEMENTS;
    if (change->if_version && (!item || item->version != change->if_version))
        core_outcome_fail(out, MYCO_ECONFLICT, "version does not match");
    else if (change->if_absent && item)
        core_outcome_fail(out, MYCO_ECONFLICT, "the key already exists");
    else if (change->kind == MYCO_CHANGE_CHECK)
        return !change->if_present || item ||
               (core_outcome_fail(out, MYCO_ECONFLICT, "the key does not exist"), 0);
    else if (!item && (needs_existing_key || change->if_present))
        core_outcome_fail(out, MYCO_ENOTFOUND, "not found");
    else
        return true;
    return false;
}

static bool only_sets_expiry(const struct myco_change *change)
{
    return change->kind == MYCO_CHANGE_TOUCH || change->kind == MYCO_CHANGE_EXPIRE;
}

/* Returns the new expiry time. keep_ttl, or an in-place change without a TTL, keeps the old one. */
static uint64_t compute_expiry_ms(
    const struct myco_change *change, const struct core_change_input *input)
{
    bool edits_value = change->kind == MYCO_CHANGE_INCR || change->kind == MYCO_CHANGE_APPEND ||
                       change->kind == MYCO_CHANGE_PROCESS || change->kind == MYCO_CHANGE_EDIT;
    bool keeps_ttl = change->keep_ttl || (!change->ttl_ms && edits_value);
    if (input->has_loader_expiry && !only_sets_expiry(change)) keeps_ttl = false;
    if (keeps_ttl && input->item) return input->item->expires_ms;
    uint64_t ttl_ms = change->ttl_ms ? change->ttl_ms : input->ttl_ms;
    if (ttl_ms == 0 || ttl_ms > UINT64_MAX / 2) return 0;
    return input->now_ms + ttl_ms;
}

/* Changes only a collection's expiry, by logging an empty list of edits. */
static void set_expiry_only_outcome(const struct myco_table_item *item, struct core_outcome *out)
{
    myco_edits_begin(&out->owned_bytes, item->container->type);
    set_put_outcome(out, myco_buf_unchecked_slice(&out->owned_bytes));
    out->op = MYCO_OP_EDIT;
}

/* Returns whether the change can apply to a collection, which has no plain bytes to read. */
static bool may_be_container(enum myco_change_kind kind)
{
    return kind == MYCO_CHANGE_PUT || kind == MYCO_CHANGE_DEL || kind == MYCO_CHANGE_CHECK ||
           kind == MYCO_CHANGE_EXPIRE || kind >= MYCO_CHANGE_EDIT;
}

static void compute_by_kind(const struct myco_change *change, const struct core_change_input *input,
    struct core_outcome *out)
{
    const struct myco_container *container = input->item ? input->item->container : NULL;
    if (container && !may_be_container(change->kind)) {
        core_outcome_fail(out, MYCO_EINVAL, core_wrong_type_message(container));
        return;
    }
    if (change->kind >= MYCO_CHANGE_EDIT && !input->allows_collections) {
        core_outcome_fail(out, MYCO_EINVAL,
            "the septum supports only plain values: for hashes, lists and sets, create a septum "
            "with types=yes");
        return;
    }
    switch (change->kind) {
    case MYCO_CHANGE_PUT: set_put_outcome(out, change->value); break;
    case MYCO_CHANGE_SWAP:
        set_put_outcome(out, change->value);
        out->count = input->item != NULL;
        break;
    case MYCO_CHANGE_TOUCH:
    case MYCO_CHANGE_EXPIRE:
        if (container)
            set_expiry_only_outcome(input->item, out);
        else
            set_put_outcome(out, input->item->value);
        break;
    case MYCO_CHANGE_INCR: compute_incr(change, input, out); break;
    case MYCO_CHANGE_APPEND: compute_append(change, input, out); break;
    case MYCO_CHANGE_DEL:
    case MYCO_CHANGE_TAKE:
        out->must_log_write = true;
        out->op = MYCO_OP_DEL;
        break;
    case MYCO_CHANGE_EDIT: core_compute_edit(change, input, out); break;
    case MYCO_CHANGE_ELEMENTS: core_query_elements(change, input, out); break;
    case MYCO_CHANGE_GET:
    case MYCO_CHANGE_CHECK:
    case MYCO_CHANGE_PROCESS: break; /* See entry_processor.c. */
    }
}

void core_change_compute(const struct myco_change *change, const struct core_change_input *input,
    struct core_outcome *out)
{
    const struct myco_table_item *item = input->item;
    *out = (struct core_outcome){.message = ""};
    if (!conditions_hold(change, input, out)) return;
    compute_by_kind(change, input, out);
    if (out->status) return;
    if (out->owned_bytes.failed) {
        core_outcome_fail(out, MYCO_ENOMEM, "out of memory");
        return;
    }
    bool returns_value = change->kind == MYCO_CHANGE_GET || change->kind == MYCO_CHANGE_TOUCH ||
                         change->kind == MYCO_CHANGE_SWAP || change->kind == MYCO_CHANGE_TAKE;
    if ((out->must_log_write && out->op != MYCO_OP_DEL) || change->kind == MYCO_CHANGE_PROCESS)
        out->expires_at_ms = compute_expiry_ms(change, input);
    out->skips_write_behind = input->is_cached_row && only_sets_expiry(change);
    if (returns_value && item) out->reply_value = item->value;
    uint64_t expires_ms = out->must_log_write ? out->expires_at_ms : item ? item->expires_ms : 0;
    if (expires_ms > input->now_ms) out->expires_in_ms = expires_ms - input->now_ms;
}
