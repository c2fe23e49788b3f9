/* The entry points of an S3 module, which turn a URL into a store on the module's transport. */
#include "base/mem.h"
#include "object/module.h"
#include "s3/aws_config.h"
#include "s3/transport.h"

struct store_handle {
    struct myco_s3_url url;
    void *transport;
};

static int parse_url(const char *text, struct myco_s3_url *url, struct myco_err *err)
{
    int rc = myco_s3_url_parse(text, url, err);
    if (rc) return rc;
    rc = myco_s3_transport.check(url, err);
    if (rc) myco_s3_url_release(url);
    return rc;
}

static int check_url(const char *text, struct myco_err *err)
{
    struct myco_s3_url url;
    int rc = parse_url(text, &url, err);
    if (rc == 0) myco_s3_url_release(&url);
    return rc;
}

static void ignore_close(void *data)
{
    (void)data;
}

static void close_store(void *handle, void (*closed)(void *data), void *data)
{
    struct store_handle *opened = handle;
    void *transport = opened->transport;
    myco_s3_url_release(&opened->url);
    myco_free(opened);
    myco_s3_transport.close(transport, closed, data);
}

static int open_store(void *loop, struct myco_env *env, const char *text,
    struct myco_object_store **store, void **handle, struct myco_err *err)
{
    struct store_handle *new_handle = myco_alloc(sizeof(*new_handle));
    int rc = parse_url(text, &new_handle->url, err);
    if (rc == 0) {
        myco_aws_complete_url(&new_handle->url);
        rc = myco_s3_transport.open(loop, &new_handle->url, &new_handle->transport, err);
        if (rc) myco_s3_url_release(&new_handle->url);
    }
    if (rc) {
        myco_free(new_handle);
        return rc;
    }
    rc = myco_s3_transport.open_store(env, new_handle->transport, &new_handle->url, store, err);
    if (rc)
        close_store(new_handle, ignore_close, NULL);
    else
        *handle = new_handle;
    return rc;
}

MYCO_API const struct myco_store_module myco_store_module;
const struct myco_store_module myco_store_module = {
    .version = myco_version,
    .check = check_url,
    .open = open_store,
    .close = close_store,
};
