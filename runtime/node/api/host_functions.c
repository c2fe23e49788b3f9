/* The public functions that expose the host's functions by name, and call them. */
#include "base/mem.h"
#include "base/parse_units.h"
#include "node/call.h"

#define HOST_FUNCTIONS_MAX 1024

struct myco_reply {
    struct myco_buf bytes;
};

struct expose_args {
    struct node_request base; /* Only for the asynchronous form */
    const char *name;
    myco_function_cb cb;
    void *data;
};

static int register_function(struct myco *node, void *arg)
{
    const struct expose_args *args = arg;
    unsigned function_count = 0;
    for (struct node_host_function *function = node->functions; function;
         function = function->next, function_count++) {
        if (strcmp(function->name, args->name) != 0) continue;
        function->cb = args->cb;
        function->data = args->data;
        return 0;
    }
    if (function_count >= HOST_FUNCTIONS_MAX) return MYCO_EFULL;
    struct node_host_function *function = myco_alloc(sizeof *function);
    myco_text_copy(function->name, sizeof function->name, args->name);
    function->cb = args->cb;
    function->data = args->data;
    function->next = node->functions;
    node->functions = function;
    return 0;
}

static int check_function(const char *name, myco_function_cb cb)
{
    if (!cb) return node_fail(MYCO_EINVAL, "cannot expose the function: 'cb' must not be NULL");
    if (!name || !*name || strlen(name) >= sizeof((struct node_host_function *)0)->name)
        return node_fail(MYCO_EINVAL, "a function name must be 1 to 63 bytes long");
    return 0;
}

int myco_expose(struct myco *node, const char *name, myco_function_cb cb, void *data)
{
    int rc = check_function(name, cb);
    return rc ? rc
              : node_call(node, register_function,
                    &(struct expose_args){.name = name, .cb = cb, .data = data});
}

static void begin_expose(struct myco *node, struct node_request *base)
{
    int rc = register_function(node, base);
    base->cb(&(struct myco_result){rc, rc ? "the node already has 1,024 host functions" : ""},
        base->data);
}

int myco_expose_async(struct myco *node, const char *name, myco_function_cb cb, void *data,
    myco_result_cb done, void *done_data)
{
    struct expose_args args = {
        {.begin = begin_expose, .cb = done, .data = done_data}, name, cb, data};
    int rc = check_function(name, cb);
    return rc ? rc : NODE_SUBMIT(node, &args, .strings = {&args.name});
}

int myco_reply_set(struct myco_reply *reply, struct myco_slice msgpack)
{
    myco_buf_clear(&reply->bytes);
    myco_buf_bytes(&reply->bytes, msgpack.data, msgpack.size);
    return reply->bytes.failed ? MYCO_ENOMEM : 0;
}

int myco_call(struct myco *node, const char *name, struct myco_slice arguments,
    struct myco_value *value, struct myco_err *err)
{
    NODE_REQUIRE(name, err);
    struct node_host_function *function = node->functions;
    if (node_is_forked(node) || !node_on_loop(node)) return node_check_on_loop(node, __func__, err);
    while (function && strcmp(function->name, name) != 0) function = function->next;
    if (!function)
        return myco_err(err, MYCO_ENOTFOUND, "the host program has no function '%s'", name);
    struct myco_reply reply = {0};
    int rc = function->cb(arguments, &reply, function->data);
    if (rc) {
        bool has_message = rc == MYCO_ELUA && reply.bytes.size; /* See bridge/bind/node.c. */
        struct myco_slice message =
            has_message ? myco_buf_unchecked_slice(&reply.bytes) : myco_str(myco_strerror(rc));
        myco_err(err, rc, "%s: %.*s", name, (int)message.size, (const char *)message.data);
        myco_buf_free(&reply.bytes);
        return rc;
    }
    static const uint8_t nil = 0xc0;
    if (!reply.bytes.size) myco_buf_bytes(&reply.bytes, &nil, 1);
    *value = (struct myco_value){
        .data = reply.bytes.data, .size = reply.bytes.size, .owner = reply.bytes.data};
    return 0;
}

void myco_functions(struct myco *node, void (*cb)(const char *name, void *data), void *data)
{
    if (!cb) return;
    for (struct node_host_function *function = node->functions; function; function = function->next)
        cb(function->name, data);
}
