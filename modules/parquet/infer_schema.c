/* A column gets the first type in `candidates` that all of its values fit. JSON is the last resort,
 * because it holds any value. Summaries are stored in checkpoints, so `candidates` must keep its
 * order. */
#include "infer_schema.h"

#include "base/assert.h"
#include "base/mem.h"
#include "record/number.h"
#include "scalar.h"

enum { STRUCT_FIELDS_MAX = 256, NESTED_FIELDS_MAX = 4000, INFERRED_DEPTH_MAX = 16 };

#define BIT(type)     (1u << (type))
#define NUMBER_TYPES  (BIT(REC_INTEGER) | BIT(REC_DECIMAL))
#define BOOLEAN_TYPES (BIT(REC_FALSE) | BIT(REC_TRUE))
#define TEXT_TYPES                                                                                 \
    (BIT(REC_STRING) | BIT(REC_DATE) | BIT(REC_TIME) | BIT(REC_TIMESTAMP) | BIT(REC_UUID))

static const struct candidate {
    struct pq_type type;
    uint32_t required_types, allowed_types; /* Some value needs a required type; all, allowed. */
} candidates[] = {
    {{.id = DUCK_BOOLEAN}, BOOLEAN_TYPES, BOOLEAN_TYPES},
    {{.id = DUCK_INT64}, NUMBER_TYPES, BIT(REC_INTEGER)},
    {{.id = DUCK_UINT64}, NUMBER_TYPES, BIT(REC_INTEGER)},
    {{.id = DUCK_DECIMAL}, NUMBER_TYPES, BIT(REC_INTEGER)},
    {{.id = DUCK_DOUBLE}, NUMBER_TYPES, NUMBER_TYPES | BIT(REC_STRING)},
    {{.id = DUCK_DECIMAL}, NUMBER_TYPES, NUMBER_TYPES},
    {{.id = DUCK_DATE}, TEXT_TYPES, BIT(REC_DATE)},
    {{.id = DUCK_TIME}, TEXT_TYPES, BIT(REC_TIME)},
    {{.id = DUCK_TIME_NS}, TEXT_TYPES, BIT(REC_TIME)},
    {{.id = DUCK_TIMESTAMP}, TEXT_TYPES, BIT(REC_TIMESTAMP)},
    {{.id = DUCK_TIMESTAMP, .flags = PQ_UTC}, TEXT_TYPES, BIT(REC_TIMESTAMP)},
    {{.id = DUCK_TIMESTAMP_NS}, TEXT_TYPES, BIT(REC_TIMESTAMP)},
    {{.id = DUCK_TIMESTAMP_NS, .flags = PQ_UTC}, TEXT_TYPES, BIT(REC_TIMESTAMP)},
    {{.id = DUCK_UUID}, TEXT_TYPES, BIT(REC_UUID)},
    {{.id = DUCK_BYTES}, BIT(REC_BYTES), BIT(REC_BYTES)},
    {{.id = DUCK_TEXT}, TEXT_TYPES, TEXT_TYPES},
};
enum { CANDIDATE_COUNT = sizeof candidates / sizeof *candidates };
enum {
    UNSIGNED_CANDIDATE = BIT(2),
    /* These depend only on the types and the digits of the values. */
    UNCHECKED_CANDIDATES = BIT(0) | BIT(3) | BIT(5) | BIT(14) | BIT(15),
};
_Static_assert(CANDIDATE_COUNT == 16 && REC_UNCHANGED < 16, "pq_stats has masks of 16 bits");

void pq_stats_free(struct pq_stats *stats)
{
    for (uint32_t i = 0; i < stats->child_names.child_count; i++)
        pq_stats_free(&stats->children[i]);
    if (stats->element) pq_stats_free(stats->element);
    myco_free(stats->element);
    myco_free(stats->children);
    pq_type_free(&stats->child_names);
}

