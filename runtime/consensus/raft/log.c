/* The interface of the Raft log. See log.h. */
#include "consensus/raft/internal.h"

#include <stdio.h>

#include "base/array.h"
#include "base/internal_limits.h"
#include "base/numbers.h"

int myco__raft_apply_options(
    struct myco_raft_log *log, const struct myco_raft_log_options *options, struct myco_err *err)
{
    log->env = options->env;
    log->disk = options->disk;
    log->self = options->self;
    log->must_exist = options->must_exist;
    myco__raft_set_timing(log, options);
    log->snapshot_threshold =
        or_default_u32(options->snapshot_threshold, MYCO_LIMIT(RAFT_ENTRIES_PER_SNAPSHOT));
    log->snapshot_trailing = or_default_u32(
        options->retained_trailing_entries, MYCO_LIMIT(RAFT_ENTRIES_PER_SNAPSHOT) / 4);
    log->cache.first = 1;
    myco_list_init(&log->pending_ios);
    const char *dir = options->dir != NULL ? options->dir : "consensus";
    int dir_length = snprintf(log->dir, sizeof log->dir, "%s", dir);
    if (dir_length <= 0 || (size_t)dir_length >= sizeof log->dir)
        return myco_err(
            err, MYCO_EINVAL, "the directory name of the consensus log is empty or too long");
    if (log->self == 0)
        return myco_err(err, MYCO_EINVAL, "the Raft server ID of this node must not be 0");
    if (log->heartbeat_ms >= log->election_ms)
        return myco_err(
            err, MYCO_EINVAL, "the election timeout must be longer than the heartbeat interval");
    return 0;
}

static int load_and_start(struct myco_raft_log *log, struct myco_err *err)
{
    struct myco__raft_snapshot snapshot;
    struct myco_buf bytes = {0};
    int status = myco__raft_load(log, &snapshot, &bytes, err);
    if (status == 0 && snapshot.index > 0) {
        log->config = snapshot.config;
        log->snapshot.size = bytes.size;
        log->applied_term = snapshot.term;
        status = log->events.restore(snapshot.index, snapshot.state_bytes, err, log->events.data);
        if (status != 0)
            myco_err_wrap(
                err, status, "cannot restore snapshot %llu", (unsigned long long)snapshot.index);
    }
    myco_buf_free(&bytes);
    if (status == 0) status = myco__tail_init(log, err);
    if (status != 0) return status;
    status = myco__raft_begin_term_if_only_voter(log);
    if (status != 0)
        return myco_disk_err(err, status, log->disk, log->dir, "write the Raft term and vote");
    return myco__raft_start(log, err);
}

int myco_raft_log_open(const struct myco_raft_log_options *options,
    const struct myco_raft_log_events *events, struct myco_raft_log **log_out, struct myco_err *err)
{
    struct myco_raft_log *log = myco_alloc(sizeof *log);
    *log_out = NULL;
    log->events = *events;
    int status = myco__raft_apply_options(log, options, err);
    if (status == 0) status = load_and_start(log, err);
    if (status != 0) {
        myco_raft_log_close(log);
        return status;
    }
    *log_out = log;
    return 0;
}

void myco_raft_log_close(struct myco_raft_log *log)
{
    if (log == NULL) return;
    myco__raft_stop_timers(log);
    if (log->is_raft_initialized) myco__raft_record_progress(log);
    myco_timer_stop(&log->store.progress_timer);
    myco_defer_cancel(&log->dispatch_task);
    myco__tail_close(log);
    MYCO_LIST_EACH (link, &log->pending_ios) {
        MYCO_CONTAINER(link, struct myco__raft_io, link)->log = NULL;
    }
    myco__raft_vote_close(log);
    myco__raft_close_log_files(log);
    if (log->is_raft_initialized) raft_close(&log->raft, NULL);
    myco__raft_install_free(log);
    myco__raft_cache_free(&log->cache);
    myco__raft_clear_pending_commands(log);
    myco_free(log->pending_commands);
    myco_free(log);
}

bool myco_raft_log_is_empty(const struct myco_raft_log *log)
{
    return !log->tail.has_tail_file && log->snapshot.index == 0 && log->cache.count == 0 &&
           log->store.saved.term <= 1 && log->store.saved.vote == 0 && !log->vote.is_writing;
}

