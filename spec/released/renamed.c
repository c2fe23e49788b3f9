/* A program of release 0.2.0 that calls every function that has been renamed since. It is valid C
 * and C++. Its argument is a data directory. */
#include <mycorrizal_redis.h>
#include <mycorrizal_relay.h>
#include <mycorrizal_uv.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>

#define CHECK(condition) check((condition), #condition)
/* Starts an asynchronous call, and is true if it ends with `status`. */
#define ENDS(status, function, ...) (await(function(__VA_ARGS__, on_result, NULL)) == (status))

static struct myco *node;
static struct myco_septum *septum;
static struct myco_stream *stream;
static struct myco_err err;
static struct myco_result last;
static sem_t completed, followed, written;

static void check(bool holds, const char *condition)
{
    if (holds) return;
    fprintf(stderr, "failed: %s\n", condition);
    exit(myco_complain(&err));
}

static void on_result(const struct myco_result *result, void *data)
{
    (void)data;
    last = *result;
    sem_post(&completed);
}

static int await(int rc)
{
    if (rc == 0) sem_wait(&completed);
    return rc ? rc : last.status;
}

static void on_results(const struct myco_result *results, size_t count, void *data)
{
    on_result(&results[count - 1], data);
}

static void on_load(struct myco_load *load, void *data)
{
    (void)data;
    myco_loaded(load, load->key, 0);
}

static void on_batch(struct myco_batch *batch, void *data)
{
    (void)data;
    myco_written(batch, 0, NULL);
    sem_post(&written);
}

static void on_event(const struct myco_event *event, void *data)
{
    (void)event, (void)data;
    sem_post(&followed);
}

static void on_message(const struct myco_msg *msg, void *sub)
{
    (void)msg;
    myco_handled(*(struct myco_sub **)sub, 1);
    sem_post(&completed);
}

static void use_septum(void)
{
    struct myco_change put;
    struct myco_value value;
    struct myco_loader *loader;
    struct myco_behind *behind;
    struct myco_behind_options options;
    memset(&put, 0, sizeof put);
    put.kind = MYCO_CHANGE_PUT;
    put.key = put.value = myco_str("key");
    myco_behind_options_init(&options, sizeof options);
    options.wait_ms = 1;
    CHECK(!myco_septum(node, "carts", "hyphae=1", &septum, &err));
    CHECK(!myco_write_behind(septum, "database", &options, on_batch, NULL, &behind, &err));
    CHECK(!myco_many(septum, &put, 1, NULL, NULL, &err));
    sem_wait(&written);
    myco_behind_close(behind, NULL, NULL);
    CHECK(!myco_behind_remove(septum, "database", &err));
    CHECK(ENDS(MYCO_ENOTFOUND, myco_behind_remove_async, septum, "absent"));
    CHECK(!await(myco_many_async(septum, &put, 1, NULL, on_results, NULL)));
    CHECK(!myco_loader(septum, NULL, on_load, NULL, &loader, &err));
    CHECK(!myco_loader_get(loader, myco_str("loaded"), &value, &err) && value.size == 6);
    myco_value_release(&value);
    CHECK(myco_get_now(septum, myco_str(""), &value) == MYCO_EINVAL);
    CHECK(strcmp(myco_why(MYCO_EINVAL), "the key is empty") == 0);
}

static void use_stream(void)
{
    struct myco_stream_numbered messages[] = {
        {5, "a", {NULL, 0}, {NULL, 0}, NULL, 0}, {6, "a", {NULL, 0}, {NULL, 0}, NULL, 0}};
    struct myco_position first = {0, 1}, second = {0, 2};
    struct myco_settlement settlement = {1, MYCO_VERDICT_WORKING, 0};
    struct myco_consumer *consumer;
    struct myco_kept_page page;
    CHECK(!myco_stream(node, "orders", "", &stream, &err));
    CHECK(ENDS(0, myco_stream_subjects_async, stream, "orders.>", 0));
    CHECK(ENDS(0, myco_stream_carry_async, stream, "shop", 0, 7, messages, 2, 0) &&
          last.version == 7);
    CHECK(ENDS(0, myco_stream_marks_async, stream, "shop", 0));
    CHECK(ENDS(0, myco_stream_unmark_async, stream, "shop", 0));
    CHECK(ENDS(0, myco_stream_look_async, stream, 0));
    CHECK(ENDS(0, myco_stream_reached_async, stream, "reader", &first, 0));
    CHECK(ENDS(0, myco_stream_look_group_async, stream, "reader", 0, 0));
    CHECK(ENDS(0, myco_stream_forget_async, stream, "reader", 0, 0));
    CHECK(ENDS(MYCO_ENOTFOUND, myco_stream_forget_owned_async, stream, "reader", 0, 7, 0));
    CHECK(!myco_consume(stream, "group", NULL, NULL, NULL, &consumer, &err));
    CHECK(!myco_fetch(consumer, 1, 10000, &page, &err) && page.count == 1);
    const struct myco_kept *kept = &page.items[0];
    CHECK(!myco_working(consumer, &kept->position) && !myco_put_back(consumer, &kept->position));
    myco_kept_page_release(&page);
    CHECK(ENDS(0, myco_stream_settle_many_async, stream, "group", 0, &settlement, 1, 0));
    CHECK(ENDS(0, myco_stream_settle_async, stream, "group", &first, MYCO_VERDICT_ACK, 0, 0));
    CHECK(ENDS(0, myco_stream_settle_through_async, stream, "group", &second, 0));
    CHECK(ENDS(0, myco_stream_drop_async, stream, &second, 0));
}

