/* Detects a disk that hangs while a node closes. It uses a thread of its own, because the event
 * loop may be the one that waits for the disk. */
#pragma once

#include <stdbool.h>
#include <uv.h>

#include "platform/thread.h"

struct myco;
struct myco_stall_meter;

struct node_watchdog {
    struct myco *node;
    struct myco_stall_meter *stall_meter;
    struct myco_stall_meter *store_stall_meter; /* NULL unless the object store is a directory */
    void (*on_hung)(void);
    myco_thread thread;
    bool is_running;
    myco_mutex mutex;
    myco_cond state_changed;
    bool is_stopped; /* Guarded by the mutex */
};

/* Call this before the node starts to close. If the disk hangs, the watchdog logs an error and then
 * calls `on_hung`, which may be NULL, on its own thread. */
void node_watchdog_start(struct node_watchdog *watchdog, struct myco *node, void (*on_hung)(void));
void node_watchdog_stop(struct node_watchdog *watchdog);

/* Like myco_close(), but calls `on_hung` if the disk hangs. This function cannot return in that
 * case, because threads still use the node's memory, but `on_hung` can end the process. */
void node_close_with_watchdog(struct myco *node, void (*on_hung)(void));
