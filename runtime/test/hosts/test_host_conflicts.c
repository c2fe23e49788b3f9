/* The program that conflicts.sh links with other libraries. It prints "works" if a node with TLS
 * runs Lua and compresses a value, or else the error. Run it through with_certificates. */
#include <mycorrizal.h>
#include <stdio.h>

static int use_node(struct myco *node, struct myco_err *err)
{
    static const char zeros[4096];
    struct myco_septum *septum;
    struct myco_value value;
    int rc = myco_wait_ready(node, 30000, err);
    if (rc == 0)
        rc = myco_septum(node, "s", "kind=durable hyphae=1 compression=zstd", &septum, err);
    if (rc == 0) rc = myco_put(septum, myco_str("k"), myco_bytes(zeros, 4096), NULL, NULL, err);
    if (rc == 0) rc = myco_get(septum, myco_str("k"), &value, err);
    if (rc) return rc;
    myco_value_release(&value);
    while ((rc = myco_request(node, "probe", myco_str(""), 0, &value, err)) == MYCO_ENORESPONDERS)
        continue; /* The script subscribes when the node is ready. */
    if (rc == 0) myco_value_release(&value);
    return rc;
}

int main(void)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco_err err;
    struct myco *node;
    options.name = options.tls = "a";
    options.timeout_ms = 30000;
    options.config = "return { modules = { [[" SCRIPT "]] } }";
    int rc = myco_open(&node, &options, &err);
    if (rc == 0) {
        rc = use_node(node, &err);
        myco_close(node);
    }
    if (rc) return printf("%s %s\n", myco_errname(rc), err.message) < 0;
    return puts("works") < 0;
}
