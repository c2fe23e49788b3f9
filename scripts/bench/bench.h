/* What the benchmarks share: a clock, a median, what the disk can do, a way out. */
#ifndef MYCO_SCRIPTS_BENCH_H
#define MYCO_SCRIPTS_BENCH_H

#include <fcntl.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static inline _Noreturn void fail(const char *what)
{
    fprintf(stderr, "bench: %s\n", what);
    exit(1);
}

static inline uint64_t now_ns(void)
{
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (uint64_t)time.tv_sec * 1000000000u + (uint64_t)time.tv_nsec;
}

/* Of this thread alone: what else the machine does counts less. */
static inline uint64_t cpu_ns(void)
{
    struct timespec time;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
    return (uint64_t)time.tv_sec * 1000000000u + (uint64_t)time.tv_nsec;
}

/* A figure with its goal: at most so much. */
static inline void goal(const char *what, double figure, const char *unit, double most)
{
    printf("goal  %-58s %8.2f %-5s ≤ %6.2f  %s\n", what, figure, unit, most,
        figure <= most ? "met" : "NOT MET");
}

static inline int by_value(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;
    return (x > y) - (x < y);
}

/* Sorts them. */
static inline double median(double *values, size_t count)
{
    qsort(values, count, sizeof(*values), by_value);
    return values[count / 2];
}

/* scripts/bench/previous-release sets TAKES_TURNS, and runs a benchmark of two releases in
 * alternating rounds. A round starts when a byte arrives from file descriptor 4, and then passes
 * it to file descriptor 3. The next three functions do nothing without the variable. */
static inline bool takes_turns(void)
{
    return getenv("TAKES_TURNS") != NULL;
}

static inline void begin_turn(void)
{
    char turn;
    if (takes_turns() && read(4, &turn, 1) != 1) fail("the other release has exited");
}

static inline void end_turn(void)
{
    if (takes_turns() && write(3, ".", 1) != 1) fail("the other release has exited");
}

/* Call this before median(), which changes the order of the rounds. */
static inline void print_turns(const char *row, const double *times, int round_count)
{
    for (int i = 0; takes_turns() && i < round_count; i++) printf("%s\t%.5f\n", row, times[i]);
}

/* The raw limit: how many times a second so many bytes are appended to a file there and synced, one
 * after the other. */
static inline double synced_appends(const char *folder, size_t size, uint64_t for_ns)
{
    char path[4096];
    void *bytes = calloc(1, size);
    snprintf(path, sizeof path, "%s/bare", folder);
    int fd = open(path, O_CREAT | O_TRUNC | O_WRONLY, 0600);
    if (fd < 0) fail(path);
    uint64_t begin = now_ns(), count = 0;
    for (; now_ns() - begin < for_ns; count++) {
        if (write(fd, bytes, size) != (ssize_t)size) fail("write");
        if (fdatasync(fd) != 0) fail("fdatasync");
    }
    double seconds = (double)(now_ns() - begin) / 1e9;
    close(fd);
    unlink(path);
    free(bytes);
    return (double)count / seconds;
}

#endif