static int write_initial_config(struct myco_raft_log *log, const struct myco__raft_config *config)
{
    struct myco_buf body = {0};
    myco__raft_config_write(&body, config);
    myco__raft_cache_append(&log->cache, 1, RAFT_CHANGE, myco_buf_as_slice(&body));
    myco_buf_free(&body);
    /* Write the term first, because a log that is ahead of the stored term counts as corrupt. */
    int status = myco__raft_store_vote(log, 1, 0);
    if (status == 0) status = myco__raft_write_segment_sync(log, 0, false, NULL);
    return status != 0 ? status : myco__raft_begin_term_if_only_voter(log);
}

/* Makes the log empty again. The next attempt overwrites the files that this one may have left. */
static void forget_initial_config(struct myco_raft_log *log)
{
    struct myco__raft_disk_state *store = &log->store;
    myco__raft_cache_reset(&log->cache, 1);
    store->next_index = 1;
    myco__raft_close_file(log, &store->segment);
    store->file_count = 0;
    store->offset = 0;
}

int myco_raft_log_bootstrap(struct myco_raft_log *log, const struct myco_raft_server *servers,
    size_t count, struct myco_err *err)
{
    struct myco__raft_config config = {.index = 1, .server_count = count};
    if (log->failed != 0) return myco_err(err, MYCO_ECLOSED, "the consensus log has failed");
    if (!myco_raft_log_is_empty(log))
        return myco_err(err, MYCO_EEXISTS,
            "cannot bootstrap a cluster: this server is already part of a cluster");
    if (count > MYCO__RAFT_SERVERS_MAX)
        return myco_err(err, MYCO_EINVAL, "the consensus group can have at most %d servers",
            MYCO__RAFT_SERVERS_MAX);
    memcpy(config.servers, servers, count * sizeof *servers);
    if (!myco__raft_config_is_valid(&config))
        return myco_err(err, MYCO_EINVAL, "the initial cluster configuration is invalid");
    static const char operation[] = "write the initial cluster configuration";
    int status = write_initial_config(log, &config);
    myco_timer_stop(&log->store.retry_timer);
    if (!myco__raft_check_write(log, status, operation)) {
        forget_initial_config(log);
        return myco_disk_err(err, status, log->disk, log->dir, operation);
    }
    log->tail.is_paused = false; /* The log now records the membership. */
    myco_timer_stop(&log->timer);
    raft_close(&log->raft, NULL);
    log->is_raft_initialized = false;
    status = myco__raft_start(log, err);
    if (status != 0)
        myco__raft_fail(log, status, "cannot bootstrap the cluster: %s",
            err != NULL ? err->message : myco_strerror(status));
    return status;
}

static bool is_uncommitted_log_full(struct myco_raft_log *log, size_t extra_bytes)
{
    uint64_t commit_index = raft_commit_index(&log->raft);
    uint64_t pending_count = raft_last_index(&log->raft) - commit_index + log->batch_count;
    uint64_t bytes =
        myco__raft_cache_bytes_after(&log->cache, commit_index) + log->batch_size + extra_bytes;
    return MYCO_AT_LIMIT(RAFT_UNCOMMITTED_ENTRIES, pending_count) ||
           bytes > MYCO__RAFT_PENDING_SIZE_MAX;
}

int myco_raft_log_submit(struct myco_raft_log *log, struct myco_slice command)
{
    if (log->failed != 0) return MYCO_ECLOSED;
    if (!myco_raft_log_is_leader(log) || myco__raft_is_transferring(log)) return MYCO_ENOTLEADER;
    if (command.size > MYCO__RAFT_COMMAND_SIZE_MAX) return MYCO_ETOOBIG;
    if (is_uncommitted_log_full(log, command.size)) return MYCO_EFULL;
    uint8_t *body = myco_try_alloc(command.size + 1);
    if (body == NULL) return MYCO_ENOMEM;
    if (command.size > 0) memcpy(body, command.data, command.size);
    MYCO_ARRAY_PUSH(log->pending_commands, log->batch_count, log->batch_capacity,
        (struct myco__raft_entry_view){.type = RAFT_COMMAND, .body = {body, command.size}});
    log->batch_size += command.size;
    myco__raft_schedule_callbacks(log);
    return 0;
}

