/* Probes members concurrently over TCP. Only a refused connection proves that one is stopped. */
#include "cli/recover_probe.h"

#include "base/mem.h"
#include "platform/process.h"

#define CONCURRENT_PROBES 256 /* A process may be limited to 1,024 descriptors. */

/* Allows for one SYN retransmission, after a second. Windows retries for two seconds even after a
 * refusal. */
#define PROBE_TIMEOUT_MS (myco_os_is_windows ? 3000 : 1500)

struct probe_batch {
    uv_timer_t timeout;
    size_t count, open_count; /* `open_count` includes the timer. */
    struct {
        uv_tcp_t tcp;
        uv_connect_t request;
    } attempts[CONCURRENT_PROBES];
};

const char *recover_probe_result_name(enum recover_probe_result result)
{
    static const char *const names[] = {"silent", "refused", "answers"};
    return names[result];
}

static void on_closed(uv_handle_t *handle)
{
    struct probe_batch *batch = handle->data;
    if (--batch->open_count == 1 && !uv_is_closing((uv_handle_t *)&batch->timeout))
        uv_close((uv_handle_t *)&batch->timeout, on_closed);
}

static void close_attempt(uv_tcp_t *tcp)
{
    if (!uv_is_closing((uv_handle_t *)tcp)) uv_close((uv_handle_t *)tcp, on_closed);
}

static void finish_probe(struct recover_probe *probe, uv_tcp_t *tcp, int status)
{
    if (status == 0) probe->result = PROBE_CONNECTED;
    if (status == UV_ECONNREFUSED) probe->result = PROBE_REFUSED;
    close_attempt(tcp);
}

static void on_connect(uv_connect_t *request, int status)
{
    finish_probe(request->data, (uv_tcp_t *)request->handle, status);
}

static void on_timeout(uv_timer_t *timer)
{
    struct probe_batch *batch = timer->data;
    for (size_t i = 0; i < batch->count; i++) close_attempt(&batch->attempts[i].tcp);
}

static void probe_concurrently(uv_loop_t *loop, struct recover_probe *probes, size_t count)
{
    struct probe_batch *batch = myco_alloc(sizeof *batch);
    batch->count = count;
    batch->open_count = count + 1;
    uv_update_time(loop);
    uv_timer_init(loop, &batch->timeout);
    batch->timeout.data = batch;
    uv_timer_start(&batch->timeout, on_timeout, PROBE_TIMEOUT_MS, 0);
    for (size_t i = 0; i < count; i++) {
        struct sockaddr_storage address = {0};
        uv_tcp_t *tcp = &batch->attempts[i].tcp;
        uv_connect_t *request = &batch->attempts[i].request;
        myco_addr_to_sockaddr(&probes[i].member->addr, &address);
        probes[i].result = PROBE_TIMED_OUT;
        uv_tcp_init(loop, tcp);
        tcp->data = batch;
        request->data = &probes[i];
        int rc = uv_tcp_connect(request, tcp, (struct sockaddr *)&address, on_connect);
        if (rc) finish_probe(&probes[i], tcp, rc);
    }
    while (batch->open_count > 0) uv_run(loop, UV_RUN_ONCE);
    myco_free(batch);
}

void recover_probe_members(uv_loop_t *loop, struct recover_probe *probes, size_t count)
{
    for (size_t first = 0; first < count; first += CONCURRENT_PROBES)
        probe_concurrently(loop, probes + first,
            count - first < CONCURRENT_PROBES ? count - first : CONCURRENT_PROBES);
}
