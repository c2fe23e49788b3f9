/* Lua bindings of record/partial_aggregate.h (batch:summarize), record/time_options.h and
 * record/value_compare.h. */
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "record/option.h"
#include "record/partial_aggregate.h"
#include "record/value_compare.h"
#include "record_lua/bindings.h"

#define SUMMARY_STATE_METATABLE "mycorrizal.record.summary"
#define CALENDAR_METATABLE      "mycorrizal.record.calendar"

enum { BATCH_ARG = 1, PLAN_ARG, BY_SLOT, MEASURES_SLOT };

/* The state of one aggregation call. It is a userdata, so that it is freed after a Lua error. */
struct partial_aggregate_call {
    struct rec_summary summary;
    struct rec_aggregate_spec *measures;
    size_t ref_count;
    struct rec_field_ref refs[];
};

static int close_aggregate_call(lua_State *L)
{
    struct partial_aggregate_call *state = lua_touserdata(L, 1);
    while (state->ref_count) rec_ref_free(&state->refs[--state->ref_count]);
    rec_summary_free(&state->summary);
    myco_free(state->measures);
    state->measures = NULL;
    return 0;
}

static struct partial_aggregate_call *push_aggregate_state(lua_State *L, size_t refs_max)
{
    struct partial_aggregate_call *state =
        lua_newuserdatauv(L, sizeof *state + refs_max * sizeof *state->refs, 0);
    memset(state, 0, sizeof *state);
    if (luaL_newmetatable(L, SUMMARY_STATE_METATABLE)) {
        myco__set_function_field(L, "__close", close_aggregate_call);
        myco__set_function_field(L, "__gc", close_aggregate_call);
    }
    lua_setmetatable(L, -2);
    lua_toclose(L, -1);
    return state;
}

/* Pops a field name, and returns a reference to that field, or NULL if the name is nil. */
static struct rec_field_ref *pop_field_ref(
    lua_State *L, struct partial_aggregate_call *state, struct rec_batch *batch)
{
    struct rec_field_ref *ref = NULL;
    struct myco_err err = {0};
    if (!lua_isnil(L, -1)) {
        ref = &state->refs[state->ref_count];
        if (rec_ref_init(ref, batch->keys, myco__check_slice(L, -1), &err))
            luaL_error(L, "%s", err.message);
        state->ref_count++;
    }
    lua_pop(L, 1);
    return ref;
}

static struct partial_aggregate_call *read_summary_plan(lua_State *L, struct rec_batch *batch)
{
    static const char *const functions[] = {"count", "sum", "min", "max", "first", "last", NULL};
    luaL_checktype(L, PLAN_ARG, LUA_TTABLE);
    lua_settop(L, PLAN_ARG);
    luaL_argcheck(L,
        lua_getfield(L, PLAN_ARG, "by") == LUA_TTABLE &&
            lua_getfield(L, PLAN_ARG, "measures") == LUA_TTABLE,
        PLAN_ARG, "in a summary, the fields 'by' and 'measures' must be lists");
    size_t by_count = lua_rawlen(L, BY_SLOT), measure_count = lua_rawlen(L, MEASURES_SLOT);
    struct partial_aggregate_call *state = push_aggregate_state(L, by_count + measure_count + 1);
    struct rec_summary *summary = &state->summary;
    for (size_t i = 0; i < by_count; i++) {
        lua_rawgeti(L, BY_SLOT, (lua_Integer)i + 1);
        summary->group_by_count += pop_field_ref(L, state, batch) != NULL;
    }
    summary->group_by = state->refs;
    summary->measures = state->measures = myco_alloc((measure_count + 1) * sizeof *state->measures);
    summary->measure_count = measure_count;
    for (size_t i = 0; i < measure_count; i++) {
        lua_rawgeti(L, MEASURES_SLOT, (lua_Integer)i + 1);
        lua_getfield(L, -1, "reduce");
        state->measures[i].function =
            (enum rec_aggregate_function)luaL_checkoption(L, -1, NULL, functions);
        lua_getfield(L, -2, "of");
        state->measures[i].field = pop_field_ref(L, state, batch);
        lua_pop(L, 2);
    }
    lua_getfield(L, PLAN_ARG, "time");
    summary->time = pop_field_ref(L, state, batch);
    static const struct rec_time_options utc;
    bool has_calendar = lua_getfield(L, PLAN_ARG, "calendar") != LUA_TNIL;
    summary->times = has_calendar ? luaL_checkudata(L, -1, CALENDAR_METATABLE) : &utc;
    summary->now_ms = myco__opt_integer_field(L, PLAN_ARG, "now_ms", INT64_MIN, INT64_MAX, 0);
    summary->window_ms = myco__opt_integer_field(L, PLAN_ARG, "every_ms", INT64_MIN, INT64_MAX, 0);
    summary->watermark_ms =
        myco__opt_integer_field(L, PLAN_ARG, "closed_ms", INT64_MIN, INT64_MAX, 0);
    return state;
}

