/* See column_set.h. */
#include "column_set.h"

#include <stdio.h>

#include "base/mem.h"
#include "scalar.h"

/* The usual scale of a decimal whose source has none, which leaves room for later values. */
enum { OPEN_DECIMAL_SCALE = 18 };

void pq_columns_free(struct pq_column_set *set)
{
    for (uint32_t i = 0; i < set->types.child_count; i++) {
        pq_stats_free(&set->columns[i].stats);
        pq_type_free(&set->columns[i].wider);
    }
    myco_free(set->columns);
    pq_type_free(&set->types);
    myco_buf_free(&set->inference.scratch);
    *set = (struct pq_column_set){0};
}

void pq_columns_pack(const struct pq_column_set *set, struct myco_buf *out)
{
    pq_type_pack(&set->types, out);
    myco_buf_u8(out, set->has_overflow);
    for (uint32_t i = 0; i < set->types.child_count; i++) {
        const struct pq_column *column = &set->columns[i];
        myco_buf_u16(out, column->rank);
        myco_buf_u8(out, (uint8_t)(column->is_published | column->has_mismatch << 1 |
                                   column->has_lost_type << 2));
        pq_stats_pack(&column->stats, out);
    }
}

bool pq_columns_unpack(struct pq_column_set *set, struct myco_reader *in)
{
    bool is_rank_taken[PQ_COLUMNS_MAX + 1] = {false};
    bool ok = pq_type_unpack(&set->types, in, -1) && set->types.child_count <= PQ_COLUMNS_MAX;
    set->columns = myco_alloc((set->types.child_count + 1) * sizeof *set->columns);
    set->has_overflow = myco_read_u8(in);
    for (uint32_t i = 0; ok && i < set->types.child_count; i++) {
        struct pq_column *column = &set->columns[i];
        column->rank = myco_read_u16(in);
        uint8_t flags = myco_read_u8(in);
        column->is_published = flags & 1;
        column->has_mismatch = flags & 2;
        column->has_lost_type = flags & 4;
        ok = column->rank <= PQ_COLUMNS_MAX &&
             pq_stats_unpack(&set->inference, &column->stats, in, 0);
        if (ok) is_rank_taken[column->rank] = true;
        if (column->rank) set->rank_count++;
    }
    for (uint32_t rank = 1; ok && rank <= set->rank_count; rank++) ok = is_rank_taken[rank];
    return ok && myco_read_done(in);
}

int pq_columns_find(struct pq_column_set *set, struct myco_slice name, uint32_t hint)
{
    int index = pq_type_find_child(&set->types, name, hint);
    uint32_t count = set->types.child_count;
    if (index >= 0 || count == PQ_COLUMNS_MAX) return index;
    pq_type_set_name(pq_type_add_child(&set->types), name);
    set->columns = myco_realloc(set->columns, (count + 1) * sizeof *set->columns);
    set->columns[count] = (struct pq_column){0};
    return (int)count;
}

static void include_column(struct pq_column_set *set, struct pq_column *column)
{
    if (!column->rank && !set->is_selective) column->rank = ++set->rank_count;
}

void pq_columns_select(struct pq_column_set *set, const struct pq_type *names)
{
    for (uint32_t i = 0; i < set->types.child_count; i++) set->columns[i].rank = 0;
    set->rank_count = 0;
    for (uint32_t i = 0; i < names->child_count; i++) {
        int index = pq_columns_find(set, pq_type_name(&names->children[i]), i);
        if (index >= 0) include_column(set, &set->columns[index]);
    }
    set->is_selective = true;
}

/* Returns whether a type is a declaration that the values have yet to complete. */
static bool is_incomplete(const struct pq_type *type)
{
    return type->id == DUCK_UNKNOWN || type->flags & PQ_ANY_ZONE ||
           (type->id == DUCK_DECIMAL && !type->precision);
}

/* Returns whether `b` equals `a`, apart from further fields at the end of its structs. */
static bool only_adds_fields(const struct pq_type *a, const struct pq_type *b)
{
    if (a->id != b->id || a->flags != b->flags || a->precision != b->precision ||
        a->scale != b->scale || a->child_count > b->child_count)
        return false;
    for (uint32_t i = 0; i < a->child_count; i++)
        if (strcmp(a->children[i].name, b->children[i].name) != 0 ||
            !only_adds_fields(&a->children[i], &b->children[i]))
            return false;
    return true;
}

