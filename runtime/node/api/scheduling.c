/* The public functions for delayed messages, schedules and jobs. */

#include "base/err.h"
#include "base/mem.h"
#include "core/schedule/schedule.h"
#include "node/api/blocking.h"

struct schedule_request {
    struct node_request base;
    struct myco_schedule operation; /* Owns its strings */
    struct myco_buf payload;        /* The data, followed by the key */
    struct myco_err argument_error; /* Code 0 if the arguments are valid */
};

static const char **string_field_at(struct myco_schedule *operation, unsigned index)
{
    const char **string_fields[] = {&operation->queue, &operation->id, &operation->subject,
        &operation->line, &operation->text, &operation->shown.name, NULL};
    return string_fields[index];
}

static void release_schedule(struct node_request *base)
{
    struct schedule_request *request = MYCO_CONTAINER(base, struct schedule_request, base);
    for (unsigned i = 0; string_field_at(&request->operation, i); i++)
        myco_free((char *)*string_field_at(&request->operation, i));
    myco_buf_free(&request->payload);
}

static void begin_schedule(struct myco *node, struct node_request *base)
{
    const struct schedule_request *request = MYCO_CONTAINER(base, struct schedule_request, base);
    struct myco_result rejection = {
        .status = request->argument_error.code, .message = request->argument_error.message};
    if (rejection.status)
        base->cb(&rejection, base->data);
    else
        myco_core_schedule(node->core, &request->operation, base->cb, base->data);
}

int myco_schedule_async(
    struct myco *node, const struct myco_schedule *later, myco_result_cb cb, void *data)
{
    struct schedule_request *request = myco_alloc(sizeof *request);
    request->base = (struct node_request){
        .begin = begin_schedule, .release = release_schedule, .cb = cb, .data = data};
    struct myco_schedule copied;
    if (!myco_copy_options(&copied, sizeof copied, offsetof(struct myco_schedule, key), later,
            "myco_schedule", &request->argument_error) &&
        !core_schedule_check(&copied, &request->argument_error)) {
        request->operation = copied;
        myco_buf_bytes(&request->payload, copied.data.data, copied.data.size);
        myco_buf_bytes(&request->payload, copied.key.data, copied.key.size);
        if (request->payload.failed) {
            myco_err(&request->argument_error, MYCO_ENOMEM, "out of memory for the payload");
        } else if (request->payload.size) {
            request->operation.data.data = request->payload.data;
            request->operation.key.data = request->payload.data + copied.data.size;
        }
        for (unsigned i = 0; string_field_at(&request->operation, i); i++) {
            const char **text = string_field_at(&request->operation, i);
            if (*text) *text = myco_strdup(*text);
        }
    }
    return node_request(node, &request->base);
}

int myco_schedule(struct myco *node, const struct myco_schedule *later, struct myco_value *answer,
    struct myco_err *err)
{
    struct node_blocking_call call = {node, err, .value = answer};
    return NODE_BLOCK(&call, myco_schedule_async, node, later);
}
