/* A line of jobs, and threads that take them:
 *
 *     ask ──→ waiting ──→ a thread: work ──→ answered ──→ the loop: done
 *
 * A thread is begun when a job comes and all others are busy, and stays until the crew closes.
 * Threads are woken after the lock is released. Otherwise they would block on it immediately. */
#include "env/thread_pool.h"

#include <signal.h>

#include "base/assert.h"

/* The caller holds the lock, which is released temporarily. */
static void answer(struct myco_crew *crew, struct myco_crew_job *job)
{
    myco_list_append(&crew->answered, &job->link);
    pthread_mutex_unlock(&crew->lock);
    uv_async_send(&crew->answers);
    pthread_mutex_lock(&crew->lock);
}

static struct myco_crew_job *next(struct myco_list *line)
{
    struct myco_list *item = myco_list_pop(line);
    return item ? MYCO_CONTAINER(item, struct myco_crew_job, link) : NULL;
}

static void *run_thread(void *data)
{
    struct myco_crew *crew = data;
    struct myco_crew_job *job;
    pthread_mutex_lock(&crew->lock);
    while ((job = next(&crew->waiting)) || !crew->stopping) {
        if (!job) {
            crew->idle_count++;
            pthread_cond_wait(&crew->asked, &crew->lock);
            crew->idle_count--;
            continue;
        }
        crew->waiting_count--;
        pthread_mutex_unlock(&crew->lock);
        job->work(job);
        pthread_mutex_lock(&crew->lock);
        crew->idle_count++; /* The next job may arrive meanwhile, and needs no further thread. */
        answer(crew, job);
        crew->idle_count--;
    }
    pthread_mutex_unlock(&crew->lock);
    return NULL;
}

static void begin_thread(struct myco_crew *crew)
{
    sigset_t all, before;
    sigfillset(&all); /* signals are for the host's threads */
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pthread_t *thread = &crew->threads[crew->thread_count];
    if (pthread_create(thread, NULL, run_thread, crew) == 0) crew->thread_count++;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}

/* ── On the loop ── */

static void on_answers(uv_async_t *answers)
{
    struct myco_crew *crew = answers->data;
    for (size_t most = crew->under_way; most > 0; most--) { /* new ones have their own turn */
        pthread_mutex_lock(&crew->lock);
        struct myco_crew_job *job = next(&crew->answered);
        pthread_mutex_unlock(&crew->lock);
        if (!job) return;
        if (--crew->under_way == 0) uv_unref((uv_handle_t *)&crew->answers);
        job->done(job);
    }
}

void myco_crew_open(struct myco_crew *crew, uv_loop_t *loop)
{
    *crew = (struct myco_crew){0};
    myco_list_init(&crew->waiting);
    myco_list_init(&crew->answered);
    pthread_mutex_init(&crew->lock, NULL);
    pthread_cond_init(&crew->asked, NULL);
    int rc = uv_async_init(loop, &crew->answers, on_answers);
    MYCO_ASSERT(rc == 0);
    crew->answers.data = crew;
    uv_unref((uv_handle_t *)&crew->answers); /* only what is under way keeps the loop */
}

void myco_crew_ask(struct myco_crew *crew, struct myco_crew_job *job)
{
    MYCO_ASSERT(!crew->stopping);
    if (crew->under_way++ == 0) uv_ref((uv_handle_t *)&crew->answers);
    pthread_mutex_lock(&crew->lock);
    myco_list_append(&crew->waiting, &job->link);
    crew->waiting_count++;
    if (crew->waiting_count > crew->idle_count && crew->thread_count < MYCO_CREW_MAX)
        begin_thread(crew);
    bool alone = crew->thread_count == 0; /* the system gives no thread */
    pthread_mutex_unlock(&crew->lock);
    pthread_cond_signal(&crew->asked);
    if (alone && myco_crew_take_back(crew, job)) job->work(job);
}

bool myco_crew_take_back(struct myco_crew *crew, struct myco_crew_job *job)
{
    bool waits = false;
    pthread_mutex_lock(&crew->lock);
    MYCO_LIST_EACH (item, &crew->waiting) waits = waits || item == &job->link;
    if (waits) {
        myco_list_remove(&job->link);
        crew->waiting_count--;
        answer(crew, job);
    }
    pthread_mutex_unlock(&crew->lock);
    return waits;
}

static void on_closed(uv_handle_t *handle)
{
    struct myco_crew *crew = handle->data;
    pthread_mutex_destroy(&crew->lock);
    pthread_cond_destroy(&crew->asked);
    crew->closed(crew->closed_data);
}

void myco_crew_close(struct myco_crew *crew, void (*closed)(void *data), void *data)
{
    MYCO_ASSERT(crew->under_way == 0);
    crew->closed = closed;
    crew->closed_data = data;
    pthread_mutex_lock(&crew->lock);
    crew->stopping = true;
    pthread_cond_broadcast(&crew->asked);
    pthread_mutex_unlock(&crew->lock);
    for (unsigned i = 0; i < crew->thread_count; i++) pthread_join(crew->threads[i], NULL);
    uv_close((uv_handle_t *)&crew->answers, on_closed);
}
