/* Checks whether a cluster's members may still be running, by connecting to their addresses. */
#pragma once

#include <uv.h>

#include "consensus/state/state.h"

enum recover_probe_result {
    PROBE_TIMED_OUT, /* No response in time: the node is lost, or serves behind a partition. */
    PROBE_REFUSED,   /* The machine refuses the connection, so the node is stopped. */
    PROBE_CONNECTED
};

struct recover_probe {
    const struct myco_member_record *member; /* Owned by the cluster state. */
    enum recover_probe_result result;
};

/* Probes each member and sets its `result`. Runs `loop` for up to 1.5 s (on Windows 3 s) per 256 members. */
void recover_probe_members(uv_loop_t *loop, struct recover_probe *probes, size_t count);
const char *recover_probe_result_name(enum recover_probe_result result);
