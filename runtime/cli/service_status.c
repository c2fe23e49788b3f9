/* See service_status.h. */
#include "cli/service_status.h"

#include <stdio.h>

void myco_report_service_status(enum myco_os_service_state state, const char *status)
{
    char error[MYCO_OS_SERVICE_ERROR_MAX];
    if (!myco_os_service_notify(state, status, error)) fprintf(stderr, "mycorrizal: %s\n", error);
}
