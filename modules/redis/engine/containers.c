/* What the commands of all collection types share: replies, scores, random elements and scans. */
#include "redis/engine/containers.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/assert.h"
#include "platform/text.h"
#include "redis/engine/hash_expiry.h"
#include "redis/engine/random_elements.h"
#include "redis/engine/subcommands.h"
#include "redis/engine/work_budget.h"

static const char *const type_names[] = {"string", "hash", "list", "set", "zset", "stream"};

bool redis_is_type_name(struct myco_slice name)
{
    for (size_t i = 0; i < sizeof type_names / sizeof *type_names; i++)
        if (redis_is_word(name, type_names[i])) return true;
    return false;
}

#define SKIPPED_EXPIRED_FIELDS_MAX 4096

const char *redis_type_name(const struct redis_entry *entry)
{
    return type_names[entry->container ? entry->container->type : MYCO_TYPE_STRING];
}

bool redis_lookup_container(struct redis_call *call, struct myco_slice key, enum myco_type type,
    const struct myco_container **container)
{
    struct redis_entry entry;
    bool key_exists = redis_lookup(call->run, key, &entry);
    *container = entry.container;
    if (!key_exists || (entry.container && entry.container->type == type)) return true;
    return redis_reject(call, REDIS_WRONGTYPE);
}

bool redis_lookup_unexpired(struct redis_call *call, struct myco_slice key, enum myco_type type,
    const struct myco_container **container)
{
    if (!redis_lookup_container(call, key, type, container)) return false;
    if (!myco_hash_has_expired_fields(*container, call->run->now_ms)) return true;
    redis_core.expire_soon(call->run->shard.replica, key);
    /* Hiding many expired fields would block the database on each read, and delay their deletion.
     * So the client's node retries, unless the value is uncommitted: expiry skips those. */
    if (myco_hash_expired_count(*container, call->run->now_ms) > SKIPPED_EXPIRED_FIELDS_MAX &&
        !redis_pending_find(&call->run->pending, key)) {
        call->run->status = MYCO_EUNAVAILABLE;
        return false;
    }
    return redis_hide_expired_fields(call->run, container);
}

uint64_t redis_resolve_range(uint64_t count, int64_t first, int64_t last, uint64_t *from)
{
    int64_t length = (int64_t)count;
    if (first < 0) first = first < -length ? 0 : first + length;
    if (last < 0) last += length;
    if (last >= length) last = length - 1;
    *from = (uint64_t)first;
    return first > last || first >= length ? 0 : (uint64_t)(last - first) + 1;
}

void redis_insert_reply_header(
    struct myco_buf *out, size_t offset, bool is_map, size_t count, unsigned version)
{
    uint8_t header[32];
    size_t body_end = out->size;
    if (is_map)
        myco_resp_map(out, count, version);
    else
        myco_resp_array(out, count);
    if (out->failed) return;
    size_t header_size = out->size - body_end;
    memcpy(header, out->data + body_end, header_size);
    memmove(out->data + offset + header_size, out->data + offset, body_end - offset);
    memcpy(out->data + offset, header, header_size);
}

bool redis_reject(const struct redis_call *call, const char *error)
{
    myco_resp_error(call->out, "%s", error);
    return false;
}

bool redis_reject_arity(const struct redis_call *call)
{
    myco_resp_error(call->out, "ERR wrong number of arguments for '%s' command",
        redis_specs[call->command].name);
    return false;
}

bool redis_parse_pop_count(const struct redis_call *call, int64_t *count)
{
    *count = 1;
    if (call->argc > 3) return redis_reject(call, REDIS_ERR_SYNTAX);
    return call->argc < 3 || (myco_resp_number(call->arguments[2], count) && *count >= 0) ||
           redis_reject(call, "ERR value is out of range, must be positive");
}

bool redis_parse_signed_count(const struct redis_call *call, uint32_t argument, int64_t *count)
{
    return redis_parse_int(call, argument, count) &&
           (*count != INT64_MIN ||
               redis_reject(call, "ERR value is out of range, value must between "
                                  "-9223372036854775807 and 9223372036854775807"));
}

