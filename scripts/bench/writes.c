/* Durable puts on three nodes, beside etcd's: how many a second, and how long each takes, by one
 * writer and by fifty, of whom each waits for its answer before it goes on.
 *
 *     bench_writes ROUNDS SECONDS [PORT PORT PORT]      ports of etcd's members
 *
 * Ours are three nodes in this process, each with a loop and a journal of its own, and three copies
 * of each key, acknowledged once it is on all three disks. etcd is asked as its own clients do it:
 * by gRPC, each writer over a connection of its own. Keys of 16 bytes, values of 100. */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <string.h>
#include <sys/socket.h>

#include "node.h"

#define NODES       3
#define WRITERS_MAX 50
#define SAMPLES_MAX (1u << 20)
#define ROUNDS_MAX  99
#define KEY_SIZE    16
#define VALUE_SIZE  100
#define GOAL        3.0 /* times etcd's, by fifty */

static struct {
    uint64_t until_ns;
    uint32_t us[SAMPLES_MAX], count;
    pthread_mutex_t lock; /* of ours: three loops answer */
    pthread_cond_t over;
    unsigned writing;
} run = {.lock = PTHREAD_MUTEX_INITIALIZER, .over = PTHREAD_COND_INITIALIZER};

struct figures {
    double per_second, p50_us, p99_us;
};

/* With the lock, where there are several threads. */
static void note(uint64_t began_ns)
{
    if (run.count < SAMPLES_MAX) run.us[run.count++] = (uint32_t)((now_ns() - began_ns) / 1000);
}

static int by_size(const void *a, const void *b)
{
    uint32_t left = *(const uint32_t *)a, right = *(const uint32_t *)b;
    return left < right ? -1 : left > right;
}

static struct figures figures_of(uint64_t began_ns)
{
    double seconds = (double)(now_ns() - began_ns) / 1e9;
    if (!run.count) fail("nothing was acknowledged");
    qsort(run.us, run.count, sizeof run.us[0], by_size);
    size_t middle = run.count / 2, slow = (size_t)run.count * 99 / 100;
    return (struct figures){run.count / seconds, run.us[middle], run.us[slow]};
}

static void fill_key(char key[KEY_SIZE + 1], unsigned writer, unsigned number)
{
    snprintf(key, KEY_SIZE + 1, "%06u%010u", writer % 1000000, number);
}

/* ── ours ── */

struct writer {
    struct myco_septum *septum;
    unsigned id, number;
    uint64_t began_ns;
};

static void put(struct writer *writer);

static void on_put(const struct myco_result *result, void *data)
{
    struct writer *writer = data;
    if (result->status) fail(result->message);
    pthread_mutex_lock(&run.lock);
    note(writer->began_ns);
    bool more = now_ns() < run.until_ns;
    if (!more && --run.writing == 0) pthread_cond_signal(&run.over);
    pthread_mutex_unlock(&run.lock);
    if (more) put(writer);
}

static void put(struct writer *writer)
{
    char key[KEY_SIZE + 1], value[VALUE_SIZE];
    memset(value, 'v', sizeof value);
    fill_key(key, writer->id, writer->number++ % 1000);
    writer->began_ns = now_ns();
    int rc = myco_put_async(writer->septum, myco_bytes(key, KEY_SIZE),
        myco_bytes(value, sizeof value), NULL, on_put, writer);
    if (rc) fail(myco_strerror(rc));
}

static struct figures ours(struct myco_septum *const *septa, unsigned writers, double seconds)
{
    static struct writer all[WRITERS_MAX];
    uint64_t began_ns = now_ns();
    run.count = 0;
    run.until_ns = began_ns + (uint64_t)(seconds * 1e9);
    run.writing = writers;
    for (unsigned i = 0; i < writers; i++) {
        all[i] = (struct writer){.septum = septa[i % NODES], .id = i};
        put(&all[i]);
    }
    pthread_mutex_lock(&run.lock);
    while (run.writing) pthread_cond_wait(&run.over, &run.lock);
    pthread_mutex_unlock(&run.lock);
    return figures_of(began_ns);
}

/* ── etcd's ── as much of HTTP/2 as one call of gRPC at a time needs: HEADERS and DATA go, SETTINGS
 * and PINGs are answered, and what ends the stream is the end of the call. A put that was refused
 * has no message in its answer. */

