#include "platform/system_data.h"

#include <stdlib.h>
#include <string.h>

#include "platform/windows/wide.h"

#include <wincrypt.h>

const char *const myco_os_package_prefix = NULL;
const char *const myco_os_zone_dir = NULL;
const char *const myco_os_ca_files[] = {NULL};

/* Windows can limit a root to certain purposes, such as signing code. */
static bool may_certify_servers(const CERT_CONTEXT *certificate)
{
    DWORD size = 0;
    CERT_ENHKEY_USAGE *usage =
        CertGetEnhancedKeyUsage(certificate, 0, NULL, &size) ? malloc(size) : NULL;
    bool is_allowed = false;
    SetLastError(0);
    if (usage && CertGetEnhancedKeyUsage(certificate, 0, usage, &size)) {
        /* An empty list means all purposes with this error, and none without it. */
        is_allowed = usage->cUsageIdentifier == 0 && GetLastError() == (DWORD)CRYPT_E_NOT_FOUND;
        for (DWORD i = 0; i < usage->cUsageIdentifier; i++)
            is_allowed |= strcmp(usage->rgpszUsageIdentifier[i], szOID_PKIX_KP_SERVER_AUTH) == 0;
    }
    free(usage);
    return is_allowed;
}

/* The user's ROOT store includes the machine's, and those from group policy. */
int myco_os_list_root_certificates(
    void (*visit)(const unsigned char *der, size_t size, void *data), void *data)
{
    HCERTSTORE store = CertOpenStore(CERT_STORE_PROV_SYSTEM_W, 0, 0,
        CERT_SYSTEM_STORE_CURRENT_USER | CERT_STORE_READONLY_FLAG, L"ROOT");
    if (!store) return myco__os_last_error();
    for (const CERT_CONTEXT *root = NULL; (root = CertEnumCertificatesInStore(store, root));)
        if (may_certify_servers(root)) visit(root->pbCertEncoded, root->cbCertEncoded, data);
    CertCloseStore(store, 0);
    return 0;
}
