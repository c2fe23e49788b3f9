/* Submits this node's commands to the Raft log, and resends them until applied. See
 * command_submission.h. */
#include "consensus/leader/command_submission.h"

#include "base/internal_limits.h"
#include "base/mem.h"
#include "base/parse_units.h"
#include "env/completion.h"
#include "wire/message.h"

#define WARN_INTERVAL_MS         5000 /* Needed as old releases resend rejected commands forever. */
#define COMMAND_TICK_INTERVAL_MS 50
#define RESEND_MS                250 /* A command that is not committed by then is sent again. */

_Static_assert(MYCO_DEFAULT_LIMIT_PENDING_COMMANDS < MYCO_COMMANDS_IN_FLIGHT_PER_NODE_MAX,
    "the replicated state must be able to deduplicate all pending commands");

struct pending_command {
    struct myco_list link;
    uint64_t sequence; /* 0 while it waits for a JOIN, whose attempts need the window. */
    uint64_t deadline_ns, sent_ns;
    uint8_t kind;
    bool may_be_logged; /* It has been sent, or this node has appended it. */
    struct myco_buf body;
    myco_command_cb cb;
    void *data;
    struct myco_command_result rejection; /* If set, the next tick reports it. */
};

struct myco_commands {
    struct myco_env *env;
    struct myco_raft_log *log;
    struct myco_commands_events events;
    uint64_t self, generation, sequence, leader_hint;
    struct myco_list pending;
    size_t pending_count;
    uint64_t window_start; /* At most the oldest sequence number that is pending. */
    bool is_window_start_exact;
    struct myco_timer tick_timer;
    uint64_t last_warning_ns; /* When the last warning about a rejected command was written. */
};

static void on_tick(void *data);

struct myco_commands *myco_commands_new(struct myco_env *env, uint64_t self, uint64_t generation,
    const struct myco_commands_events *events)
{
    struct myco_commands *commands = myco_alloc(sizeof *commands);
    commands->env = env;
    commands->self = self;
    commands->generation = generation;
    commands->events = *events;
    myco_list_init(&commands->pending);
    myco_timer_init(&commands->tick_timer, env, on_tick, commands);
    return commands;
}

static void complete_command(struct myco_commands *commands, struct pending_command *pending,
    const struct myco_command_result *result)
{
    myco_list_remove(&pending->link);
    commands->pending_count--;
    commands->is_window_start_exact = false;
    if (pending->cb) MYCO_COMPLETE(pending->cb, pending->data, result);
    myco_buf_free(&pending->body);
    myco_free(pending);
}

void myco_commands_free(struct myco_commands *commands)
{
    if (!commands) return;
    struct myco_command_result closed = {.status = MYCO_ECLOSED, .message = "the node is closing"};
    while (!myco_list_empty(&commands->pending))
        complete_command(commands,
            MYCO_CONTAINER(commands->pending.next, struct pending_command, link), &closed);
    myco_timer_stop(&commands->tick_timer);
    myco_free(commands);
}

void myco_commands_start(struct myco_commands *commands, struct myco_raft_log *log)
{
    commands->log = log;
    myco_timer_start(&commands->tick_timer, COMMAND_TICK_INTERVAL_MS, COMMAND_TICK_INTERVAL_MS);
}

void myco_commands_set_leader_hint(struct myco_commands *commands, uint64_t leader)
{
    if (commands->leader_hint == leader) return;
    commands->leader_hint = leader;
    if (leader && commands->log && !myco_raft_log_leader(commands->log))
        myco_commands_leader_changed(commands);
}

uint64_t myco_commands_leader(const struct myco_commands *commands)
{
    uint64_t leader = commands->log ? myco_raft_log_leader(commands->log) : 0;
    return leader ? leader : commands->leader_hint == commands->self ? 0 : commands->leader_hint;
}

static int validate_command_if_leader(
    struct myco_commands *commands, struct myco_slice command, struct myco_err *err)
{
    if (!commands->events.check_command || !myco_raft_log_is_leader(commands->log)) return 0;
    return commands->events.check_command(command, err, commands->events.data);
}

/* On the leader: returns whether the command is from a restarted node whose JOIN is not applied
 * yet. It must be retried, or it would be attributed to the node's previous generation. */
