/* Would catch: a frame of another thread inside of one that the loop writes, or the other way
 * round; one that is said to be sent, and is lost or comes twice; the second half of a frame that
 * never follows; a thread that writes to a connection which is no link yet, or no more. Run it
 * under the thread sanitizer. */
#include <pthread.h>
#include <sched.h>

#include "base/fault.h"
#include "net/direct_send.h"
#include "net_kit.h"

#define THREADS  3
#define MESSAGES 3000    /* of each thread */
#define FILLED   4000    /* bytes of the largest */
#define LOOPS    THREADS /* `from` of what the loop sends */

static uv_loop_t loop;

struct said {
    uint32_t from, number, size;
    uint8_t filling[FILLED];
};

static struct said make(uint32_t from, uint32_t number)
{
    struct said said = {.from = from, .number = number, .size = number * 7919 % FILLED};
    memset(said.filling, (int)(from + number), said.size);
    return said;
}

static struct myco_slice bytes_of(const struct said *said)
{
    return myco_bytes(said, offsetof(struct said, filling) + said->size);
}

struct heard {
    unsigned times[THREADS + 1][MESSAGES];
    unsigned last[THREADS + 1], all, different, garbled, disorder;
};

static void on_said(struct kit_node *node, uint64_t peer, uint8_t type, struct myco_slice payload)
{
    struct heard *heard = node->data;
    struct said said;
    (void)peer, (void)type;
    memcpy(&said, payload.data, payload.size < sizeof said ? payload.size : sizeof said);
    bool known = said.from <= THREADS && said.number < MESSAGES;
    struct said expected = make(said.from, said.number);
    if (!known || payload.size != bytes_of(&expected).size ||
        memcmp(payload.data, &expected, payload.size) != 0) {
        heard->garbled++;
        return;
    }
    heard->all++;
    heard->different += heard->times[said.from][said.number]++ == 0;
    heard->disorder += said.number < heard->last[said.from];
    heard->last[said.from] = said.number;
}

static struct myco_lines *open_pair(struct kit_node *a, struct kit_node *b)
{
    struct myco_lines *lines = myco_lines_new();
    struct said said = make(0, 1);
    uv_loop_init(&loop);
    struct myco_net_options options = kit_options(&loop, 1);
    options.lines = lines;
    kit_open(a, options);
    kit_open(b, kit_options(&loop, 2));
    ok(!myco_line_send(lines, 2, 1, bytes_of(&said)), "without a connection nobody writes");
    kit_link(a, b);
    kit_link(b, a);
    kit_until(&loop, a->up && b->up, "two nodes are connected");
    kit_until(&loop, myco_line_send(lines, 2, 1, bytes_of(&said)), "then another thread may");
    kit_until(&loop, b->messages == 1, "and is heard");
    return lines;
}

static void close_pair(struct kit_node *a, struct kit_node *b, struct myco_lines *lines)
{
    struct said said = make(0, 1);
    kit_close(a);
    ok(!myco_line_send(lines, 2, 1, bytes_of(&said)), "and nobody after the end");
    kit_until(&loop, b->down == 1 && b->down_reason == MYCO_DOWN_CLOSED, "goodbye is heard");
    kit_close(b);
    kit_done(&loop);
    myco_lines_free(lines);
}

/* ── several threads, and the loop ── */

struct sayer {
    pthread_t thread;
    struct myco_lines *lines;
    uint32_t from;
    unsigned refused[MESSAGES]; /* times; what went by half the loop finishes, and it comes again */
    bool done;                  /* atomic */
};

static unsigned turns; /* atomic; of the loop */

static void await_turn(void)
{
    unsigned seen = __atomic_load_n(&turns, __ATOMIC_RELAXED);
    while (__atomic_load_n(&turns, __ATOMIC_RELAXED) == seen) sched_yield();
}