static int add_field(struct pq_stats *stats, struct myco_slice name)
{
    uint32_t index = stats->child_names.child_count;
    pq_type_set_name(pq_type_add_child(&stats->child_names), name);
    stats->children = myco_realloc(stats->children, (index + 1) * sizeof *stats->children);
    stats->children[index] = (struct pq_stats){0};
    return (int)index;
}

void pq_stats_pack(const struct pq_stats *stats, struct myco_buf *out)
{
    myco_buf_u16(out, stats->seen_types);
    myco_buf_u16(out, stats->excluded);
    myco_buf_u8(out, stats->integer_digits);
    myco_buf_u8(out, stats->fraction_digits);
    myco_buf_u8(out, (uint8_t)(stats->needs_json_column | stats->has_untyped_text << 1 |
                               (stats->element != NULL) << 2 | stats->has_exact_numbers << 3));
    if (stats->element) pq_stats_pack(stats->element, out);
    myco_buf_u16(out, (uint16_t)stats->child_names.child_count);
    for (uint32_t i = 0; i < stats->child_names.child_count; i++) {
        const struct pq_type *child = &stats->child_names.children[i];
        myco_buf_slice(out, (struct myco_slice){child->name, child->name_size});
        pq_stats_pack(&stats->children[i], out);
    }
}

bool pq_stats_unpack(
    struct pq_inference *inference, struct pq_stats *stats, struct myco_reader *in, int depth)
{
    stats->seen_types = myco_read_u16(in);
    stats->excluded = myco_read_u16(in);
    stats->integer_digits = myco_read_u8(in);
    stats->fraction_digits = myco_read_u8(in);
    uint8_t flags = myco_read_u8(in);
    stats->needs_json_column = flags & 1;
    stats->has_untyped_text = flags & 2;
    stats->has_exact_numbers = flags & 8;
    if (depth > INFERRED_DEPTH_MAX) return false;
    if (flags & 4) {
        stats->element = myco_alloc(sizeof *stats->element);
        if (!pq_stats_unpack(inference, stats->element, in, depth + 1)) return false;
    }
    for (uint16_t count = myco_read_u16(in); count; count--, inference->nested_count++) {
        int index = add_field(stats, myco_read_slice(in));
        if (!pq_stats_unpack(inference, &stats->children[index], in, depth + 1)) return false;
    }
    return !in->failed;
}

static bool members_fit_type(
    struct pq_inference *inference, const struct pq_type *type, struct pq_value value)
{
    if (value.type != (type->id == DUCK_LIST ? REC_LIST : REC_MAP) || pq_is_json_null(value))
        return false;
    struct pq_member_iter members = pq_member_iter(value);
    bool ok = true;
    for (int index = -1; ok && pq_members_next(&members);) {
        if (type->id == DUCK_STRUCT)
            index = pq_type_find_child(type, members.key.text, (uint32_t)(index + 1));
        else
            index = (int)type->child_count - 1;
        ok = index >= 0 && pq_value_fits(inference, &type->children[index], members.value) &&
             (type->id != DUCK_MAP || pq_value_fits(inference, &type->children[0], members.key));
    }
    pq_member_iter_free(&members);
    return ok;
}

bool pq_value_fits(
    struct pq_inference *inference, const struct pq_type *type, struct pq_value value)
{
    uint8_t scalar_bytes[PQ_SCALAR_MAX];
    uint32_t allowed_types = TEXT_TYPES;
    if (value.type == REC_NULL || type->flags & PQ_JSON) return true;
    if (type->child_count) return members_fit_type(inference, type, value);
    if (type->id == DUCK_TEXT) return BIT(value.type) & TEXT_TYPES;
    if (type->id == DUCK_BYTES) {
        bool is_encoded = value.is_nested || type->flags & PQ_BASE64;
        if (!is_encoded || value.type != REC_STRING) return value.type == REC_BYTES;
        return myco_buf_reserve(&inference->scratch, value.text.size + 1) &&
               pq_bytes_decode(inference->scratch.data, value.text) >= 0;
    }
    if (type->id == DUCK_BOOLEAN) allowed_types = BOOLEAN_TYPES;
    if ((type->id >= DUCK_INT8 && type->id <= DUCK_DOUBLE) || type->id == DUCK_DECIMAL)
        allowed_types =
            value.type == REC_STRING && pq_is_nonfinite(value.text) ? TEXT_TYPES : NUMBER_TYPES;
    return (value.is_key || BIT(value.type) & allowed_types) &&
           pq_scalar_parse(type, value.text, scalar_bytes);
}

