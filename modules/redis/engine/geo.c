/* Geospatial encoding, and the commands GEOADD, GEOPOS, GEOHASH and GEODIST. */
#include "redis/engine/geo.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>

#include "platform/text.h"
#include "redis/engine/work_budget.h"

#define CELLS_PER_AXIS  (1u << GEO_BITS_PER_COORDINATE)
#define SCORE_TEXT_SIZE 24

uint32_t geo_cell_index(double degrees, double max)
{
    double cell = (degrees + max) / (2 * max) * CELLS_PER_AXIS;
    return cell <= 0 ? 0 : cell >= CELLS_PER_AXIS ? CELLS_PER_AXIS - 1 : (uint32_t)cell;
}

uint64_t geo_cell_to_zset_score(uint32_t column, uint32_t row)
{
    uint64_t score = 0;
    for (unsigned i = GEO_BITS_PER_COORDINATE; i-- > 0;)
        score = score << 2 | (column >> i & 1) << 1 | (row >> i & 1);
    return score;
}

/* Returns the center, in degrees, of the column or row that the even bits of `bits` encode. */
static double cell_center(uint64_t bits, double max)
{
    double cell_index = 0;
    for (unsigned i = GEO_BITS_PER_COORDINATE; i-- > 0;)
        cell_index = cell_index * 2 + (double)(bits >> 2 * i & 1);
    double low_edge = -max + cell_index / CELLS_PER_AXIS * (2 * max),
           high = -max + (cell_index + 1) / CELLS_PER_AXIS * (2 * max);
    return (low_edge + high) / 2;
}

struct geo_point geo_point_of(double score)
{
    uint64_t bits = score > 0 && score < 0x1p64 ? (uint64_t)score : 0;
    return (struct geo_point){
        cell_center(bits >> 1, GEO_LONGITUDE_MAX), cell_center(bits, GEO_LATITUDE_MAX)};
}

double geo_radians(double degrees)
{
    return degrees * (M_PI / 180);
}

/* Returns the great-circle distance in metres, by the haversine formula. */
double geo_distance_m(struct geo_point a, struct geo_point b)
{
    double from_lat = geo_radians(a.latitude), to = geo_radians(b.latitude),
           sin_lat = sin((to - from_lat) / 2);
    double sin_lon = sin((geo_radians(b.longitude) - geo_radians(a.longitude)) / 2);
    return 2 * GEO_EARTH_RADIUS_M *
           asin(sqrt(fmin(sin_lat * sin_lat + cos(from_lat) * cos(to) * sin_lon * sin_lon, 1)));
}

bool geo_find_member(
    const struct myco_container *sorted, struct myco_slice member, struct geo_point *point)
{
    struct myco__element element;
    if (!sorted || !myco_container_find(sorted, member, &element, NULL)) return false;
    *point = geo_point_of(myco_score_decode(element.value));
    return true;
}

bool geo_read_point(const struct redis_call *call, uint32_t argument, struct geo_point *point)
{
    if (!redis_read_score(call->arguments[argument], &point->longitude, NULL) ||
        !redis_read_score(call->arguments[argument + 1], &point->latitude, NULL))
        return redis_reject(call, "ERR value is not a valid float");
    if (fabs(point->longitude) <= GEO_LONGITUDE_MAX && fabs(point->latitude) <= GEO_LATITUDE_MAX)
        return true;
    struct myco_locale *old_locale = myco_use_c_locale();
    myco_resp_error(
        call->out, "ERR invalid longitude,latitude pair %f,%f", point->longitude, point->latitude);
    myco_restore_locale(old_locale);
    return false;
}

bool geo_read_unit(const struct redis_call *call, uint32_t argument, double *metres)
{
    static const struct {
        const char *name;
        double metres;
    } units[] = {{"m", 1}, {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}};
    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        *metres = units[i].metres;
        if (redis_is_word(call->arguments[argument], units[i].name)) return true;
    }
    return redis_reject(call, "ERR unsupported unit provided. please use M, KM, FT, MI");
}

static struct myco_slice format_decimal(double number, int digits, char text[40])
{
    struct myco_locale *old_locale = myco_use_c_locale();
    int text_size = snprintf(text, 40, "%.*f", digits, number);
    myco_restore_locale(old_locale);
    return myco_bytes(text, (size_t)text_size);
}

static void reply_degrees(const struct redis_call *call, double degrees)
{
    char text[40];
    struct myco_slice formatted = format_decimal(degrees, 17, text);
    while (text[formatted.size - 1] == '0') formatted.size--;
    formatted.size -= text[formatted.size - 1] == '.';
    myco_resp_double(call->out, formatted, call->run->resp_version);
}

