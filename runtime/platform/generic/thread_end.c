/* myco_os_at_thread_end() of platform/thread.h, on a thread-specific key. */
#include <stdlib.h>

#include "platform/thread.h"

struct exit_handler {
    void (*run)(void *data);
    void *data;
    struct exit_handler *next;
};

static pthread_key_t exit_handlers;

static void run_exit_handlers(void *first)
{
    for (struct exit_handler *handler = first, *next; handler; handler = next) {
        next = handler->next;
        handler->run(handler->data);
        free(handler);
    }
}

static void make_key(void)
{
    if (pthread_key_create(&exit_handlers, run_exit_handlers)) abort();
}

void myco_os_at_thread_end(void (*run)(void *data), void *data)
{
    static myco_once once = MYCO_ONCE_INIT;
    struct exit_handler *handler = malloc(sizeof *handler);
    if (!handler) abort();
    myco_call_once(&once, make_key);
    *handler = (struct exit_handler){run, data, pthread_getspecific(exit_handlers)};
    if (pthread_setspecific(exit_handlers, handler)) abort();
}
