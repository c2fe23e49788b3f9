/* Reports the program's status to the service manager, if one has started it. */
#pragma once

#include "platform/service.h"

/* Prints any failure on stderr, to explain why the manager keeps waiting for the report. */
void myco_report_service_status(enum myco_os_service_state state, const char *status);
