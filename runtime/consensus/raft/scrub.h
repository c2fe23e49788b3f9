/* Verifies the segments and the snapshot of an open Raft log (env/file_check.h), and replaces the
 * damaged ones from memory before a restart needs them. The functions behave like those of
 * store/journal_scrub.h. */
#pragma once

#include "consensus/raft/log.h"
#include "env/file_check.h"

bool myco_raft_log_select_file(const struct myco_raft_log *log, struct myco_file_check *check);
bool myco_raft_log_verify_file(struct myco_file_check *check, struct myco_slice bytes);
bool myco_raft_log_mark_file(struct myco_raft_log *log, const struct myco_file_check *check);
unsigned myco_raft_log_repair(struct myco_raft_log *log);