static void on_loop(const struct myco_result *result, void *data)
{
    struct myco_msg msg;
    (void)result;
    memset(&msg, 0, sizeof msg);
    msg.subject = myco_str("orders.7");
    CHECK(strcmp(myco_stream_keeper(node, msg.subject), "orders") == 0);
    CHECK(myco_redis_place(septum).primary == myco_id(node));
    CHECK(!myco_publish_kept(node, &msg, 3, NULL, NULL, &err));
    CHECK(!myco_publish_kept_with(node, &msg, "orders.8", NULL, on_result, data, &err));
}

static void use_messages(void)
{
    static struct myco_sub *sub;
    struct myco_sub_options options = {NULL, 1, MYCO_SLOW_BLOCK, 0, NULL};
    struct myco_msg msg;
    memset(&msg, 0, sizeof msg);
    CHECK(!await(myco_ready_async(node, 0, on_loop, NULL)) && last.version == 4);
    CHECK(myco_publish_now(node, &msg, NULL, &err) == MYCO_EINVAL);
    CHECK(!myco_subscribe(node, "news", &options, on_message, &sub, &sub, &err));
    for (int i = 0; i < 2; i++) CHECK(!await(myco_publish(node, "news", msg.data, NULL, &err)));
}

static void use_jobs(void)
{
    struct myco_later later;
    struct myco_value taken;
    struct myco_job job;
    myco_later_init(&later, sizeof later);
    later.verb = MYCO_LATER_PUSH;
    later.queue = "mail";
    CHECK(ENDS(0, myco_later_async, node, &later));
    later.verb = MYCO_LATER_TAKE;
    CHECK(!myco_later(node, &later, &taken, &err));
    CHECK(myco_job_read(myco_bytes(taken.data, taken.size), &job) && job.attempts == 1);
    myco_value_release(&taken);
}

static void use_cluster(void)
{
    struct myco_access_change change = MYCO_ACCESS_CHANGE_INIT;
    struct myco_follower *follower;
    int64_t constant;
    change.name = "role/absent";
    change.document = myco_str("\x80");
    change.version = 7;
    CHECK(ENDS(MYCO_ECONFLICT, myco_access_async, node, &change));
    CHECK(ENDS(MYCO_ENOTFOUND, myco_remove_async, node, "absent", 0, 0));
    CHECK(ENDS(MYCO_ENOTFOUND, myco_transfer_async, node, "absent", "old", 0));
    CHECK(myco_lead_transfer(node, "absent", &err) == MYCO_ENOTFOUND);
    CHECK(myco_keys_change(node, "use", "0123456789abcdef", &err) == MYCO_EUNAVAILABLE);
    CHECK(!myco_follow(node, 0, on_event, NULL, &follower, &err));
    sem_wait(&followed);
    myco_unfollow(follower, NULL, NULL);
    CHECK(strstr(myco_listen(node), "127.0.0.1:") && !*myco_admin(node) && !*myco_socket(node));
    CHECK(myco_constant("MYCO_LATER_PUSH", &constant) && constant == MYCO_LATER_PUSH);
}

int main(int argc, char **argv)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    CHECK(argc == 2);
    CHECK(!sem_init(&completed, 0, 0) && !sem_init(&followed, 0, 0) && !sem_init(&written, 0, 0));
    options.name = "old";
    options.data = argv[1];
    options.no_lua = 1;
    options.timeout_ms = 30000;
    CHECK(!myco_open(&node, &options, &err) && !myco_wait_ready(node, 30000, &err));
    use_septum();
    use_stream();
    use_messages();
    use_jobs();
    use_cluster();
    myco_keep(node);
    myco_close(node);
    CHECK(strcmp(myco_data(node), argv[1]) == 0);
    myco_let_go(node);
    puts("done");
    return 0;
}
