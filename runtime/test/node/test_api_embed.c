/* Catches: allocations that bypass the host's allocator or are never freed, and calls on a node in
 * a forked process that hang or succeed. */
#ifndef _WIN32
#include <sys/wait.h>
#include <unistd.h>
#endif

#include "api_kit.h"
#include "emulator.h"

static struct myco_err err;

/* ── The host's allocator ── */

#define MARK 0x6d79636f

struct header {
    size_t size;
    void *start;
    unsigned alignment, mark;
};

static long given, held; /* atomic */

static struct header *header_of(void *memory)
{
    struct header *header = (struct header *)memory - 1;
    if (header->mark != MARK) bail_out("%p did not come from this allocator", memory);
    return header;
}

static void *allocate(size_t alignment, size_t size, void *data)
{
    if (alignment < 2 * sizeof(void *) || data != &given) return NULL;
    char *start = malloc(sizeof(struct header) + alignment + size);
    if (!start) return NULL;
    char *memory = start + sizeof(struct header);
    memory += -(uintptr_t)memory % alignment;
    ((struct header *)memory)[-1] = (struct header){size, start, (unsigned)alignment, MARK};
    __atomic_add_fetch(&given, 1, __ATOMIC_RELAXED);
    __atomic_add_fetch(&held, 1, __ATOMIC_RELAXED);
    return memory;
}

static void release(void *memory, void *data)
{
    struct header *header = header_of(memory);
    (void)data;
    header->mark = 0;
    __atomic_sub_fetch(&held, 1, __ATOMIC_RELAXED);
    free(header->start);
}

static void *resize(void *memory, size_t size, void *data)
{
    struct header *header = header_of(memory);
    void *fresh = allocate(header->alignment, size, data);
    if (!fresh) return NULL;
    memcpy(fresh, memory, header->size < size ? header->size : size);
    release(memory, data);
    return fresh;
}

/* Runs on its own thread, because a thread's read state is freed when the thread ends. */
static void *use_node(void *data)
{
    struct myco_septum *septum;
    struct myco_value value;
    struct myco *node = kit_single("hosts");
    (void)data;
    ok(myco_septum(node, "s", "kind=durable hyphae=2", &septum, &err) == 0 &&
            myco_put(septum, myco_str("k"), myco_str("v"), NULL, NULL, &err) == 0 &&
            myco_get(septum, myco_str("k"), &value, &err) == 0,
        "a node serves calls with the host's allocator");
    myco_value_release(&value);
    myco_close(node);
    return NULL;
}

static void test_allocator(void)
{
    struct myco_allocator allocator = {allocate, resize, NULL, &given};
    myco_thread thread;
    ok(myco_set_allocator(&allocator) == MYCO_EINVAL,
        "an allocator without a release function is rejected");
    allocator.release = release;
    ok(myco_set_allocator(&allocator) == 0, "an allocator is accepted before the first node opens");
    thread = kit_thread(use_node, NULL);
    myco_thread_join(thread);
    ok(given > 1000, "the node used the host's allocator %ld times", given);
    ok(held == 0, "the node freed all its allocations");
    if (held) note("%ld are missing", held);
    ok(myco_set_allocator(&allocator) == MYCO_EBUSY,
        "the allocator cannot be replaced after its first use");
}

/* ── A forked process ── */

#ifndef _WIN32

static void nobody(const struct myco_msg *msg, void *data)
{
    (void)msg, (void)data;
}

static int failures;

static void want(const char *what, int rc, int wanted)
{
    if (rc == wanted) return;
    fprintf(
        stderr, "# in the child %s: %s, not %s\n", what, myco_errname(rc), myco_errname(wanted));
    failures++;
}

