/* What a node calls if a test cluster has opened it. Each function does nothing for other nodes,
 * whose `test` is NULL. */
#pragma once

#include "node/node.h"

void node_test_attach(struct myco *node, struct node_test *run); /* `run` may be NULL. */
void node_test_wrap_env(struct myco *node, const struct myco_addr *bound);
void node_test_wrap_disk(struct myco *node, struct myco_disk *disk);
void node_test_wrap_store(struct myco *node, const struct node_store *store);
void node_test_wrap_events(struct myco *node, struct myco_transport_events *events);
void node_test_wrap_transport(struct myco *node);
void node_test_count_module_event(struct myco *node, unsigned event_kind);
bool node_test_is_crashed(const struct myco *node);
/* Returns true if the node was closed before. Both a test and its cluster may close a node. */
bool node_test_mark_closed(struct myco *node);
void node_test_release(struct myco *node); /* Call it when the node is freed. */
