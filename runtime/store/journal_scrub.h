/* Verifies the files of an open journal (env/file_check.h), and replaces the damaged ones before a
 * restart needs them. The shards are in memory, so new snapshots can replace any file.
 *
 * A `select` function returns false if no file is left, and a `verify` function if the bytes are
 * wrong. A `mark` function schedules the repair. It returns false instead if the journal has
 * meanwhile replaced or deleted the file, which explains the wrong bytes. */
#pragma once

#include "env/file_check.h"
#include "store/journal.h"

bool myco_journal_select_segment(const struct myco_journal *journal, struct myco_file_check *check);
bool myco_journal_verify_segment(struct myco_file_check *check, struct myco_slice bytes);
bool myco_journal_mark_segment(struct myco_journal *journal, const struct myco_file_check *check);

bool myco_journal_select_snapshot(
    const struct myco_journal *journal, struct myco_file_check *check);
bool myco_journal_verify_snapshot(struct myco_file_check *check, struct myco_slice bytes);
bool myco_journal_mark_snapshot(struct myco_journal *journal, const struct myco_file_check *check);

/* Writes the inventory again, which is simpler than to verify it. */
void myco_journal_rewrite_inventory(struct myco_journal *journal);
/* Advances the repairs, and returns how many marked files remain. `on_snapshot_needed` must queue a
 * snapshot of the stream unless one is queued already, and must not change the journal. */
unsigned myco_journal_repair(struct myco_journal *journal,
    void (*on_snapshot_needed)(uint64_t stream, void *data), void *data);
