/* A task that runs on one instance at a time: every second, the leader closes the books for a day.
 * The leader passes its epoch as a fencing token with each write. If it is paused and replaced, its
 * writes are rejected when it resumes.
 *
 *     cc scheduler.c $(pkg-config --cflags --libs mycorrizal) -o scheduler
 *     ./scheduler 1 & ./scheduler 2 & ./scheduler 3 &
 *
 * Kill the instance that prints, and another continues with the next day. The same happens after
 * `kill -STOP`, and after `kill -CONT` the former leader cannot change the stored data.
 */
#include <mycorrizal.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static volatile sig_atomic_t ending;

static void on_signal(int number)
{
    (void)number;
    ending = 1;
}

/* Runs on the node's thread. The main thread reads the epoch that it stores. */
static void on_election(const struct myco_election_state *state, void *epoch)
{
    atomic_store((_Atomic uint64_t *)epoch, state->held ? state->epoch : 0);
}

/* Advances to the next day, unless a leader with a later epoch has taken over. */
static int close_day(struct myco_septum *books, uint64_t epoch, int64_t *day, struct myco_err *err)
{
    struct myco_change next = {.kind = MYCO_CHANGE_INCR, .key = myco_str("days"), .delta = 1};
    struct myco_change_options options = MYCO_CHANGE_OPTIONS_INIT;
    struct myco_changed changed;
    options.fence = (struct myco_fence){"bookkeeper", epoch};
    int status = myco_change(books, &next, &options, &changed, err);
    if (status) return status;
    *day = (int64_t)changed.count;
    myco_value_release(&changed.value);
    return 0;
}

int main(int argc, char **argv)
{
    int number = argc > 1 ? atoi(argv[1]) : 1;
    char name[32], listen[32];
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco *node;
    struct myco_septum *books;
    struct myco_election *election;
    struct myco_err err;
    _Atomic uint64_t leading = 0; /* the epoch, or 0 if this instance is not the leader */

    signal(SIGTERM, on_signal);
    signal(SIGINT, on_signal);
    setvbuf(stdout, NULL, _IOLBF, 0);
    snprintf(name, sizeof name, "scheduler-%d", number);
    snprintf(listen, sizeof listen, "127.0.0.1:%d", 17100 + number);
    options.name = name;
    options.cluster = "books";
    options.listen = listen;
    options.join = "127.0.0.1:17101,127.0.0.1:17102,127.0.0.1:17103";
    options.expect = 3;
    if (myco_open(&node, &options, &err)) return myco_perror(&err);
    if (myco_wait_ready(node, 60000, &err)) return myco_perror(&err);
    if (myco_septum(node, "books", "kind=durable replicas=2", &books, &err))
        return myco_perror(&err);
    if (myco_campaign(node, "bookkeeper", on_election, &leading, &election, &err))
        return myco_perror(&err);

    while (!ending) {
        uint64_t epoch = atomic_load(&leading);
        int64_t day;
        if (epoch && close_day(books, epoch, &day, &err) == 0)
            printf("%s closed day %lld in epoch %llx\n", name, (long long)day,
                (unsigned long long)epoch);
        else if (epoch)
            fprintf(stderr, "%s: %s\n", name, err.message);
        sleep(1);
    }
    myco_close(node); /* the next leader takes over immediately */
    return 0;
}
