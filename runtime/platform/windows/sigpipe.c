/* See sigpipe.h. On Windows, a write to a broken connection only returns an error. */
#include "platform/sigpipe.h"

void myco_os_sigpipe_protect_thread(void)
{
}

void myco_os_sigpipe_ignore(void)
{
}

void myco_os_sigpipe_unprotect_thread(void)
{
}
