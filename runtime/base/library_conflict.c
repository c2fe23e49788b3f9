/* See library_conflict.h. */
#include "base/library_conflict.h"

#include <openssl/err.h>
#include <openssl/rand.h>
#include <openssl/ssl.h>
#include <zstd.h>

#include "base/err.h"
#include "platform/library.h"
#include "platform/path.h"

static const char *file_name(const void *address, char path[MYCO_OS_PATH_MAX])
{
    if (myco_os_image_path(address, path) != 0) return "this program";
    const char *slash = strrchr(path, '/');
    return slash ? slash + 1 : path;
}

/* Returns a function that is in another file than the first one, or NULL. */
static const void *find_other_copy(const struct myco_dependency *dependency)
{
    const void *const *functions = dependency->functions;
    const void *file = myco_os_library_base(functions[0]);
    for (size_t i = 1; i < sizeof dependency->functions / sizeof *functions && functions[i]; i++)
        if (myco_os_library_base(functions[i]) != file) return functions[i];
    if (!dependency->user || myco_os_library_base(dependency->user) == file) return NULL;
    const void *probe = myco_os_global_symbol(dependency->probe);
    return probe && myco_os_library_base(probe) != file ? probe : NULL;
}

int myco_dependency_check(const struct myco_dependency *dependency, struct myco_err *err)
{
    char path[MYCO_OS_PATH_MAX], other_path[MYCO_OS_PATH_MAX];
    const void *other = find_other_copy(dependency);
    if (!other) return 0;
    return myco_err(err, MYCO_ENOTSUP,
        "cannot use %s: the copies in %.30s and %.30s conflict. Use the shared libmycorrizal, and "
        "link your copy statically with -Wl,--exclude-libs,ALL%s",
        dependency->name, file_name(dependency->functions[0], path), file_name(other, other_path),
        dependency->other_remedy ? dependency->other_remedy : "");
}

int myco_base_dependencies_check(struct myco_err *err)
{
    const struct myco_dependency dependencies[] = {
        {"OpenSSL",
            {ERR_get_error, OPENSSL_cleanse, RAND_bytes, EVP_Digest, BIO_new, X509_new,
                OPENSSL_sk_num, OSSL_LIB_CTX_new},
            SSL_new, "OSSL_LIB_CTX_set0_default"},
        {"OpenSSL", {SSL_new, SSL_CTX_new, TLS_method, SSL_CTX_load_verify_file}},
        /* A host may link only one half of zstd. The halves share no objects. */
        {"zstd", {ZSTD_compress, ZSTD_createCCtx, ZSTD_compressStream2}},
        {"zstd", {ZSTD_decompress, ZSTD_createDStream, ZSTD_getFrameContentSize}}};
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < sizeof dependencies / sizeof *dependencies; i++)
        rc = myco_dependency_check(&dependencies[i], err);
    return rc;
}
