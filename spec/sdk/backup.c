/* Adds three apples to a counter that is backed up to an object store. Usage: backup STORE */
#include <mycorrizal.h>
#include <stdio.h>

int main(int argc, char **argv)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco *node;
    struct myco_septum *carts;
    struct myco_err err;
    int64_t total;
    options.name = "backup";
    options.store = argv[argc - 1];
    options.timeout_ms = 30000;
    if (myco_open(&node, &options, &err) || myco_wait_ready(node, 30000, &err) ||
        myco_septum(node, "carts", "kind=durable level=object", &carts, &err) ||
        myco_incr(carts, myco_str("apples"), 3, &total, &err))
        return myco_perror(&err);
    printf("%lld apples\n", (long long)total);
    myco_close(node);
}