static void swap_types(struct pq_type *a, struct pq_type *b)
{
    struct pq_type first = *a;
    *a = *b;
    *b = first;
}

void pq_columns_declare(struct pq_column_set *set, struct pq_type *declared, bool is_required)
{
    for (uint32_t i = 0; i < declared->child_count; i++) {
        struct pq_type *wanted = &declared->children[i];
        int index = pq_columns_find(set, pq_type_name(wanted), i);
        if (index < 0) continue;
        struct pq_column *column = &set->columns[index];
        struct pq_type *type = &set->types.children[index];
        bool is_exact = wanted->flags & PQ_EXACT;
        bool is_published = wanted->flags & PQ_PUBLISHED;
        wanted->flags &= (uint8_t) ~(PQ_EXACT | PQ_PUBLISHED);
        if (type->id == wanted->id) type->flags |= wanted->flags & PQ_BASE64;
        bool has_type = only_adds_fields(wanted, type);
        if (!has_type && !column->is_published &&
            (is_incomplete(wanted) ? type->id == DUCK_UNKNOWN
                                   : pq_stats_fit(&column->stats, wanted))) {
            swap_types(type, wanted);
            column->has_mismatch = column->has_lost_type = false;
            has_type = true;
        }
        column->is_published |= is_published && has_type;
        column->is_exact = is_exact && has_type;
        set->has_exact_columns |= column->is_exact;
        if (is_required) include_column(set, column);
    }
}

static bool column_holds(struct pq_column_set *set, uint32_t index, const struct pq_value *value)
{
    const struct pq_type *type = &set->types.children[index];
    if (type->id == DUCK_TEXT && value->type == REC_STRING) return true;
    if (type->id == DUCK_TEXT && value->type < REC_STRING &&
        set->columns[index].stats.has_untyped_text)
        return true; /* A CSV column can have numbers in one file and text in the next. */
    return is_incomplete(type) || pq_value_fits(&set->inference, type, *value);
}

const struct pq_type *pq_columns_find_violation(struct pq_column_set *set, struct pq_entry row)
{
    for (struct pq_field field; set->has_exact_columns && pq_row_next_field(&row, &field);)
        if (field.column != PQ_NO_COLUMN && set->columns[field.column].is_exact &&
            !column_holds(set, field.column, &field.value))
            return &set->types.children[field.column];
    return NULL;
}

static void check_value(struct pq_column_set *set, uint32_t index, const struct pq_value *value)
{
    struct pq_column *column = &set->columns[index];
    struct pq_type *type = &set->types.children[index];
    if (type->child_count && !column->is_published) {
        column->has_lost_type |= !pq_type_admit(&set->inference, type, *value);
        return;
    }
    if (!column->has_mismatch) {
        if (column_holds(set, index, value)) return;
        column->has_mismatch = true;
        if (type->child_count) pq_type_copy(&column->wider, type);
    }
    /* adapt_column() infers the parts that lose their type. */
    (void)pq_type_admit(&set->inference, &column->wider, *value);
}

void pq_columns_observe(struct pq_column_set *set, struct pq_entry *row)
{
    struct pq_field field;
    for (int index = -1; pq_row_next_field(row, &field);) {
        index = field.column != PQ_NO_COLUMN
                    ? field.column
                    : pq_columns_find(set, field.name, (uint32_t)(index + 1));
        if (index < 0) {
            set->has_overflow = true;
            continue;
        }
        struct pq_column *column = &set->columns[index];
        include_column(set, column);
        if (!pq_stats_cover_string(&column->stats, &field.value))
            pq_observe(&set->inference, &column->stats, &field.value, 0);
        if (set->types.children[index].id != DUCK_UNKNOWN && !column->is_exact)
            check_value(set, (uint32_t)index, &field.value);
    }
}

