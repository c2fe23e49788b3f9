/* The hash commands that take a FIELDS list: the HEXPIRE and HTTL families, HPERSIST, HGETEX,
 * HSETEX and HGETDEL. They check their arguments in the order in which Valkey does. */
#include "redis/engine/hash_expiry.h"

#include "redis/engine/expiry.h"
#include "redis/engine/keyspace_events_and_publish.h"
#include "redis/engine/work_budget.h"

#define ERR_NUMFIELDS                                                                              \
    "ERR numfields should be greater than 0 and match the provided number of fields"
#define FIELDS_EXPIRED_PER_NEW_TTL 2

enum field_outcome { NO_FIELD = -2, NO_TTL = -1, CONDITION_FAILED = 0, UPDATED = 1, DELETED = 2 };

bool redis_require_field_ttl_feature(const struct redis_call *call)
{
    return myco_state_feature(call->run->host->state, MYCO_FEATURE_FIELD_TTL) ||
           redis_reject(call, "ERR hash field TTLs require the cluster feature field_ttl: "
                              "finish upgrading all nodes");
}

void redis_put_keeping_ttl(const struct redis_run *run, const struct myco_container *hash,
    const struct myco__element *field, struct myco_buf *edits)
{
    uint64_t expires_ms = myco_hash_field_expiry(hash, field->key);
    myco_edit_put_expiring(edits, field, redis_is_past(run, expires_ms) ? 0 : expires_ms);
}

enum hash_expiry_flag {
    KEY_ABSENT = 1,
    KEY_EXISTS = 2,
    FIELDS_ABSENT = 4,
    FIELDS_EXIST = 8,
    KEEP_TTL = 16,
    PERSIST = 32,
    NEW_TTL = 64,
};

struct request {
    struct redis_call *call;
    const struct myco_container *hash;
    uint32_t fields_index, first_field, field_count; /* two argument indexes, and numfields */
    unsigned options, conditions;
    uint32_t time_arg_index;
    unsigned time_unit;  /* enum redis_time_flag */
    uint64_t expires_ms; /* the new expiry time, or 0 to remove the TTL */
};

static bool find_fields_keyword(struct request *request, uint32_t from)
{
    const struct redis_call *call = request->call;
    for (request->fields_index = from; request->fields_index + 1 < call->argc;
         request->fields_index++)
        if (redis_is_word(call->arguments[request->fields_index], "fields")) return true;
    return redis_reject(call, ERR_NUMFIELDS);
}

/* Parses and checks numfields. Each field takes `width` arguments. */
static bool read_numfields(struct request *request, uint32_t width, const char *error)
{
    const struct redis_call *call = request->call;
    int64_t field_count;
    if (!redis_parse_int(call, request->fields_index + 1, &field_count)) return false;
    request->first_field = request->fields_index + 2;
    uint32_t arguments_left = call->argc - request->first_field;
    request->field_count = arguments_left / width;
    return (field_count > 0 && field_count == request->field_count &&
               arguments_left % width == 0) ||
           redis_reject(call, error);
}

static unsigned parse_option(struct myco_slice word, unsigned *time_unit)
{
    static const char *const names[] = {"nx", "xx", "fnx", "fxx", "keepttl", "persist"};
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++)
        if (redis_is_word(word, names[i])) return 1u << i;
    return redis_parse_time_option(word, time_unit) ? NEW_TTL : 0;
}

static bool has_several_bits(unsigned bits)
{
    return (bits & (bits - 1)) != 0;
}

static bool read_options(struct request *request, unsigned allowed)
{
    const struct redis_call *call = request->call;
    for (uint32_t i = 2; i < request->fields_index; i++) {
        unsigned unit = 0, option = parse_option(call->arguments[i], &unit);
        if (!(option & allowed)) return redis_reject(call, REDIS_ERR_SYNTAX);
        request->options |= option;
        if (option != NEW_TTL) continue;
        if (++i == request->fields_index || (request->time_arg_index && unit != request->time_unit))
            return redis_reject(call, REDIS_ERR_SYNTAX);
        request->time_arg_index = i;
        request->time_unit = unit;
    }
    bool has_conflict = has_several_bits(request->options & (KEY_ABSENT | KEY_EXISTS)) ||
                        has_several_bits(request->options & (FIELDS_ABSENT | FIELDS_EXIST)) ||
                        has_several_bits(request->options & (KEEP_TTL | PERSIST | NEW_TTL));
    return !has_conflict || redis_reject(call, REDIS_ERR_SYNTAX);
}

static bool parse_expiry(struct request *request)
{
    const struct redis_call *call = request->call;
    uint32_t index = request->time_arg_index;
    if (!index) return true;
    bool is_zero = redis_is_word(call->arguments[index], "0"); /* 0 is valid here, unlike in SET */
    return redis_read_time(call, index, request->time_unit, !is_zero, &request->expires_ms) &&
           redis_require_field_ttl_feature(call);
}

