/* String commands. */
#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "platform/text.h"
#include "redis/engine/containers.h"
#include "redis/engine/expiry.h"
#include "redis/engine/keyspace_events_and_publish.h"
#include "redis/engine/string_value.h"
#include "redis/engine/work_budget.h"

#define INTEGER_TEXT_MAX 24
#define FLOAT_TEXT_MAX   (5 * 1024) /* A long double has up to 4,933 digits. */

static void reply_value(const struct redis_call *call, bool exists, const struct redis_entry *entry)
{
    if (exists)
        redis_reply_string(call, entry, 0, redis_string_size(entry));
    else
        myco_resp_null(call->out, call->run->resp_version);
}

void redis_do_get(struct redis_call *call)
{
    struct redis_string string;
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    reply_value(call, string.exists, &string.entry);
    if (string.exists && call->command == REDIS_DO_getdel) redis_del(call->run, call->arguments[1]);
}

void redis_do_mget(struct redis_call *call)
{
    struct redis_entry entry;
    myco_resp_array(call->out, call->argc - 1);
    for (uint32_t i = 1; i < call->argc && redis_charge(call->run, 10); i++) {
        bool exists = redis_lookup(call->run, call->arguments[i], &entry);
        reply_value(call, exists && redis_is_string(&entry), &entry); /* null for other types */
    }
}

void redis_do_strlen(struct redis_call *call)
{
    struct redis_string string;
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    myco_resp_integer(call->out, (int64_t)string.size);
}

/* GETRANGE key first last: both ends are inclusive, and negative ones count from the end. */
void redis_do_getrange(struct redis_call *call)
{
    struct redis_string string;
    int64_t first, last;
    if (!redis_parse_int(call, 2, &first) || !redis_parse_int(call, 3, &last)) return;
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    int64_t length = (int64_t)string.size;
    bool is_inverted = first < 0 && last < 0 && first > last;
    if (first < 0) first = first < -length ? 0 : first + length;
    if (last < 0) last = last < -length ? 0 : last + length;
    if (last >= length) last = length - 1;
    bool is_empty = is_inverted || !length || first > last;
    redis_reply_string(call, &string.entry, is_empty ? 0 : (size_t)first,
        is_empty ? 0 : (size_t)(last - first) + 1);
}

struct set_options {
    bool if_absent, if_present, returns_old, keeps_expiry, has_time;
    const struct myco_slice *if_equal;
    uint64_t expires_ms;
};

/* Parses the options after the key and the value. Returns false after an error reply. */
static bool read_set_options(const struct redis_call *call, struct set_options *options)
{
    unsigned time_flags;
    for (uint32_t i = 3; i < call->argc; i++) {
        struct myco_slice word = call->arguments[i];
        bool has_next = i + 1 < call->argc;
        if (redis_is_word(word, "nx") && !options->if_present && !options->if_equal) {
            options->if_absent = true;
        } else if (redis_is_word(word, "xx") && !options->if_absent && !options->if_equal) {
            options->if_present = true;
        } else if (redis_is_word(word, "ifeq") && has_next && !options->if_absent &&
                   !options->if_present) {
            options->if_equal = &call->arguments[++i];
        } else if (redis_is_word(word, "get")) {
            options->returns_old = true;
        } else if (redis_is_word(word, "keepttl") && !options->has_time) {
            options->keeps_expiry = true;
        } else if (redis_parse_time_option(word, &time_flags) && has_next && !options->has_time &&
                   !options->keeps_expiry) {
            options->has_time = true;
            if (!redis_read_time(call, ++i, time_flags, true, &options->expires_ms)) return false;
        } else {
            return redis_reject(call, REDIS_ERR_SYNTAX);
        }
    }
    return true;
}

static bool needs_lookup(const struct set_options *options)
{
    return options->if_absent || options->if_present || options->if_equal || options->returns_old ||
           options->keeps_expiry;
}

/* Writes the value, or removes the key immediately if the expiry time has already passed. */
static bool put_or_expire(struct redis_call *call, struct myco_slice value, uint64_t expires_ms)
{
    struct redis_entry entry;
    struct myco_slice key = call->arguments[1];
    if (!redis_is_past(call->run, expires_ms)) return redis_put(call, key, value, expires_ms);
    if (redis_must_store_as_expired(call->run, key))
        return redis_put(call, key, value, call->run->now_ms);
    if (redis_lookup(call->run, key, &entry)) redis_del(call->run, key);
    return true;
}

