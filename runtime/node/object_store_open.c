/* Opens the object store that a URL names, and closes it in order: first the store, and then the
 * disk or module below it. Modules stay loaded for the life of the process. */
#include "node/object_store_open.h"

#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/parse_units.h"
#include "env/uv_disk.h"
#include "object/encryption_at_rest.h"
#include "platform/file.h"
#include "platform/library.h"
#include "platform/path.h"
#include "sandbox/module_loader.h"

#define MODULE_NAME_MAX 31

/* Returns the directory of a file: URL, such as /a for file:///a, or NULL for any other URL. */
static const char *file_url_directory(const char *url)
{
    if (strncmp(url, "file:", 5) != 0 || url[5] == '\0') return NULL;
    const char *path = strncmp(url + 5, "//", 2) == 0 ? url + 7 : url + 5;
    bool has_drive = path[0] == '/' && path[1] != '/' && myco_os_path_is_absolute(path + 1);
    return has_drive ? path + 1 : path; /* On Windows, file:///C:/a means C:/a. */
}

/* Derives the module's name from the URL's scheme. The libs3 module has a different licence, so it
 * is used only if the URL has the parameter signature=v2. */
static bool parse_module_name(const char *url, char name[MODULE_NAME_MAX + 1])
{
    size_t scheme_size = strspn(url, "abcdefghijklmnopqrstuvwxyz0123456789-");
    if (scheme_size == 0 || scheme_size > MODULE_NAME_MAX ||
        strncmp(url + scheme_size, "://", 3) != 0)
        return false;
    memcpy(name, url, scheme_size);
    name[scheme_size] = '\0';
    char signature[8];
    bool uses_v2_signature = myco_url_parameter(url, "signature", signature, sizeof signature) &&
                             strcmp(signature, "v2") == 0;
    if (uses_v2_signature && strcmp(name, "s3") == 0) strcpy(name, "s3-libs3");
    return true;
}

static const struct myco_store_module *load_store_module(const char *name, struct myco_err *err)
{
    const struct myco_store_module *module =
        myco_module_symbol(name, MYCO_STORE_MODULE_SYMBOL, err);
    if (module == NULL && err->code == MYCO_EINVAL)
        myco_err(
            err, MYCO_EINVAL, "%s%s is not an object store module", name, myco_os_module_suffix);
    if (module == NULL || strcmp(module->version(), myco_version()) == 0) return module;
    myco_err(err, MYCO_EVERSION, "the module %s%s has version %s, but the library has version %s",
        name, myco_os_module_suffix, module->version(), myco_version());
    return NULL;
}

static const struct myco_store_module *load_module_for_url(const char *url, struct myco_err *err)
{
    char name[MODULE_NAME_MAX + 1];
    if (parse_module_name(url, name)) return load_store_module(name, err);
    myco_err(err, MYCO_EINVAL,
        "expected file:DIRECTORY or s3://BUCKET/PREFIX?endpoint=URL&region=REGION");
    return NULL;
}

int node_store_check(const char *url, struct myco_err *err)
{
    if (file_url_directory(url) != NULL) return 0;
    const struct myco_store_module *module = load_module_for_url(url, err);
    int rc = module == NULL ? myco_err_code(err) : module->check(url, err);
    return rc ? myco_err_wrap(err, rc, "\"%.200s\"", url) : 0;
}

int node_store_check_exists(const char *url, struct myco_err *err)
{
    const char *directory = file_url_directory(url);
    struct myco_os_file_info found;
    if (directory == NULL ||
        (myco_os_path_info(directory, &found) == 0 && found.type == MYCO_OS_DIRECTORY))
        return 0;
    return myco_err(err, MYCO_ENOTFOUND, "store %.200s: the directory does not exist", url);
}

uint64_t node_store_config_hash(const char *url, const struct myco_store_keys *keys)
{
    /* Hash the absolute path, as a relative one depends on the working directory. */
    char path[MYCO_OS_PATH_MAX];
    if (file_url_directory(url) && myco_os_real_path(file_url_directory(url), path) == 0)
        url = path;
    uint64_t hash = myco_hash(url, strlen(url));
    for (unsigned i = 0; keys && i < keys->key_count; i++)
        hash = myco_hash_mix(hash, myco_key_fingerprint(&keys->keys[i]));
    return myco_hash_mix(hash, keys && keys->allow_plaintext) | 1;
}

int node_store_open(struct node_store *store, uv_loop_t *loop, struct myco_env *env,
    const char *url, struct myco_err *err)
{
    const char *directory = file_url_directory(url);
    int rc;
    *store = (struct node_store){0};
    if (directory != NULL) {
        rc = myco_uv_disk_open(loop, directory, &store->disk, err);
        if (rc == 0) myco_uv_disk_fail_if_root_replaced(store->disk);
        if (rc == 0) store->object = myco_object_file_store_new(env, store->disk);
    } else {
        store->module = load_module_for_url(url, err);
        rc = store->module == NULL
                 ? myco_err_code(err)
                 : store->module->open(loop, env, url, &store->object, &store->handle, err);
    }
    return rc ? myco_err_wrap(err, rc, "store %.200s", url) : 0;
}

void node_store_close(struct node_store *store, void (*closed)(void *data), void *data)
{
    struct node_store previous = *store;
    store->object = NULL;
    store->disk = NULL;
    store->handle = NULL;
    __atomic_store_n(&store->is_closing, true, __ATOMIC_RELAXED);
    if (previous.object != NULL) previous.object->ops->close(previous.object);
    if (previous.disk != NULL)
        myco_uv_disk_close(previous.disk, closed, data);
    else if (previous.handle != NULL)
        previous.module->close(previous.handle, closed, data);
    else
        closed(data);
}
