/* The step `route` stores the name of the first matching condition in a field, for later steps:
 * { "route", into = "lane", routes = { "large: cents > 10000" }, otherwise = "rest" } */
#include <string.h>

#include "base/mem.h"
#include "record/builtin_steps.h"
#include "record/expr.h"
#include "record/field_ref.h"
#include "record/option.h"

struct route {
    uint32_t name_offset, name_size; /* The name's location in `route_names`. */
    struct rec_expr *condition;
};

struct route_step {
    struct rec_step step;
    char *into, *otherwise;
    struct rec_lookup lookup;
    struct myco_buf route_names;
    size_t route_count;
    struct route routes[]; /* The last route has no condition. */
};

static void route_row(
    struct route_step *router, struct rec_batch *batch, struct rec_row *row, uint32_t base)
{
    const struct route *route = router->routes;
    while (route->condition && !rec_expr_is_true(route->condition, row)) {
        if (row->flags || batch->failed) return;
        route++;
    }
    rec_lookup_set(&router->lookup, batch, row,
        (struct rec_cell){
            .type = REC_STRING, .offset = base + route->name_offset, .size = route->name_size});
}

static void run_route(struct rec_step *step, struct rec_batch *batch)
{
    struct route_step *router = (struct route_step *)step;
    uint32_t names_offset =
        rec_batch_add_text(batch, router->route_names.data, (uint32_t)router->route_names.size);
    for (size_t i = 0; router->routes[i].condition; i++)
        rec_expr_bind_batch(router->routes[i].condition, batch);
    for (uint32_t i = 0; i < batch->row_count && !batch->failed; i++)
        if (!batch->rows[i].flags) route_row(router, batch, &batch->rows[i], names_offset);
}

static const struct myco_option scalar_options[] = {
    {"into", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct route_step, into), .default_text = "route",
        .doc = "field in which to store the route's name"},
    {"otherwise", MYCO_OPTION_TEXT, MYCO_OPTION_AT(struct route_step, otherwise),
        .default_text = "rest", .doc = "route name to use when no condition matches"},
    {0}};

static void free_router(struct rec_step *step)
{
    struct route_step *router = (struct route_step *)step;
    for (size_t i = 0; i < router->route_count; i++) rec_expr_free(router->routes[i].condition);
    myco_options_release(scalar_options, router);
    myco_buf_free(&router->route_names);
    myco_free(router);
}

static struct route *add_route(struct route_step *router, struct myco_slice name)
{
    struct route *route = &router->routes[router->route_count++];
    route->name_offset = (uint32_t)router->route_names.size;
    route->name_size = (uint32_t)name.size;
    myco_buf_bytes(&router->route_names, name.data, name.size);
    return route;
}

/* Parses a route such as "large: cents > 10000". */
static int read_route(
    struct route_step *router, struct rec_keys *keys, struct myco_slice text, struct myco_err *err)
{
    const char *name_start = text.data,
               *colon = text.size ? memchr(name_start, ':', text.size) : NULL;
    if (!colon || colon == name_start)
        return myco_err(err, MYCO_EINVAL,
            "a route must be a name and a condition, such as \"large: cents > 10000\", not "
            "\"%.*s\"",
            (int)text.size, name_start);
    struct myco_slice name = {name_start, (size_t)(colon - name_start)};
    struct route *route = add_route(router, name);
    int result = rec_expr_compile(&route->condition, keys,
        (struct myco_slice){colon + 1, text.size - name.size - 1}, true, err);
    return result ? myco_err_wrap(err, result, "%.*s", (int)name.size, name_start) : 0;
}

static int read_routes(struct route_step *router, struct rec_keys *keys, struct rec_options given,
    struct myco_err *err)
{
    const struct rec_option *option;
    int result = rec_lookup_init(&router->lookup, keys, myco_str(router->into), err);
    for (size_t cursor = 0; !result && (option = rec_options_next(given, "routes", &cursor));)
        result = read_route(router, keys, option->value, err);
    if (!result) add_route(router, myco_str(router->otherwise));
    return result;
}

static int create_route_step(
    struct rec_step **step, struct rec_keys *keys, struct rec_options given, struct myco_err *err)
{
    static const char *const list_names[] = {"routes", NULL};
    struct route_step *router =
        myco_alloc(sizeof *router + (given.item_count + 1) * sizeof *router->routes);
    router->step = (struct rec_step){run_route, free_router};
    int result = rec_options_read(given, scalar_options, router, list_names, err);
    if (!result)
        result = rec_options_require(
            given, "routes", "specify a list of routes, such as { \"large: cents > 10000\" }", err);
    if (!result) result = read_routes(router, keys, given, err);
    return rec_step_finish_init(step, &router->step, result);
}

const struct rec_step_kind rec_step_route = {"route", create_route_step};