void redis_do_set(struct redis_call *call)
{
    struct set_options options = {0};
    struct redis_entry entry = {0};
    struct redis_run *run = call->run;
    if (!read_set_options(call, &options)) return;
    bool exists = needs_lookup(&options) && redis_lookup(run, call->arguments[1], &entry);
    if (!redis_is_string(&entry) && (options.returns_old || options.if_equal)) {
        myco_resp_error(call->out, REDIS_WRONGTYPE);
        return;
    }
    if (options.if_equal && !redis_string_flatten(run, &entry)) return;
    bool rejected =
        (options.if_absent && exists) || (options.if_present && !exists) ||
        (options.if_equal && !(exists && myco_key_compare(entry.value, *options.if_equal) == 0));
    uint64_t expires_ms = options.has_time                 ? options.expires_ms
                          : options.keeps_expiry && exists ? redis_inherited_expiry(run, &entry)
                                                           : redis_default_expiry(run);
    if (!rejected && !put_or_expire(call, call->arguments[2], expires_ms)) return;
    if (options.returns_old)
        reply_value(call, exists, &entry);
    else if (rejected)
        myco_resp_null(call->out, run->resp_version);
    else
        myco_resp_text(call->out, "OK");
}

void redis_do_setnx(struct redis_call *call)
{
    struct redis_entry entry;
    bool exists = redis_lookup(call->run, call->arguments[1], &entry);
    uint64_t expires_ms = redis_default_expiry(call->run);
    if (!exists && !redis_put(call, call->arguments[1], call->arguments[2], expires_ms)) return;
    myco_resp_integer(call->out, !exists);
}

void redis_do_setex(struct redis_call *call)
{
    unsigned time_flags = call->command == REDIS_DO_setex ? REDIS_SECONDS : 0;
    uint64_t expires_ms;
    if (!redis_read_time(call, 2, time_flags, true, &expires_ms)) return;
    if (redis_put(call, call->arguments[1], call->arguments[3], expires_ms))
        myco_resp_text(call->out, "OK");
}

/* Writes all key-value pairs of MSET or MSETNX. Returns false after an error reply. */
static bool put_pairs(struct redis_call *call)
{
    uint64_t expires_ms = redis_default_expiry(call->run);
    for (uint32_t i = 1; i < call->argc; i += 2)
        if (!redis_charge(call->run, 10) ||
            !redis_put(call, call->arguments[i], call->arguments[i + 1], expires_ms)) {
            redis_pending_rollback(&call->run->pending); /* all or nothing */
            return false;
        }
    return true;
}

void redis_do_mset(struct redis_call *call)
{
    struct redis_entry entry;
    bool if_absent = call->command == REDIS_DO_msetnx, any_exists = false;
    if (call->argc % 2 == 0) {
        redis_reject_arity(call);
        return;
    }
    for (uint32_t i = 1; if_absent && i < call->argc && redis_charge(call->run, 10); i += 2)
        any_exists |= redis_lookup(call->run, call->arguments[i], &entry);
    if (!any_exists && !put_pairs(call)) return;
    if (if_absent)
        myco_resp_integer(call->out, !any_exists);
    else
        myco_resp_text(call->out, "OK");
}

void redis_do_getset(struct redis_call *call)
{
    struct redis_string string;
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    uint64_t expires_ms = redis_default_expiry(call->run);
    if (redis_put(call, call->arguments[1], call->arguments[2], expires_ms))
        reply_value(call, string.exists, &string.entry);
}

/* GETEX key [EX seconds | … | PERSIST] */
void redis_do_getex(struct redis_call *call)
{
    struct redis_string string;
    unsigned time_flags;
    uint64_t expires_ms = 0;
    bool has_persist = call->argc == 3 && redis_is_word(call->arguments[2], "persist");
    bool has_time = call->argc == 4 && redis_parse_time_option(call->arguments[2], &time_flags);
    if (call->argc > 2 && !has_persist && !has_time) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    if (has_time && !redis_read_time(call, 3, time_flags, true, &expires_ms)) return;
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    bool changes_expiry = string.exists && (has_time || (has_persist && string.entry.expires_ms));
    if (changes_expiry && !redis_set_expiry(call, string.key, &string.entry, expires_ms)) return;
    reply_value(call, string.exists, &string.entry);
}

void redis_do_append(struct redis_call *call)
{
    struct redis_string string;
    struct myco_slice suffix = call->arguments[2];
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    bool needs_write = !string.exists || suffix.size;
    if (needs_write && !redis_string_write(call, &string, string.size, suffix)) return;
    if (!needs_write) redis_notify(call->run, '$', "append", string.key);
    myco_resp_integer(call->out, (int64_t)string.size);
}

void redis_do_setrange(struct redis_call *call)
{
    struct redis_string string;
    struct myco_slice bytes = call->arguments[3];
    int64_t offset;
    if (!redis_parse_int(call, 2, &offset)) return;
    if (offset < 0) {
        myco_resp_error(call->out, "ERR offset is out of range");
        return;
    }
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    if (bytes.size && !redis_string_write(call, &string, (uint64_t)offset, bytes)) return;
    myco_resp_integer(call->out, (int64_t)string.size);
}

