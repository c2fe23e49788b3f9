/* GEOSEARCH and the GEORADIUS family, which find the members within a circle or a box. */
#include <math.h>
#include <stdlib.h>

#include "redis/engine/geo.h"
#include "redis/engine/work_budget.h"

/* A search covers its area with at most this many columns and rows of cells. */
#define GRID_CELLS_PER_SIDE 4

struct geo_match {
    struct myco_slice member;
    double score, distance; /* The distance is in the requested unit. */
};

struct geo_search {
    struct redis_call *call;
    const struct myco_container *sorted_set; /* NULL if the key is absent */
    enum { FROM_UNSET, FROM_POINT, FROM_MEMBER } origin;
    enum { NO_SHAPE, CIRCLE, BOX } shape;
    struct geo_point center;
    double half_width_m, half_height_m, unit_m; /* For a circle, both halves are the radius. */
    bool with_distance, with_hash, with_coords, stops_early, stores_distance;
    int sort_order;                     /* 1: nearest first; -1: farthest first; 0: unsorted */
    int64_t count_max;                  /* 0 for no limit */
    const struct myco_slice *store_key; /* NULL without STORE */
    struct myco_buf matches;            /* an array of struct geo_match */
    uint64_t members_left_in_cell;
};

/* ── Arguments ── These functions parse from *argument on, and advance it. */

static bool read_center(struct geo_search *search, uint32_t *at, bool by_member)
{
    const struct redis_call *call = search->call;
    uint32_t arg_index = *at;
    *at += by_member ? 1 : 2;
    search->origin = by_member ? FROM_MEMBER : FROM_POINT;
    if (!by_member) return geo_read_point(call, arg_index, &search->center);
    return !search->sorted_set ||
           geo_find_member(search->sorted_set, call->arguments[arg_index], &search->center) ||
           redis_reject(call, "ERR could not decode requested zset member");
}

static bool read_shape(struct geo_search *search, uint32_t *argument, bool is_box)
{
    const struct redis_call *call = search->call;
    double width, height;
    search->shape = is_box ? BOX : CIRCLE;
    if (!redis_read_score(call->arguments[(*argument)++], &width, NULL))
        return redis_reject(call, is_box ? "ERR need numeric width" : "ERR need numeric radius");
    height = width;
    if (is_box && !redis_read_score(call->arguments[(*argument)++], &height, NULL))
        return redis_reject(call, "ERR need numeric height");
    if (width < 0 || height < 0)
        return redis_reject(call,
            is_box ? "ERR height or width cannot be negative" : "ERR radius cannot be negative");
    if (!geo_read_unit(call, (*argument)++, &search->unit_m)) return false;
    search->half_width_m = width * search->unit_m / (is_box ? 2 : 1);
    search->half_height_m = height * search->unit_m / (is_box ? 2 : 1);
    return true;
}

/* Parses an option that only GEORADIUS* or only GEOSEARCH* commands accept, such as STORE. */
static bool read_command_specific_option(
    struct geo_search *search, struct myco_slice word, uint32_t *argument)
{
    const struct redis_call *call = search->call;
    uint32_t args_left = call->argc - *argument;
    bool is_storedist = redis_is_word(word, "storedist");
    if (call->command == REDIS_DO_georadius || call->command == REDIS_DO_georadiusbymember) {
        if (!args_left || !(is_storedist || redis_is_word(word, "store")))
            return redis_reject(call, REDIS_ERR_SYNTAX);
        search->store_key = &call->arguments[(*argument)++];
        search->stores_distance = is_storedist;
        return true;
    }
    if (call->command != REDIS_DO_geosearch && call->command != REDIS_DO_geosearchstore)
        return redis_reject(call, REDIS_ERR_SYNTAX);
    if (args_left >= 1 && search->origin != FROM_POINT && redis_is_word(word, "frommember"))
        return read_center(search, argument, true);
    if (args_left >= 2 && search->origin != FROM_MEMBER && redis_is_word(word, "fromlonlat"))
        return read_center(search, argument, false);
    if (args_left >= 2 && search->shape != BOX && redis_is_word(word, "byradius"))
        return read_shape(search, argument, false);
    if (args_left >= 3 && search->shape != CIRCLE && redis_is_word(word, "bybox"))
        return read_shape(search, argument, true);
    search->stores_distance = true;
    return (is_storedist && search->store_key) || redis_reject(call, REDIS_ERR_SYNTAX);
}

