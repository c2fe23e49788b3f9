/* Exports the public macros and inline functions as symbols, for foreign function interfaces. */
#include "mycorrizal_redis.h"
#include "mycorrizal_relay.h"
#include "mycorrizal_testing.h"

/* Copies the defaults into a caller's struct, which may be smaller or larger than ours. A struct
 * too small for its own `size` member stays zeroed, so the call that receives it rejects it. */
static void init_options(void *options, size_t size, const void *defaults, size_t defaults_size)
{
    memset(options, 0, size);
    if (size < sizeof size) return;
    memcpy(options, defaults, size < defaults_size ? size : defaults_size);
    memcpy(options, &size, sizeof size);
}

void myco_sized_init(void *options, size_t size)
{
    init_options(options, size, &size, sizeof size);
}

#define DEFINE_INIT(type, macro)                                                                   \
    void type##_init(struct type *options, size_t size)                                            \
    {                                                                                              \
        static const struct type defaults = macro;                                                 \
        init_options(options, size, &defaults, sizeof defaults);                                   \
    }

DEFINE_INIT(myco_options, MYCO_OPTIONS_INIT)
DEFINE_INIT(myco_access_change, MYCO_ACCESS_CHANGE_INIT)
DEFINE_INIT(myco_loader_options, MYCO_LOADER_OPTIONS_INIT)
DEFINE_INIT(myco_write_behind_options, MYCO_WRITE_BEHIND_OPTIONS_INIT)
DEFINE_INIT(myco_read_options, MYCO_READ_OPTIONS_INIT)
DEFINE_INIT(myco_change_options, MYCO_CHANGE_OPTIONS_INIT)
DEFINE_INIT(myco_policy_options, MYCO_POLICY_OPTIONS_INIT)
DEFINE_INIT(myco_campaign_options, MYCO_CAMPAIGN_OPTIONS_INIT)
DEFINE_INIT(myco_subscribe_options, MYCO_SUBSCRIBE_OPTIONS_INIT)
DEFINE_INIT(myco_publish_options, MYCO_PUBLISH_OPTIONS_INIT)
DEFINE_INIT(myco_gather_options, MYCO_GATHER_OPTIONS_INIT)
DEFINE_INIT(myco_schedule, MYCO_SCHEDULE_INIT)
DEFINE_INIT(myco_locking_options, MYCO_LOCKING_OPTIONS_INIT)
DEFINE_INIT(myco_service_options, MYCO_SERVICE_OPTIONS_INIT)
DEFINE_INIT(myco_scan_options, MYCO_SCAN_OPTIONS_INIT)
DEFINE_INIT(myco_stream_publish_options, MYCO_STREAM_PUBLISH_OPTIONS_INIT)
DEFINE_INIT(myco_stream_query, MYCO_STREAM_QUERY_INIT)
DEFINE_INIT(myco_consume_options, MYCO_CONSUME_OPTIONS_INIT)

struct myco_slice myco_slice_from_bytes(const void *data, size_t size)
{
    return myco_bytes(data, size);
}

struct myco_slice myco_slice_from_str(const char *text)
{
    return myco_str(text);
}

unsigned myco_redis_database(unsigned number)
{
    return MYCO_REDIS_DATABASE(number);
}

static const struct {
    const char *name;
    int64_t value;
} constants[] = {
#define ERROR_CODE(name, number, text) {"MYCO_" #name, -(number)},
    MYCO_ERRORS(ERROR_CODE)
#define CONSTANT(name) {#name, (int64_t)(name)},
#include "public_constants.inc" /* node/layer.cmake generates this list from the headers. */
};

bool myco_constant(const char *name, int64_t *value)
{
    for (size_t i = 0; name && i < sizeof constants / sizeof *constants; i++) {
        if (strcmp(constants[i].name, name) != 0) continue;
        *value = constants[i].value;
        return true;
    }
    return false;
}
