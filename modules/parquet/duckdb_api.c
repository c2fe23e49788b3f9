/* Finds and loads libduckdb, and opens its databases. */
#include "duckdb_api.h"

#include <stdlib.h>
#include <string.h>

#include "platform/conventions.h"
#include "platform/file.h"
#include "platform/library.h"
#include "platform/path.h"
#include "platform/process.h"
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
        void *address = myco_os_library_symbol(library, functions[i].name);
        if (!address) return functions[i].name;
        memcpy(functions[i].member, (const void *)&address, sizeof address);
    }
    return NULL;
}

static bool load_duckdb_library(struct pq_failure *failure)
{
    if (!MYCO_OS_DESCRIPTOR_DIRECTORY[0]) /* DuckDB could not open our files by descriptor. */
        return pq_fail(failure, "ENOTSUP",
            "Parquet is not supported on Windows: use another format, or run the workflow on Linux "
            "or macOS");
    const char *name = "libduckdb" MYCO_OS_LIBRARY_SUFFIX;
    char module[MYCO_OS_PATH_MAX],
        prefix[MYCO_OS_PATH_MAX + 8] = "duckdb", bundled_path[MYCO_OS_PATH_MAX + 32], error[300];
    if (myco_os_image_path(&duck, module) == 0)
        snprintf(
            prefix, sizeof prefix, "%.*sduckdb", (int)(myco_os_path_name(module) - module), module);
    snprintf(bundled_path, sizeof bundled_path, "%s/lib/%s", prefix, name);
    const char *path = myco_os_secure_getenv("MYCORRIZAL_DUCKDB");
    if (!path || !*path) path = myco_os_check_access(bundled_path, 0) == 0 ? bundled_path : name;

    void *library = myco_os_library_open(path, error, sizeof error);
    if (library && !load_duckdb_symbols(library) && is_supported_version(duck.library_version()))
        return true;
    return pq_fail(failure, "ENOTSUP",
        "Parquet needs the library libduckdb 1.5, which cannot be loaded (%s). Install it with "
        "`micromamba create -p %.300s -c conda-forge libduckdb=1.5.1`, or set MYCORRIZAL_DUCKDB to "
        "the path of %s",
        library ? "the library that was found is not a supported version" : error, prefix, name);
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