const char *pq_type_label(const struct pq_type *type, char label[PQ_TYPE_LABEL_MAX])
{
    static const char *const names[] = {[DUCK_BOOLEAN] = "BOOLEAN",
        [DUCK_FLOAT] = "FLOAT",
        [DUCK_DOUBLE] = "DOUBLE",
        [DUCK_TIMESTAMP] = "TIMESTAMP",
        [DUCK_DATE] = "DATE",
        [DUCK_TIME] = "TIME",
        [DUCK_TEXT] = "STRING",
        [DUCK_BYTES] = "BYTE_ARRAY",
        [DUCK_TIMESTAMP_MS] = "TIMESTAMP(3)",
        [DUCK_TIMESTAMP_NS] = "TIMESTAMP(9)",
        [DUCK_LIST] = "LIST",
        [DUCK_STRUCT] = "STRUCT",
        [DUCK_MAP] = "MAP",
        [DUCK_UUID] = "UUID",
        [DUCK_TIME_NS] = "TIME(9)"};
    const char *name = type->id < sizeof names / sizeof *names ? names[type->id] : NULL;
    if (type->id == DUCK_DECIMAL)
        snprintf(label, PQ_TYPE_LABEL_MAX, "DECIMAL(%d,%d)", type->precision, type->scale);
    else if (type->id >= DUCK_INT8 && type->id <= DUCK_UINT64)
        snprintf(label, PQ_TYPE_LABEL_MAX, "%sINT%d", type->id >= DUCK_UINT8 ? "U" : "",
            8 * (int)pq_scalar_size(type));
    else
        snprintf(label, PQ_TYPE_LABEL_MAX, "%s%s",
            type->flags & PQ_JSON ? "JSON"
            : name                ? name
                                  : "another type",
            type->flags & PQ_UTC ? " with a zone" : "");
    return label;
}

/* Gives a published column a type that holds all of its values, if that is allowed. */
static bool adapt_column(struct pq_column *column, struct pq_type *type, enum pq_changes allowed,
    struct myco_buf *warnings, struct pq_failure *failure)
{
    char old_label[PQ_TYPE_LABEL_MAX], new_label[PQ_TYPE_LABEL_MAX], change[512];
    struct pq_type wider = {0};
    swap_types(&wider, &column->wider);
    pq_type_set_name(&wider, pq_type_name(type));
    /* A part without a common type becomes text, which is compared below like any change. */
    (void)pq_infer_unknown_parts(&column->stats, &wider);
    bool only_adds = only_adds_fields(type, &wider);
    if (only_adds)
        snprintf(change, sizeof change,
            "the values of the field '%.200s' have a key that earlier Parquet files lack",
            type->name);
    else
        snprintf(change, sizeof change,
            "the column '%.200s' has the type %s in earlier Parquet files, but its values now need "
            "%s%s",
            type->name, pq_type_label(type, old_label), pq_type_label(&wider, new_label),
            type->child_count && type->id == wider.id ? " with other types inside" : "");
    bool ok = allowed >= (only_adds ? PQ_ADD : PQ_WIDEN);
    if (ok) {
        swap_types(type, &wider);
        column->has_mismatch = false;
        myco_buf_printf(warnings, "%s, so read the files with union_by_name", change);
        myco_buf_u8(warnings, 0);
    } else if (only_adds) {
        pq_fail(failure, "EINVAL", "%s: remove the key, or set schema_changes = \"add\"", change);
    } else {
        pq_fail(failure, "EINVAL",
            "%s. A query over files with different types can return wrong results. Declare the "
            "type in the workflow's `schema` and set a new `path`, or set schema_changes = "
            "\"widen\" and read the files with union_by_name",
            change);
    }
    pq_type_free(&wider);
    return ok;
}

bool pq_columns_adapt(struct pq_column_set *set, enum pq_changes allowed, struct myco_buf *warnings,
    struct pq_failure *failure)
{
    const char *added_name = NULL;
    bool has_files = false;
    for (uint32_t i = 0; i < set->types.child_count; i++) {
        struct pq_column *column = &set->columns[i];
        struct pq_type *type = &set->types.children[i];
        has_files |= column->is_published;
        if (column->rank && !column->is_published) added_name = type->name;
        if (column->is_published && column->has_mismatch &&
            !adapt_column(column, type, allowed, warnings, failure))
            return false;
    }
    return !has_files || !added_name || allowed >= PQ_ADD ||
           pq_fail(failure, "EINVAL",
               "earlier Parquet files have no column '%.200s': drop the field, or set "
               "schema_changes = \"add\"",
               added_name);
}

