/* Tests sockets, wakeups and socket sets. Catches a lost or stuck wakeup, a send that blocks or
 * raises SIGPIPE, and a set that reports a socket too early or never. */
#include <errno.h>
#include <uv.h>

#include "os_kit.h"
#include "platform/socket_set.h"
#include "platform/uv_errno.h"
#include "platform/wakeup.h"

#define QUIET_MS 50 /* How long a test waits for something that must not happen. */

static const struct myco_addr loopback = {.ip = {127, 0, 0, 1}, .family = 4};

struct pair {
    myco_socket_t client, server;
};

static bool becomes_readable(myco_socket_t socket)
{
    return myco_os_socket_wait(socket, MYCO_OS_READABLE, KIT_WAIT_MS);
}

static bool stays_quiet(myco_socket_t socket)
{
    return !myco_os_socket_wait(socket, MYCO_OS_READABLE, QUIET_MS);
}

static struct pair connect_pair(void)
{
    struct myco_addr addr = loopback;
    struct pair pair;
    myco_socket_t listener;
    if (myco_os_tcp_listen(&addr, 1, &listener) ||
        myco_os_tcp_connect(&addr, KIT_WAIT_MS, &pair.client) || !becomes_readable(listener))
        bail_out("cannot connect on the loopback interface");
    pair.server = (myco_socket_t)accept(listener, NULL, NULL);
    myco_os_socket_close(listener);
    return pair;
}

static void close_pair(struct pair pair)
{
    myco_os_socket_close(pair.client);
    myco_os_socket_close(pair.server);
}

static void test_addresses(void)
{
    uint8_t ip[16];
    char text[MYCO_OS_IP_TEXT_MAX];
    struct myco_addr found[4], peer = loopback;
    ok(myco_os_ip_parse(6, "2001:DB8:0:0::1", ip), "an IPv6 address is parsed");
    is_str(myco_os_ip_text(6, ip, text), "2001:db8::1",
        "an IPv6 address is printed in its short form");
    ok(!myco_os_ip_parse(6, "fe80::1%1", ip), "an IPv6 address with a zone is rejected");
    ok(!myco_os_ip_parse(4, "127.1", ip) && !myco_os_ip_parse(4, "010.0.0.1", ip),
        "abbreviated and octal IPv4 addresses are rejected");
    is_int(myco_os_resolve("127.0.0.1", 0, found, 4), 1, "a numeric host resolves to one address");
    ok(found[0].family == 4 && memcmp(found[0].ip, loopback.ip, 4) == 0,
        "the resolved address equals the numeric host");
    peer.port = 9;
    ok(myco_os_source_address(&peer, found) == 0 && memcmp(found[0].ip, loopback.ip, 4) == 0,
        "the source address for a loopback peer is the loopback address");
}

static void test_listen_and_connect(void)
{
    struct myco_addr addr = loopback;
    myco_socket_t listener, other;
    ok(myco_os_tcp_listen(&addr, 1, &listener) == 0 && addr.port != 0, "port 0 selects a port");
    int rc = myco_os_tcp_listen(&addr, 1, &other);
    is_int(rc, UV_EADDRINUSE, "a second listener cannot take that port");
    is_int(myco_os_errno_from_uv(rc), EADDRINUSE, "the libuv error maps to EADDRINUSE");
    myco_os_socket_close(listener);
    is_int(myco_os_tcp_connect(&addr, KIT_WAIT_MS, &other), UV_ECONNREFUSED,
        "a closed port refuses connections");
}