static void set_integer(lua_State *L, lua_Integer index, lua_Integer value)
{
    lua_pushinteger(L, value);
    lua_rawseti(L, -2, index);
}

static void push_partial(lua_State *L, const struct rec_summary *summary,
    const struct rec_batch *batch, enum rec_aggregate_function function,
    const struct rec_partial_result *partial)
{
    if (!partial->value_count) {
        lua_pushboolean(L, 0);
    } else if (function == REC_COUNT) {
        lua_pushinteger(L, partial->value_count);
    } else if (function == REC_SUM) {
        lua_createtable(L, 3, 0);
        set_integer(L, 1, partial->number.digits);
        set_integer(L, 2, partial->number.decimal_places);
        set_integer(L, 3, partial->value_count);
        if (partial->wide_index) {
            char text[REC_NUMBER_TEXT_MAX];
            struct rec_number wide = rec_sum_overflow_part(summary, partial);
            lua_pushlstring(L, text, rec_number_write(&wide, text));
            lua_rawseti(L, -2, 4);
        }
    } else {
        myco__push_cell_json(L, batch, &partial->cell);
    }
}

/* Sets `kinds`, which has a bit mask for each min or max aggregate: the value types it has seen. */
static void set_value_kinds_field(lua_State *L, struct rec_summary *summary)
{
    lua_newtable(L);
    for (size_t i = 0; i < summary->measure_count; i++) {
        enum rec_aggregate_function function = summary->measures[i].function;
        unsigned kinds = 0;
        if (function != REC_MIN && function != REC_MAX) continue;
        MYCO_MAP_EACH (struct rec_group, group, &summary->groups) kinds |= group->partials[i].kind;
        set_integer(L, (lua_Integer)i + 1, kinds);
    }
    lua_setfield(L, -2, "kinds");
}

int myco__batch_summarize(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, BATCH_ARG)->batch;
    struct rec_summary *summary = &read_summary_plan(L, batch)->summary;
    uint32_t end_row = rec_aggregate_batch(summary, batch);
    lua_Integer result_count = 0;
    lua_createtable(L, (int)summary->groups.count, 0);
    MYCO_MAP_EACH (struct rec_group, group, &summary->groups) {
        lua_createtable(L, (int)summary->measure_count, 2);
        for (size_t i = 0; i < summary->measure_count; i++) {
            push_partial(L, summary, batch, summary->measures[i].function, &group->partials[i]);
            lua_rawseti(L, -2, (lua_Integer)i + 1);
        }
        myco__set_integer_field(L, "start_ms", group->window_start_ms);
        const uint8_t *key = summary->keys.data + group->key_offset;
        myco__set_slice_field(L, "by", myco_bytes(key, group->key_size));
        if (group->original_key_size)
            myco__set_slice_field(
                L, "written", myco_bytes(key + group->key_size, group->original_key_size));
        lua_rawseti(L, -2, ++result_count);
    }
    set_value_kinds_field(L, summary);
    lua_pushinteger(L, summary->latest_row_time_ms);
    if (end_row == batch->row_count) return 2;
    lua_pushinteger(L, (lua_Integer)end_row + 1);
    return 3;
}

/* Returns a JSON string argument. Its escapes are checked, because the callees rely on them. */
static struct myco_slice check_json(lua_State *L, int index)
{
    struct myco_slice json = myco__check_slice(L, index);
    const char *pos = json.data, *end = pos + json.size;
    while ((pos = memchr(pos, '\\', (size_t)(end - pos)))) {
        size_t size = pos[1] == 'u' ? 6 : 2;
        luaL_argcheck(L,
            (size_t)(end - pos) > size &&
                (size == 2 || strspn(pos + 2, "0123456789abcdefABCDEF") >= 4),
            index, "the JSON has an incomplete escape");
        pos += size;
    }
    return json;
}

/* canonical(json): returns one spelling for all equal JSON values; see rec_canonical_json(). */
static int canonicalize_json(lua_State *L)
{
    struct myco_slice json = check_json(L, 1);
    struct myco_buf *out = lua_touserdata(L, lua_upvalueindex(1));
    myco_buf_clear(out);
    rec_canonical_json(out, json);
    if (out->failed) return luaL_error(L, "out of memory");
    lua_pushlstring(L, out->size ? (const char *)out->data : "", out->size);
    return 1;
}