/* Completes a declaration that has no scale or no zone. Returns false if the values do not suit. */
static bool complete_type(const struct pq_stats *stats, struct pq_type *type)
{
    if (type->flags & PQ_ASSUME_UTC && !stats->seen_types) {
        type->flags = PQ_UTC | PQ_ASSUME_UTC; /* The one type that suits any later values. */
    } else if (type->flags & PQ_ANY_ZONE) {
        type->flags = 0;
        if (!pq_stats_fit(stats, type)) type->flags = PQ_UTC;
    } else if (type->id == DUCK_DECIMAL) {
        bool has_room = stats->integer_digits + OPEN_DECIMAL_SCALE <= PQ_DECIMAL_DIGITS_MAX;
        type->precision = PQ_DECIMAL_DIGITS_MAX;
        type->scale = has_room && stats->fraction_digits < OPEN_DECIMAL_SCALE
                          ? OPEN_DECIMAL_SCALE
                          : stats->fraction_digits;
    }
    return type->id != DUCK_UNKNOWN && pq_stats_fit(stats, type);
}

static void choose_type(struct pq_column *column, struct pq_type *type, struct myco_buf *warnings)
{
    char label[PQ_TYPE_LABEL_MAX];
    bool is_declared = column->has_lost_type;
    if (is_incomplete(type) ? !complete_type(&column->stats, type) : column->has_mismatch) {
        is_declared |= type->id != DUCK_UNKNOWN;
        pq_type_forget(type);
    }
    if (pq_infer_unknown_parts(&column->stats, type) && !is_declared) return;
    myco_buf_printf(warnings,
        is_declared ? "some values of the field '%.200s' do not fit the Parquet type of their "
                      "source column or of earlier files, so the column has the type %s"
                    : "the values of the field '%.200s' have no common Parquet type, so the column "
                      "has the type %s",
        type->name, pq_type_label(type, label));
    myco_buf_u8(warnings, 0);
}

void pq_columns_publish(struct pq_column_set *set, struct myco_buf *warnings)
{
    const char *added_name = NULL;
    bool has_files = false;
    for (uint32_t i = 0; i < set->types.child_count; i++) has_files |= set->columns[i].is_published;
    for (uint32_t i = 0; i < set->types.child_count; i++) {
        struct pq_column *column = &set->columns[i];
        if (!column->rank || (column->is_published && !column->has_mismatch)) continue;
        choose_type(column, &set->types.children[i], warnings);
        if (!column->is_published) added_name = set->types.children[i].name;
        column->is_published = true;
        column->has_mismatch = column->has_lost_type = false;
    }
    if (!has_files || !added_name) return;
    myco_buf_printf(warnings,
        "earlier Parquet files have no column '%.200s', so read the files with union_by_name",
        added_name);
    myco_buf_u8(warnings, 0);
}

void pq_columns_unpublish(struct pq_column_set *set)
{
    for (uint32_t i = 0; i < set->types.child_count; i++) {
        struct pq_column *column = &set->columns[i];
        pq_type_forget(&set->types.children[i]);
        column->is_published = column->has_mismatch = column->has_lost_type = false;
    }
}

/* Adds the rows that an earlier release wrote, which no column set has observed. */
static bool observe_named_rows(struct pq_column_set *set, struct pq_spool *spool)
{
    struct pq_entry entry;
    for (pq_spool_rewind(spool); pq_spool_next(spool, &entry);) {
        struct pq_type declared = {0};
        if (entry.kind == PQ_ENTRY_NAMED_ROW) pq_columns_observe(set, &entry);
        if (entry.kind == PQ_ENTRY_DECLARATION && pq_type_unpack(&declared, &entry.content, -1))
            pq_columns_declare(set, &declared, true);
        pq_type_free(&declared);
        if (entry.content.failed) return false;
    }
    return true;
}

bool pq_columns_from_spool(
    struct pq_column_set *set, struct pq_spool *spool, struct myco_buf *warnings)
{
    struct pq_entry entry;
    bool ok = true, is_from_earlier_release = false, has_skipped_rows = false;
    for (pq_spool_rewind(spool); ok && pq_spool_next(spool, &entry);) {
        is_from_earlier_release |=
            entry.kind == PQ_ENTRY_NAMED_ROW || entry.kind == PQ_ENTRY_DECLARATION;
        if (entry.kind == PQ_ENTRY_ROW && !has_skipped_rows) { /* No named row can follow. */
            if (!pq_spool_skip_rows(spool)) return false;
            has_skipped_rows = true;
        }
        if (entry.kind != PQ_ENTRY_COLUMNS) continue;
        pq_columns_free(set);
        ok = pq_columns_unpack(set, &entry.content);
    }
    if (ok && is_from_earlier_release) ok = observe_named_rows(set, spool);
    if (!ok) return pq_fail(spool->failure, "ECORRUPT", "the stored column types are corrupt");
    pq_columns_publish(set, warnings);
    return !spool->failure->code;
}