static void test_transfers(void)
{
    static char bytes[64 * 1024];
    struct pair pair = connect_pair();
    myco_socket_t copy;
    is_int(myco_os_socket_allow_blocking(pair.client, 10), 0,
        "a socket can be set to block with a timeout");
    is_int(myco_os_socket_duplicate(pair.client, &copy), 0, "a socket is duplicated");
    myco_os_socket_close(pair.client);
    is_int(myco_os_socket_receive(copy, bytes, 1, true), UV_EAGAIN,
        "a blocking receive times out with EAGAIN");
    myco_os_socket_send(pair.server, "abc", 3);
    ok(becomes_readable(copy) && myco_os_socket_receive(copy, bytes, sizeof bytes, false) == 3,
        "the copy receives after the original is closed");
    ptrdiff_t rc;
    while ((rc = myco_os_socket_send(copy, bytes, sizeof bytes)) > 0) continue;
    is_int(rc, UV_EAGAIN, "a send to a full socket does not block");
    myco_os_socket_close(pair.server);
    becomes_readable(copy);
    ok(myco_os_socket_send(copy, "x", 1) < 0 && (rc = myco_os_socket_send(copy, "x", 1)) < 0 &&
            rc != UV_EAGAIN,
        "sends to a reset connection fail, without a signal");
    myco_os_socket_close(copy);
}

static void *shut_down_soon(void *socket)
{
    kit_sleep_ms(QUIET_MS);
    myco_os_socket_shutdown(*(myco_socket_t *)socket);
    return NULL;
}

static void test_shutdown(void)
{
    struct pair pair = connect_pair();
    myco_thread thread = kit_thread(shut_down_soon, &pair.client);
    ok(becomes_readable(pair.client), "a shutdown ends another thread's wait, with a silent peer");
    myco_thread_join(thread);
    close_pair(pair);
}

static void test_wakeup(void)
{
    struct myco_os_wakeup wakeup;
    is_int(myco_os_wakeup_open(&wakeup), 0, "a wakeup opens");
    ok(!myco_os_wakeup_clear(&wakeup) && stays_quiet(wakeup.reader), "a new wakeup is clear");
    for (int i = 0; i < 5000; i++) myco_os_wakeup_signal(&wakeup);
    ok(becomes_readable(wakeup.reader), "signals make the wakeup readable");
    kit_sleep_ms(QUIET_MS);
    ok(myco_os_wakeup_clear(&wakeup) && stays_quiet(wakeup.reader),
        "one clear consumes all signals");
    myco_os_wakeup_signal(&wakeup);
    ok(becomes_readable(wakeup.reader), "a cleared wakeup can be signalled again");
    myco_os_wakeup_close(&wakeup);
}

#ifdef _WIN32
#define SIGNALS_PER_THREAD 1000

static void *signal_repeatedly(void *wakeup)
{
    for (int i = 0; i < SIGNALS_PER_THREAD; i++) myco_os_wakeup_signal(wakeup);
    return NULL;
}

/* Each signal is one byte on the socket. TCP may deliver some bytes only after others were read. */
static void test_concurrent_signals(void)
{
    struct myco_os_wakeup wakeup;
    myco_thread thread;
    char bytes[2 * SIGNALS_PER_THREAD];
    if (myco_os_wakeup_open(&wakeup) || myco_thread_start(&thread, signal_repeatedly, &wakeup))
        bail_out("cannot start the second sender");
    signal_repeatedly(&wakeup);
    myco_thread_join(thread);
    ptrdiff_t received = 0, size;
    while (received < 2 * SIGNALS_PER_THREAD && becomes_readable(wakeup.reader) &&
           (size = myco_os_socket_receive(wakeup.reader, bytes, sizeof bytes, false)) > 0)
        received += size;
    is_int(received, 2 * SIGNALS_PER_THREAD, "no signal is lost when two threads send at once");
    myco_os_wakeup_close(&wakeup);
}
#endif

static bool reports(struct myco_os_socket_set *set, myco_socket_t socket, int events)
{
    struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX];
    return becomes_readable(myco_os_socket_set_descriptor(set)) &&
           myco_os_socket_set_collect(set, ready) == 1 && ready[0].socket == socket &&
           ready[0].events == events;
}

static bool reports_nothing(struct myco_os_socket_set *set)
{
    struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX];
    return myco_os_socket_set_collect(set, ready) == 0 &&
           stays_quiet(myco_os_socket_set_descriptor(set));
}

