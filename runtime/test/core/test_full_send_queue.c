/* Concurrent calls succeed even if their replies together exceed the primary's send queue. */
#include "core/client/client_internal.h"
#include "write_kit.h"

#define VALUE_SIZE 1000000
#define GET_COUNT  300 /* The queue holds 64 MiB. */
#define TIMEOUT_MS 20000

/* The take follows the gets, so that its reply finds the queue full. */
static void test_large_replies(void)
{
    static struct answer gets[GET_COUNT], take;
    struct myco_change change = {.kind = MYCO_CHANGE_TAKE, .key = myco_str("taken")};
    unsigned complete_count = 0;
    use_septum(open_septum("large", "kind=durable hyphae=1 replicas=0", NULL));
    put(septum, KEY, zeros(VALUE_SIZE));
    put(septum, change.key, zeros(VALUE_SIZE));
    uint64_t first_request_id = core_of(client)->client->next_request_id;
    for (unsigned i = 0; i < GET_COUNT; i++)
        myco_core_get(core_of(client), septum, KEY, TIMEOUT_MS, on_answer, &gets[i]);
    start_change(client, change, TIMEOUT_MS, &take);
    for (unsigned i = 0; i < GET_COUNT; i++)
        complete_count += await(&gets[i]) == 0 && gets[i].value_size == VALUE_SIZE;
    is_int(complete_count, GET_COUNT, "all gets return the value");
    ok(await(&take) == 0 && take.value_size == VALUE_SIZE, "the take returns its value");
    ok(core_of(client)->client->next_request_id - first_request_id < 10 * GET_COUNT,
        "the calls need fewer than ten attempts on average");
}

int main(void)
{
    IN_NEW_CLUSTER(test_large_replies());
    return plan_done();
}
