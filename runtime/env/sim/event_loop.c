/* The simulator's lifecycle, its event queue, and the virtual time that the queue advances. */
#include "base/internal_limits.h"
#include "env/sim/private.h"

static bool is_earlier(const struct sim_heap_entry *a, const struct sim_heap_entry *b)
{
    return a->at_ns != b->at_ns ? a->at_ns < b->at_ns : a->sequence < b->sequence;
}

static void sift_up(struct sim_heap_entry *heap, size_t index)
{
    struct sim_heap_entry entry = heap[index];
    while (index > 0 && is_earlier(&entry, &heap[(index - 1) / 2])) {
        heap[index] = heap[(index - 1) / 2];
        index = (index - 1) / 2;
    }
    heap[index] = entry;
}

static void sift_down(struct sim_heap_entry *heap, size_t count, size_t index)
{
    struct sim_heap_entry entry = heap[index];
    for (size_t child; (child = 2 * index + 1) < count; index = child) {
        if (child + 1 < count && is_earlier(&heap[child + 1], &heap[child])) child++;
        if (!is_earlier(&heap[child], &entry)) break;
        heap[index] = heap[child];
    }
    heap[index] = entry;
}

static struct sim_event *heap_pop(struct myco_sim *sim)
{
    struct sim_event *event = sim->heap[0].event;
    sim->heap[0] = sim->heap[--sim->heap_count];
    if (sim->heap_count > 0) sift_down(sim->heap, sim->heap_count, 0);
    return event;
}

void myco__sim_event_push(struct sim_event *event)
{
    struct myco_sim *sim = event->sim;
    if (sim->heap_count == sim->heap_capacity) {
        sim->heap_capacity = sim->heap_capacity > 0 ? 2 * sim->heap_capacity : 1024;
        sim->heap = myco_realloc(sim->heap, sim->heap_capacity * sizeof(*sim->heap));
    }
    event->sequence = ++sim->sequence;
    sim->heap[sim->heap_count] = (struct sim_heap_entry){event->at_ns, event->sequence, event};
    sift_up(sim->heap, sim->heap_count++);
}

struct sim_event *myco__sim_event_new(struct myco_sim *sim, uint64_t at_ns, sim_event_cb run)
{
    struct myco_list *link = myco_list_pop(&sim->free_events);
    struct sim_event *event = link != NULL ? MYCO_CONTAINER(link, struct sim_event, link)
                                           : myco_alloc(sizeof(struct sim_event));
    memset(event, 0, sizeof(*event));
    myco_list_init(&event->link);
    event->sim = sim;
    event->at_ns = at_ns < sim->now_ns ? sim->now_ns : at_ns;
    event->host = MYCO_SIM_NO_HOST;
    event->run = run;
    return event;
}

struct sim_event *myco__sim_host_event_new(struct sim_host *host, uint64_t at_ns, sim_event_cb run)
{
    struct sim_event *event = myco__sim_event_new(host->sim, at_ns, run);
    event->host = host->index;
    event->boot_count = host->boot_count;
    return event;
}

void myco__sim_event_free(struct sim_event *event)
{
    if (event->free_payload != NULL) event->free_payload(event);
    /* Inserts at the front of the free list, so that it is reused while still in the CPU cache. */
    myco_list_append(event->sim->free_events.next, &event->link);
}

void myco__sim_free_events(struct myco_list *events)
{
    struct myco_list *link;
    while ((link = myco_list_pop(events)) != NULL) {
        myco__sim_event_free(MYCO_CONTAINER(link, struct sim_event, link));
    }
}

/* Runs the event. Defers it if its host is paused, and discards it if its process has crashed. */
static void dispatch_event(struct sim_event *event)
{
    if (event->host != MYCO_SIM_NO_HOST) {
        struct sim_host *host = event->sim->hosts[event->host];
        if (!host->is_running ||
            (event->boot_count != 0 && event->boot_count != host->boot_count)) {
            myco__sim_event_free(event);
            return;
        }
        if (host->is_paused) {
            myco_list_append(&host->deferred_events, &event->link);
            return;
        }
    }
    event->run(event);
    myco__sim_event_free(event);
}