static void collect_member_type_stats(
    struct pq_inference *inference, struct pq_stats *stats, struct pq_value value, int depth)
{
    struct pq_member_iter members = pq_member_iter(value);
    if (depth == INFERRED_DEPTH_MAX || pq_is_json_null(value)) stats->needs_json_column = true;
    for (int index = -1; !stats->needs_json_column && pq_members_next(&members);) {
        if (value.type == REC_LIST) {
            if (!stats->element) stats->element = myco_alloc(sizeof *stats->element);
            pq_observe(inference, stats->element, &members.value, depth + 1);
            continue;
        }
        index = pq_type_find_child(&stats->child_names, members.key.text, (uint32_t)(index + 1));
        if (index < 0 && stats->child_names.child_count < STRUCT_FIELDS_MAX &&
            inference->nested_count++ < NESTED_FIELDS_MAX)
            index = add_field(stats, members.key.text);
        if (index < 0)
            stats->needs_json_column = true;
        else
            pq_observe(inference, &stats->children[index], &members.value, depth + 1);
    }
    pq_member_iter_free(&members);
}

static void observe_digits(struct pq_stats *stats, int integer_digits, int fraction_digits)
{
    if (integer_digits > stats->integer_digits) stats->integer_digits = (uint8_t)integer_digits;
    if (fraction_digits > stats->fraction_digits) stats->fraction_digits = (uint8_t)fraction_digits;
}

/* Returns true if the number is so short that the remaining candidates need no check. */
static bool observe_number(struct pq_stats *stats, const struct pq_value *value)
{
    struct rec_small_number small = {0};
    int integer_digits = 0, fraction_digits = 0;
    if (value->text.size > 15 ||
        (value->type == REC_DECIMAL && !rec_small_read(&small, value->text))) {
        if (pq_count_digits(value->text, &integer_digits, &fraction_digits))
            observe_digits(stats, integer_digits, fraction_digits);
        else
            stats->integer_digits = PQ_DECIMAL_DIGITS_MAX + 1;
        return false;
    }
    const char *text = value->text.data;
    int sign_size = *text == '-', point_size = value->type == REC_DECIMAL;
    if (sign_size) stats->excluded |= UNSIGNED_CANDIDATE;
    if (text[sign_size] != '0')
        integer_digits = (int)value->text.size - sign_size - point_size - small.decimal_places;
    observe_digits(stats, integer_digits, small.decimal_places);
    return true;
}

/* Returns whether a timestamp is from 2000 to 2099, which the nanosecond types can hold too. */
static bool is_recent(const struct pq_value *value)
{
    const char *text = value->text.data;
    return value->type == REC_TIMESTAMP && value->text.size > 4 && text[0] == '2' &&
           text[1] == '0' && text[4] == '-' && text[value->text.size - 1] != 'C'; /* Not BC. */
}

