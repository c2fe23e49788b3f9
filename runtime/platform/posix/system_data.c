#include "platform/system_data.h"

const char *const myco_os_package_prefix = "/usr";
const char *const myco_os_zone_dir = "/usr/share/zoneinfo";

const char *const myco_os_ca_files[] = {
    "/etc/ssl/certs/ca-certificates.crt",                /* Debian, Ubuntu, Arch */
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", /* Fedora, RHEL */
    "/etc/ssl/ca-bundle.pem",                            /* SUSE */
    "/etc/ssl/cert.pem",                                 /* macOS, Alpine */
    NULL,
};

int myco_os_list_root_certificates(
    void (*visit)(const unsigned char *der, size_t size, void *data), void *data)
{
    (void)visit, (void)data;
    return 0;
}
