/* Lua bindings of format detection: record.sniff(), record.find_header() and batch:encoding(). */
#include "record/detect.h"

#include "bridge/bind/bind.h"
#include "record/detect_csv_dialect.h"
#include "record_lua/bindings.h"

#define MYCO_LUA_SNIFFER "mycorrizal.record.sniff"

static const char *get_string_field(lua_State *L, int table, const char *name)
{
    if (lua_getfield(L, table, name) == LUA_TNIL) return NULL;
    return luaL_checkstring(L, -1);
}

/* sniff { name =, options =, once = }: creates a format detector (record/detect.h). */
static int new_sniffer(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_settop(L, 1);
    struct rec_sniffer_input input = {.name = get_string_field(L, 1, "name")};
    struct myco_err err = {0};
    input.cannot_reread = record_get_boolean(L, 1, "once");
    lua_getfield(L, 1, "options");
    input.given = myco__record_options_from_table(L, lua_gettop(L));
    int options = lua_gettop(L);
    struct rec_sniffer **sniffer = lua_newuserdatauv(L, sizeof *sniffer, 2);
    *sniffer = NULL;
    luaL_setmetatable(L, MYCO_LUA_SNIFFER);
    lua_pushvalue(L, 1); /* Keeps the strings in `input` alive. */
    lua_setiuservalue(L, -2, 1);
    lua_pushvalue(L, options);
    lua_setiuservalue(L, -2, 2);
    if (rec_sniffer_new(sniffer, &input, &err) < 0) return myco__push_err(L, &err);
    return 1;
}

static int sniffer_gc(lua_State *L)
{
    struct rec_sniffer **sniffer = lua_touserdata(L, 1);
    if (*sniffer) rec_sniffer_free(*sniffer);
    *sniffer = NULL;
    return 0;
}

static struct rec_sniffer *check_sniffer(lua_State *L)
{
    struct rec_sniffer **sniffer = luaL_checkudata(L, 1, MYCO_LUA_SNIFFER);
    luaL_argcheck(L, *sniffer, 1, "the format detector failed to initialise");
    return *sniffer;
}

/* feed(bytes [, is_eof]): gives input to the format detector. Returns whether it needs more. */
static int sniffer_feed(lua_State *L)
{
    struct rec_sniffer *sniffer = check_sniffer(L);
    lua_pushboolean(L, rec_sniffer_feed(sniffer, myco__check_slice(L, 2), lua_toboolean(L, 3)));
    return 1;
}

/* Converts flat options back to a table, such as { columns = { "a", "b" }, trim = "true" }. */
static void push_options(lua_State *L, struct rec_options options)
{
    lua_newtable(L);
    for (size_t i = 0; i < options.item_count; i++) {
        const struct rec_option *option = &options.items[i];
        bool is_list = strcmp(option->name, "columns") == 0;
        if (!option->key.size && !is_list) {
            myco__set_slice_field(
                L, option->name, myco_bytes(option->value.data, option->value.size));
            continue;
        }
        luaL_getsubtable(L, -1, option->name);
        lua_pushlstring(L, option->value.data, option->value.size);
        if (is_list) {
            lua_rawseti(L, -2, (lua_Integer)lua_rawlen(L, -2) + 1);
        } else {
            lua_pushlstring(L, option->key.data, option->key.size);
            lua_insert(L, -2);
            lua_rawset(L, -3);
        }
        lua_pop(L, 1);
    }
}

/* found(): returns the detected format as a table, or nil, a message and a code. */
static int sniffer_result(lua_State *L)
{
    struct rec_detected_format detection;
    struct myco_err err = {0};
    if (rec_sniffer_result(check_sniffer(L), &detection, &err) < 0) return myco__push_err(L, &err);
    lua_newtable(L);
    if (detection.description[0]) myco__set_string_field(L, "says", detection.description);
    if (!detection.format) return 1;
    myco__set_string_field(L, "format", detection.format);
    myco__set_string_field(L, "encoding", detection.encoding_name);
    myco__set_string_field(L, "dates", detection.date_order);
    myco__set_string_field(L, "decimal", detection.decimal);
    myco__set_integer_field(L, "begin", detection.start_offset);
    myco__set_integer_field(L, "lines", detection.lines);
    push_options(L, detection.options);
    lua_setfield(L, -2, "options");
    return 1;
}

/* encoding([name]): returns the batch's encoding, and then changes it if `name` is given. */
int myco__batch_get_or_set_encoding(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    char name[REC_ENCODING_NAME_MAX];
    rec_encoding_name(batch->encoding, name);
    if (!lua_isnoneornil(L, 2)) {
        int encoding = rec_encoding_find(luaL_checkstring(L, 2));
        luaL_argcheck(L, encoding >= 0, 2, "unknown encoding");
        batch->encoding = (uint8_t)encoding;
    }
    lua_pushstring(L, name);
    return 1;
}

/* find_header(csv, has_header): returns a sheet's header line or 0, and whether the rows above it
 * may be another table. */
int myco__find_sheet_header(lua_State *L)
{
    struct myco_slice csv = myco__check_slice(L, 1);
    struct rec_table_layout table = {.dialect = {.separator = ','},
        .is_sheet = true,
        .header_mode = lua_toboolean(L, 2) ? REC_HEADER_PRESENT : REC_HEADER_DETECT};
    struct myco_err err = {0};
    char *padded_csv = lua_newuserdatauv(L, csv.size + REC_PAD, 0);
    memcpy(padded_csv, csv.data, csv.size);
    memset(padded_csv + csv.size, 0, REC_PAD);
    int rc = rec_table_detect(&table, myco_bytes(padded_csv, csv.size), true, &err);
    myco_buf_free(&table.names);
    if (rc < 0) return luaL_error(L, "%s", err.message);
    lua_pushinteger(L, table.header_line);
    lua_pushboolean(L, table.has_data_above);
    return 2;
}

void myco__define_format_sniffer(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"feed", sniffer_feed}, {"found", sniffer_result}, {NULL, NULL}};
    myco__define_record_type(L, MYCO_LUA_SNIFFER, methods, sniffer_gc);
    lua_pushcfunction(L, new_sniffer);
}
