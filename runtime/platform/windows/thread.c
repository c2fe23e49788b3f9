/* See platform/thread.h. */
#include "platform/thread.h"

#include <errno.h>
#include <process.h>
#include <stdlib.h>
#include <uv.h>

#define STACK_SIZE (8 * 1024 * 1024) /* Reserved; only the used part is committed. */
#define NS_PER_MS  1000000

struct thread_start {
    void *(*run)(void *data);
    void *data;
    HANDLE handle;
};

static _Thread_local HANDLE own_handle;

static unsigned __stdcall run_thread(void *data)
{
    struct thread_start start = *(struct thread_start *)data;
    free(data);
    own_handle = start.handle;
    start.run(start.data);
    return 0;
}

int myco_thread_start(myco_thread *thread, void *(*run)(void *data), void *data)
{
    unsigned id;
    struct thread_start *start = malloc(sizeof *start);
    if (!start) return ENOMEM;
    HANDLE handle = (HANDLE)_beginthreadex(NULL, STACK_SIZE, run_thread, start,
        CREATE_SUSPENDED | STACK_SIZE_PARAM_IS_A_RESERVATION, &id);
    if (!handle) {
        free(start);
        return EAGAIN;
    }
    *start = (struct thread_start){run, data, thread ? handle : NULL};
    if (thread) *thread = (myco_thread){handle, id};
    ResumeThread(handle);
    if (!thread) CloseHandle(handle);
    return 0;
}

void myco_thread_join(myco_thread thread)
{
    WaitForSingleObject(thread.handle, INFINITE);
    CloseHandle(thread.handle);
}

void myco_thread_detach(myco_thread thread)
{
    CloseHandle(thread.handle);
}

myco_thread myco_thread_self(void)
{
    return (myco_thread){own_handle, GetCurrentThreadId()};
}

bool myco_thread_is_current(myco_thread thread)
{
    return thread.id == GetCurrentThreadId();
}

void myco_thread_yield(void)
{
    SwitchToThread();
}

static BOOL CALLBACK run_once(INIT_ONCE *once, void *run, void **context)
{
    (void)once, (void)context;
    (*(void (**)(void))run)();
    return TRUE;
}

void myco_call_once(myco_once *once, void (*run)(void))
{
    InitOnceExecuteOnce((INIT_ONCE *)once, run_once, &run, NULL);
}

/* Handlers are kept in a fiber-local slot, whose callback runs when the thread exits. It runs
 * before DLLs are notified, so thread-local variables still exist. */
struct exit_handler {
    void (*run)(void *data);
    void *data;
    struct exit_handler *next;
};

static DWORD exit_handlers;

static void WINAPI run_exit_handlers(void *first)
{
    for (struct exit_handler *handler = first, *next; handler; handler = next) {
        next = handler->next;
        handler->run(handler->data);
        free(handler);
    }
}

static void make_slot(void)
{
    exit_handlers = FlsAlloc(run_exit_handlers);
    if (exit_handlers == FLS_OUT_OF_INDEXES) abort();
}

void myco_os_at_thread_end(void (*run)(void *data), void *data)
{
    static myco_once once = MYCO_ONCE_INIT;
    struct exit_handler *handler = malloc(sizeof *handler);
    if (!handler) abort();
    myco_call_once(&once, make_slot);
    *handler = (struct exit_handler){run, data, FlsGetValue(exit_handlers)};
    if (!FlsSetValue(exit_handlers, handler)) abort();
}

void myco_mutex_init(myco_mutex *mutex)
{
    InitializeSRWLock((SRWLOCK *)mutex);
}

void myco_mutex_init_adaptive(myco_mutex *mutex)
{
    myco_mutex_init(mutex); /* Every SRW lock spins first. */
}

void myco_mutex_destroy(myco_mutex *mutex)
{
    (void)mutex;
}

void myco_mutex_lock(myco_mutex *mutex)
{
    AcquireSRWLockExclusive((SRWLOCK *)mutex);
}

void myco_mutex_unlock(myco_mutex *mutex)
{
    ReleaseSRWLockExclusive((SRWLOCK *)mutex);
}

void myco_cond_init(myco_cond *cond)
{
    InitializeConditionVariable((CONDITION_VARIABLE *)cond);
}

void myco_cond_destroy(myco_cond *cond)
{
    (void)cond;
}

void myco_cond_signal(myco_cond *cond)
{
    WakeConditionVariable((CONDITION_VARIABLE *)cond);
}

void myco_cond_broadcast(myco_cond *cond)
{
    WakeAllConditionVariable((CONDITION_VARIABLE *)cond);
}

void myco_cond_wait(myco_cond *cond, myco_mutex *mutex)
{
    SleepConditionVariableSRW((CONDITION_VARIABLE *)cond, (SRWLOCK *)mutex, INFINITE, 0);
}

/* The wait can end a tick early, so the clock decides whether the deadline has passed. */
bool myco_cond_wait_until(myco_cond *cond, myco_mutex *mutex, uint64_t deadline_ns)
{
    uint64_t now_ns = uv_hrtime();
    if (now_ns >= deadline_ns) return false;
    uint64_t ms = (deadline_ns - now_ns - 1) / NS_PER_MS + 1;
    return SleepConditionVariableSRW((CONDITION_VARIABLE *)cond, (SRWLOCK *)mutex,
               ms < INFINITE ? (DWORD)ms : INFINITE - 1, 0) ||
           uv_hrtime() < deadline_ns;
}
