/* The Lua binding of record/syslog_frames.h. */
#include "base/clamp_size.h"
#include "bridge/bind/bind.h"
#include "record/syslog_frames.h"
#include "record_lua/bindings.h"

/* syslog_lines(bytes, size_max, year, month, zone): returns the lines and the bytes consumed. */
int myco__syslog_frames_to_lines(lua_State *L)
{
    struct myco_slice input = myco__check_slice(L, 1), zone = myco__check_slice(L, 5);
    lua_Integer size_max = myco__check_integer(L, 2, "size_max", 1, INT64_MAX);
    lua_Integer year = myco__check_integer(L, 3, "year", 1, 9998),
                month = myco__check_integer(L, 4, "month", 1, 12);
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
