/* See route.h. There are few routes, so they are searched linearly. */
#include "http/route.h"

#include <string.h>

#include "base/mem.h"
#include "platform/text.h"

/* Returns the next character of a path, and decodes escapes such as "%41". */
static char next_path_char(const char **cursor, const char *end)
{
    const char *char_pos = (*cursor)++;
    if (*char_pos != '%' || end - char_pos < 3 || http_hex_value(char_pos[1]) < 0 ||
        http_hex_value(char_pos[2]) < 0)
        return *char_pos;
    *cursor = char_pos + 3;
    return (char)(http_hex_value(char_pos[1]) << 4 | http_hex_value(char_pos[2]));
}

bool http_route_matches(const char *pattern, struct myco_slice path)
{
    const char *cursor = path.data, *end = cursor + path.size;
    while (*pattern && cursor < end) {
        if (pattern[0] == '/' && pattern[1] == '*' && *cursor == '/') return true;
        if (*pattern == ':' && pattern[-1] == '/') {
            const char *begin = cursor;
            while (cursor < end && *cursor != '/') cursor++;
            if (cursor == begin) return false;
            pattern += strcspn(pattern, "/");
        } else {
            bool is_slash = *cursor == '/'; /* "%2F" does not separate segments. */
            if (is_slash != (*pattern == '/') || next_path_char(&cursor, end) != *pattern)
                return false;
            pattern++;
        }
    }
    return !*pattern && cursor == end;
}

static int wildcard_rank(char c)
{
    return c == '*' ? 2 : c == ':';
}

/* Returns a negative number if `a` takes precedence over `b`, and 0 if they are the same route. */
static int compare_routes(const struct http_route *a, const struct http_route *b)
{
    size_t common_size = 0;
    while (a->pattern[common_size] && a->pattern[common_size] == b->pattern[common_size])
        common_size++;
    int comparison =
        wildcard_rank(a->pattern[common_size]) - wildcard_rank(b->pattern[common_size]);
    if (!comparison) comparison = a->pattern[common_size] - b->pattern[common_size];
    return comparison ? comparison : strcmp(a->method, b->method);
}

bool http_route_add(struct http_route **routes, struct http_route *route)
{
    int comparison = -1;
    while (*routes && (comparison = compare_routes(*routes, route)) < 0) routes = &(*routes)->next;
    if (*routes && comparison == 0) return false;
    route->next = *routes;
    *routes = route;
    return true;
}

static void add_method(struct myco_buf *methods, const char *method)
{
    if (methods->size && myco_memmem(methods->data, methods->size, method, strlen(method))) return;
    myco_buf_printf(methods, "%s%s", methods->size ? ", " : "", method);
    if (strcmp(method, "GET") == 0) myco_buf_printf(methods, ", HEAD");
}

const struct http_route *http_route_find(
    const struct http_route *routes, const struct http_head *head, struct myco_buf *methods)
{
    const struct http_route *fallback = NULL; /* A GET route that can serve HEAD. */
    for (const struct http_route *route = routes; route; route = route->next) {
        if (!http_route_matches(route->pattern, head->path)) continue;
        if (http_is_method(head, route->method)) return route;
        if (!fallback && http_is_method(head, "HEAD") && strcmp(route->method, "GET") == 0)
            fallback = route;
        add_method(methods, route->method);
    }
    return fallback;
}

void http_route_free(struct http_route *route)
{
    http_inbox_unref(route->inbox);
    myco_free(route->method);
    myco_free(route->pattern);
    myco_free(route);
}
