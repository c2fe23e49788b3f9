/* Tests that fork() waits until no node is inside OpenSSL, whose locks the child could not release.
 * OpenSSL's allocations are slowed down, and show whether a thread was inside it at the fork.
 * Also tests that this wait cannot deadlock with the host's own fork handlers, and that a child
 * which has inherited a lock from another thread does not hang. */
#include <fcntl.h>
#include <openssl/crypto.h>
#include <sys/wait.h>
#include <unistd.h>

#include "api_kit.h"
#include "base/aes_gcm.h"
#include "base/tls_listeners.h"
#include "net/certificate_kit.h"
#include "platform/clock.h"

#define SLOW_INTERVAL 16
#define QUICK_FORK_NS 100000000 /* Blocks stop waiting for a fork that takes longer. */

static unsigned allocation_count, slow_allocation_count; /* Atomic. */
static bool is_slow, is_done;                            /* Atomic. */
static _Thread_local pthread_barrier_t *pause_barrier;   /* Pauses the next allocation. */
static unsigned sleep_divisor = 1;                       /* Atomic. */

void __real_myco_os_sleep_us(unsigned microseconds);
void __wrap_myco_os_sleep_us(unsigned microseconds);

void __wrap_myco_os_sleep_us(unsigned microseconds)
{
    __real_myco_os_sleep_us(microseconds / __atomic_load_n(&sleep_divisor, __ATOMIC_SEQ_CST));
}

static void *allocate(size_t size, const char *file, int line)
{
    (void)file, (void)line;
    if (pause_barrier) {
        pthread_barrier_wait(pause_barrier);
        pthread_barrier_wait(pause_barrier);
        pause_barrier = NULL;
    }
    if (__atomic_load_n(&is_slow, __ATOMIC_SEQ_CST) &&
        __atomic_add_fetch(&allocation_count, 1, __ATOMIC_SEQ_CST) % SLOW_INTERVAL == 0) {
        __atomic_add_fetch(&slow_allocation_count, 1, __ATOMIC_SEQ_CST);
        myco_os_sleep_us(20);
        __atomic_sub_fetch(&slow_allocation_count, 1, __ATOMIC_SEQ_CST);
    }
    return malloc(size);
}

static struct myco *closed_before_fork;

static void close_before_fork(void)
{
    if (closed_before_fork) myco_close(closed_before_fork);
    closed_before_fork = NULL;
}

/* The fork handler runs after the library's, as it does in a host that calls dlopen() later. */
static void install_hooks(void)
{
    if (!CRYPTO_set_mem_functions(allocate, NULL, NULL)) abort();
    if (pthread_atfork(close_before_fork, NULL, NULL)) abort();
}

/* It must precede the library's constructor, which has the first priority that a program may use. */
static void (*constructor)(void)
    __attribute__((section(".init_array.00100"), used)) = install_hooks;

static struct myco *open_member(const char *name, const char *join)
{
    struct myco_options options;
    char data[160], tls[160], directory[32];
    snprintf(directory, sizeof directory, "%s.tls", name);
    kit_options(&options, name, data);
    options.tls = kit_path(directory, tls);
    options.join = join;
    struct myco *node = kit_open(&options);
    kit_ready(node);
    return node;
}

static void *run_cluster(void *data)
{
    struct myco *first = open_member("first", NULL);
    myco_close(open_member("second", myco_listen_address(first)));
    myco_close(first);
    __atomic_store_n(&is_done, true, __ATOMIC_SEQ_CST);
    return data;
}

static bool is_fork_inside_openssl(void)
{
    int status;
    uint64_t start_ns = myco_os_monotonic_ns();
    pid_t child = fork();
    if (child == 0)
        _exit(slow_allocation_count > 0 && myco_os_monotonic_ns() - start_ns < QUICK_FORK_NS);
    if (child < 0 || waitpid(child, &status, 0) != child) bail_out("cannot fork");
    return status != 0;
}

static void *block_until_forked(void *barrier)
{
    MYCO_DEFER_FORK();
    pthread_barrier_wait(barrier);
    pthread_barrier_wait(barrier);
    return NULL;
}

/* A block waits like this for an allocator that the host's fork handler has locked. */
static void test_block_that_waits_for_fork(void)
{
    myco_thread thread;
    pthread_barrier_t barrier;
    pthread_barrier_init(&barrier, NULL, 2);
    if (myco_thread_start(&thread, block_until_forked, &barrier)) bail_out("cannot start a thread");
    pthread_barrier_wait(&barrier);
    ok(!is_fork_inside_openssl(), "fork() returns although a block waits for it");
    pthread_barrier_wait(&barrier);
    myco_thread_join(thread);
    pthread_barrier_destroy(&barrier);
}

static void test_handler_that_waits_for_node(void)
{
    closed_before_fork = open_member("third", NULL);
    ok(!is_fork_inside_openssl() && !closed_before_fork, "a fork handler can close a node");
}

/* OpenSSL allocates the index under a global lock, which each new context needs. */
static void *hold_openssl_lock(void *barrier)
{
    pause_barrier = barrier;
    CRYPTO_get_ex_new_index(CRYPTO_EX_INDEX_APP, 0, NULL, NULL, NULL, NULL);
    return NULL;
}

