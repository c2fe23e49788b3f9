/* Locates the system's CA certificates and time zone files, and falls back to bundled copies. */
#include "base/system_files.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/buf.h"
#include "base/err.h"
#include "openssl/err.h"
#include "openssl/ssl.h"
#include "platform/file.h"
#include "platform/process.h"
#include "platform/system_data.h"

static bool exists(const char *path)
{
    return myco_os_check_access(path, 0) == 0;
}

bool myco_bundled_path(const char *name, char path[MYCO_INSTALLED_PATH_MAX])
{
    /* Locate the installation by its Lua files, which always exist. Searching for the bundled
     * files, which may be absent, could continue into directories that other users control. */
    char share_dir[MYCO_INSTALLED_PATH_MAX];
    if (!myco_installed_path("share", "/mycorrizal/lua", share_dir)) return false;
    int size =
        snprintf(path, MYCO_INSTALLED_PATH_MAX, "%s/../lib/mycorrizal-deps/%s", share_dir, name);
    return size < MYCO_INSTALLED_PATH_MAX && myco_os_check_access(path, MYCO_OS_READ) == 0;
}

const char *myco_fallback_ca_file(char buffer[MYCO_INSTALLED_PATH_MAX])
{
    if (myco_os_getenv("SSL_CERT_FILE") || exists(X509_get_default_cert_file())) return NULL;
    for (const char *const *file = myco_os_ca_files; *file; file++)
        if (exists(*file)) return *file;
    return myco_bundled_path("ca-certificates.crt", buffer) ? buffer : NULL;
}

/* Skips a certificate that OpenSSL cannot parse, which then certifies nothing. */
static void add_root(const unsigned char *der, size_t size, void *store)
{
    X509 *root = d2i_X509(NULL, &der, (long)size);
    if (!root || X509_STORE_add_cert(store, root) != 1) ERR_clear_error();
    X509_free(root);
}

int myco_trust_system_cas(SSL_CTX *context, struct myco_err *err)
{
    char buffer[MYCO_INSTALLED_PATH_MAX];
    const char *file = myco_fallback_ca_file(buffer);
    if (SSL_CTX_set_default_verify_paths(context) != 1)
        return myco_err(err, MYCO_EIO, "cannot read the system's CA certificates");
    if (file && SSL_CTX_load_verify_file(context, file) != 1) {
        ERR_clear_error();
        return myco_err(err, MYCO_EIO, "cannot read the system's CA certificates from %s", file);
    }
    if (myco_os_getenv("SSL_CERT_FILE")) return 0;
    int result = myco_os_list_root_certificates(add_root, SSL_CTX_get_cert_store(context));
    return result ? myco_err_sys(err, -result, "cannot read the system's certificate store") : 0;
}

void myco_zone_path(const char *zone, char path[MYCO_INSTALLED_PATH_MAX])
{
    char name[MYCO_OS_NAME_MAX], bundled[MYCO_INSTALLED_PATH_MAX];
    /* Windows allows no '<' in a path, so this placeholder for messages never names a file. */
    const char *directory =
        myco_os_zone_dir ? myco_os_zone_dir : "<PREFIX>/lib/mycorrizal-deps/zoneinfo";
    snprintf(path, MYCO_INSTALLED_PATH_MAX, "%s/%s", directory, zone);
    if (exists(path)) return;
    snprintf(name, sizeof name, "zoneinfo/%s", zone);
    if (myco_bundled_path(name, bundled)) strcpy(path, bundled);
}

struct myco_zone *myco_zone_read(const char *name, struct myco_err *err)
{
    char path[MYCO_INSTALLED_PATH_MAX];
    myco_zone_path(name, path);
    int fd = myco_os_file_open(path, MYCO_OS_READ);
    if (fd < 0) {
        myco_err(err, MYCO_ENOTFOUND, "the time zone file %s does not exist", path);
        return NULL;
    }
    struct myco_buf bytes = {0};
    struct myco_zone *zone = NULL;
    int64_t size = myco_buf_reserve(&bytes, MYCO_ZONE_SIZE_MAX + 1)
                       ? myco_os_file_read(fd, bytes.data, MYCO_ZONE_SIZE_MAX + 1)
                       : -ENOMEM;
    if (size == -EISDIR) size = 0; /* A region, such as Europe, is not a valid zone file. */
    if (size < 0)
        myco_err_sys(err, (int)-size, "cannot read the time zone file %s", path);
    else
        zone = myco_zone_parse(myco_bytes(bytes.data, (size_t)size), err);
    myco_os_file_close(fd);
    myco_buf_free(&bytes);
    return zone;
}