/* Ends a pause, and runs the deferred events in order until the host pauses again. */
void myco__sim_on_host_resume(struct sim_event *event)
{
    struct sim_host *host = event->sim->hosts[event->arg1];
    if (!host->is_running || event->arg2 != host->boot_count ||
        event->sim->now_ns < host->paused_until_ns)
        return;
    host->is_paused = false;
    myco__sim_trace(event->sim, SIM_TRACE_RESUME, host->index, MYCO_SIM_NO_HOST, 0, 0);
    struct myco_list *link;
    while (!host->is_paused && (link = myco_list_pop(&host->deferred_events)) != NULL) {
        dispatch_event(MYCO_CONTAINER(link, struct sim_event, link));
    }
}

/* Prints the trace and aborts if too many events run without virtual time advancing. */
static void abort_on_livelock(struct myco_sim *sim)
{
    if (sim->events_at_same_time < MYCO_SIM_EVENTS_PER_INSTANT_MAX) return;
    myco_sim_trace_print(sim, stderr);
    MYCO_ASSERT(!"a million events at one instant: something wakes itself forever");
}

bool myco_sim_step(struct myco_sim *sim)
{
    MYCO_ASSERT(sim->current_host == MYCO_SIM_NO_HOST);
    if (sim->heap_count == 0) return false;
    struct sim_event *event = heap_pop(sim);
    sim->events_at_same_time = event->at_ns == sim->now_ns ? sim->events_at_same_time + 1 : 0;
    abort_on_livelock(sim);
    sim->now_ns = event->at_ns;
    sim->events_executed++;
    dispatch_event(event);
    return true;
}

void myco_sim_run_for(struct myco_sim *sim, uint64_t ms)
{
    uint64_t end_ns = sim->now_ns + ms * MYCO_SIM_MS;
    while (sim->heap_count > 0 && sim->heap[0].at_ns <= end_ns) myco_sim_step(sim);
    sim->now_ns = end_ns;
}

bool myco_sim_run_until(struct myco_sim *sim, bool (*done)(void *data), void *data, uint64_t ms_max)
{
    uint64_t end_ns = sim->now_ns + ms_max * MYCO_SIM_MS;
    while (!done(data)) {
        if (sim->heap_count == 0 || sim->heap[0].at_ns > end_ns) {
            sim->now_ns = end_ns;
            return false;
        }
        myco_sim_step(sim);
    }
    return true;
}

struct scheduled_call {
    void (*cb)(void *data);
    void *data;
};

static void on_call_due(struct sim_event *event)
{
    struct scheduled_call *call = event->payload;
    myco__sim_trace(event->sim, SIM_TRACE_CALL, MYCO_SIM_NO_HOST, MYCO_SIM_NO_HOST, 0, 0);
    call->cb(call->data);
}

void myco__sim_free_payload(struct sim_event *event)
{
    myco_free(event->payload);
}

static void push_call(struct sim_event *event, void (*cb)(void *data), void *data)
{
    struct scheduled_call call = {cb, data};
    event->payload = myco_memdup(&call, sizeof(call));
    event->free_payload = myco__sim_free_payload;
    myco__sim_event_push(event);
}

void myco_sim_schedule(struct myco_sim *sim, uint64_t delay_ns, void (*cb)(void *data), void *data)
{
    push_call(myco__sim_event_new(sim, sim->now_ns + delay_ns, on_call_due), cb, data);
}

void myco_sim_post(
    struct myco_sim *sim, unsigned host, uint64_t delay_ns, void (*cb)(void *data), void *data)
{
    uint64_t at_ns = sim->now_ns + delay_ns;
    push_call(myco__sim_host_event_new(myco__sim_host(sim, host), at_ns, on_call_due), cb, data);
}