static bool sender_join_is_pending(
    const struct myco_commands *commands, const struct myco_command_header *head)
{
    const struct myco_state *state = commands->events.state;
    bool is_join = head->kind == MYCO_COMMAND_JOIN || head->kind == MYCO_COMMAND_INIT;
    if (!state || is_join || head->generation <= 1) return false;
    if (!myco_raft_log_can_grant_leases(commands->log))
        return true; /* A new leader may not have applied the sender's JOIN yet. */
    const struct myco_member_record *record = myco_state_member(state, head->node);
    return record && record->generation < head->generation;
}

/* On the leader: appends its own command to the log. A rejection is reported at the next tick. */
static void submit_locally(
    struct myco_commands *commands, struct pending_command *pending, struct myco_slice command)
{
    struct myco_command_header head;
    struct myco_err err = {0};
    if (myco_command_read_header(command, &head) && sender_join_is_pending(commands, &head)) {
        pending->sent_ns = 0;
        return;
    }
    int rc = validate_command_if_leader(commands, command, &err);
    if (rc == 0) rc = myco_raft_log_submit(commands->log, command);
    if (rc) pending->sent_ns = 0;
    if (rc != MYCO_EBUSY || !err.message[0]) return;
    pending->rejection = (struct myco_command_result){.status = rc};
    myco_text_copy(pending->rejection.message, sizeof pending->rejection.message, err.message);
}

/* Returns the record of this run of the node, or NULL if it has not joined or was forgotten. */
static const struct myco_member_record *own_record(const struct myco_commands *commands)
{
    const struct myco_state *state = commands->events.state;
    const struct myco_member_record *record =
        state ? myco_state_member(state, commands->self) : NULL;
    return record && record->generation == commands->generation ? record : NULL;
}

static bool awaits_join(const struct myco_commands *commands, uint8_t kind)
{
    return commands->events.state && !own_record(commands) && !myco_command_precedes_join(kind);
}

static const struct myco_command_result dropped_result = {.status = MYCO_EUNKNOWN,
    .message = "the cluster dropped this node as unreachable; the change may have been applied "
               "before that"};

/* A JOIN may skip sequence numbers (state/forgotten_members.c), so the pending commands need new
 * ones. A command that may be logged under its old number fails instead, or it could apply twice. */
static void skip_retired_sequences(struct myco_commands *commands)
{
    const struct myco_member_record *record = own_record(commands);
    if (!record || record->max_sequence <= commands->sequence) return;
    commands->sequence = record->max_sequence;
    commands->is_window_start_exact = false;
    MYCO_LIST_EACH_OF (struct pending_command, pending, &commands->pending, link) {
        if (pending->sequence) pending->sequence = ++commands->sequence;
        pending->sent_ns = 0;
        if (pending->may_be_logged && !myco_command_precedes_join(pending->kind))
            pending->rejection = dropped_result;
    }
}

bool myco_commands_is_full(struct myco_commands *commands)
{
    uint64_t next = commands->sequence + 1;
    if (next - commands->window_start >= MYCO_LIMIT(PENDING_COMMANDS) &&
        !commands->is_window_start_exact) {
        commands->window_start = next;
        MYCO_LIST_EACH_OF (const struct pending_command, pending, &commands->pending, link)
            if (pending->sequence && pending->sequence < commands->window_start)
                commands->window_start = pending->sequence;
        commands->is_window_start_exact = commands->window_start < next;
    }
    return MYCO_AT_LIMIT(PENDING_COMMANDS, next - commands->window_start);
}

static void send_to_leader(struct myco_commands *commands, struct pending_command *pending)
{
    uint64_t leader = myco_commands_leader(commands);
    struct myco_buf command = {0};
    skip_retired_sequences(commands);
    if (awaits_join(commands, pending->kind)) {
        /* If the node was forgotten, an old number could keep its new JOIN out of the window. */
        if (pending->may_be_logged) pending->rejection = dropped_result;
        pending->sequence = 0;
        commands->is_window_start_exact = false;
        return;
    }
    if (!leader || pending->rejection.status) return;
    if (!pending->sequence && myco_commands_is_full(commands)) return;
    if (!pending->sequence) pending->sequence = ++commands->sequence;
    myco_command_begin(
        &command, pending->kind, commands->self, commands->generation, pending->sequence);
    myco_buf_append(&command, &pending->body);
    pending->sent_ns = myco_now_ns(commands->env);
    pending->may_be_logged = true;
    if (leader != commands->self) {
        commands->events.send(leader, MYCO_MESSAGE_SUBMIT, &command, commands->events.data);
        return;
    }
    if (!command.failed) submit_locally(commands, pending, myco_buf_as_slice(&command));
    myco_buf_free(&command);
}

