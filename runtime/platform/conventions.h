/* Names that are needed to work with third-party libraries, and that differ between systems.
 *
 *     MYCO_OS_LIBRARY_SUFFIX         The file name extension of a shared library.
 *     MYCO_OS_DESCRIPTOR_DIRECTORY   The directory in which this process's descriptors can be opened
 *                                    by number, or "" if there is none. */
#pragma once

#if defined(_WIN32)
#define MYCO_OS_LIBRARY_SUFFIX       ".dll"
#define MYCO_OS_DESCRIPTOR_DIRECTORY ""
#elif defined(__APPLE__)
#define MYCO_OS_LIBRARY_SUFFIX       ".dylib"
#define MYCO_OS_DESCRIPTOR_DIRECTORY "/dev/fd"
#else
#define MYCO_OS_LIBRARY_SUFFIX       ".so"
#define MYCO_OS_DESCRIPTOR_DIRECTORY "/proc/self/fd"
#endif
