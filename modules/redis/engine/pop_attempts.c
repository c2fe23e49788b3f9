/* BLPOP and the other blocking pops, as the primary runs them: without waiting. If there is no
 * element, the reply is null, and the client's node retries once a key has changed
 * (modules/redis/blocking_commands.c). blocked_clients.c decides which client is served first. */
#include "redis/engine/containers.h"
#include "redis/engine/work_budget.h"

static bool check_timeout(const struct redis_call *call, uint32_t argument)
{
    uint64_t timeout_ms;
    const char *error = redis_parse_timeout(call->arguments[argument], &timeout_ms);
    return !error || redis_reject(call, error);
}

/* The name of each blocking command is "b" and the name of its non-blocking variant. */
static struct myco_slice nonblocking_name(const struct redis_call *call)
{
    return myco_str(redis_specs[call->command].name + 1);
}

/* Runs the non-blocking command with the same arguments, except for the timeout. */
void redis_do_blmove(struct redis_call *call)
{
    uint32_t timeout_index =
        call->command == REDIS_DO_blmpop || call->command == REDIS_DO_bzmpop ? 1 : call->argc - 1;
    if (!check_timeout(call, timeout_index)) return;
    struct myco_slice *arguments = redis_alloc(call->run, call->argc * sizeof *arguments);
    uint32_t argument_count = 1;
    if (!arguments) return;
    arguments[0] = nonblocking_name(call);
    for (uint32_t i = 1; i < call->argc; i++)
        if (i != timeout_index) arguments[argument_count++] = call->arguments[i];
    redis_run_nested_command(call->run, call->out, argument_count, arguments);
}

/* Runs the pop command on the first non-empty key. Replies with the key and the result. */
void redis_do_blpop(struct redis_call *call)
{
    enum myco_type type = call->command == REDIS_DO_blpop || call->command == REDIS_DO_brpop
                              ? MYCO_TYPE_LIST
                              : MYCO_TYPE_SORTED;
    static const char pair_header[] = "*2\r\n"; /* starts a [member, score] reply */
    const struct myco_container *container = NULL;
    struct myco_buf pop_reply = {0};
    uint32_t i = 0;
    if (!check_timeout(call, call->argc - 1)) return;
    while (!container && ++i < call->argc - 1 && redis_charge(call->run, 1))
        if (!redis_lookup_container(call, call->arguments[i], type, &container)) return;
    if (!container) {
        myco_resp_null_array(call->out, call->run->resp_version);
        return;
    }
    struct myco_slice arguments[] = {nonblocking_name(call), call->arguments[i]};
    redis_run_nested_command(call->run, &pop_reply, 2, arguments);
    size_t header_size = pop_reply.size && *pop_reply.data == '*' ? sizeof pair_header - 1 : 0;
    myco_resp_array(call->out, header_size ? 3 : 2);
    myco_resp_bytes(call->out, call->arguments[i]);
    if (pop_reply.size)
        myco_buf_bytes(call->out, pop_reply.data + header_size, pop_reply.size - header_size);
    call->out->failed |= pop_reply.failed;
    myco_buf_free(&pop_reply);
}
