/* The interface of the inspect component: status documents, events and traces. */
#pragma once

#include "core/common/context.h"

extern const struct core_retry_rule core_trace_retry_rule;
/* Subscribes to the event log (myco_watch_events()). Returns NULL on too many subscribers. */
struct event_follower *myco_core_follow_events(
    struct myco_core *core, uint64_t from, myco_event_cb cb, void *data);
/* Records a workflow's event: "started", "stopped" or "failed" on this node, or "moved" or
 * "returned" (to the previous version) on a daemon. `reason` is a message or "". */
void myco_core_report_workflow(
    struct myco_core *core, const char *name, const char *event, const char *reason);
/* Records an event of Lua code. `event` is the position of its kind, from "module.starting" to
 * "election.failed" (core/common/event_log.h). `reason` is a message or "". */
void myco_core_report_module(
    struct myco_core *core, const char *name, unsigned event, const char *reason);
/* Traces a read or write of `key` through the cluster. See myco_trace_async(). */
void myco_core_trace(struct myco_core *core, const char *septum, struct myco_slice key,
    bool is_read, unsigned timeout_ms, myco_result_cb cb, void *data);
void myco_core_trace_subject(
    struct myco_core *core, struct myco_slice subject, myco_result_cb cb, void *data);
/* Appends the status document named `topic` to `out`. Fails with ENOTFOUND. */
int myco_core_write_status_topic(struct myco_core *core, const char *topic, struct myco_buf *out);
void core_trace_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);
