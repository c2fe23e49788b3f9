/* Snapshots of the Raft log that its size does not require. */
#pragma once

#include "consensus/raft/log.h"

/* Makes a Raft server take a snapshot soon after it has applied the entry at `index`. */
void myco_raft_log_request_snapshot(struct myco_raft_log *log, uint64_t index);