static bool read_option(struct geo_search *search, uint32_t *argument)
{
    const struct redis_call *call = search->call;
    struct myco_slice word = call->arguments[(*argument)++];
    if (redis_is_word(word, "withdist"))
        search->with_distance = true;
    else if (redis_is_word(word, "withhash"))
        search->with_hash = true;
    else if (redis_is_word(word, "withcoord"))
        search->with_coords = true;
    else if (redis_is_word(word, "any"))
        search->stops_early = true;
    else if (redis_is_word(word, "asc") || redis_is_word(word, "desc"))
        search->sort_order = redis_is_word(word, "asc") ? 1 : -1;
    else if (*argument < call->argc && redis_is_word(word, "count"))
        return redis_parse_int(call, (*argument)++, &search->count_max) &&
               (search->count_max > 0 || redis_reject(call, "ERR COUNT must be > 0"));
    else
        return read_command_specific_option(search, word, argument);
    return true;
}

static bool check_geo_search_options(const struct geo_search *search)
{
    const struct redis_call *call = search->call;
    if (search->store_key && (search->with_distance || search->with_hash || search->with_coords))
        myco_resp_error(call->out,
            "ERR %s is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
            call->command == REDIS_DO_geosearchstore ? "GEOSEARCHSTORE"
                                                     : "STORE option in GEORADIUS");
    else if (search->origin == FROM_UNSET || search->shape == NO_SHAPE)
        myco_resp_error(call->out, "ERR exactly one of %s can be specified for %.*s",
            search->origin == FROM_UNSET ? "FROMMEMBER or FROMLONLAT" : "BYRADIUS and BYBOX",
            REDIS_PRINT_ARGS(call->arguments[0]));
    else if (search->stops_early && !search->count_max)
        myco_resp_error(call->out, "ERR the ANY argument requires COUNT argument");
    else
        return true;
    return false;
}

static size_t match_count(const struct geo_search *search)
{
    return search->matches.size / sizeof(struct geo_match);
}

static bool is_in_shape(const struct geo_search *search, struct geo_point point, double distance_m)
{
    struct geo_point projected_point = {search->center.longitude, point.latitude};
    if (search->shape == CIRCLE) return distance_m <= search->half_height_m;
    return geo_distance_m(search->center, projected_point) <= search->half_height_m &&
           geo_distance_m(projected_point, point) <= search->half_width_m;
}

static bool visit_candidate(const struct myco__element *element, void *data)
{
    struct geo_search *search = data;
    if (search->stops_early && match_count(search) == (uint64_t)search->count_max) return false;
    double score = myco_score_decode(element->value);
    struct geo_point point = geo_point_of(score);
    double distance_m = geo_distance_m(search->center, point);
    struct geo_match match = {element->key, score, distance_m / search->unit_m};
    if (is_in_shape(search, point, distance_m))
        myco_buf_bytes(&search->matches, &match, sizeof match);
    return redis_charge(search->call->run, 30) && --search->members_left_in_cell > 0;
}

/* A rectangle of cells at full resolution. Columns beyond either end wrap around the earth. */
struct cell_bounds {
    int64_t west, east, south, north;
};

/* Returns the cells that cover the search area. It is widest at the latitude nearest a pole. */
static struct cell_bounds bounding_box(const struct geo_search *search)
{
    const int64_t axis_cells = INT64_C(1) << GEO_BITS_PER_COORDINATE;
    double lat_degrees = search->half_height_m / GEO_EARTH_RADIUS_M / geo_radians(1);
    double max_lat_rad =
        geo_radians(fmin(fabs(search->center.latitude) + lat_degrees, GEO_LATITUDE_MAX));
    double half_lon_sine =
        sin(fmin(search->half_width_m / GEO_EARTH_RADIUS_M, M_PI) / 2) / cos(max_lat_rad);
    int64_t half_columns = 1 + (int64_t)(asin(fmin(half_lon_sine, 1)) / M_PI * (double)axis_cells);
    int64_t column = geo_cell_index(search->center.longitude, GEO_LONGITUDE_MAX);
    return (struct cell_bounds){axis_cells + column - half_columns,
        axis_cells + column + half_columns,
        geo_cell_index(search->center.latitude - lat_degrees, GEO_LATITUDE_MAX),
        geo_cell_index(search->center.latitude + lat_degrees, GEO_LATITUDE_MAX)};
}

static int compare_u64(const void *a, const void *b)
{
    const uint64_t *first = a, *second = b;
    return (*first > *second) - (*first < *second);
}

