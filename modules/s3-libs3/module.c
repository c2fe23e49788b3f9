/* The transport of the module s3-libs3, for stores that support only Signature V2. libs3 2.0 is
 * licensed under the GPL, version 3, which also binds a program that loads this module. */
#include "s3-libs3/private.h"
#include "s3/credentials.h"
#include "s3/transport.h"

static int check_single_writer(const struct myco_s3_url *url, struct myco_err *err)
{
    if (url->single_writer) return 0;
    return myco_err(err, MYCO_EINVAL,
        "signature=v2 requires single_writer=yes and a single node, because it has no conditional "
        "writes");
}

static int open_transport(
    void *loop, const struct myco_s3_url *url, void **transport, struct myco_err *err)
{
    struct libs3_loop *opened_loop;
    (void)url;
    int rc = libs3_loop_open(loop, &opened_loop, err);
    if (rc == 0) *transport = opened_loop;
    return rc;
}

static int open_store(struct myco_env *env, void *transport, const struct myco_s3_url *url,
    struct myco_object_store **store, struct myco_err *err)
{
    struct myco_s3_credentials credentials;
    struct myco_aws_chain chain = {.profile = url->profile};
    int rc = myco_aws_chain_get(&chain, &credentials, err);
    if (rc) return rc;
    if (credentials.token != NULL && !MYCO_LIBS3_4) {
        myco_s3_credentials_free(&credentials);
        return myco_err(err, MYCO_ENOTSUP,
            "this version of libs3 cannot send a session token: use permanent access keys, or "
            "signature=v4 in the object store's URL");
    }
    *store = libs3_store_new(env, transport, url, url->region, &credentials);
    return 0;
}

static void close_transport(void *transport, void (*closed)(void *data), void *data)
{
    libs3_loop_close(transport, closed, data);
}

const struct myco_s3_transport myco_s3_transport = {
    .check = check_single_writer,
    .open = open_transport,
    .open_store = open_store,
    .close = close_transport,
};