/* compare(a, b): orders two JSON values, and returns an integer; see rec_compare_json(). */
static int compare_json(lua_State *L)
{
    struct myco_buf *scratch = lua_touserdata(L, lua_upvalueindex(1));
    lua_pushinteger(L, rec_compare_json(scratch, check_json(L, 1), check_json(L, 2)));
    return scratch->failed ? luaL_error(L, "out of memory") : 1;
}

/* A calendar is a struct rec_time_options, wrapped so that it can use the shared option table. */
struct calendar {
    struct rec_time_options times;
};

static const struct myco_option calendar_options[] = {
    REC_TIME_OPTIONS(struct calendar, times), {0}};

static struct rec_time_options *check_calendar(lua_State *L)
{
    return luaL_checkudata(L, 1, CALENDAR_METATABLE);
}

static int free_calendar(lua_State *L)
{
    rec_time_options_unload(check_calendar(L));
    myco_options_release(calendar_options, check_calendar(L));
    return 0;
}

/* calendar { zone =, unit = }: returns a calendar, or nil, a message and a code. */
static int new_calendar(lua_State *L)
{
    struct myco_err err = {0};
    luaL_checktype(L, 1, LUA_TTABLE);
    struct rec_options given = myco__record_options_from_table(L, 1);
    struct calendar *calendar = record_new_userdata(L, sizeof *calendar, CALENDAR_METATABLE, 0);
    if (rec_options_read(given, calendar_options, calendar, NULL, &err) ||
        rec_time_options_load(&calendar->times, &err))
        return myco__push_err(L, &err);
    return 1;
}

/* calendar:read(text): returns milliseconds since 1970, or nil and a remedy that may be empty. */
static int calendar_read(lua_State *L)
{
    struct myco_slice text = myco__check_slice(L, 2);
    int64_t time_ms;
    if (rec_time_read_ms(check_calendar(L), text, &time_ms)) {
        lua_pushinteger(L, time_ms);
        return 1;
    }
    lua_pushnil(L);
    lua_pushstring(L, rec_time_remedy(check_calendar(L), text));
    return 2;
}

/* calendar:show(time_ms): returns the time in ISO 8601, with the zone's offset. */
static int calendar_show(lua_State *L)
{
    int64_t time_ms = myco__check_i64(L, 2, "time_ms"),
            fraction_ms = (time_ms % 1000 + 1000) % 1000;
    struct rec_datetime datetime = rec_datetime_utc(
        (time_ms - fraction_ms) / 1000, (uint32_t)fraction_ms * 1000000, fraction_ms ? 3 : 0);
    char text[REC_DATETIME_TEXT_MAX];
    datetime = rec_time_in_zone(check_calendar(L), datetime);
    lua_pushlstring(L, text, rec_datetime_write(&datetime, text));
    return 1;
}

static int64_t check_window_length(lua_State *L)
{
    int64_t length_ms = myco__check_i64(L, 2, "length_ms");
    luaL_argcheck(L, length_ms > 0, 2, "the length of a window must be positive");
    return length_ms;
}

/* calendar:window_start(length_ms, time_ms) */
static int calendar_window_start(lua_State *L)
{
    lua_pushinteger(L, rec_window_start_ms(check_calendar(L), check_window_length(L),
                           myco__check_i64(L, 3, "time_ms")));
    return 1;
}

/* calendar:window_end(length_ms, start_ms) */
static int calendar_window_end(lua_State *L)
{
    lua_pushinteger(L, rec_window_end_ms(check_calendar(L), check_window_length(L),
                           myco__check_i64(L, 3, "start_ms")));
    return 1;
}

static int free_scratch(lua_State *L)
{
    myco_buf_free(lua_touserdata(L, 1));
    return 0;
}

void myco__register_compare_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {{"canonical", canonicalize_json},
        {"compare", compare_json}, {"calendar", new_calendar}, {NULL, NULL}};
    static const luaL_Reg calendar_methods[] = {{"read", calendar_read}, {"show", calendar_show},
        {"window_start", calendar_window_start}, {"window_end", calendar_window_end}, {NULL, NULL}};
    myco__define_record_type(L, CALENDAR_METATABLE, calendar_methods, free_calendar);
    *(struct myco_buf *)lua_newuserdatauv(L, sizeof(struct myco_buf), 0) = (struct myco_buf){0};
    lua_createtable(L, 0, 1);
    myco__set_function_field(L, "__gc", free_scratch);
    lua_setmetatable(L, -2);
    luaL_setfuncs(L, functions, 1);
}