enum { DATA, HEADERS, RESET = 3, SETTINGS, PING = 6, GOAWAY, WINDOW = 8 };
enum { ACK = 1, END_STREAM = 1, END_HEADERS = 4 };

#define HEAD_SIZE    9
#define FRAME_MAX    16384 /* what nobody asked to be larger */
#define MESSAGE_SIZE (2 + KEY_SIZE + 2 + VALUE_SIZE)

struct client {
    pthread_t thread;
    int socket, port;
    uint32_t stream;
    unsigned id, number;
};

static void send_frame(const struct client *client, int type, int flags, uint32_t stream,
    const void *bytes, size_t size)
{
    unsigned char frame[HEAD_SIZE + 256] = {0, (unsigned char)(size >> 8), (unsigned char)size,
        (unsigned char)type, (unsigned char)flags, (unsigned char)(stream >> 24),
        (unsigned char)(stream >> 16), (unsigned char)(stream >> 8), (unsigned char)stream};
    if (size) memcpy(frame + HEAD_SIZE, bytes, size);
    if (write(client->socket, frame, HEAD_SIZE + size) != (ssize_t)(HEAD_SIZE + size))
        fail("etcd takes nothing");
}

static void read_all(const struct client *client, unsigned char *bytes, size_t size)
{
    for (size_t at = 0; at < size;) {
        ssize_t got = read(client->socket, bytes + at, size - at);
        if (got <= 0) fail("etcd closed a connection");
        at += (size_t)got;
    }
}

/* Until the call of this stream is over. */
static void read_answer(const struct client *client)
{
    unsigned char head[HEAD_SIZE], bytes[FRAME_MAX];
    bool acknowledged = false, over = false;
    while (!over) {
        read_all(client, head, sizeof head);
        size_t size = (size_t)head[0] << 16 | (size_t)head[1] << 8 | head[2];
        if (size > sizeof bytes) fail("etcd sent too large a frame");
        read_all(client, bytes, size);
        int type = head[3], flags = head[4];
        if (type == RESET || type == GOAWAY) fail("etcd ended a call");
        if ((type == SETTINGS || type == PING) && !(flags & ACK))
            send_frame(client, type, ACK, 0, bytes, type == PING ? size : 0);
        acknowledged |= type == DATA && size > 5;
        over = (type == DATA || type == HEADERS) && flags & END_STREAM;
    }
    if (!acknowledged) fail("etcd refused a put");
}

/* PutRequest { bytes key = 1; bytes value = 2 } behind gRPC's five bytes. */
static void put_there(struct client *client)
{
    static const char headers[] = "\x83\x86" /* POST, http */
                                  "\x04\x14/etcdserverpb.KV/Put"
                                  "\x01\x09"
                                  "127.0.0.1"
                                  "\x0f\x10\x10"
                                  "application/grpc"
                                  "\x00\x02te\x08trailers";
    char key[KEY_SIZE + 1], body[5 + MESSAGE_SIZE] = {0, 0, 0, 0, MESSAGE_SIZE}, *at = body + 5;
    fill_key(key, client->id, client->number++ % 1000);
    *at++ = 1 << 3 | 2;
    *at++ = KEY_SIZE;
    memcpy(at, key, KEY_SIZE);
    at += KEY_SIZE;
    *at++ = 2 << 3 | 2;
    *at++ = VALUE_SIZE;
    memset(at, 'v', VALUE_SIZE);
    send_frame(client, HEADERS, END_HEADERS, client->stream, headers, sizeof headers - 1);
    send_frame(client, DATA, END_STREAM, client->stream, body, sizeof body);
    read_answer(client);
    client->stream += 2;
}

static void connect_to(struct client *client)
{
    static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    static const unsigned char all[] = {0x7f, 0, 0, 0}; /* of answers: never to wait for room */
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons((uint16_t)client->port)};
    int on = 1;
    to.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    client->socket = socket(AF_INET, SOCK_STREAM, 0);
    client->stream = 1;
    if (connect(client->socket, (struct sockaddr *)&to, sizeof to)) fail("etcd can't be reached");
    setsockopt(client->socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    if (write(client->socket, preface, sizeof preface - 1) != sizeof preface - 1) fail("etcd");
    send_frame(client, SETTINGS, 0, 0, NULL, 0);
    send_frame(client, WINDOW, 0, 0, all, sizeof all);
}