bool redis_reject_subcommand_arguments(const struct redis_call *call)
{
    redis_reject_subcommand(call->out, call->command, call->arguments[1],
        "unknown subcommand or wrong number of arguments for");
    return false;
}

static void reply_help(const struct redis_call *call, const struct redis_subcommand *subcommands)
{
    size_t reply_start = call->out->size, count = 1;
    myco_buf_printf(call->out, "+%s <subcommand> [<arg> ...]. Subcommands are:\r\n",
        redis_specs[call->command].name);
    for (size_t i = reply_start + 1; !call->out->failed && call->out->data[i] != ' '; i++)
        call->out->data[i] &= (uint8_t)~32u;
    for (; subcommands->name; subcommands++, count++)
        myco_resp_text(call->out, subcommands->help_text);
    redis_insert_reply_header(call->out, reply_start, false, count, call->run->resp_version);
}

void redis_run_subcommand(struct redis_call *call, const struct redis_subcommand *subcommands)
{
    const struct redis_subcommand *entry = subcommands;
    if (!redis_check_subcommand(call->out, call->command, call->arguments, call->argc)) return;
    while (entry->name && !redis_is_word(call->arguments[1], entry->name)) entry++;
    if (!entry->name)
        reply_help(call, subcommands);
    else
        entry->handler(call);
}

void redis_put_score(struct myco_buf *edits, struct myco_slice member, double score)
{
    uint8_t bytes[MYCO_SCORE_SIZE];
    myco_score_encode(score, bytes);
    struct myco__element element = {member, myco_bytes(bytes, sizeof bytes)};
    myco_edit_put(edits, &element);
}

void redis_reply_score(const struct redis_call *call, double score)
{
    char text[40];
    if (redis_score_is_integer(score)) {
        myco_resp_double(call->out, redis_format_score(score, text), call->run->resp_version);
        return;
    }
    redis_charge(call->run, 50);
    struct myco_locale *old_locale = myco_use_c_locale();
    struct myco_slice score_text = redis_format_score(score, text);
    myco_restore_locale(old_locale);
    myco_resp_double(call->out, score_text, call->run->resp_version);
}

/* Parses up to 15 digits, which are exact in a double and need no strtod(). */
static bool parse_small_integer_score(const char *text, size_t size, double *score)
{
    uint64_t number = 0;
    if (size > 15) return false;
    for (size_t i = 0; i < size; i++) {
        if (text[i] < '0' || text[i] > '9') return false;
        number = number * 10 + (uint64_t)(text[i] - '0');
    }
    *score = (double)number;
    return true;
}

bool redis_read_score(struct myco_slice input, double *score, bool *is_exclusive)
{
    char text[512], *end; /* The largest score has 309 digits. */
    const char *chars = input.data;
    bool has_paren = is_exclusive && input.size && *chars == '(';
    if (is_exclusive) *is_exclusive = has_paren;
    if (has_paren) chars++, input.size--;
    if (!input.size || input.size >= sizeof text || *chars == ' ') return false;
    if (parse_small_integer_score(chars, input.size, score)) return true;
    memcpy(text, chars, input.size);
    text[input.size] = 0;
    struct myco_locale *old_locale = myco_use_c_locale();
    errno = 0;
    *score = strtod(text, &end);
    bool is_out_of_range = errno == ERANGE && (isinf(*score) || *score == 0); /* OK for a range */
    myco_restore_locale(old_locale);
    return end == text + input.size && !isnan(*score) && (is_exclusive || !is_out_of_range);
}

/* The most elements that SRANDMEMBER and the like return for a negative count. */
#define REDIS_RANDOM_ELEMENTS_MAX (1024 * 1024)

struct element_reply {
    const struct redis_call *call;
    const struct myco_container *container;
    bool with_values, as_pairs;
};

static void reply_element(const struct element_reply *reply, const struct myco__element *element)
{
    if (reply->as_pairs) myco_resp_array(reply->call->out, 2);
    myco_resp_bytes(reply->call->out, element->key);
    if (!reply->with_values) return;
    if (reply->container->type == MYCO_TYPE_SORTED)
        redis_reply_score(reply->call, myco_score_decode(element->value));
    else
        myco_resp_bytes(reply->call->out, element->value);
}

