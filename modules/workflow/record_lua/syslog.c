/* The Lua binding of record/syslog_frames.h. */
#include "base/clamp_size.h"
#include "bridge/bind/bind.h"
#include "record/syslog_frames.h"
#include "record_lua/bindings.h"

/* syslog_lines(bytes, size_max, year, month, zone): returns the lines and the bytes consumed. */
int myco__syslog_frames_to_lines(lua_State *L)
{
    struct myco_slice input = myco__check_slice(L, 1), zone = myco__check_slice(L, 5);
    lua_Integer size_max = luaL_checkinteger(L, 2);
    lua_Integer year = luaL_checkinteger(L, 3), month = luaL_checkinteger(L, 4);
    luaL_argcheck(L, size_max > 0, 2, "the maximum size of a syslog message must be positive");
    luaL_argcheck(
        L, year > 0 && year < 9999, 3, "the year is out of range: it must be from 1 to 9998");
    luaL_argcheck(
        L, month >= 1 && month <= 12, 4, "the month is out of range: it must be from 1 to 12");
    struct rec_syslog_framing framing = {
        myco_clamp_size((uint64_t)size_max), (int)year, (int)month, zone};
    struct myco_buf out = {0};
    size_t bytes_used = rec_syslog_frames_to_lines(&out, input, &framing);
    bool failed = out.failed;
    if (!failed) lua_pushlstring(L, out.size ? (const char *)out.data : "", out.size);
    myco_buf_free(&out);
    if (failed) return luaL_error(L, "out of memory while reading syslog messages");
    lua_pushinteger(L, (lua_Integer)bytes_used);
    return 2;
}