/* Implements INCR, DECR, INCRBY and DECRBY. A very large string has an empty entry.value, so it is no integer either. */
void redis_do_incr(struct redis_call *call)
{
    struct redis_string string;
    char text[INTEGER_TEXT_MAX];
    int64_t number = 0, increment = 1;
    if (call->argc > 2 && !redis_parse_int(call, 2, &increment)) return;
    if ((call->command == REDIS_DO_decr || call->command == REDIS_DO_decrby) &&
        __builtin_sub_overflow(0, increment, &increment)) {
        myco_resp_error(call->out, "ERR decrement would overflow");
        return;
    }
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    if (string.exists && !myco_resp_number(string.entry.value, &number)) {
        myco_resp_error(call->out, REDIS_ERR_NOT_INTEGER);
        return;
    }
    if (__builtin_add_overflow(number, increment, &number)) {
        myco_resp_error(call->out, "ERR increment or decrement would overflow");
        return;
    }
    int text_size = snprintf(text, sizeof text, "%lld", (long long)number);
    if (redis_string_replace(call, &string, myco_bytes(text, (size_t)text_size)))
        myco_resp_integer(call->out, number);
}

static bool parse_float(struct myco_slice bytes, long double *number)
{
    char text[FLOAT_TEXT_MAX], *end;
    if (!bytes.size || bytes.size >= sizeof text) return false;
    memcpy(text, bytes.data, bytes.size);
    text[bytes.size] = 0;
    if (text[0] == ' ' || (text[0] >= '\t' && text[0] <= '\r')) return false;
    *number = strtold(text, &end);
    return end == text + bytes.size && !isnan(*number);
}

static long double add_with_full_precision(long double a, long double b)
{
#ifdef __x86_64__ /* A Windows thread starts with an x87 unit that rounds results to 53 bits. */
    uint16_t control_word;
    __asm__ volatile("fnstcw %0" : "=m"(control_word));
    uint16_t full_precision = control_word | 0x300;
    __asm__("fldcw %2; fadd %%st(1), %%st; fldcw %3"
            : "+t"(a)
            : "u"(b), "m"(full_precision), "m"(control_word));
    return a;
#else
    return a + b;
#endif
}

/* Formats a number with up to 17 decimals and no trailing zeros. Returns 0 if it does not fit. */
static size_t format_float(long double number, char *text, size_t size_max)
{
    /* If long double is only a double, 17 decimals would show 1.1 as 1.10000000000000009. */
    int decimals = LDBL_MANT_DIG > DBL_MANT_DIG ? 17 : 1, text_size;
    do {
        text_size = snprintf(text, size_max, "%.*Lf", decimals, number);
        if (text_size < 0 || (size_t)text_size >= size_max) return 0;
    } while (decimals++ < 17 && strtold(text, NULL) != number);
    while (text[text_size - 1] == '0') text_size--;
    if (text[text_size - 1] == '.') text_size--;
    if (text_size == 2 && memcmp(text, "-0", 2) == 0) return text[0] = '0', 1;
    return (size_t)text_size;
}

static const char *add_floats(const struct myco_slice *current, struct myco_slice increment,
    const char *parse_error, char *text, size_t *size)
{
    long double number = 0, addend;
    if (!parse_float(increment, &addend)) return "ERR value is not a valid float";
    if (current && !parse_float(*current, &number)) return parse_error;
    number = add_with_full_precision(number, addend);
    if (isnan(number) || isinf(number)) return "ERR increment would produce NaN or Infinity";
    *size = format_float(number, text, FLOAT_TEXT_MAX);
    return NULL;
}

bool redis_add_float(struct redis_call *call, const struct myco_slice *current,
    struct myco_slice increment, const char *parse_error, struct myco_slice *sum)
{
    char text[FLOAT_TEXT_MAX];
    size_t text_size = 0;
    struct myco_locale *old_locale = myco_use_c_locale();
    const char *reason = add_floats(current, increment, parse_error, text, &text_size);
    myco_restore_locale(old_locale);
    char *text_copy = reason ? NULL : redis_alloc(call->run, text_size);
    if (reason) myco_resp_error(call->out, "%s", reason);
    if (text_copy) memcpy(text_copy, text, text_size);
    *sum = myco_bytes(text_copy, text_size);
    return text_copy != NULL;
}

void redis_do_incrbyfloat(struct redis_call *call)
{
    struct redis_string string;
    struct myco_slice sum_text;
    if (!redis_string_open(call, call->arguments[1], &string)) return;
    if (redis_add_float(call, string.exists ? &string.entry.value : NULL, call->arguments[2],
            "ERR value is not a valid float", &sum_text) &&
        redis_string_replace(call, &string, sum_text))
        myco_resp_bytes(call->out, sum_text);
}