void myco_sim_options_init(struct myco_sim_options *options, uint64_t seed, unsigned host_count)
{
    *options = (struct myco_sim_options){
        .seed = seed,
        .host_count = host_count,
        .drift_ppm_max = 10000,
        .path = {50000, 300000, 5 * MYCO_SIM_MS, 10000, 0, 0, 8000},
        .disk = {10000, 100000, 100000, 2 * MYCO_SIM_MS, 40 * MYCO_SIM_MS, 5000, 0, 0, 0},
        .shared_disk = {2 * MYCO_SIM_MS, 20 * MYCO_SIM_MS, 0, 0, 300 * MYCO_SIM_MS, 10000, 0, 0, 0},
        .control_lane_size_max = 16 << 20,
        .lane_size_max = MYCO_LIMIT(SEND_QUEUE_BYTES),
        .silence_timeout_ms = 1000,
        .log_level = MYCO_LOG_WARN,
        .trace_capacity = 4096,
    };
}

enum { RANDOM_STREAM_NET = 1, RANDOM_STREAM_TEST, RANDOM_STREAM_SHARED_DISK };

struct myco_sim *myco_sim_new(const struct myco_sim_options *options)
{
    MYCO_ASSERT(options->host_count > 0 && options->host_count <= MYCO_SIM_HOSTS_MAX);
    struct myco_sim *sim = myco_alloc(sizeof(*sim));
    sim->options = *options;
    sim->current_host = MYCO_SIM_NO_HOST;
    myco_list_init(&sim->free_events);
    myco_sim_random_init(&sim->net_random, options->seed, RANDOM_STREAM_NET);
    myco_sim_random_init(&sim->test_random, options->seed, RANDOM_STREAM_TEST);
    sim->trace_hash = myco_hash(&options->seed, sizeof(options->seed));
    sim->trace_lines = myco_alloc((options->trace_capacity + 1) * sizeof(*sim->trace_lines));
    myco__sim_volume_init(
        &sim->shared_volume, &options->shared_disk, options->seed, RANDOM_STREAM_SHARED_DISK);
    sim->host_count = options->host_count;
    sim->hosts = myco_alloc(sim->host_count * sizeof(*sim->hosts));
    for (unsigned i = 0; i < sim->host_count; i++) {
        sim->hosts[i] = myco_alloc(sizeof(struct sim_host));
        myco__sim_host_init(sim->hosts[i], sim, i);
    }
    return sim;
}

void myco_sim_free(struct myco_sim *sim)
{
    if (sim == NULL) return;
    for (unsigned i = 0; i < sim->host_count; i++) {
        if (sim->hosts[i]->is_running) myco_sim_crash_kind(sim, i, MYCO_SIM_KILL);
    }
    while (sim->heap_count > 0) myco__sim_event_free(heap_pop(sim));
    for (unsigned i = 0; i < sim->host_count; i++) {
        myco__sim_host_close(sim->hosts[i]);
        myco_free(sim->hosts[i]);
    }
    myco__sim_net_close(sim);
    myco__sim_volume_close(&sim->shared_volume);
    struct myco_list *link;
    while ((link = myco_list_pop(&sim->free_events)) != NULL) {
        myco_free(MYCO_CONTAINER(link, struct sim_event, link));
    }
    myco_free(sim->nemesis);
    myco_free(sim->heap);
    myco_free(sim->hosts);
    myco_free(sim->trace_lines);
    myco_free(sim);
}

struct sim_host *myco__sim_host(const struct myco_sim *sim, unsigned host)
{
    MYCO_ASSERT(host < sim->host_count);
    return sim->hosts[host];
}

uint64_t myco_sim_now_ns(const struct myco_sim *sim)
{
    return sim->now_ns;
}

uint64_t myco_sim_now_ms(const struct myco_sim *sim)
{
    return sim->now_ns / MYCO_SIM_MS;
}

uint64_t myco_sim_event_count(const struct myco_sim *sim)
{
    return sim->events_executed;
}

struct myco_sim_random *myco_sim_random(struct myco_sim *sim)
{
    return &sim->test_random;
}

unsigned myco_sim_down_host_count(const struct myco_sim *sim)
{
    unsigned down_count = 0;
    for (unsigned i = 0; i < sim->host_count; i++) down_count += !sim->hosts[i]->is_running;
    return down_count;
}