static bool open_hash(struct request *request)
{
    return redis_lookup_container(
        request->call, request->call->arguments[1], MYCO_TYPE_HASH, &request->hash);
}

static bool apply_edits(struct request *request, struct myco_buf *edits)
{
    return redis_apply_edits(request->call, request->call->arguments[1], edits, &request->hash);
}

static void notify_event(const struct request *request, char class, const char *event)
{
    redis_notify(request->call->run, class, event, request->call->arguments[1]);
}

/* Deletes a few expired fields whenever a field gets a TTL, so that expiry keeps up. */
static bool drop_expired_fields(struct request *request)
{
    struct redis_run *run = request->call->run;
    struct myco_buf edits = {0};
    if (request->expires_ms <= run->now_ms) return true;
    for (uint64_t remaining = (uint64_t)FIELDS_EXPIRED_PER_NEW_TTL * request->field_count;
         remaining && myco_hash_has_expired_fields(request->hash, run->now_ms);) {
        myco_edits_begin(&edits, MYCO_TYPE_HASH);
        remaining -= myco_edit_drop_expired(&edits, request->hash, run->now_ms, remaining);
        if (!apply_edits(request, &edits)) return false;
    }
    return true;
}

/* Appends the edit for one existing field, unless it already has the requested expiry time. */
static enum field_outcome change_field_expiry(
    const struct request *request, const struct myco__element *field, struct myco_buf *edits)
{
    uint64_t old_ms = myco_hash_field_expiry(request->hash, field->key);
    if (!request->expires_ms && !old_ms) return NO_TTL;
    if (!redis_expiry_conditions_hold(request->conditions, old_ms, request->expires_ms))
        return CONDITION_FAILED;
    myco_edits_begin(edits, MYCO_TYPE_HASH);
    if (redis_is_past(request->call->run, request->expires_ms)) {
        myco_edit_delete(edits, field->key);
        return DELETED;
    }
    if (old_ms != request->expires_ms) myco_edit_put_expiring(edits, field, request->expires_ms);
    return UPDATED;
}

static const char *keyspace_event_name(const struct request *request)
{
    if (request->call->command == REDIS_DO_hgetdel) return "hdel";
    if (!request->expires_ms) return "hpersist";
    return redis_is_past(request->call->run, request->expires_ms) ? "hexpired" : "hexpire";
}

/* Applies each field's edit separately, so that a repeated field sees its earlier change. */
static bool change_each_field(
    struct request *request, bool returns_values, struct myco_buf *replies)
{
    struct redis_call *call = request->call;
    bool only_reads = call->command == REDIS_DO_hgetex && !request->options, changed = false;
    for (uint32_t i = request->first_field; i < call->argc; i++) {
        struct myco__element field = {.key = call->arguments[i]};
        struct myco_buf edits = {0};
        if (!redis_charge_argument_search(call, i)) return false;
        bool exists = redis_hash_find(call->run, request->hash, field.key, &field.value);
        enum field_outcome outcome =
            exists && !only_reads ? change_field_expiry(request, &field, &edits) : NO_FIELD;
        if (!returns_values)
            myco_resp_integer(replies, outcome);
        else if (exists)
            myco_resp_bytes(replies, field.value);
        else
            myco_resp_null(replies, call->run->resp_version);
        redis_charge_bytes(call->run, REDIS_SEARCH_WORK, field.value.size);
        if (outcome < UPDATED) continue;
        if (!apply_edits(request, &edits)) return false;
        changed = true;
    }
    if (!changed) return true;
    notify_event(request, 'h', keyspace_event_name(request));
    if (!request->hash) notify_event(request, 'g', "del");
    return drop_expired_fields(request);
}

static void change_field_expiries(struct request *request, bool returns_values)
{
    struct redis_call *call = request->call;
    struct myco_buf replies = {0};
    myco_resp_array(&replies, request->field_count);
    if (change_each_field(request, returns_values, &replies))
        redis_metered_append(call->run, call->out, &replies);
    else
        redis_rollback_command(call->run);
    myco_buf_free(&replies);
}

/* Runs the HEXPIRE family: KEY time [NX | XX | GT | LT] FIELDS numfields field… */
void redis_do_hexpire(struct redis_call *call)
{
    unsigned time_unit = redis_command_time_flags(call->command);
    struct request request = {.call = call, .time_arg_index = 2, .time_unit = time_unit};
    if (find_fields_keyword(&request, 3) &&
        redis_read_expiry_conditions(call, request.fields_index, &request.conditions) &&
        read_numfields(&request, 1, ERR_NUMFIELDS) && parse_expiry(&request) && open_hash(&request))
        change_field_expiries(&request, false);
}

