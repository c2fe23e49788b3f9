/* Publishes JetStream's advisories and metrics. */
#include "nats/advisory_publish.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

#include "base/calendar.h"
#include "base/json.h"
#include "platform/clock.h"

struct myco_buf nats_begin_advisory_json(
    const struct nats_server *server, const char *type, struct myco_slice stream)
{
    struct myco_buf json = {0};
    uint64_t now_ns = myco_os_wall_ns();
    struct tm utc;
    char date_time_text[32];
    strftime(date_time_text, sizeof date_time_text, "%Y-%m-%dT%H:%M:%S",
        myco_utc_fields((int64_t)(now_ns / 1000000000), &utc));
    myco_buf_printf(&json,
        "{\"type\":\"io.nats.jetstream.%s\",\"id\":\"%" PRIx64 "%" PRIx64
        "\",\"timestamp\":\"%s.%09uZ\",\"stream\":",
        type, server->instance_id, uv_hrtime(), date_time_text, (unsigned)(now_ns % 1000000000));
    myco_buf_json(&json, stream.data, stream.size);
    return json;
}

static void on_published(const struct myco_result *result, void *data)
{
    struct nats_server *server = data;
    if (result->status) server->stats.dropped++;
    listener_unref(server->listener);
}

void nats_event_publish(
    struct nats_server *server, const char *kind, const char *address, struct myco_buf *json)
{
    char subject[MYCO_LONG_SUBJECT_SIZE_MAX + 1];
    snprintf(subject, sizeof subject, "$JS.EVENT.%s.%s", kind, address);
    myco_buf_u8(json, '}');
    listener_ref(server->listener);
    int rc = json->failed ? MYCO_ENOMEM
                          : server->options.calls->publish_async(server->options.node, subject,
                                myco_buf_as_slice(json), NULL, on_published, server);
    if (rc) on_published(&(struct myco_result){.status = rc}, server);
    myco_buf_free(json);
}
