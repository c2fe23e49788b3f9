/* Measures for how long a disk has completed no operation. See disk_stall_meter.h. */
#include "env/disk_stall_meter.h"

#include <stdbool.h>
#include <uv.h>

#include "base/mem.h"
#include "platform/race_detector.h"
#include "platform/thread.h"

struct myco_stall_meter {
    unsigned refcount; /* atomic */
    myco_mutex lock;   /* guards the following fields */
    unsigned running_calls;
    uint64_t time_budget_ns;   /* the total time that the running calls may take */
    uint64_t last_progress_ns; /* when a call last ended, or began on an idle disk */
};

struct myco_stall_meter *myco_stall_meter_new(void)
{
    struct myco_stall_meter *meter = myco_alloc(sizeof *meter);
    meter->refcount = 1;
    myco_mutex_init(&meter->lock);
    return meter;
}

struct myco_stall_meter *myco_stall_meter_retain(struct myco_stall_meter *meter)
{
    __atomic_add_fetch(&meter->refcount, 1, __ATOMIC_RELAXED);
    return meter;
}

void myco_stall_meter_release(struct myco_stall_meter *meter)
{
    if (!MYCO_DROP_REFERENCE(&meter->refcount)) return;
    myco_mutex_destroy(&meter->lock);
    myco_free(meter);
}

void myco_stall_meter_begin(struct myco_stall_meter *meter, uint64_t allowed_ns)
{
    myco_mutex_lock(&meter->lock);
    if (meter->running_calls++ == 0) meter->last_progress_ns = uv_hrtime();
    meter->time_budget_ns += allowed_ns;
    myco_mutex_unlock(&meter->lock);
}

void myco_stall_meter_end(struct myco_stall_meter *meter, uint64_t allowed_ns)
{
    myco_mutex_lock(&meter->lock);
    meter->running_calls--;
    meter->last_progress_ns = uv_hrtime();
    meter->time_budget_ns -= allowed_ns;
    myco_mutex_unlock(&meter->lock);
}

uint64_t myco_stall_meter_overdue_ms(struct myco_stall_meter *meter)
{
    myco_mutex_lock(&meter->lock);
    uint64_t now_ns = uv_hrtime(), due_ns = meter->last_progress_ns + meter->time_budget_ns;
    bool is_stalled = meter->running_calls > 0 && now_ns > due_ns;
    myco_mutex_unlock(&meter->lock);
    return is_stalled ? (now_ns - due_ns) / 1000000 : 0;
}