/* libraft's getters take a non-const pointer, although they change nothing. */
static struct raft *mutable_raft(const struct myco_raft_log *log)
{
    return (struct raft *)&log->raft;
}

uint64_t myco__raft_known_leader(const struct myco_raft_log *log)
{
    raft_id id = 0;
    const char *address;
    raft_leader(mutable_raft(log), &id, &address);
    return id;
}

uint64_t myco_raft_log_leader(const struct myco_raft_log *log)
{
    if (log->failed != 0) return 0;
    if (myco_raft_log_is_leader(log)) return log->self;
    if (myco__tail_is_enabled(log) && !myco__tail_has_leader_contact(log)) {
        if (myco__tail_has_upstream(log)) return log->tail.leader;
        if (!myco__tail_is_raft_server(log)) return 0; /* Outside Raft, libraft's view is stale. */
    }
    /* The leader that libraft reports may be from an older term, and is then ignored. */
    return log->leader_term == myco_raft_log_term(log) ? myco__raft_known_leader(log) : 0;
}

bool myco_raft_log_is_leader(const struct myco_raft_log *log)
{
    return log->failed == 0 && raft_state(mutable_raft(log)) == RAFT_LEADER;
}

bool myco_raft_log_can_grant_leases(const struct myco_raft_log *log)
{
    return log->is_leadership_established && myco_raft_log_is_leader(log);
}

bool myco_raft_log_is_sole_voter(const struct myco_raft_log *log)
{
    return myco_raft_log_can_grant_leases(log) && myco__raft_is_only_voter(log) &&
           myco__raft_config_voter_count(&log->config) == 1;
}

uint64_t myco_raft_log_term(const struct myco_raft_log *log)
{
    return raft_current_term(mutable_raft(log));
}

uint64_t myco_raft_log_commit_index(const struct myco_raft_log *log)
{
    return raft_commit_index(mutable_raft(log));
}

uint64_t myco_raft_log_last_index(const struct myco_raft_log *log)
{
    return raft_last_index(mutable_raft(log)) + log->batch_count; /* Includes the pending batch. */
}

uint64_t myco_raft_log_applied_index(const struct myco_raft_log *log)
{
    return log->applied;
}

uint64_t myco_raft_log_mismatch_ms(const struct myco_raft_log *log)
{
    if (!log->stall.term || log->stall.term != myco_raft_log_term(log)) return 0;
    if (log->stall.last_index != myco_raft_log_last_index(log) || log->install.active) return 0;
    if (log->leader_contact_ms <= log->stall.since_ms) return 0;
    return log->leader_contact_ms - log->stall.since_ms;
}

bool myco_raft_log_match_index(const struct myco_raft_log *log, uint64_t id, uint64_t *match)
{
    raft_index index = 0;
    if (!myco_raft_log_is_leader(log)) return false;
    if (id == log->self)
        index = log->raft.last_stored;
    else if (raft_match_index(mutable_raft(log), id, &index) != 0)
        return false;
    *match = index;
    return true;
}

size_t myco_raft_log_servers(
    const struct myco_raft_log *log, struct myco_raft_server *servers, size_t max)
{
    const struct myco__raft_config *config = myco__tailed_raft_config(log);
    size_t count = config->server_count < max ? config->server_count : max;
    memcpy(servers, config->servers, count * sizeof *servers);
    return count;
}

struct myco_raft_voters myco_raft_log_voters(const struct myco_raft_log *log)
{
    const struct myco__raft_config *config = myco__tailed_raft_config(log);
    struct myco_raft_voters voters = {0};
    for (size_t i = 0; i < config->server_count; i++)
        if (config->servers[i].role == MYCO_ROLE_VOTER)
            voters.ids[voters.count++] = config->servers[i].id;
    return voters;
}

enum myco_role myco_raft_log_role(const struct myco_raft_log *log, uint64_t id)
{
    return myco__raft_config_role(myco__tailed_raft_config(log), id);
}
