/* Runs the HTTP client (client.h) on a libuv event loop. */
#include "curl/uv_client.h"

#include "base/assert.h"
#include "base/err.h"
#include "base/list.h"
#include "base/mem.h"
#include "curl/client.h"
#include "platform/file.h"
#include "platform/uv_errno.h"

#define CONNECTIONS_MAX 16

struct uv_client {
    struct myco_http base;
    struct myco_curl *curl;
    uv_poll_t poll;
    uv_timer_t timer;
    unsigned open_handles;
    char *ca_file;
    void (*on_closed)(void *data);
    void *closed_data;
};

static void drive_curl_transfers(struct uv_client *client);

static void on_timer(uv_timer_t *timer)
{
    drive_curl_transfers(timer->data);
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    (void)status, (void)events;
    drive_curl_transfers(poll->data);
}

/* Runs the client and schedules its next step. An idle client does not keep the loop running. */
static void drive_curl_transfers(struct uv_client *client)
{
    int delay_ms = myco_curl_step(client->curl);
    if (delay_ms < 0) {
        uv_timer_stop(&client->timer);
        uv_poll_stop(&client->poll);
        return;
    }
    uv_timer_start(&client->timer, on_timer, (uint64_t)delay_ms, 0);
    if (!uv_is_active((uv_handle_t *)&client->poll))
        uv_poll_start(&client->poll, UV_READABLE, on_readable);
}

static void *send_request(
    struct myco_http *http, const struct myco_http_request *request, myco_http_cb cb, void *data)
{
    struct uv_client *client = MYCO_CONTAINER(http, struct uv_client, base);
    struct myco_http_request request_with_ca = *request;
    request_with_ca.ca_file = client->ca_file;
    struct myco_curl_transfer *transfer = myco_curl_send(client->curl, &request_with_ca, cb, data);
    MYCO_ASSERT(transfer != NULL);
    uv_timer_start(&client->timer, on_timer, 0, 0);
    return transfer;
}

static void cancel_request(struct myco_http *http, void *transfer)
{
    myco_curl_cancel(transfer);
    uv_timer_start(&MYCO_CONTAINER(http, struct uv_client, base)->timer, on_timer, 0, 0);
}

int myco_curl_open(uv_loop_t *loop, const char *ca, struct myco_http **http, struct myco_err *err)
{
    static const struct myco_http_ops ops = {.send = send_request, .cancel = cancel_request};
    int rc = ca != NULL ? myco_os_check_access(ca, MYCO_OS_READ) : 0;
    if (rc) return myco_err_sys(err, -rc, "cannot read the CA certificate file %s", ca);
    struct uv_client *client = myco_alloc(sizeof *client);
    rc = myco_curl_new(CONNECTIONS_MAX, &client->curl, err);
    if (rc == 0 && (rc = uv_poll_init_socket(loop, &client->poll, myco_curl_poll_fd(client->curl))))
        rc = myco_err_sys(err, myco_os_errno_from_uv(rc), "cannot create an HTTP client");
    if (rc) {
        myco_curl_free(client->curl);
        myco_free(client);
        return rc;
    }
    uv_timer_init(loop, &client->timer);
    client->poll.data = client->timer.data = client;
    client->open_handles = 2;
    client->ca_file = ca != NULL ? myco_strdup(ca) : NULL;
    client->base.ops = &ops;
    *http = &client->base;
    return 0;
}

static void on_handle_closed(uv_handle_t *handle)
{
    struct uv_client *client = handle->data;
    if (--client->open_handles > 0) return;
    if (client->on_closed != NULL) client->on_closed(client->closed_data);
    myco_free(client->ca_file);
    myco_free(client);
}

void myco_curl_close(struct myco_http *http, void (*on_closed)(void *data), void *data)
{
    struct uv_client *client = MYCO_CONTAINER(http, struct uv_client, base);
    client->on_closed = on_closed;
    client->closed_data = data;
    uv_close((uv_handle_t *)&client->poll, on_handle_closed);
    uv_close((uv_handle_t *)&client->timer, on_handle_closed);
    myco_curl_free(client->curl);
}
