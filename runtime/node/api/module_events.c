/* Passes the events of scripts and modules from Lua to the event log. */
#include "bridge/script_support.h"
#include "node/node.h"

void myco__report_module(struct myco *node, const char *name, unsigned event, const char *reason)
{
    if (node->core) myco_core_report_module(node->core, name, event, reason);
}
