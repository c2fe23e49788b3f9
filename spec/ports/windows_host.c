/* A host for Windows, in C and in C++, that needs no header of a C library. It has no manifest, so
 * its ANSI code page is not UTF-8. It exits with 0 if a value that it wrote survives a restart. */
#include <mycorrizal.h>

static int open_carts(struct myco **node, struct myco_septum **carts, struct myco_err *err)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    options.name = "host";
    options.data = "Größe 数据.myco";
    options.timeout_ms = 60000;
    return myco_open(node, &options, err) || myco_wait_ready(*node, 60000, err) ||
           myco_septum(*node, "carts", "kind=durable", carts, err);
}

int main(void)
{
    struct myco *node;
    struct myco_septum *carts;
    struct myco_err err;
    struct myco_value value;
    struct myco_slice key = myco_slice_from_str("u:7"); /* Returns a struct across the ABI. */
    if (open_carts(&node, &carts, &err) || myco_put(carts, key, myco_str("tea"), NULL, NULL, &err))
        return myco_perror(&err);
    myco_close(node);

    if (open_carts(&node, &carts, &err) || myco_get(carts, key, &value, &err))
        return myco_perror(&err);
    bool is_right = value.size == 3 && *(const char *)value.data == 't';
    myco_value_release(&value);
    myco_close(node);
    return is_right ? 0 : 3;
}