void geo_reply_point(const struct redis_call *call, struct geo_point point)
{
    myco_resp_array(call->out, 2);
    reply_degrees(call, point.longitude);
    reply_degrees(call, point.latitude);
}

void geo_reply_distance(const struct redis_call *call, double distance)
{
    char text[40];
    myco_resp_bytes(call->out, format_decimal(distance, 4, text));
}

/* Parses GEOADD's options. Returns the first point's argument index, or 0 after an error reply. */
static uint32_t read_options(const struct redis_call *call)
{
    bool if_absent = false, if_present = false;
    uint32_t i = 2;
    for (; i < call->argc; i++) {
        if (redis_is_word(call->arguments[i], "nx"))
            if_absent = true;
        else if (redis_is_word(call->arguments[i], "xx"))
            if_present = true;
        else if (!redis_is_word(call->arguments[i], "ch"))
            break;
    }
    if ((call->argc - i) % 3 == 0 && !(if_absent && if_present)) return i;
    myco_resp_error(call->out, REDIS_ERR_SYNTAX);
    return 0;
}

/* GEOADD runs as a ZADD with one score for each point. */
void redis_do_geoadd(struct redis_call *call)
{
    uint32_t first_point_arg = read_options(call);
    if (!first_point_arg) return;
    struct myco_slice *arguments = redis_alloc(call->run, call->argc * sizeof *arguments);
    char *text = redis_alloc(call->run, (size_t)call->argc / 3 * SCORE_TEXT_SIZE);
    if (!arguments || !text) return;
    memcpy(arguments, call->arguments, first_point_arg * sizeof *arguments);
    for (uint32_t i = first_point_arg; i < call->argc; i += 3, text += SCORE_TEXT_SIZE) {
        struct geo_point point;
        if (!redis_charge(call->run, 2 * REDIS_SCORE_WORK) || !geo_read_point(call, i, &point))
            return;
        snprintf(text, SCORE_TEXT_SIZE, "%" PRIu64,
            geo_cell_to_zset_score(geo_cell_index(point.longitude, GEO_LONGITUDE_MAX),
                geo_cell_index(point.latitude, GEO_LATITUDE_MAX)));
        arguments[first_point_arg++] = myco_str(text);
        arguments[first_point_arg++] = call->arguments[i + 2];
    }
    redis_do_zadd(&(struct redis_call){.run = call->run,
        .out = call->out,
        .command = REDIS_DO_zadd,
        .argc = first_point_arg,
        .arguments = arguments});
}

/* Replies with a standard base-32 geohash. Unlike stored scores, it spans latitudes to ±90°. */
static void reply_geohash(const struct redis_call *call, struct geo_point point)
{
    static const char letters[] = "0123456789bcdefghjkmnpqrstuvwxyz";
    uint64_t bits = geo_cell_to_zset_score(
        geo_cell_index(point.longitude, GEO_LONGITUDE_MAX), geo_cell_index(point.latitude, 90));
    char text[] = "00000000000";
    for (unsigned i = 0; i < 10; i++)
        text[i] = letters[bits >> (2 * GEO_BITS_PER_COORDINATE - 5 * (i + 1)) & 31];
    myco_resp_bytes(call->out, myco_str(text));
}

void redis_do_geopos(struct redis_call *call)
{
    bool is_hash = call->command == REDIS_DO_geohash;
    const struct myco_container *sorted_set;
    if (!redis_lookup_container(call, call->arguments[1], MYCO_TYPE_SORTED, &sorted_set)) return;
    myco_resp_array(call->out, call->argc - 2);
    for (uint32_t i = 2; i < call->argc && redis_charge(call->run, GEO_REPLY_WORK_UNITS); i++) {
        struct geo_point point;
        if (geo_find_member(sorted_set, call->arguments[i], &point))
            (is_hash ? reply_geohash : geo_reply_point)(call, point);
        else
            (is_hash ? myco_resp_null : myco_resp_null_array)(call->out, call->run->resp_version);
    }
}

void redis_do_geodist(struct redis_call *call)
{
    const struct myco_container *sorted;
    struct geo_point a, b;
    double unit_m = 1;
    if (call->argc > 5) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    if (call->argc == 5 && !geo_read_unit(call, 4, &unit_m)) return;
    if (!redis_lookup_container(call, call->arguments[1], MYCO_TYPE_SORTED, &sorted)) return;
    if (geo_find_member(sorted, call->arguments[2], &a) &&
        geo_find_member(sorted, call->arguments[3], &b))
        geo_reply_distance(call, geo_distance_m(a, b) / unit_m);
    else
        myco_resp_null(call->out, call->run->resp_version);
}