static bool reply_sampled_element(const struct myco__element *element, void *data)
{
    const struct element_reply *sample = data;
    reply_element(sample, element);
    return redis_charge(sample->call->run, 3 + (element->key.size + element->value.size) / 32);
}

/* HRANDFIELD, SRANDMEMBER and ZRANDMEMBER: KEY [count [WITHVALUES | WITHSCORES]]. Replies with random elements: one if no count is given. A negative count allows repeats. */
void redis_do_hrandfield(struct redis_call *call)
{
    enum myco_type type = call->command == REDIS_DO_hrandfield    ? MYCO_TYPE_HASH
                          : call->command == REDIS_DO_srandmember ? MYCO_TYPE_SET
                                                                  : MYCO_TYPE_SORTED;
    const struct myco_container *container;
    struct myco__element element;
    int64_t signed_count = 1;
    bool with_values =
        call->argc == 4 && type != MYCO_TYPE_SET &&
        redis_is_word(call->arguments[3], type == MYCO_TYPE_HASH ? "withvalues" : "withscores");
    bool has_count = call->argc > 2, as_pairs = with_values && call->run->resp_version == 3;
    if (call->argc > 3 && !with_values) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    if (has_count && !redis_parse_signed_count(call, 2, &signed_count)) return;
    if (with_values && (signed_count > INT64_MAX / 2 || signed_count < -INT64_MAX / 2)) {
        myco_resp_error(call->out, "ERR value is out of range");
        return;
    }
    if (!redis_lookup_unexpired(call, call->arguments[1], type, &container)) return;
    uint64_t element_count = redis_count(container);
    if (!has_count && !element_count) {
        myco_resp_null(call->out, call->run->resp_version);
        return;
    }
    bool may_repeat = signed_count < 0;
    uint64_t sample_count = may_repeat ? 0 - (uint64_t)signed_count : (uint64_t)signed_count;
    if (!element_count) sample_count = 0;
    if (!may_repeat && sample_count > element_count) sample_count = element_count;
    if (may_repeat && sample_count > REDIS_RANDOM_ELEMENTS_MAX) {
        myco_resp_error(call->out, "ERR value is out of range");
        return;
    }
    if (has_count)
        myco_resp_array(call->out, with_values && !as_pairs ? sample_count * 2 : sample_count);
    struct element_reply sample = {call, container, with_values, as_pairs};
    if (!may_repeat && sample_count)
        redis_sample_elements(call->run, container, sample_count, reply_sampled_element, &sample);
    for (; may_repeat && sample_count && redis_charge(call->run, 20); sample_count--) {
        element =
            redis_element_at(container, myco_random_below(call->run->host->env, element_count));
        /* The loop's condition notices if the run must stop. */
        (void)reply_sampled_element(&element, &sample);
    }
}

#define DEFAULT_SCAN_COUNT 10
#define CURSOR_SHIFT       12 /* Shortens cursors to the 53 bits of a JavaScript number. */

struct scan_state {
    struct redis_call call; /* Its `out` buffer receives the elements. */
    struct redis_run *run;  /* the run whose work budget is charged, instead of `call.run` */
    const struct myco_container *container;
    struct myco_slice pattern;
    uint64_t seen, count_max, reply_count, next_cursor;
    bool with_values;
};

static bool scan_element(const struct myco__element *element, void *data)
{
    struct scan_state *scan = data;
    MYCO_ASSERT(scan->container != NULL);
    uint64_t cursor_position = myco_container_scan_cursor(element->key) >> CURSOR_SHIFT;
    /* Elements with the same cursor position are returned together, so that none is missed. */
    bool is_page_full = scan->seen >= scan->count_max && cursor_position != scan->next_cursor;
    scan->next_cursor = cursor_position;
    if (is_page_full || !redis_charge(scan->run, 20 + element->value.size / 32)) return false;
    scan->seen++;
    if (myco_hash_field_is_expired(scan->container, element->key, scan->run->now_ms)) return true;
    if (scan->pattern.data && !redis_metered_match(scan->run, scan->pattern, element->key))
        return true;
    reply_element(
        &(struct element_reply){&scan->call, scan->container, scan->with_values, false}, element);
    scan->reply_count += scan->with_values ? 2 : 1;
    return true;
}