void redis_do_hpersist(struct redis_call *call)
{
    bool deletes = call->command == REDIS_DO_hgetdel;
    struct request request = {
        .call = call, .fields_index = 2, .expires_ms = deletes ? call->run->now_ms : 0};
    if (read_numfields(&request, 1, ERR_NUMFIELDS) && open_hash(&request))
        change_field_expiries(&request, deletes);
}

/* HGETEX key [EX | PX | EXAT | PXAT time | PERSIST] FIELDS numfields field… */
void redis_do_hgetex(struct redis_call *call)
{
    struct request request = {.call = call};
    if (find_fields_keyword(&request, 2) && read_options(&request, PERSIST | NEW_TTL) &&
        read_numfields(&request, 1, ERR_NUMFIELDS) && open_hash(&request) && parse_expiry(&request))
        change_field_expiries(&request, true);
}

static bool field_conditions_hold(const struct request *request)
{
    const struct redis_call *call = request->call;
    struct myco_slice value;
    if (!(request->options & (FIELDS_ABSENT | FIELDS_EXIST))) return true;
    for (uint32_t i = request->first_field; i < call->argc && redis_charge_argument_search(call, i);
         i += 2) {
        bool exists = redis_hash_find(call->run, request->hash, call->arguments[i], &value);
        if (request->options & (exists ? FIELDS_ABSENT : FIELDS_EXIST)) return false;
    }
    return true;
}

static bool set_hash_fields(struct request *request)
{
    const struct redis_call *call = request->call;
    bool is_expired = redis_is_past(call->run, request->expires_ms);
    struct myco_buf edits = {0};
    myco_edits_begin(&edits, MYCO_TYPE_HASH);
    for (uint32_t i = request->first_field; i < call->argc && redis_charge_argument_search(call, i);
         i += 2) {
        struct myco__element field = {call->arguments[i], call->arguments[i + 1]};
        if (is_expired)
            myco_edit_delete(&edits, field.key);
        else if (request->options & KEEP_TTL)
            redis_put_keeping_ttl(call->run, request->hash, &field, &edits);
        else
            myco_edit_put_expiring(&edits, &field, request->expires_ms);
    }
    if (!apply_edits(request, &edits)) return false;
    notify_event(request, 'h', "hset");
    if (request->expires_ms) notify_event(request, 'h', "hexpire");
    if (is_expired) notify_event(request, 'h', "hexpired");
    if (!request->hash) notify_event(request, 'g', "del");
    return drop_expired_fields(request);
}

/* KEY [NX | XX] [FNX | FXX] [EX | PX | EXAT | PXAT time | KEEPTTL] FIELDS numfields field value… */
void redis_do_hsetex(struct redis_call *call)
{
    struct request request = {.call = call};
    if (!find_fields_keyword(&request, 2) || !read_options(&request, ~(unsigned)PERSIST) ||
        !read_numfields(&request, 2, ERR_NUMFIELDS) || !open_hash(&request))
        return;
    bool key_condition_holds = !(request.options & (request.hash ? KEY_ABSENT : KEY_EXISTS));
    if (key_condition_holds && !parse_expiry(&request)) return;
    bool should_set = key_condition_holds && field_conditions_hold(&request);
    if (should_set && !set_hash_fields(&request))
        redis_rollback_command(call->run);
    else
        myco_resp_integer(call->out, should_set);
}

static int64_t field_ttl_reply_value(const struct request *request, struct myco_slice field)
{
    const struct redis_run *run = request->call->run;
    struct myco_slice value;
    if (!redis_hash_find(run, request->hash, field, &value)) return NO_FIELD;
    uint64_t expires_ms = myco_hash_field_expiry(request->hash, field);
    if (!expires_ms) return NO_TTL;
    expires_ms -= redis_time_origin_ms(run, request->time_unit);
    return (int64_t)(request->time_unit & REDIS_SECONDS ? (expires_ms + 500) / 1000 : expires_ms);
}

/* Runs the HTTL family: KEY FIELDS numfields field… */
void redis_do_httl(struct redis_call *call)
{
    unsigned time_unit = redis_command_time_flags(call->command);
    struct request request = {.call = call, .fields_index = 2, .time_unit = time_unit};
    if (!read_numfields(&request, 1, REDIS_ERR_SYNTAX) || !open_hash(&request)) return;
    myco_resp_array(call->out, request.field_count);
    for (uint32_t i = request.first_field; i < call->argc && redis_charge_argument_search(call, i);
         i++)
        myco_resp_integer(call->out, field_ttl_reply_value(&request, call->arguments[i]));
}
