/* What the files for services, stop requests and named pipes share. */
#pragma once

#include <windows.h>

#include "platform/stop_request.h"

/* Delivers a request, from any thread. A stop that the program does not catch terminates it. */
void myco__os_deliver_request(enum myco_os_request request);

/* Creates an instance of a pipe as named_pipe.h describes it. `flags` are added to its open mode.
 * Returns 0 or a UV_E… code. */
int myco__os_create_pipe(const wchar_t *name, DWORD flags, HANDLE *pipe);