static void try_all(struct myco *node, struct myco_septum *septum)
{
    struct myco_value value;
    struct myco_sub *sub;
    struct myco_lock *lock;
    struct myco_slice key = myco_str("k");
    want("put", myco_put(septum, key, key, NULL, NULL, &err), MYCO_EFORKED);
    if (!strstr(err.message, "node parent runs in the process that opened it")) failures++;
    want("get", myco_get(septum, key, &value, &err), MYCO_EFORKED);
    want("get_now", myco_try_get(septum, key, &value), MYCO_EFORKED);
    want("publish", myco_publish(node, "a", key, NULL, &err), MYCO_EFORKED);
    want("publish_async", myco_publish_async(node, "a", key, NULL, NULL, NULL), MYCO_EFORKED);
    want("subscribe", myco_subscribe(node, "a", NULL, nobody, NULL, &sub, &err), MYCO_EFORKED);
    want("lock", myco_lock(node, "l", NULL, NULL, NULL, &lock, &err), MYCO_EFORKED);
    want("inspect", myco_inspect(node, "members", &value, &err), MYCO_EFORKED);
    want("wait_ready", myco_wait_ready(node, 0, &err), MYCO_EFORKED);
    if (myco_ready(node)) failures++;
    myco_close(node);
}

static void be_child(struct myco *node, struct myco_septum *septum)
{
    struct myco_options options;
    char path[160];
    alarm(KIT_WAIT_MS / 1000);
    try_all(node, septum);
    if (is_emulated()) _exit(failures);
    kit_options(&options, "child", path);
    want("open", myco_open(&node, &options, &err), 0);
    want("wait_ready of its own", myco_wait_ready(node, KIT_WAIT_MS, &err), 0);
    want("septum of its own", myco_septum(node, "s", "kind=cache", &septum, &err), 0);
    want("put of its own", myco_put(septum, myco_str("k"), myco_str("v"), NULL, NULL, &err), 0);
    myco_close(node);
    _exit(failures);
}

static void test_fork(void)
{
    struct myco_value value;
    int status = -1;
    struct myco *node = kit_single("parent");
    struct myco_septum *septum = kit_septum(node, "s", "kind=durable hyphae=1");
    myco_put(septum, myco_str("k"), myco_str("v"), NULL, NULL, &err);
    myco_get(septum, myco_str("k"), &value, &err); /* Enables direct reads on this thread. */
    myco_value_release(&value);
    fflush(stdout);
    struct kit_hold hold; /* AddressSanitizer's locks are not fork-safe, so block the loop. */
    kit_hold(septum, &hold);
    pid_t child = fork();
    if (child == 0) be_child(node, septum);
    kit_go_on(&hold);
    waitpid(child, &status, 0);
    ok(WIFEXITED(status) && WEXITSTATUS(status) == 0,
        "in a forked child, calls on the parent's node fail with EFORKED, and a new node opens");
    if (status) note("it ended with %d", status);
    if (is_emulated()) skip("a node in the child: " EMULATOR_FORK_LIMIT);
    ok(myco_put(septum, myco_str("k"), myco_str("w"), NULL, NULL, &err) == 0,
        "the parent's node still accepts writes after the fork");
    myco_close(node);
}

/* A child process that the host forks without exec() outlives the node. It must not retain the
 * node's ports or directory lock. */
static void test_helper(void)
{
    struct myco_options options;
    char path[160], listen[64], admin[64], byte;
    int ends[2];
    struct myco *node;
    kit_options(&options, "first", path);
    options.admin = "127.0.0.1:0";
    if (pipe(ends) || myco_open(&node, &options, &err)) bail_out("open: %s", err.message);
    myco_wait_ready(node, KIT_WAIT_MS, &err);
    snprintf(listen, sizeof listen, "%s", myco_listen_address(node));
    snprintf(admin, sizeof admin, "%s", myco_admin_address(node));
    fflush(stdout);
    pid_t helper = fork();
    if (helper == 0) {
        close(ends[1]);
        _exit(read(ends[0], &byte, 1) != 0); /* Blocks until the test ends. */
    }
    myco_close(node);
    options.listen = listen;
    options.admin = admin;
    int rc = myco_open(&node, &options, &err);
    ok(rc == 0, "a node reopens while a forked child of its host is running: %s",
        rc ? err.message : "same folder, same ports");
    if (rc == 0) myco_close(node);
    close(ends[1]);
    waitpid(helper, &rc, 0);
    is_int(rc, 0, "the forked child's own descriptors stay open");
    close(ends[0]);
}

#endif

int main(void)
{
    test_allocator();
#ifdef _WIN32
    skip("Windows has no fork()");
#else
    test_fork();
    test_helper();
#endif
    return plan_done();
}