/* Returns the result of myco_open() in a child, or 1 if the child does not exit by itself. */
static int open_in_child(bool has_tls)
{
    struct myco_options options;
    struct myco *node;
    char data[160], tls[160];
    int status;
    kit_options(&options, "third", data);
    options.data = NULL;
    options.client = options.no_lua = 1;
    options.join = "127.0.0.1:1";
    options.tls = has_tls ? kit_path("third.tls", tls) : NULL;
    pid_t child = fork();
    if (child == 0) {
        alarm(60);
        _exit(-myco_open(&node, &options, NULL));
    }
    if (child < 0 || waitpid(child, &status, 0) != child) bail_out("cannot fork");
    return WIFEXITED(status) ? -WEXITSTATUS(status) : 1;
}

static void test_inherited_lock(void)
{
    myco_thread thread;
    pthread_barrier_t barrier;
    pthread_barrier_init(&barrier, NULL, 2);
    is_int(open_in_child(true), 0, "a child opens a node with TLS");
    if (myco_thread_start(&thread, hold_openssl_lock, &barrier)) bail_out("cannot start a thread");
    pthread_barrier_wait(&barrier);
    __atomic_store_n(&sleep_divisor, 50, __ATOMIC_SEQ_CST); /* Shortens the wait of 10 s. */
    is_int(open_in_child(true), MYCO_EFORKED, "that fails if it has inherited a lock of OpenSSL");
    __atomic_store_n(&sleep_divisor, 1, __ATOMIC_SEQ_CST);
    is_int(open_in_child(false), 0, "a node without TLS does not need that lock");
    pthread_barrier_wait(&barrier);
    myco_thread_join(thread);
    pthread_barrier_destroy(&barrier);
}

static void *hash_password(void *barrier)
{
    uint8_t hash[32];
    pause_barrier = barrier;
    if (!myco_hash_password(myco_str("secret"), myco_str("salt"), hash)) bail_out("cannot hash");
    return NULL;
}

static void test_sign_in(void)
{
    myco_thread thread;
    pthread_barrier_t barrier;
    pthread_barrier_init(&barrier, NULL, 2);
    if (myco_thread_start(&thread, hash_password, &barrier)) bail_out("cannot start a thread");
    pthread_barrier_wait(&barrier);
    slow_allocation_count++;
    ok(!is_fork_inside_openssl(), "fork() waits for the check of a password");
    slow_allocation_count--;
    pthread_barrier_wait(&barrier);
    myco_thread_join(thread);
    pthread_barrier_destroy(&barrier);
}

static void *check_listeners(void *data)
{
    while (!__atomic_load_n(&is_done, __ATOMIC_SEQ_CST)) {
        if (myco_tls_listeners_check_pem_files(NULL)) bail_out("cannot check the listeners");
        myco_os_sleep_us(1000);
    }
    return data;
}

static void test_listener_registry(void)
{
    char certificate[160], key[160];
    struct myco_pem_files files = {.certificate_path = kit_path("first.tls/node.pem", certificate),
        .key_path = kit_path("first.tls/node.key", key)};
    struct myco_tls_listener listener = {0};
    myco_thread thread;
    int status = 0;
    myco_tls_listener_add(&listener, files);
    is_done = false;
    if (myco_thread_start(&thread, check_listeners, NULL)) bail_out("cannot start a thread");
    for (unsigned i = 0; i < 100 && status == 0; i++) {
        pid_t child = fork();
        if (child == 0) {
            alarm(10);
            myco_tls_listener_remove(&listener);
            _exit(0);
        }
        if (child < 0 || waitpid(child, &status, 0) != child) bail_out("cannot fork");
    }
    is_int(status, 0, "a child does not inherit the lock of the list of TLS listeners");
    __atomic_store_n(&is_done, true, __ATOMIC_SEQ_CST);
    myco_thread_join(thread);
    myco_tls_listener_remove(&listener);
}

static void test_key_from_pipe(void)
{
    char path[160], key[4096], pipe_path[32];
    int ends[2], file = open(kit_path("third.tls/node.key", path), O_RDONLY);
    ssize_t size = read(file, key, sizeof key);
    if (size <= 0 || pipe(ends) || write(ends[1], key, (size_t)size) != size) bail_out("no pipe");
    close(file);
    close(ends[1]);
    snprintf(pipe_path, sizeof pipe_path, "/proc/self/fd/%d", ends[0]);
    if (unlink(path) || symlink(pipe_path, path)) bail_out("cannot replace the key");
    is_int(open_in_child(true), 0, "a child opens a node whose key can be read only once");
    close(ends[0]);
}

int main(void)
{
    struct kit_ca ca;
    myco_thread thread;
    unsigned inside_count = 0;
    kit_ca_open(&ca);
    kit_install_new("first.tls", &ca, "first");
    kit_install_new("second.tls", &ca, "second");
    kit_install_new("third.tls", &ca, "third");
    kit_ca_close(&ca);
    test_inherited_lock(); /* This process has not opened a node yet. */
    __atomic_store_n(&is_slow, true, __ATOMIC_SEQ_CST);
    if (myco_thread_start(&thread, run_cluster, NULL)) bail_out("cannot start a thread");
    while (!__atomic_load_n(&is_done, __ATOMIC_SEQ_CST)) {
        inside_count += is_fork_inside_openssl();
        myco_os_sleep_us(2000);
    }
    myco_thread_join(thread);
    ok(allocation_count > 1000, "the nodes use OpenSSL");
    is_int(inside_count, 0, "no fork happens while a node is inside OpenSSL");
    __atomic_store_n(&is_slow, false, __ATOMIC_SEQ_CST);
    test_handler_that_waits_for_node();
    test_block_that_waits_for_fork();
    test_inherited_lock();
    test_sign_in();
    test_listener_registry();
    test_key_from_pipe();
    return plan_done();
}
