/* What the backup needs to know about the requests that streams make to the object store. */
#pragma once

#include "core/common/context.h"

/* Returns whether a segment or a backup waits for an upload or a listing by this node. Such a
 * request is retried until it succeeds. */
bool core_streams_await_store(struct myco_core *core);
