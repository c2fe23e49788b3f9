/* The SDK's libraries contain private copies of their dependencies (cmake/Sdk.cmake). No library of
 * the host can conflict with those copies, and no native module can share them. */
#pragma once

#include <stdbool.h>

#ifdef MYCO_SDK
#define myco_is_sdk true
#else
#define myco_is_sdk false
#endif