/* Collects the matches in the order of their scores. */
static void find_matches(struct geo_search *search)
{
    struct cell_bounds bounds = bounding_box(search);
    uint64_t cells[GRID_CELLS_PER_SIDE * GRID_CELLS_PER_SIDE] = {0};
    unsigned cell_shift = 0, count = 0;
    while ((bounds.east >> cell_shift) - (bounds.west >> cell_shift) >= GRID_CELLS_PER_SIDE ||
           (bounds.north >> cell_shift) - (bounds.south >> cell_shift) >= GRID_CELLS_PER_SIDE)
        cell_shift++;
    for (int64_t column = bounds.west >> cell_shift; column <= bounds.east >> cell_shift; column++)
        for (int64_t row = bounds.south >> cell_shift; row <= bounds.north >> cell_shift; row++)
            cells[count++] = geo_cell_to_zset_score(
                (uint32_t)(column << cell_shift), (uint32_t)(row << cell_shift));
    qsort(cells, count, sizeof *cells, compare_u64);
    for (unsigned i = 0; i < count && redis_charge(search->call->run, 2 * REDIS_SEARCH_WORK); i++) {
        if (i && cells[i] == cells[i - 1]) continue;
        uint64_t next = cells[i] + (UINT64_C(1) << 2 * cell_shift);
        uint64_t from = myco_container_score_rank(search->sorted_set, (double)cells[i], false);
        search->members_left_in_cell =
            myco_container_score_rank(search->sorted_set, (double)next, false) - from;
        if (search->members_left_in_cell)
            redis_each_element(search->sorted_set, from, visit_candidate, search);
    }
}

static int compare_distances(const void *a, const void *b, struct redis_run *run)
{
    const struct geo_match *first = a, *second = b;
    if (first->distance != second->distance) return first->distance < second->distance ? -1 : 1;
    return redis_metered_compare(run, first->member, second->member);
}

static void reply_match(const struct geo_search *search, const struct geo_match *match)
{
    const struct redis_call *call = search->call;
    size_t extra_fields = (size_t)search->with_distance + search->with_hash + search->with_coords;
    if (extra_fields) myco_resp_array(call->out, 1 + extra_fields);
    myco_resp_bytes(call->out, match->member);
    if (search->with_distance) geo_reply_distance(call, match->distance);
    if (search->with_hash) myco_resp_integer(call->out, (int64_t)match->score);
    if (search->with_coords) geo_reply_point(call, geo_point_of(match->score));
}

static void output_matches(const struct geo_search *search)
{
    struct geo_match *matches = (struct geo_match *)(void *)search->matches.data;
    size_t found_count = match_count(search);
    size_t output_count = search->count_max && (uint64_t)search->count_max < found_count
                              ? (size_t)search->count_max
                              : found_count;
    struct myco_buf edits = {0};
    struct redis_run *run = search->call->run;
    uint64_t work_per_match =
        search->with_distance || search->with_coords ? GEO_REPLY_WORK_UNITS : 10;
    bool needs_sort = search->sort_order || (search->count_max && !search->stops_early);
    if (needs_sort && !redis_sort(run, matches, found_count, sizeof *matches, compare_distances))
        return;
    if (search->store_key)
        edits = redis_begin_replacing_edits(MYCO_TYPE_SORTED);
    else
        myco_resp_array(search->call->out, output_count);
    for (size_t i = 0; i < output_count; i++) {
        const struct geo_match *match = &matches[search->sort_order < 0 ? found_count - i - 1 : i];
        if (!redis_charge_bytes(run, work_per_match, match->member.size)) break;
        if (search->store_key)
            redis_put_score(
                &edits, match->member, search->stores_distance ? match->distance : match->score);
        else
            reply_match(search, match);
    }
    if (search->store_key) redis_store_result(search->call, *search->store_key, &edits);
}

void redis_do_georadius(struct redis_call *call)
{
    bool is_radius =
        call->command != REDIS_DO_geosearch && call->command != REDIS_DO_geosearchstore;
    bool is_by_member = call->command == REDIS_DO_georadiusbymember ||
                        call->command == REDIS_DO_georadiusbymember_ro;
    struct geo_search search = {.call = call};
    uint32_t arg_index = 1;
    if (call->command == REDIS_DO_geosearchstore) search.store_key = &call->arguments[arg_index++];
    if (!redis_lookup_container(
            call, call->arguments[arg_index++], MYCO_TYPE_SORTED, &search.sorted_set))
        return;
    if (is_radius &&
        !(read_center(&search, &arg_index, is_by_member) && read_shape(&search, &arg_index, false)))
        return;
    while (arg_index < call->argc)
        if (!redis_charge(call->run, REDIS_SCORE_WORK) || !read_option(&search, &arg_index)) return;
    if (!check_geo_search_options(&search)) return;
    if (search.sorted_set) find_matches(&search);
    if (search.matches.failed)
        call->run->status = MYCO_ENOMEM;
    else
        output_matches(&search);
    myco_buf_free(&search.matches);
}
