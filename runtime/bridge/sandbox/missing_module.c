/* Builds the error for a native module that was not built or is not installed. */
#include "sandbox/missing_module.h"

#include <stdio.h>
#include <string.h>

#include "base/sdk.h"
#include "platform/library.h"
#include "platform/memory.h"
#include "platform/process.h"

/* Each module's CMake option and Debian development packages, as in cmake/Modules.cmake. */
static const struct {
    const char *name, *option, *libraries;
    bool has_own_package, is_not_on_windows;
} modules[] = {
    {"bucket", "S3", "libcurl4-openssl-dev libexpat1-dev", false},
    {"curl", "CURL", "libcurl4-openssl-dev", false},
    {"http", "HTTP", NULL, false},
    {"jose", "JOSE", "libcjose-dev libjansson-dev", true},
    {"kafka", "KAFKA", "librdkafka-dev", true, true},
    {"mysql", "MYSQL", "libmariadb-dev", true},
    {"nats", "NATS", NULL, false},
    {"parquet", "PARQUET", NULL, false, true},
    {"postgres", "POSTGRES", "libpq-dev", true},
    {"redis", "REDIS", NULL, false},
    {"redis-scripts", "REDIS_SCRIPTS", "liblua5.1-0-dev", false},
    {"s3", "S3", "libcurl4-openssl-dev libexpat1-dev", false},
    {"s3-libs3", "S3_LIBS3", "libs3-dev", true, true},
    {"sqlite", "SQLITE", "libsqlite3-dev", false},
    {"unpack", "UNPACK", "liblzma-dev libbz2-dev", false},
    {"xml", "XML", "libexpat1-dev", false},
};

int myco_missing_module_error(const char *name, struct myco_err *err)
{
    if (myco_is_sdk)
        return myco_err(err, MYCO_ENOTSUP,
            "the native module %.60s is not part of the SDK: build Mycorrizal on the system's "
            "libraries, or run the module on another node",
            name);
    if (myco_program_is_static())
        return myco_err(err, MYCO_ENOTSUP,
            "cannot load the module %.60s.so into a static program: link the program without "
            "-static, or run the module on another node",
            name);
    for (size_t i = 0; i < sizeof modules / sizeof modules[0]; i++) {
        if (strcmp(name, modules[i].name) != 0) continue;
        if (myco_os_is_windows && modules[i].is_not_on_windows)
            return myco_err(err, MYCO_ENOTFOUND,
                "the module %s is not available on Windows: run it on a Linux node", name);
        if (myco_os_is_windows)
            return myco_err(err, MYCO_ENOTFOUND,
                "the module %s.dll is not installed: restore lib/mycorrizal from the zip file, or "
                "rebuild with -DMYCO_MODULE_%s=ON",
                name, modules[i].option);
        char package[80] = "", libraries[80] = "";
        if (modules[i].has_own_package)
            snprintf(package, sizeof package, "install the package libmycorrizal%d-%s, or ",
                MYCO_SOVERSION, modules[i].name);
        if (modules[i].libraries)
            snprintf(libraries, sizeof libraries, "install %s and ", modules[i].libraries);
        return myco_err(err, MYCO_ENOTFOUND,
            "the module %s.so is not installed: %s%srebuild with -DMYCO_MODULE_%s=ON", name,
            package, libraries, modules[i].option);
    }
    return myco_err(err, MYCO_ENOTFOUND,
        "cannot find %.60s%s next to the library: no such module is installed", name,
        myco_os_module_suffix);
}
