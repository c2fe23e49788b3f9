/* Passes the events of scripts and modules from Lua to the event log. */
#include "bridge/script_support.h"
#include "core/common/event_log.h"
#include "node/testing/hooks.h"

void myco__report_module(struct myco *node, const char *name, unsigned event, const char *reason)
{
    node_test_count_module_event(node, MYCO_EVENT_MODULE_STARTING + event);
    if (node->core) myco_core_report_module(node->core, name, event, reason);
}