/* Parses the options that follow the cursor. Returns false after an error reply. */
static bool read_scan_options(
    const struct redis_call *call, enum myco_type type, struct scan_state *scan)
{
    int64_t count_option = DEFAULT_SCAN_COUNT;
    for (uint32_t i = 3; i < call->argc; i++) {
        bool has_next = i + 1 < call->argc;
        if (has_next && redis_is_word(call->arguments[i], "match")) {
            scan->pattern = call->arguments[++i];
        } else if (has_next && redis_is_word(call->arguments[i], "count")) {
            if (!redis_parse_int(call, ++i, &count_option)) return false;
        } else if (type != MYCO_TYPE_SET && redis_is_word(call->arguments[i],
                                                type == MYCO_TYPE_HASH ? "novalues" : "noscores")) {
            scan->with_values = false;
        } else {
            count_option = 0;
        }
        if (count_option < 1) return redis_reject(call, REDIS_ERR_SYNTAX);
    }
    scan->count_max = (uint64_t)count_option;
    return true;
}

/* Returns whether one scan call returns everything. It does for a single-chunk container, which has
 * no cursor positions, and for a compact encoding, where programs rely on COUNT being ignored. */
static bool is_scanned_in_one_call(const struct myco_container *container)
{
    return !container->hashed || redis_compact_encoding(container);
}

/* Implements LLEN, SCARD and ZCARD. */
void redis_do_llen(struct redis_call *call)
{
    enum myco_type type = call->command == REDIS_DO_llen    ? MYCO_TYPE_LIST
                          : call->command == REDIS_DO_scard ? MYCO_TYPE_SET
                                                            : MYCO_TYPE_SORTED;
    const struct myco_container *container;
    if (redis_lookup_container(call, call->arguments[1], type, &container))
        myco_resp_integer(call->out, (int64_t)redis_count(container));
}

/* Implements HSCAN, SSCAN and ZSCAN: KEY cursor [MATCH pattern] [COUNT count]. The cursor stays valid when the collection is edited. */
void redis_do_hscan(struct redis_call *call)
{
    enum myco_type type = call->command == REDIS_DO_hscan   ? MYCO_TYPE_HASH
                          : call->command == REDIS_DO_sscan ? MYCO_TYPE_SET
                                                            : MYCO_TYPE_SORTED;
    struct scan_state scan = {.run = call->run, .with_values = type != MYCO_TYPE_SET};
    struct myco_buf replies = {0};
    char text[24];
    int64_t cursor;
    if (!myco_resp_number(call->arguments[2], &cursor) || cursor < 0) {
        myco_resp_error(call->out, "ERR invalid cursor");
        return;
    }
    if (!read_scan_options(call, type, &scan)) return;
    if (!redis_lookup_container(call, call->arguments[1], type, &scan.container)) return;
    /* Encode the elements as RESP2, because scans return scores as strings even in RESP3. */
    struct redis_run resp2_run = {.resp_version = 2, .work_max = UINT64_MAX};
    scan.call = (struct redis_call){.run = &resp2_run, .out = &replies};
    if (scan.container && is_scanned_in_one_call(scan.container)) scan.count_max = UINT64_MAX;
    bool is_finished =
        !scan.container ||
        myco_container_scan(scan.container, (uint64_t)cursor << CURSOR_SHIFT, scan_element, &scan);
    int size =
        snprintf(text, sizeof text, "%llu", is_finished ? 0 : (unsigned long long)scan.next_cursor);
    myco_resp_array(call->out, 2);
    myco_resp_bytes(call->out, myco_bytes(text, (size_t)size));
    myco_resp_array(call->out, scan.reply_count);
    myco_buf_bytes(call->out, replies.data, replies.size);
    call->out->failed |= replies.failed;
    myco_buf_free(&replies);
}