int myco_commands_submit(struct myco_commands *commands, uint8_t kind, struct myco_buf *body,
    uint64_t timeout_ms, myco_command_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    const struct myco_state *state = commands->events.state;
    if (state && !myco_state_feature(state, myco_command_feature(kind))) {
        myco_buf_free(body);
        return MYCO_EVERSION;
    }
    bool must_wait = awaits_join(commands, kind);
    if (body->failed || (must_wait ? MYCO_AT_LIMIT(PENDING_COMMANDS, commands->pending_count)
                                   : myco_commands_is_full(commands))) {
        myco_buf_free(body);
        return MYCO_EFULL;
    }
    struct pending_command *pending = myco_alloc(sizeof *pending);
    pending->sequence = must_wait ? 0 : ++commands->sequence;
    pending->deadline_ns = myco_now_ns(commands->env) + timeout_ms * 1000000;
    pending->cb = cb;
    pending->data = data;
    pending->kind = kind;
    myco_buf_move(&pending->body, body);
    myco_list_append(&commands->pending, &pending->link);
    commands->pending_count++;
    if (!myco_timer_active(&commands->tick_timer) && commands->log)
        myco_timer_start(&commands->tick_timer, COMMAND_TICK_INTERVAL_MS, COMMAND_TICK_INTERVAL_MS);
    send_to_leader(commands, pending);
    return 0;
}

static struct pending_command *find_pending(const struct myco_commands *commands, uint64_t sequence)
{
    MYCO_LIST_EACH_OF (struct pending_command, pending, &commands->pending, link)
        if (sequence && pending->sequence == sequence) return pending;
    return NULL;
}

void myco_commands_on_applied(struct myco_commands *commands,
    const struct myco_command_header *head, const struct myco_command_result *result)
{
    if (head->node != commands->self || head->generation != commands->generation) return;
    struct pending_command *pending = find_pending(commands, head->sequence);
    skip_retired_sequences(commands);
    if (!pending || (result->is_duplicate && pending->rejection.status)) return;
    /* A snapshot may have hidden that an earlier copy of a rejected command was applied. */
    bool was_dropped = result->status == MYCO_EDENIED && awaits_join(commands, pending->kind);
    complete_command(commands, pending, was_dropped ? &dropped_result : result);
    if (head->kind != MYCO_COMMAND_JOIN) return;
    MYCO_LIST_EACH (item, &commands->pending) {
        pending = MYCO_CONTAINER(item, struct pending_command, link);
        if (!pending->sent_ns) send_to_leader(commands, pending);
    }
}

void myco_commands_leader_changed(struct myco_commands *commands)
{
    MYCO_LIST_EACH (item, &commands->pending)
        send_to_leader(commands, MYCO_CONTAINER(item, struct pending_command, link));
}

/* Resends commands, and fails overdue ones: ETIMEDOUT if no leader got them, or else EUNKNOWN. */
static void on_tick(void *data)
{
    struct myco_commands *commands = data;
    uint64_t now_ns = myco_now_ns(commands->env);
    uint64_t resend_ms = RESEND_MS + 2 * myco_latency_write_ms(commands->env->voter_latency);
    struct myco_command_result unconfirmed = {.status = MYCO_EUNKNOWN,
        .message =
            "the consensus leader did not confirm the change in time; it may still be applied"};
    struct myco_command_result unsent = {
        .status = MYCO_ETIMEDOUT, .message = "timed out waiting for a consensus leader"};
    if (myco_commands_leader(commands) && commands->events.state && !own_record(commands))
        myco_text_copy(unsent.message, sizeof unsent.message,
            "timed out waiting for this node to join the cluster; see pulse doctor");
    MYCO_LIST_EACH_OF (struct pending_command, pending, &commands->pending, link) {
        if (pending->rejection.status)
            complete_command(commands, pending, &pending->rejection);
        else if (now_ns >= pending->deadline_ns)
            complete_command(commands, pending, pending->sent_ns ? &unconfirmed : &unsent);
        else if (now_ns - pending->sent_ns >= resend_ms * 1000000)
            send_to_leader(commands, pending);
    }
    if (commands->pending_count == 0)
        myco_timer_stop(&commands->tick_timer); /* The next submit restarts it. */
}

