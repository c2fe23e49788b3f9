/* Observes abort(), for example to print more about a failed assertion. Only programs use this. */
#pragma once

/* Makes abort() call `handler` before the process ends. NULL removes the handler. */
void myco_os_on_abort(void (*handler)(int signal_number));
