/* Requests that read a whole table: counts, scan pages and job listings. The pass runs in short
 * steps, so it is not a snapshot. It sees every key that exists from its start to its end. */
#ifndef MYCO_CORE_SERVE_PASS_H
#define MYCO_CORE_SERVE_PASS_H

#include "core/serve/serve.h"

#define CORE_PASS_KEYS_MIN 2048 /* Smaller tables are read at once. */

struct core_pass;

struct core_pass_query {
    struct myco_slice prefix, after;
    uint32_t limit; /* Selects this many of the smallest matching keys. */
    uint32_t flags; /* For the callbacks. */
    bool (*matches)(const struct myco_table_item *item, uint32_t flags); /* May be NULL. */
    /* Fills in the reply. If it is NULL, the reply is the number of matching keys. */
    void (*finish)(const struct core_pass *pass, struct core_hypha *copy,
        const struct core_pass_query *query, struct core_reply *reply);
};

bool core_pass_needed(const struct core_hypha *copy);
/* Copies the query. Returns 0 if the token will be answered later, or else EFULL or ENOMEM. */
int core_pass_start(
    struct core_hypha *copy, const struct core_pass_query *query, const struct core_token *token);
/* Visits the selected items in key order. Returns true if more keys match than were selected. */
bool core_pass_each(const struct core_pass *pass, myco_table_cb cb, void *data);
void core_passes_close(struct myco_core *core);

#endif