void pq_observe(
    struct pq_inference *inference, struct pq_stats *stats, const struct pq_value *value, int depth)
{
    MYCO_ASSERT(stats);
    if (value->type == REC_NULL) return;
    bool is_first = !(stats->seen_types & BIT(value->type));
    stats->seen_types |= (uint16_t)BIT(value->type);
    stats->has_untyped_text |= value->is_untyped;
    stats->has_exact_numbers |= value->is_exact;
    for (unsigned i = 0; is_first && i < CANDIDATE_COUNT; i++)
        if (!(candidates[i].allowed_types & BIT(value->type))) stats->excluded |= (uint16_t)BIT(i);
    if (value->type == REC_LIST || value->type == REC_MAP) {
        collect_member_type_stats(inference, stats, *value, depth);
        return;
    }
    if (BIT(value->type) & NUMBER_TYPES && observe_number(stats, value)) return;
    for (unsigned left = UINT16_MAX & ~(stats->excluded | (unsigned)UNCHECKED_CANDIDATES); left;
         left &= left - 1) {
        int i = __builtin_ctz(left);
        if (!pq_value_fits(inference, &candidates[i].type, *value))
            stats->excluded |= (uint16_t)BIT(i);
        else if (left == (BIT(i) | BIT(i + 2)) && is_recent(value))
            break; /* The only other candidate is the same type in nanoseconds. */
    }
}

/* Returns the summary of a child of a list or a struct, or NULL. */
static const struct pq_stats *stats_of_child(
    const struct pq_stats *stats, const struct pq_type *type, uint32_t child)
{
    if (!stats || type->id == DUCK_LIST) return stats ? stats->element : NULL;
    int index =
        pq_type_find_child(&stats->child_names, pq_type_name(&type->children[child]), child);
    return index < 0 ? NULL : &stats->children[index];
}

bool pq_stats_fit(const struct pq_stats *stats, const struct pq_type *type)
{
    if (!stats || !stats->seen_types || type->id == DUCK_UNKNOWN || type->flags & PQ_JSON)
        return true;
    if (type->id == DUCK_STRUCT) { /* pq_infer_unknown_parts() adds any further members. */
        bool ok = stats->seen_types == BIT(REC_MAP) && !stats->needs_json_column;
        for (uint32_t i = 0; ok && i < type->child_count; i++)
            ok = pq_stats_fit(stats_of_child(stats, type, i), &type->children[i]);
        return ok;
    }
    if (type->id == DUCK_DECIMAL)
        return !(stats->seen_types & ~NUMBER_TYPES) && stats->fraction_digits <= type->scale &&
               stats->integer_digits <= type->precision - type->scale;
    for (unsigned i = 0; i < CANDIDATE_COUNT; i++)
        if (candidates[i].type.id == type->id && candidates[i].type.flags == type->flags)
            return !(stats->excluded & BIT(i));
    return false;
}

static bool choose_decimal(const struct pq_stats *stats, struct pq_type *type)
{
    if (stats->seen_types & ~NUMBER_TYPES ||
        stats->integer_digits + stats->fraction_digits > PQ_DECIMAL_DIGITS_MAX)
        return false;
    type->id = DUCK_DECIMAL;
    type->precision = PQ_DECIMAL_DIGITS_MAX;
    type->scale = stats->fraction_digits;
    return true;
}

static bool infer_scalar_type(const struct pq_stats *stats, struct pq_type *type)
{
    if (stats->has_exact_numbers && choose_decimal(stats, type)) return true;
    for (unsigned i = 0; i < CANDIDATE_COUNT; i++) {
        const struct candidate *candidate = &candidates[i];
        if (stats->excluded & BIT(i) || !(stats->seen_types & candidate->required_types)) continue;
        if (candidate->type.id == DUCK_DECIMAL && !choose_decimal(stats, type)) continue;
        type->id = candidate->type.id;
        type->flags = candidate->type.flags;
        return true;
    }
    return false;
}

