/* The SDK's libuv is private, so a loop cannot pass between the library and the host. */
#include <stdio.h>

#include "mycorrizal_uv.h"

int myco_open_uv(
    struct myco **node, uv_loop_t *loop, const struct myco_options *options, struct myco_err *err)
{
    (void)node, (void)loop, (void)options;
    if (err == NULL) return MYCO_ENOTSUP;
    snprintf(err->message, sizeof err->message,
        "myco_open_uv() is not available in the SDK, which has a private libuv: call myco_open(), "
        "or build Mycorrizal on the system's libraries");
    return err->code = MYCO_ENOTSUP;
}

uv_loop_t *myco_loop(struct myco *node)
{
    (void)node;
    return NULL;
}
