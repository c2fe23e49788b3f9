/* Catches: a system without time zones or CA certificates, and a missing zone that becomes UTC. */
#include <openssl/ssl.h>

#include "base/err.h"
#include "base/system_files.h"
#include "os_kit.h"
#include "platform/system_data.h"

#ifdef _WIN32
static void count_root(const unsigned char *der, size_t size, void *count)
{
    X509 *root = d2i_X509(NULL, &der, (long)size);
    *(int *)count += root != NULL;
    X509_free(root);
}
#endif

int main(void)
{
    struct myco_err err = {0};
    char path[MYCO_INSTALLED_PATH_MAX];
    struct myco_zone *zone = myco_zone_read("Europe/Berlin", &err);
    ok(zone != NULL, "a time zone is found %s", err.message);
    myco_zone_free(zone);
    ok(!myco_zone_read("Europe/Atlantis", &err) && err.code == MYCO_ENOTFOUND, "%s", err.message);
    myco_zone_path("Europe/Atlantis", path);
    ok(strstr(path, "zoneinfo/Europe/Atlantis") && !kit_exists(path), "it would be at %s", path);
    ok(!myco_zone_read("Europe", &err), "a region is not a zone: %s", err.message);

    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    is_int(myco_trust_system_cas(context, &err), 0, "the system's CAs are loaded");
    int count = sk_X509_OBJECT_num(X509_STORE_get0_objects(SSL_CTX_get_cert_store(context)));
    ok(count > 0, "there are %d", count);
    SSL_CTX_free(context);
#ifdef _WIN32
    count = 0;
    ok(myco_os_list_root_certificates(count_root, &count) == 0 && count > 0,
        "Windows' store has roots for servers");
#endif
    return plan_done();
}