static void *say(void *data)
{
    struct sayer *sayer = data;
    for (uint32_t i = 0; i < MESSAGES; i++) {
        struct said said = make(sayer->from, i);
        while (!myco_line_send(sayer->lines, 2, 1, bytes_of(&said))) {
            sayer->refused[i]++;
            await_turn(); /* the kernel is full, or the loop writes */
        }
    }
    __atomic_store_n(&sayer->done, true, __ATOMIC_RELEASE);
    return NULL;
}

static bool all_done(struct sayer *sayers)
{
    for (int i = 0; i < THREADS; i++)
        if (!__atomic_load_n(&sayers[i].done, __ATOMIC_ACQUIRE)) return false;
    return true;
}

static void test_threads(void)
{
    static struct sayer sayers[THREADS];
    static struct heard heard;
    struct kit_node a, b;
    struct myco_lines *lines = open_pair(&a, &b);
    unsigned refused = 0, wrong = 0;
    uint32_t said = 0;
    b.data = &heard, b.on_message = on_said;
    for (uint32_t i = 0; i < THREADS; i++) {
        sayers[i].lines = lines, sayers[i].from = i;
        pthread_create(&sayers[i].thread, NULL, say, &sayers[i]);
    }
    while (!all_done(sayers) || said < MESSAGES) {
        for (int i = 0; i < 20 && said < MESSAGES; i++, said++) {
            struct said mine = make(LOOPS, said);
            struct myco_slice bytes = bytes_of(&mine);
            if (kit_send(&a, &b, MYCO_LANE_DATA, 1, bytes.data, bytes.size)) bail_out("send");
        }
        uv_run(&loop, UV_RUN_NOWAIT);
        __atomic_fetch_add(&turns, 1, __ATOMIC_RELAXED);
    }
    for (int i = 0; i < THREADS; i++) pthread_join(sayers[i].thread, NULL);
    kit_until(&loop, heard.different == (THREADS + 1) * MESSAGES,
        "what the loop and %d threads sent arrives", THREADS);
    for (int i = 0; i < THREADS; i++)
        for (int k = 0; k < MESSAGES; k++) {
            unsigned times = heard.times[i][k], tries = sayers[i].refused[k] + 1;
            wrong += times < 1 || times > tries;
            refused += tries - 1;
        }
    note("the threads wrote %d themselves, and were refused %u times", THREADS * MESSAGES, refused);
    is_int(heard.garbled, 0, "each as it was");
    is_int(wrong, 0, "each that was taken at once comes once, and none is lost");
    is_int(heard.disorder, 0, "and those of one thread in order");
    close_pair(&a, &b, lines);
}

/* ── the kernel takes half a frame ── */

static void test_part(void)
{
#ifdef MYCO_FAULTS
    static struct heard heard;
    struct kit_node a, b;
    struct myco_lines *lines = open_pair(&a, &b);
    struct said said = make(0, 1000), mine = make(LOOPS, 1001);
    b.data = &heard, b.on_message = on_said;
    myco_fault_arm("net.part", 0, 1);
    ok(!myco_line_send(lines, 2, 1, bytes_of(&said)), "a frame that went by half is the loop's");
    ok(!myco_line_send(lines, 2, 1, bytes_of(&said)), "and nobody writes into it");
    struct myco_slice bytes = bytes_of(&mine);
    kit_send(&a, &b, MYCO_LANE_CONTROL, 1, bytes.data, bytes.size);
    kit_until(&loop, heard.all == 2, "its other half goes before what is more urgent");
    is_int(heard.garbled, 0, "both as they were");
    myco_fault_arm("net.part", 0, 1);
    myco_line_send(lines, 2, 1, bytes_of(&said));
    kit_until(&loop, heard.all == 3, "it goes, too, when nothing else is sent");
    myco_fault_arm("net.part", 0, 1);
    myco_line_send(lines, 2, 1, bytes_of(&said));
    close_pair(&a, &b, lines);
    is_int(heard.all, 4, "and before goodbye");
#else
    skip("built without MYCO_FAULTS");
#endif
}

int main(void)
{
    test_threads();
    test_part();
    return plan_done();
}