static void *write_there(void *data)
{
    struct client *client = data;
    connect_to(client);
    while (now_ns() < run.until_ns) {
        uint64_t began_ns = now_ns();
        put_there(client);
        pthread_mutex_lock(&run.lock);
        note(began_ns);
        pthread_mutex_unlock(&run.lock);
    }
    close(client->socket);
    return NULL;
}

static struct figures theirs(char **ports, unsigned writers, double seconds)
{
    static struct client clients[WRITERS_MAX];
    uint64_t began_ns = now_ns();
    run.count = 0;
    run.until_ns = began_ns + (uint64_t)(seconds * 1e9);
    for (unsigned i = 0; i < writers; i++) {
        clients[i] = (struct client){.id = i, .port = atoi(ports[i % NODES])};
        if (pthread_create(&clients[i].thread, NULL, write_there, &clients[i])) fail("no thread");
    }
    for (unsigned i = 0; i < writers; i++) pthread_join(clients[i].thread, NULL);
    return figures_of(began_ns);
}

/* ── rounds ── */

static struct figures middle(const struct figures *rounds, unsigned count)
{
    double per_second[ROUNDS_MAX] = {0}, p50[ROUNDS_MAX] = {0}, p99[ROUNDS_MAX] = {0};
    for (unsigned i = 0; i < count; i++) {
        per_second[i] = rounds[i].per_second;
        p50[i] = rounds[i].p50_us;
        p99[i] = rounds[i].p99_us;
    }
    return (struct figures){median(per_second, count), median(p50, count), median(p99, count)};
}

static void tell(const char *who, unsigned writers, const struct figures *figures)
{
    printf("%-11s %2u writers  %8.0f puts/s  p50 %7.2f ms  p99 %7.2f ms\n", who, writers,
        figures->per_second, figures->p50_us / 1000, figures->p99_us / 1000);
}

int main(int argc, char **argv)
{
    static const unsigned writers[] = {1, WRITERS_MAX};
    static struct figures mine[2][ROUNDS_MAX], other[2][ROUNDS_MAX];
    struct myco *nodes[NODES];
    struct myco_septum *septa[NODES];
    struct myco_err err = {0};
    unsigned rounds = argc > 1 ? (unsigned)atoi(argv[1]) : 5;
    double seconds = argc > 2 ? atof(argv[2]) : 2, ratio[2] = {0};
    char **ports = argc == 3 + NODES ? argv + 3 : NULL;
    if (!rounds || rounds > ROUNDS_MAX || seconds <= 0)
        fail("ROUNDS from 1 to 99, SECONDS above 0");
    nodes[0] = node_open("writes-0", NODES, NULL);
    nodes[1] = node_open("writes-1", NODES, myco_listen_address(nodes[0]));
    nodes[2] = node_open("writes-2", NODES, myco_listen_address(nodes[0]));
    for (unsigned i = 0; i < NODES; i++) node_ready(nodes[i]);
    for (unsigned i = 0; i < NODES; i++)
        if (myco_septum(nodes[i], "writes", "kind=durable replicas=2", &septa[i], &err))
            fail(err.message);
    for (unsigned i = 0; i < NODES; i++) node_ready(nodes[i]); /* all copies are in sync */
    for (unsigned round = 0; round < rounds; round++)
        for (unsigned w = 0; w < 2; w++) {
            mine[w][round] = ours(septa, writers[w], seconds);
            if (ports) other[w][round] = theirs(ports, writers[w], seconds);
        }
    for (unsigned w = 0; w < 2; w++) {
        struct figures ours_now = middle(mine[w], rounds);
        tell("mycorrizal", writers[w], &ours_now);
        if (!ports) continue;
        struct figures theirs_now = middle(other[w], rounds);
        tell("etcd", writers[w], &theirs_now);
        ratio[w] = ours_now.per_second / theirs_now.per_second;
    }
    if (ports)
        printf("{\"rounds\":%u,\"times_etcd\":{\"1\":%.2f,\"50\":%.2f},\"goal\":%.1f}\n", rounds,
            ratio[0], ratio[1], GOAL);
    for (unsigned i = 0; i < NODES; i++) myco_close(nodes[i]);
    return ports && ratio[1] < GOAL ? 3 : 0;
}
