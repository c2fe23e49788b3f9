/* Runs operations of the store in one call, where a node runs them in steps. For tests, fuzzers and
 * benchmarks. */
#pragma once

#include "base/hash.h"
#include "store/journal.h"
#include "store/table_internal.h"
#include "store/table_lookup.h"

static inline void myco_journal_write_snapshot(struct myco_journal *journal, uint64_t id,
    uint64_t position, struct myco_slice bytes, myco_disk_cb done, void *data)
{
    struct myco_journal_job *job = myco_journal_snapshot_begin(journal, id, position, bytes.size);
    myco_journal_snapshot_add(job, bytes);
    myco_journal_snapshot_end(job, done, data);
}

static inline int myco_table_read(const struct myco_table *table, struct myco_slice key,
    uint64_t now_ms, struct myco_value *value)
{
    int status = MYCO_ENOTFOUND;
    struct myco_table_item item;
    struct myco_table_reader *reader = myco_domain_enter(table->domain);
    if (myco_table_lookup(table, key, myco_hash(key.data, key.size), &item) &&
        !myco__is_expired(item.expires_ms, now_ms)) {
        status = myco_value_copy(
            value, item.value, item.version, item.expires_ms != 0 ? item.expires_ms - now_ms : 0);
    }
    myco_domain_leave(reader);
    return status;
}
