/* Submits this node's commands to the Raft log. A command is sent to the leader, and sent again
 * when the leader changes or does not respond, until this node has applied it. The replicated state
 * deduplicates commands that were logged twice. It can do so only for members, so commands wait
 * until this node has applied its JOIN. */
#pragma once

#include "consensus/raft/log.h"
#include "consensus/state/state.h"

struct myco_commands;
/* Receives the result of applying the command, or else the status ETIMEDOUT (no leader received
 * it), EUNKNOWN (it timed out, but may still be applied) or ECLOSED. */
typedef void (*myco_command_cb)(const struct myco_command_result *result, void *data);
struct myco_commands_events {
    /* Sends a SUBMIT or SUBMIT_REFUSED message. Takes ownership of `payload`. */
    void (*send)(uint64_t to, uint8_t type, struct myco_buf *payload, void *data);
    void *data;
    const struct myco_state *state; /* Decides which commands may be logged. NULL: all. */
    /* The leader calls this, if set, before logging a command. EUNAVAILABLE causes a retry. */
    int (*check_command)(struct myco_slice command, struct myco_err *err, void *data);
};

struct myco_commands *myco_commands_new(struct myco_env *env, uint64_t self, uint64_t generation,
    const struct myco_commands_events *events);
void myco_commands_free(struct myco_commands *commands); /* Pending commands fail with ECLOSED. */
void myco_commands_start(struct myco_commands *commands, struct myco_raft_log *log);
void myco_commands_expire(struct myco_commands *commands); /* Times out all pending commands. */
/* Submits a command, and takes ownership of `body`. `cb` may be NULL. Fails, without calling `cb`,
 * with EFULL if too many commands are pending, or EVERSION if the command's feature is inactive. */
int myco_commands_submit(struct myco_commands *commands, uint8_t kind, struct myco_buf *body,
    uint64_t timeout_ms, myco_command_cb cb, void *data);
void myco_commands_on_applied(struct myco_commands *commands,
    const struct myco_command_header *head, const struct myco_command_result *result);
void myco_commands_leader_changed(struct myco_commands *commands);
/* Sets the leader according to gossip, for a node that is not in the Raft group yet. 0: unknown. */
void myco_commands_set_leader_hint(struct myco_commands *commands, uint64_t leader);
/* Returns the leader that the Raft log knows, or else the hinted leader, or 0. */
uint64_t myco_commands_leader(const struct myco_commands *commands);
void myco_commands_receive(
    struct myco_commands *commands, uint64_t from, uint8_t type, struct myco_slice payload);
/* Returns whether a new command would exceed the window of sequence numbers. */
bool myco_commands_is_full(struct myco_commands *commands);
size_t myco_commands_pending_count(const struct myco_commands *commands);
