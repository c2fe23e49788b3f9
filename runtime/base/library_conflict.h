/* Detects a second copy of a dependency in the process, which would crash the library.
 *
 * The linkers bind each function to its first definition. A host's own Lua or BoringSSL therefore
 * replaces the functions that it has, and the others still come from our copy. Symbol versions do
 * not prevent that, because a definition without a version matches every reference. */
#pragma once

#include "mycorrizal.h"

struct myco_dependency {
    const char *name;
    /* Functions that every version has, from several of its source files, and one of the newest. */
    const void *functions[8];
    /* Optional: a function of another library that shares objects of the dependency with us, and
     * the name of a function of the dependency that we do not call. Its lookup shows which copy
     * that library uses. */
    const void *user;
    const char *probe;
    const char *other_remedy; /* Optional. It continues the error message. */
};

/* Fails with MYCO_ENOTSUP if the dependency's functions come from two files. Calls none of them. */
int myco_dependency_check(const struct myco_dependency *dependency, struct myco_err *err);

/* Checks OpenSSL and zstd. */
int myco_base_dependencies_check(struct myco_err *err);
