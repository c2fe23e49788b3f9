/* Lua closes a node's writers before it closes the node, so it has to flush them first. The node
 * implements this call, which is not public because myco_close() flushes the writers of a C host. */
#ifndef MYCO_BRIDGE_FLUSH_WRITERS_H
#define MYCO_BRIDGE_FLUSH_WRITERS_H

#include "mycorrizal.h"

/* See core_writers_flush(). May be called from any thread. */
int myco__flush_writers(struct myco_septum *septum, myco_result_cb cb, void *data);

#endif
