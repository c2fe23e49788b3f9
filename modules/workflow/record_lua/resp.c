/* Turns the elements of a Redis reply (RESP) into JSON Lines, without a Lua string for each. */
#include "bridge/bind/bind.h"
#include "record_lua/bindings.h"

enum { SIZE_DIGITS_MAX = 7 };

/* Returns the content of the bulk string at `pos`, or an empty slice if none is complete there. */
static struct myco_slice read_bulk_string(const char *pos, const char *end)
{
    size_t size = 0;
    if (pos == end || *pos++ != '$') return (struct myco_slice){0};
    for (int i = 0; i < SIZE_DIGITS_MAX && pos < end && *pos >= '0' && *pos <= '9'; i++)
        size = size * 10 + (size_t)(*pos++ - '0');
    if ((size_t)(end - pos) < size + 4 || memcmp(pos, "\r\n", 2) != 0 ||
        memcmp(pos + 2 + size, "\r\n", 2) != 0)
        return (struct myco_slice){0};
    return (struct myco_slice){pos + 2, size};
}

static bool is_object_line(struct myco_slice text)
{
    return text.size && *(const char *)text.data == '{' && !memchr(text.data, '\n', text.size) &&
           !memchr(text.data, '\r', text.size);
}

/* resp_lines(batch, bytes, position, count): appends up to `count` bulk strings to the batch's
 * input, as lines. Stops before one that is incomplete, does not fit, or does not start like a JSON
 * object on one line. Returns the new position and the number of lines. */
int myco__resp_to_lines(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct myco_slice input = myco__check_slice(L, 2);
    lua_Integer position = myco__check_i64(L, 3, "position"),
                count_max = myco__check_i64(L, 4, "count"), count = 0;
    luaL_argcheck(L, position >= 1 && (uint64_t)position <= input.size + 1, 3,
        "the position is out of range");
    myco__check_batch_has_no_rows(L, batch);
    const char *start = input.data, *pos = start + position - 1;
    for (; count < count_max; count++) {
        struct myco_slice text = read_bulk_string(pos, start + input.size);
        uint8_t *line =
            is_object_line(text) ? rec_batch_input_buffer(batch, (uint32_t)text.size + 1) : NULL;
        if (!line) break;
        memcpy(line, text.data, text.size);
        line[text.size] = '\n';
        rec_batch_commit_input(batch, (uint32_t)text.size + 1);
        pos = (const char *)text.data + text.size + 2;
    }
    lua_pushinteger(L, pos - start + 1);
    lua_pushinteger(L, count);
    return 2;
}
