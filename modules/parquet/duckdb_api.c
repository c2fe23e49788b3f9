/* Finds and loads libduckdb, and opens its databases. */
#include "duckdb_api.h"

#include <dlfcn.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "platform/thread.h"

struct duck_api duck;

static bool is_supported_version(const char *version)
{
    return strncmp(version, "v1.", 3) == 0 && strtol(version + 3, NULL, 10) >= 5;
}

/* Fills `duck` with the library's functions. Returns the name of a missing one, or NULL. */
static const char *load_duckdb_symbols(void *library)
{
    static const struct {
        const char *name;
        void *member;
    } functions[] = {
#define DUCK_ENTRY(result, name, ...) {"duckdb_" #name, (void *)&duck.name},
        DUCK_FUNCTIONS(DUCK_ENTRY)
#undef DUCK_ENTRY
    };
    for (size_t i = 0; i < sizeof functions / sizeof *functions; i++) {
        void *address = dlsym(library, functions[i].name);
        if (!address) return functions[i].name;
        memcpy(functions[i].member, (const void *)&address, sizeof address);
    }
    return NULL;
}

static bool load_duckdb_library(struct pq_failure *failure)
{
    char prefix[PATH_MAX] = "duckdb", bundled_path[PATH_MAX + 32];
    Dl_info module_info;
    const char *slash = dladdr(&duck, &module_info) ? strrchr(module_info.dli_fname, '/') : NULL;
    if (slash)
        snprintf(prefix, sizeof prefix, "%.*s/duckdb", (int)(slash - module_info.dli_fname),
            module_info.dli_fname);
    snprintf(bundled_path, sizeof bundled_path, "%s/lib/libduckdb.so", prefix);
    const char *path = secure_getenv("MYCORRIZAL_DUCKDB");
    if (!path || !*path) path = access(bundled_path, F_OK) == 0 ? bundled_path : "libduckdb.so";

    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    const char *error = library ? NULL : dlerror();
    if (library && (load_duckdb_symbols(library) || !is_supported_version(duck.library_version())))
        error = "the library that was found is not a supported version";
    if (!error) return true;
    return pq_fail(failure, "ENOTSUP",
        "Parquet needs the library libduckdb 1.5, which cannot be loaded (%.300s). Install it with "
        "`micromamba create -p %.300s -c conda-forge libduckdb=1.5.1`, or set MYCORRIZAL_DUCKDB to "
        "the path of libduckdb.so",
        error, prefix);
}

bool duck_load(struct pq_failure *failure)
{
    static myco_mutex lock = MYCO_MUTEX_INIT;
    static bool is_loaded;
    myco_mutex_lock(&lock);
    bool result = is_loaded = is_loaded || load_duckdb_library(failure);
    myco_mutex_unlock(&lock);
    return result;
}

bool duck_fail(struct pq_failure *failure, const char *code, const char *context, const char *error)
{
    if (!error) error = "unknown error";
    if (strncmp(error, "Out of Memory", 13) == 0) code = "ENOMEM";
    if (strncmp(error, "IO Error", 8) == 0) code = "EIO";
    return pq_fail(failure, code, "%s: %.*s", context, (int)strcspn(error, "\n"), error);
}

bool duck_open(struct duck_session *session, struct pq_failure *failure)
{
    static const char *const settings[][2] = {{"autoinstall_known_extensions", "false"},
        {"autoload_known_extensions", "false"}, {"allow_community_extensions", "false"},
        {"enable_external_file_cache", "false"}, {"temp_directory", ""}, {"threads", "1"},
        {"memory_limit", "1GiB"},
        /* DuckDB needs this to limit a row group's bytes. One thread keeps rows in order anyway. */
        {"preserve_insertion_order", "false"}};
    if (!duck_load(failure)) return false;
    void *config = NULL;
    char *error = NULL;
    bool ok = duck.create_config(&config) == 0;
    for (size_t i = 0; ok && i < sizeof settings / sizeof *settings; i++)
        ok = duck.set_config(config, settings[i][0], settings[i][1]) == 0;
    ok = ok && duck.open_ext(NULL, &session->database, config, &error) == 0 &&
         duck.connect(session->database, &session->connection) == 0;
    if (!ok) duck_fail(failure, "EIO", "cannot start libduckdb", error);
    duck.free(error);
    duck.destroy_config(&config);
    return ok;
}

void duck_close(struct duck_session *session)
{
    if (session->connection) duck.disconnect(&session->connection);
    if (session->database) duck.close(&session->database);
}