void myco_commands_expire(struct myco_commands *commands)
{
    MYCO_LIST_EACH (item, &commands->pending)
        MYCO_CONTAINER(item, struct pending_command, link)->deadline_ns = 0;
    on_tick(commands);
}

static void on_rejected(struct myco_commands *commands, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    struct pending_command *pending = find_pending(commands, myco_read_u64(&in));
    if (!pending) return;
    if (!myco_read_left(&in)) {
        /* The response means "try again". Resend at once only if another node is now the leader;
 * otherwise the timer resends. This prevents an endless exchange of rejections. */
        if (myco_commands_leader(commands) != from) send_to_leader(commands, pending);
        return;
    }
    int status = (int32_t)myco_read_u32(&in);
    struct myco_command_result result = {.status = status};
    myco_read_str(&in, result.message, sizeof result.message);
    bool is_final = status == MYCO_EVERSION || status == MYCO_EDENIED || status == MYCO_EBUSY;
    if (!in.failed && is_final) complete_command(commands, pending, &result);
}

/* Rejects a command. Payload: u64 sequence and, for a final rejection, i32 status and reason. */
static void send_rejection(
    struct myco_commands *commands, uint64_t to, uint64_t sequence, const struct myco_err *err)
{
    struct myco_buf out = {0};
    char reason[sizeof((struct myco_command_result *)NULL)->message];
    myco_buf_u64(&out, sequence);
    if (err) {
        myco_text_copy(reason, sizeof reason, err->message);
        myco_buf_u32(&out, (uint32_t)err->code);
        myco_buf_str(&out, reason);
    }
    commands->events.send(to, MYCO_MESSAGE_SUBMIT_REFUSED, &out, commands->events.data);
}

/* Handles the leader's rejection of a command or, on the leader, another node's command. There is
 * no reply on success: the sender resends the command until it applies it from the log. */
void myco_commands_receive(
    struct myco_commands *commands, uint64_t from, uint8_t type, struct myco_slice payload)
{
    struct myco_command_header head;
    if (type == MYCO_MESSAGE_SUBMIT_REFUSED) {
        on_rejected(commands, from, payload);
        return;
    }
    if (!myco_command_read_header(payload, &head) || head.node != from || !commands->log) return;
    struct myco_err err = {0};
    const struct myco_state *state = commands->events.state;
    if (sender_join_is_pending(commands, &head)) {
        send_rejection(commands, from, head.sequence, NULL);
        return;
    }
    if (validate_command_if_leader(commands, payload, &err)) {
        send_rejection(commands, from, head.sequence, err.code == MYCO_EUNAVAILABLE ? NULL : &err);
    } else if (myco_raft_log_is_leader(commands->log) && state &&
               myco_state_check_command(state, payload, &err)) {
        /* Make the sender retry until this leader has applied all committed entries. Until then, it
         * does not know the active features, or whether a former leader logged the command. */
        if (!myco_raft_log_can_grant_leases(commands->log)) {
            send_rejection(commands, from, head.sequence, NULL);
            return;
        }
        uint64_t now = myco_now_ns(commands->env);
        if (!commands->last_warning_ns ||
            now - commands->last_warning_ns > WARN_INTERVAL_MS * UINT64_C(1000000)) {
            commands->last_warning_ns = now;
            MYCO_WARN(commands->env->log, "nodosum",
                "the leader rejected a command that a peer asked it to append to the consensus log",
                "node=%016llx kind=%u reason=\"%s\"", (unsigned long long)from, head.kind,
                err.message);
        }
        send_rejection(commands, from, head.sequence, &err);
    } else if (myco_raft_log_submit_for(commands->log, from, payload)) {
        send_rejection(commands, from, head.sequence, NULL);
    }
}

size_t myco_commands_pending_count(const struct myco_commands *commands)
{
    return commands->pending_count;
}