static void test_socket_set(void)
{
    struct myco_os_socket_set *set;
    struct pair a = connect_pair(), b = connect_pair();
    char byte;
    is_int(myco_os_socket_set_new(&set), 0, "a set is created");
    myco_os_socket_set_watch(set, a.client, MYCO_OS_READABLE);
    myco_os_socket_set_watch(set, b.client, MYCO_OS_READABLE);
    ok(reports_nothing(set), "idle sockets are not reported");
    myco_os_socket_send(b.server, "xy", 2);
    ok(reports(set, b.client, MYCO_OS_READABLE), "the socket with data is reported");
    myco_os_socket_receive(b.client, &byte, 1, false);
    ok(reports(set, b.client, MYCO_OS_READABLE), "a socket is reported again while data remains");
    myco_os_socket_receive(b.client, &byte, 1, false);
    ok(reports_nothing(set), "a drained socket is no longer reported");
    myco_os_socket_set_watch(set, a.client, MYCO_OS_READABLE | MYCO_OS_WRITABLE);
    ok(reports(set, a.client, MYCO_OS_WRITABLE), "the watched events of a socket can be changed");
    myco_os_socket_set_watch(set, a.client, 0);
    myco_os_socket_send(a.server, "x", 1);
    ok(reports_nothing(set), "a removed socket is not reported");
    myco_os_socket_shutdown(b.server);
    ok(reports(set, b.client, MYCO_OS_READABLE), "the end of a stream is reported");
    close_pair(b);
    myco_os_socket_set_watch(set, b.client, 0);
    ok(reports_nothing(set), "a socket can be removed after it is closed");
    myco_os_socket_set_free(set);
    close_pair(a);
}

static void test_full_socket_in_set(void)
{
    static char bytes[64 * 1024];
    struct myco_os_socket_set *set;
    struct pair pair = connect_pair();
    size_t unread = 0;
    ptrdiff_t size;
    if (myco_os_socket_set_new(&set)) bail_out("cannot create a set");
    while (myco_os_socket_wait(pair.client, MYCO_OS_WRITABLE, 10 * QUIET_MS))
        if ((size = myco_os_socket_send(pair.client, bytes, sizeof bytes)) > 0) unread += size;
    myco_os_socket_set_watch(set, pair.client, MYCO_OS_WRITABLE);
    ok(reports_nothing(set), "a full socket is not reported as writable");
    while (unread && (size = myco_os_socket_receive(pair.server, bytes, sizeof bytes, true)) != 0)
        unread -= size > 0 ? size : 0;
    ok(reports(set, pair.client, MYCO_OS_WRITABLE),
        "a full socket becomes writable once its peer has read");
    myco_os_socket_set_free(set);
    close_pair(pair);
}

static int64_t process_cpu_ms(void)
{
    uv_rusage_t usage;
    if (uv_getrusage(&usage)) bail_out("cannot read the CPU time");
    return (int64_t)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1000 +
           (usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) / 1000;
}

static void test_idle_set(void)
{
    struct myco_os_socket_set *idle, *active;
    struct pair a = connect_pair(), b = connect_pair();
    if (myco_os_socket_set_new(&idle) || myco_os_socket_set_new(&active))
        bail_out("cannot create a set");
    myco_os_socket_set_watch(idle, a.client, MYCO_OS_READABLE);
    myco_os_socket_set_watch(active, b.client, MYCO_OS_READABLE);
    int64_t before_ms = process_cpu_ms();
    kit_sleep_ms(1000);
    int used_ms = (int)(process_cpu_ms() - before_ms);
    ok(used_ms < 50, "idle sets use no CPU time: %d ms", used_ms);
    myco_os_socket_send(b.server, "x", 1);
    ok(reports(active, b.client, MYCO_OS_READABLE), "an idle set does not delay another set");
    myco_os_socket_set_free(idle);
    myco_os_socket_set_free(active);
    close_pair(a);
    close_pair(b);
}

int main(void)
{
    test_addresses();
    test_listen_and_connect();
    test_transfers();
    test_shutdown();
    test_wakeup();
#ifdef _WIN32
    test_concurrent_signals();
#endif
    test_socket_set();
    test_full_socket_in_set();
    test_idle_set();
    return plan_done();
}
