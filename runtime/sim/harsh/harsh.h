/* Faults that real disks, object stores and clocks have, beyond those of the default runs. Each is a
 * feature of --swarm, which `--with` also adds to the standard run and to --object.
 *
 *   torn_disk.c         power failures in the middle of a write, or after a directory was not synced
 *   lost_synced_data.c  a log that has lost its newest synced records, which must be noticed
 *   store_requests.c    a store that fails or slows some requests, and the budget of requests
 *   wrong_clocks.c      wall clocks that jump by up to a year
 *   request.c           requests that the phases of a run wait for */
#pragma once

#include "sim/world.h"

#define SIM_HARSH_FEATURES                                                                         \
    (SIM_BIT(TORN_DISK) | SIM_BIT(LOST_SYNCED_DATA) | SIM_BIT(STORE_REQUESTS) |                    \
        SIM_BIT(WRONG_CLOCKS))

extern const struct sim_actor_hooks sim_torn_disk_actor, sim_store_requests_actor,
    sim_wrong_clocks_actor;

/* These inject their faults for `ms`, if the run has their feature. */
void sim_torn_disk_start(struct sim_world *world, uint64_t ms);
void sim_store_faults_start(struct sim_world *world, uint64_t ms);
void sim_wrong_clocks_start(struct sim_world *world, uint64_t ms);

static inline void sim_harsh_faults_start(struct sim_world *world, uint64_t ms)
{
    sim_torn_disk_start(world, ms);
    sim_store_faults_start(world, ms);
    sim_wrong_clocks_start(world, ms);
}

/* ── lost_synced_data.c ── */
#define SIM_LOG_PATH_MAX 64
/* Copies the path of the newest segment of the Raft log or the journal, or "" if there is none. */
void sim_find_newest_log(struct myco_disk *disk, bool is_raft, char path[SIM_LOG_PATH_MAX]);
/* The last phase of a run. It leaves the cluster damaged. */
void sim_lose_synced_data(struct sim_world *world);

/* ── store_requests.c ── */
/* Starts one random fault, which lasts for up to `ms_max`. */
void sim_inject_store_fault(
    struct sim_world *world, struct myco_sim_random *random, uint64_t ms_max);
void sim_check_store_budget(struct sim_world *world);

/* ── wrong_clocks.c ── */
#define SIM_FAR_QUEUE "far" /* Its job is not due during a run. */
/* Before the faults: stores data with deadlines, and begins to check the cluster's time. */
void sim_wrong_clocks_set_deadlines(struct sim_world *world);
/* Once the cluster has recovered: checks those deadlines, and ends the checks. */
void sim_wrong_clocks_verify(struct sim_world *world);

/* ── request.c ── */
struct sim_request {
    struct sim_world *world;
    bool is_done;
    int status;
    uint64_t version;
};
/* Returns the `data` for sim_request_done(). It is freed with the world. */
struct sim_request *sim_request_new(struct sim_world *world);
void sim_request_done(const struct myco_result *result, void *call);
int sim_request_wait(
    struct sim_request *call); /* Runs the simulation, and returns the call's status. */

/* These run the simulation until a usable node has a result, or fail with EUNAVAILABLE. */
int sim_request_open_septum(
    struct sim_world *world, const char *name, const char *spec, uint64_t *id);
int sim_request_put(struct sim_world *world, uint64_t septum, const char *key, uint64_t ttl_ms);
int sim_request_get(struct sim_world *world, uint64_t septum, const char *key);
