/* A failed allocation in libraft must abort the process, because libraft's error paths corrupt
 * memory. Each allocation of a starting cluster fails in turn, in a child process. */
#include <raft.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "log_cluster.h"
#include "tap.h"

static long countdown;

static void *failing_malloc(void *data, size_t size)
{
    (void)data;
    return --countdown == 0 ? NULL : malloc(size);
}

static void *failing_calloc(void *data, size_t count, size_t size)
{
    (void)data;
    return --countdown == 0 ? NULL : calloc(count, size);
}

static void *failing_realloc(void *data, void *memory, size_t size)
{
    (void)data;
    return --countdown == 0 ? NULL : realloc(memory, size);
}

/* Runs before the library's constructor, which wraps this heap. */
__attribute__((constructor(101))) static void install_failing_heap(void)
{
    static struct raft_heap heap;
    heap = *raft_heap_get();
    heap.malloc = failing_malloc;
    heap.calloc = failing_calloc;
    heap.realloc = failing_realloc;
    raft_heap_set(&heap);
}

static int run_cluster(long failing_allocation)
{
    struct world world;
    countdown = failing_allocation;
    world_init(&world, 1, 1);
    world_bootstrap(&world, 1);
    bool has_committed = world_commit(&world, 1);
    world_free(&world);
    return has_committed && countdown > 0 ? 0 : 1;
}

int main(void)
{
    int status, nth = 0;
    setrlimit(RLIMIT_CORE, &(struct rlimit){0});
    do {
        nth++;
        if (fork() == 0) _exit(run_cluster(nth));
        if (wait(&status) < 0) bail_out("cannot run a child");
    } while (WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
    ok(status == 0 && nth > 10, "all %d failed allocations abort", nth - 1);
    return plan_done();
}