bool pq_infer_type(const struct pq_stats *stats, struct pq_type *type)
{
    bool is_uniformly_typed = true;
    if (!stats || !stats->seen_types) {
        type->id = DUCK_TEXT;
    } else if (stats->seen_types == BIT(REC_LIST) && !stats->needs_json_column) {
        type->id = DUCK_LIST;
        is_uniformly_typed = pq_infer_type(stats->element, pq_type_add_child(type));
    } else if (stats->seen_types == BIT(REC_MAP) && !stats->needs_json_column &&
               pq_type_has_writable_field_names(&stats->child_names)) {
        type->id = DUCK_STRUCT;
        for (uint32_t i = 0; i < stats->child_names.child_count; i++) {
            struct pq_type *field = pq_type_add_child(type);
            pq_type_set_name(field, myco_str(stats->child_names.children[i].name));
            if (!pq_infer_type(&stats->children[i], field)) is_uniformly_typed = false;
        }
    } else if (infer_scalar_type(stats, type)) {
        is_uniformly_typed = type->id != DUCK_TEXT || stats->seen_types == BIT(REC_STRING);
    } else {
        type->id = DUCK_TEXT;
        /* In a format without types, 12 and "12" are the same value. */
        if (!stats->has_untyped_text ||
            stats->seen_types & ~(TEXT_TYPES | NUMBER_TYPES | BOOLEAN_TYPES))
            type->flags = PQ_JSON;
        is_uniformly_typed = false;
    }
    return is_uniformly_typed;
}

static bool admit_members(
    struct pq_inference *inference, struct pq_type *type, struct pq_value value)
{
    struct pq_member_iter members = pq_member_iter(value);
    bool ok = true;
    for (int index = -1; pq_members_next(&members);) {
        index = type->id == DUCK_LIST
                    ? 0
                    : pq_type_find_child(type, members.key.text, (uint32_t)(index + 1));
        if (index >= 0) {
            ok &= pq_type_admit(inference, &type->children[index], members.value);
        } else if (type->child_count < STRUCT_FIELDS_MAX) {
            pq_type_set_name(pq_type_add_child(type), members.key.text);
        } else {
            pq_type_forget(type);
            ok = false;
            break;
        }
    }
    pq_member_iter_free(&members);
    return ok;
}

bool pq_type_admit(struct pq_inference *inference, struct pq_type *type, struct pq_value value)
{
    if (type->id == DUCK_UNKNOWN || value.type == REC_NULL) return true;
    if ((type->id == DUCK_LIST && value.type == REC_LIST) ||
        (type->id == DUCK_STRUCT && value.type == REC_MAP && !pq_is_json_null(value)))
        return admit_members(inference, type, value);
    if (type->flags & PQ_ANY_ZONE) {
        type->flags = 0;
        if (!pq_value_fits(inference, type, value)) type->flags = PQ_UTC;
    }
    if (pq_value_fits(inference, type, value)) return true;
    pq_type_forget(type);
    return false;
}

static bool has_unknown_part(const struct pq_type *type)
{
    for (uint32_t i = 0; i < type->child_count; i++)
        if (has_unknown_part(&type->children[i])) return true;
    return type->id == DUCK_UNKNOWN;
}

bool pq_infer_unknown_parts(const struct pq_stats *stats, struct pq_type *type)
{
    if (type->flags & PQ_ANY_ZONE) type->flags = PQ_UTC | PQ_ASSUME_UTC; /* It had no value. */
    if (type->id == DUCK_STRUCT) {
        for (uint32_t i = 0; stats && i < stats->child_names.child_count; i++) {
            struct myco_slice name = pq_type_name(&stats->child_names.children[i]);
            if (pq_type_find_child(type, name, i) < 0)
                pq_type_set_name(pq_type_add_child(type), name);
        }
        if (has_unknown_part(type) && !pq_type_has_writable_field_names(type)) {
            pq_type_forget(type);
            type->id = DUCK_TEXT;
            type->flags = PQ_JSON;
            return false;
        }
    }
    if (stats && stats->needs_json_column && has_unknown_part(type)) pq_type_forget(type);
    if (type->id == DUCK_UNKNOWN) return pq_infer_type(stats, type);
    bool ok = true;
    for (uint32_t i = 0; type->id != DUCK_MAP && i < type->child_count; i++)
        ok &= pq_infer_unknown_parts(stats_of_child(stats, type, i), &type->children[i]);
    return ok;
}
