/* The linearizability checker. Each key is a register, and its operations must fit into one order
 * in which each takes effect between its call and its response. An operation with an unknown
 * outcome may take effect at any later time, or never. The algorithm is from Wing & Gong, "Testing
 * and Verifying Concurrent Objects" (1993), with Lowe's memoization of configurations (2017). */
#include <stdio.h>

#include "base/hash.h"
#include "base/mem.h"
#include "sim/world.h"

struct history_checker {
    struct sim_operation *const *operations;
    size_t count, first_pending; /* All operations before `first_pending` are linearized. */
    uint8_t *is_linearized;
    /* The hashes of the (linearized set, value) pairs already tried. */
    struct myco_map visited_states;
    uint64_t linearized_hash, steps, steps_max;
};

static bool has_known_outcome(const struct sim_operation *operation)
{
    return operation->end_ns != UINT64_MAX;
}

/* Returns true if the operation may have changed its key, or its result depends on the value. */
static bool affects_history(const struct sim_operation *operation)
{
    int status = operation->status;
    if (operation->kind == SIM_GET) return status == 0 || status == MYCO_ENOTFOUND;
    if (!has_known_outcome(operation) || status == 0) return true;
    if (operation->kind == SIM_DEL) return status == MYCO_ENOTFOUND;
    return (operation->kind == SIM_ADD || operation->kind == SIM_CAS) && status == MYCO_ECONFLICT;
}

static bool can_apply_delete(
    const struct sim_operation *operation, uint64_t value, uint64_t *new_value)
{
    *new_value = 0;
    if (!has_known_outcome(operation)) return true;
    return operation->status == MYCO_ENOTFOUND ? value == 0 : value != 0;
}

/* Returns whether the result is possible if the register holds `value`. Sets `*new_value`. */
static bool can_apply(const struct sim_operation *operation, uint64_t value, uint64_t *new_value)
{
    bool is_conflict = operation->status == MYCO_ECONFLICT;
    *new_value = value;
    switch (operation->kind) {
    case SIM_GET:
        return operation->status == MYCO_ENOTFOUND ? value == 0 : operation->value == value;
    case SIM_DEL: return can_apply_delete(operation, value, new_value);
    case SIM_PUT: *new_value = operation->value; return true;
    case SIM_SWAP: /* `expected_value` is the previous value that the swap returned. */
        *new_value = operation->value;
        return !has_known_outcome(operation) || operation->expected_value == value;
    case SIM_INCR: /* `expected_value` is the sum that the increment returned. */
        *new_value = value + operation->value;
        return !has_known_outcome(operation) || operation->expected_value == *new_value;
    case SIM_APPEND: *new_value = myco_hash_mix(value, operation->value); return true;
    case SIM_ADD:
    case SIM_CAS: {
        bool condition_holds =
            operation->kind == SIM_ADD ? value == 0 : value == operation->expected_value;
        if (is_conflict) return !condition_holds;
        if (!condition_holds) return !has_known_outcome(operation);
        *new_value = operation->value;
        return true;
    }
    }
    return false;
}

/* Searches for a valid order of the remaining operations, which are sorted by their start time. An
 * operation can be next if no other remaining operation ended before it began. */
static bool find_linearization(struct history_checker *checker, uint64_t value)
{
    uint64_t earliest_end_ns = UINT64_MAX;
    bool has_remaining = false;
    for (size_t i = checker->first_pending; i < checker->count; i++) {
        if (checker->is_linearized[i]) continue;
        if (checker->operations[i]->start_ns > earliest_end_ns) break;
        has_remaining |= has_known_outcome(checker->operations[i]);
        if (checker->operations[i]->end_ns < earliest_end_ns)
            earliest_end_ns = checker->operations[i]->end_ns;
    }
    if (!has_remaining) return true;
    if (++checker->steps > checker->steps_max) return false;
    uint64_t state_hash = myco_hash_mix(checker->linearized_hash, value) | 1;
    if (myco_map_get(&checker->visited_states, state_hash)) return false;
    myco_map_put(&checker->visited_states, state_hash, checker);
    size_t first_pending = checker->first_pending;
    for (size_t i = first_pending;
         i < checker->count && checker->operations[i]->start_ns <= earliest_end_ns; i++) {
        uint64_t new_value;
        if (checker->is_linearized[i] || !can_apply(checker->operations[i], value, &new_value))
            continue;
        uint64_t operation_hash = myco_hash_mix(i + 1, 0x9e3779b97f4a7c15ull);
        checker->is_linearized[i] = 1;
        checker->linearized_hash ^= operation_hash;
        while (checker->first_pending < checker->count &&
               checker->is_linearized[checker->first_pending])
            checker->first_pending++;
        if (find_linearization(checker, new_value)) return true;
        checker->first_pending = first_pending;
        checker->is_linearized[i] = 0;
        checker->linearized_hash ^= operation_hash;
    }
    return false;
}

static void print_history(const struct history_checker *checker, unsigned key)
{
    static const char *const names[] = {
        "get", "put", "del", "add", "cas", "swap", "incr", "append"};
    for (size_t i = 0; i < checker->count; i++) {
        const struct sim_operation *operation = checker->operations[i];
        fprintf(stderr, "  k%u %s %llu  n%u  %.3f … %.3f ms  %s\n", key, names[operation->kind],
            (unsigned long long)operation->value, operation->host + 1,
            (double)operation->start_ns / 1e6,
            has_known_outcome(operation) ? (double)operation->end_ns / 1e6 : -1,
            myco_errname(operation->status));
    }
}

struct sim_operation *sim_history_add(
    struct sim_world *world, struct myco_buf *history, struct sim_operation operation)
{
    struct sim_operation *copy = sim_alloc(world, sizeof *copy);

    *copy = operation;
    copy->start_ns = myco_sim_now_ns(world->sim);
    copy->end_ns = UINT64_MAX;
    copy->status = MYCO_EUNKNOWN;
    myco_buf_bytes(history, &copy, sizeof copy);
    return copy;
}

const char *sim_check_history(
    const struct myco_buf *history, unsigned key, uint64_t steps_max, size_t *count)
{
    struct sim_operation **all = (void *)history->data;
    struct sim_operation **relevant_ops = myco_alloc(history->size + sizeof *all);
    struct history_checker checker = {.operations = relevant_ops, .steps_max = steps_max};

    for (size_t i = 0; i < history->size / sizeof *all; i++)
        if (all[i]->key == key && affects_history(all[i])) relevant_ops[checker.count++] = all[i];
    *count = checker.count;
    checker.is_linearized = myco_alloc(checker.count + 1);
    bool ok = find_linearization(&checker, 0);
    if (!ok) print_history(&checker, key);
    myco_map_free(&checker.visited_states);
    myco_free(checker.is_linearized);
    myco_free(relevant_ops);
    if (ok) return NULL;
    return checker.steps > steps_max ? "is too hard to judge" : "is not linearizable";
}
