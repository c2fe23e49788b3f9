/* The table of enabled fault injection points. It is global, as MYCO_FAULT() takes no context. */
#include "base/fault_injection.h"

#include "platform/thread.h"

#ifdef MYCO_FAULTS

#include <string.h>

#include "base/assert.h"
#include "base/parse_units.h"

#define INJECTED_FAULTS_MAX 32

static struct fault {
    char name[48]; /* empty if the slot is free */
    long skip, times;
} faults[INJECTED_FAULTS_MAX];
static int armed_count;
static myco_mutex lock = MYCO_MUTEX_INIT;

static struct fault *find_fault(const char *name)
{
    for (int i = 0; i < INJECTED_FAULTS_MAX; i++) {
        if (strcmp(faults[i].name, name) == 0) return &faults[i];
    }
    return NULL;
}

static void disarm_fault(struct fault *fault)
{
    *fault = (struct fault){0};
    __atomic_fetch_sub(&armed_count, 1, __ATOMIC_RELAXED);
}

static bool should_fail(struct fault *fault)
{
    if (fault->skip > 0) {
        fault->skip--;
        return false;
    }
    if (fault->times > 0 && --fault->times == 0) disarm_fault(fault);
    return true;
}

bool myco__fault_should_trigger(const char *name)
{
    if (__atomic_load_n(&armed_count, __ATOMIC_RELAXED) == 0) return false;
    myco_mutex_lock(&lock);
    struct fault *fault = find_fault(name);
    bool is_triggered = fault != NULL && should_fail(fault);
    myco_mutex_unlock(&lock);
    return is_triggered;
}

void myco_fault_point_enable(const char *name, long skip, long times)
{
    MYCO_ASSERT(name[0] != '\0');
    myco_mutex_lock(&lock);
    struct fault *fault = find_fault(name);
    if (fault != NULL) disarm_fault(fault);
    if (times != 0) {
        fault = find_fault("");
        MYCO_ASSERT(fault != NULL);
        bool fits = myco_text_copy(fault->name, sizeof fault->name, name);
        MYCO_ASSERT(fits);
        fault->skip = skip;
        fault->times = times;
        __atomic_fetch_add(&armed_count, 1, __ATOMIC_RELAXED);
    }
    myco_mutex_unlock(&lock);
}

void myco_fault_disarm_all(void)
{
    myco_mutex_lock(&lock);
    memset(faults, 0, sizeof faults);
    __atomic_store_n(&armed_count, 0, __ATOMIC_RELAXED);
    myco_mutex_unlock(&lock);
}

#else

void myco_fault_point_enable(const char *name, long skip, long times)
{
    (void)name;
    (void)skip;
    (void)times;
}

void myco_fault_disarm_all(void)
{
}

#endif
