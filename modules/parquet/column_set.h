/* The columns that a series of Parquet files shares. A column's type follows its declaration, or
 * else widens with its values, until a file with that column is finished. The column is then
 * "published", and keeps its type, because readers take the types of all files from one of them. */
#pragma once

#include "infer_schema.h"

/* The column limit. Any further fields are stored together in one extra column, as JSON. */
enum { PQ_COLUMNS_MAX = 2000 };

/* The changes that are allowed after the first file. Each includes the previous one. */
enum pq_changes { PQ_STOP, PQ_ADD, PQ_WIDEN };

struct pq_column {
    struct pq_stats stats;
    uint16_t rank; /* Its position in a file, counted from 1, or 0 if files omit it. */
    bool is_published;
    bool has_mismatch;  /* Some value does not fit the column's type. */
    bool has_lost_type; /* Before it was published, some part of a list or a struct did not fit. */
    struct pq_type wider; /* A published type that admits the mismatches. Not stored. */
    bool is_exact;        /* A record whose value does not fit is rejected. Not stored. */
};

struct pq_column_set {    /* It starts zeroed. */
    struct pq_type types; /* One child per column, which is DUCK_UNKNOWN until it has a type. */
    struct pq_column *columns;
    uint16_t rank_count;
    bool has_overflow;      /* Some field has no column, because of PQ_COLUMNS_MAX. */
    bool is_selective;      /* Only the columns of pq_columns_select() are written. Not stored. */
    bool has_exact_columns; /* Not stored. */
    struct pq_inference inference;
};

void pq_columns_free(struct pq_column_set *set);
void pq_columns_pack(const struct pq_column_set *set, struct myco_buf *out);
bool pq_columns_unpack(struct pq_column_set *set, struct myco_reader *in);

/* Returns the index of a column, which it adds if necessary, or -1 if the set is full. */
int pq_columns_find(struct pq_column_set *set, struct myco_slice name, uint32_t hint);
/* Makes files have only the columns that are named like the children of `names`, in that order. */
void pq_columns_select(struct pq_column_set *set, const struct pq_type *names);
/* Gives unpublished columns the types of the children of `declared`, and takes those children.
 * With `is_required`, files have these columns even if no record has the field. */
void pq_columns_declare(struct pq_column_set *set, struct pq_type *declared, bool is_required);

/* Returns the type of an exact column that cannot hold its value in this row, or NULL. */
const struct pq_type *pq_columns_find_violation(struct pq_column_set *set, struct pq_entry row);
void pq_columns_observe(struct pq_column_set *set, struct pq_entry *row);
/* Adapts published columns to the rows that were observed, or fails if that is not allowed. */
bool pq_columns_adapt(struct pq_column_set *set, enum pq_changes allowed, struct myco_buf *warnings,
    struct pq_failure *failure);
/* Chooses the types of all unpublished columns. Appends NUL-terminated warnings to `warnings`. */
void pq_columns_publish(struct pq_column_set *set, struct myco_buf *warnings);
/* Lets all columns choose their types again, for a new series of files. */
void pq_columns_unpublish(struct pq_column_set *set);

/* Reads the published columns of a complete spool. Reports errors in spool->failure. */
bool pq_columns_from_spool(
    struct pq_column_set *set, struct pq_spool *spool, struct myco_buf *warnings);

enum { PQ_TYPE_LABEL_MAX = 40 };
/* Returns the name of a type, for a message. */
const char *pq_type_label(const struct pq_type *type, char label[PQ_TYPE_LABEL_MAX]);
