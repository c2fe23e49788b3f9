/* See abort.h. */
#include "platform/abort.h"

#include <signal.h>

void myco_os_on_abort(void (*handler)(int signal_number))
{
    signal(SIGABRT, handler ? handler : SIG_DFL);
}
