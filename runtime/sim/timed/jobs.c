/* Those who push jobs, and those who work on them, one on each node: some take too long, some fail,
 * some die with their node. Every job that was acknowledged is done; once it is said to be done,
 * nobody gets it again; and a later attempt has a higher fence. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "sim/timed/timed.h"

#define PUSH_MS    1000
#define POLL_MS    200
#define TIMEOUT_MS 2000 /* of an attempt */
#define WORK_MS    1000 /* longer ones are too late */

struct job {
    struct sim_timed_jobs *jobs;
    unsigned number;
    bool pushed, done, perhaps; /* perhaps done: nobody knows */
    uint64_t fence;
};

struct sim_timed_jobs {
    struct sim_world *world;
    struct job **all; /* by number */
    unsigned count, capacity, done, attempts, late;
    struct myco_list works;
    bool stopped;
};

/* A worker's step: of the life in which it began. */
struct work {
    struct myco_list link; /* the world may end before its time comes */
    struct sim_timed_jobs *jobs;
    unsigned host, life;
    struct job *job;
    uint64_t fence;
};

static struct sim_node *node_of(const struct work *work)
{
    struct sim_node *node = &work->jobs->world->nodes[work->host];
    return node->core && node->starts == work->life ? node : NULL;
}

static void over(struct work *work)
{
    myco_list_remove(&work->link);
    myco_free(work);
}

/* ── working ── */

static void ended(const struct myco_result *result, void *data)
{
    struct work *work = data;
    struct job *job = work->job;
    if (result->status == 0) {
        if (job->done) sim_violated(work->jobs->world, "job %u was done twice", job->number);
        job->done = true;
        work->jobs->done++;
    } else if (result->status == MYCO_EFENCED || result->status == MYCO_ENOTFOUND) {
        work->jobs->late++;
    } else {
        job->perhaps = true;
    }
    over(work);
}

static void end(void *data)
{
    struct work *work = data;
    struct sim_node *node = node_of(work);
    char id[16];
    if (!node || work->jobs->world->closing) {
        over(work);
        return;
    }
    snprintf(id, sizeof id, "%u", work->job->number);
    struct myco_schedule later = {.size = sizeof later,
        .verb = MYCO_SCHEDULE_DONE,
        .queue = "work",
        .id = id,
        .fence = work->fence,
        .timeout_ms = 5000};
    myco_core_later(node->core, &later, ended, work);
}

static void taken(const struct myco_result *result, void *data)
{
    struct work *work = data;
    struct sim_timed_jobs *jobs = work->jobs;
    struct myco_job job;
    char id[16] = "";
    unsigned number = 0;
    if (result->status || !myco_job_decode(result->value, &job)) {
        over(work);
        return;
    }
    memcpy(id, job.id.data, job.id.size < sizeof id ? job.id.size : sizeof id - 1);
    sscanf(id, "%u", &number);
    work->job = jobs->all[number];
    work->fence = job.fence;
    jobs->attempts++;
    if (work->job->done)
        sim_violated(jobs->world, "n%u got job %u, which was done", work->host + 1, number);
    if (job.fence <= work->job->fence)
        sim_violated(jobs->world, "job %u has the fence %llx after %llx", number,
            (unsigned long long)job.fence, (unsigned long long)work->job->fence);
    work->job->fence = job.fence;
    struct myco_sim_random *random = myco_sim_random(jobs->world->sim);
    bool slow = myco_sim_random_below(random, 10) == 0;
    uint64_t ms = myco_sim_random_below(random, slow ? 3 * TIMEOUT_MS : WORK_MS);
    myco_sim_at(jobs->world->sim, ms * MYCO_SIM_MS, end, work);
}

static void poll(void *data)
{
    struct sim_timed_jobs *jobs = data;
    struct sim_world *world = jobs->world;
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct sim_node *node = &world->nodes[i];
        if (!node->core || !myco_core_ready(node->core)) continue;
        struct work *work = myco_alloc(sizeof *work);
        *work = (struct work){.jobs = jobs, .host = i, .life = node->starts};
        myco_list_append(&jobs->works, &work->link);
        struct myco_schedule later = {
            .size = sizeof later, .verb = MYCO_SCHEDULE_TAKE, .queue = "work", .timeout_ms = 5000};
        myco_core_later(node->core, &later, taken, work);
    }
    myco_sim_at(world->sim, POLL_MS * MYCO_SIM_MS, poll, jobs);
}

/* ── pushing ── */

static void pushed(const struct myco_result *result, void *data)
{
    struct job *job = data;
    job->pushed = result->status == 0;
}

static void push(void *data)
{
    struct sim_timed_jobs *jobs = data;
    struct sim_world *world = jobs->world;
    struct sim_node *node =
        &world->nodes[myco_sim_random_below(myco_sim_random(world->sim), world->options.nodes)];
    if (jobs->stopped) return;
    myco_sim_at(world->sim, PUSH_MS * MYCO_SIM_MS, push, jobs);
    if (!node->core || !myco_core_ready(node->core)) return;
    if (jobs->count == jobs->capacity) {
        jobs->capacity = jobs->capacity ? 2 * jobs->capacity : 64;
        jobs->all = myco_realloc(jobs->all, jobs->capacity * sizeof *jobs->all);
    }
    struct job *job = jobs->all[jobs->count] = myco_alloc(sizeof *job);
    *job = (struct job){.jobs = jobs, .number = jobs->count++};
    char id[16];
    snprintf(id, sizeof id, "%u", job->number);
    struct myco_schedule later = {.size = sizeof later,
        .verb = MYCO_SCHEDULE_PUSH,
        .queue = "work",
        .id = id,
        .retries = 1000,
        .job_timeout_ms = TIMEOUT_MS,
        .backoff_ms = 1,
        .timeout_ms = 10000};
    myco_core_later(node->core, &later, pushed, job);
}

/* ── all ── */

struct sim_timed_jobs *sim_timed_jobs_new(struct sim_world *world)
{
    struct sim_timed_jobs *jobs = myco_alloc(sizeof *jobs);
    jobs->world = world;
    myco_list_init(&jobs->works);
    return jobs;
}

void sim_timed_jobs_free(struct sim_timed_jobs *jobs)
{
    struct myco_list *link;
    while ((link = myco_list_pop(&jobs->works))) myco_free(MYCO_CONTAINER(link, struct work, link));
    for (unsigned i = 0; i < jobs->count; i++) myco_free(jobs->all[i]);
    myco_free(jobs->all);
    myco_free(jobs);
}

void sim_timed_jobs_start(struct sim_timed_jobs *jobs)
{
    myco_sim_at(jobs->world->sim, 0, push, jobs);
    myco_sim_at(jobs->world->sim, 0, poll, jobs);
}

void sim_timed_jobs_stop(struct sim_timed_jobs *jobs)
{
    jobs->stopped = true;
}

bool sim_timed_jobs_over(void *data)
{
    struct sim_world *world = data;
    const struct sim_timed_jobs *jobs = sim_timed_jobs_of(world);
    for (unsigned i = 0; i < jobs->count; i++)
        if (jobs->all[i]->pushed && !jobs->all[i]->done && !jobs->all[i]->perhaps)
            return world->violation[0];
    return true;
}

void sim_timed_jobs_report(const struct sim_timed_jobs *jobs, FILE *file)
{
    fprintf(file, "  %u jobs: %u done in %u attempts, %u of them too late\n", jobs->count,
        jobs->done, jobs->attempts, jobs->late);
}
