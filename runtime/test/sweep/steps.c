/* The steps of the scenario. Each write is entered in the ledger first, and each read is compared
 * with the ledger. See scenario.h. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/err.h"
#include "scenario.h"

#define WAIT_MS          1000
#define POLL_MS          5
#define JOB_TIMEOUT_MS   2000
#define BACKUP_WAIT_MS   20000
#define PAGE_ITEMS_MAX   100
#define MSGPACK_NO_ITEMS 0x90

struct name {
    char text[24];
};

/* The hash tag places both keys of a transaction in one shard. */
static struct name key_of(unsigned index, char suffix)
{
    struct name key;
    snprintf(key.text, sizeof key.text, "{%u}%c", index, suffix);
    return key;
}

static unsigned index_of(const struct scenario *scenario, struct myco_slice key)
{
    struct name name;
    snprintf(name.text, sizeof name.text, "%.*s", (int)key.size, (const char *)key.data);
    unsigned long index = strtoul(name.text + 1, NULL, 10);
    if (name.text[0] != '{' || index >= scenario->ledger->count)
        scenario_fail("the key '%s' was never written", name.text);
    return (unsigned)index;
}

/* Returns a slice of fixed random bytes that starts at the item's index. */
static struct myco_slice contents_of(unsigned index, size_t size)
{
    static uint64_t words[(SCENARIO_LARGE_SIZE + SCENARIO_ITEMS_MAX) / sizeof(uint64_t) + 1];
    uint64_t state = 1;
    for (size_t i = 0; !words[sizeof words / sizeof *words - 1]; i++)
        words[i] = state = (state ^ state >> 31) * UINT64_C(0x9e3779b97f4a7c15) + 1;
    return myco_bytes((const char *)words + index, size);
}

static bool are_equal(struct myco_slice a, struct myco_slice b)
{
    return a.size == b.size && memcmp(a.data, b.data, a.size) == 0;
}

static unsigned begin_write(struct scenario *scenario, enum item_kind kind)
{
    struct ledger *ledger = scenario->ledger;
    if (ledger->count == SCENARIO_ITEMS_MAX) scenario_fail("the ledger is full");
    ledger->items[ledger->count] = (struct item){kind, ITEM_UNCERTAIN, scenario->size};
    return ledger->count++;
}

/* Every error except EUNKNOWN promises that the write had no effect. */
static int end_write(struct scenario *scenario, unsigned index, int rc)
{
    if (rc != MYCO_EUNKNOWN) scenario->ledger->items[index].state = rc ? ITEM_ABSENT : ITEM_PRESENT;
    return rc;
}

/* Checks the result of a read. `found` is NULL if the item does not exist. */
static void check_item(struct scenario *scenario, unsigned index, const struct myco_slice *found)
{
    static const char *const kinds[] = {"key", "transaction", "message", "job"};
    struct item *item = &scenario->ledger->items[index];
    if (!found && item->state == ITEM_PRESENT)
        scenario_fail("an acknowledged %s is lost (item %u)", kinds[item->kind], index);
    if (found && item->state == ITEM_ABSENT)
        scenario_fail("a rejected or removed %s exists (item %u)", kinds[item->kind], index);
    if (found && !are_equal(*found, contents_of(index, item->size)))
        scenario_fail("a %s has the wrong contents (item %u)", kinds[item->kind], index);
    if (found) item->state = ITEM_PRESENT;
}

/* ── Keys ── */

static int verify_key(struct scenario *scenario, unsigned index, char suffix)
{
    struct myco_value value;
    int rc = myco_get(scenario->durable[scenario->node], myco_str(key_of(index, suffix).text),
        &value, &scenario->err);
    if (rc && rc != MYCO_ENOTFOUND) return rc;
    check_item(scenario, index, rc ? NULL : &(struct myco_slice){value.data, value.size});
    if (rc == 0) myco_value_release(&value);
    return 0;
}

int step_put(struct scenario *scenario)
{
    unsigned index = begin_write(scenario, ITEM_KEY);
    int rc = myco_put(scenario->durable[scenario->node], myco_str(key_of(index, 'a').text),
        contents_of(index, scenario->size), NULL, NULL, &scenario->err);
    return end_write(scenario, index, rc) ? rc : verify_key(scenario, index, 'a');
}

/* Writes two keys, and publishes a message through the outbox. */
int step_commit(struct scenario *scenario)
{
    unsigned index = begin_write(scenario, ITEM_TRANSACTION);
    struct name first = key_of(index, 'a'), second = key_of(index, 'b');
    struct myco_slice contents = contents_of(index, scenario->size);
    const struct myco_change changes[] = {
        {.kind = MYCO_CHANGE_PUT, .key = myco_str(first.text), .value = contents},
        {.kind = MYCO_CHANGE_PUT, .key = myco_str(second.text), .value = contents}};
    const struct myco_outbox_item message = {
        .subject = "events", .key = myco_str(first.text), .data = contents};
    return end_write(scenario, index,
        myco_commit_outbox(scenario->durable[scenario->node], changes, 2, &message, 1, NULL, NULL,
            &scenario->err));
}

struct watcher {
    struct myco_slice expected;
    atomic_int status;
    atomic_bool is_ready, has_event, is_closed;
};

static bool on_watch_page(const struct myco_watch_page *page, void *data)
{
    struct watcher *watcher = data;
    for (size_t i = 0; i < page->count; i++)
        if (!are_equal(page->events[i].value, watcher->expected))
            scenario_fail("a watch reported the wrong value");
    if (page->status) watcher->status = page->status;
    if (page->ready) watcher->is_ready = true;
    if (page->count) watcher->has_event = true;
    return true;
}

static void on_watch_closed(void *data)
{
    ((struct watcher *)data)->is_closed = true;
}

static int await_watch(struct scenario *scenario, struct watcher *watcher, atomic_bool *condition)
{
    for (int ms = 0; ms < WAIT_MS && !*condition && !watcher->status; ms += POLL_MS)
        usleep(POLL_MS * 1000);
    /* A shard retains few large changes, so a watch may have to report that it missed one. */
    if (*condition || watcher->status == MYCO_ECOMPACTED) return 0;
    return myco_err(&scenario->err, watcher->status ? watcher->status : MYCO_ETIMEDOUT,
        "the watch has not reported the change");
}

int step_watch(struct scenario *scenario)
{
    unsigned index = scenario->ledger->count;
    struct watcher watcher = {contents_of(index, scenario->size)};
    struct myco_watch *watch;
    int rc = myco_watch(scenario->durable[scenario->node], myco_str(key_of(index, 'a').text),
        myco_bytes(NULL, 0), on_watch_page, &watcher, &watch, &scenario->err);
    if (rc) return rc;
    rc = await_watch(scenario, &watcher, &watcher.is_ready);
    if (rc == 0) rc = step_put(scenario);
    if (rc == 0) rc = await_watch(scenario, &watcher, &watcher.has_event);
    myco_unwatch(watch, on_watch_closed, &watcher);
    while (!watcher.is_closed) usleep(POLL_MS * 1000);
    return rc;
}

/* A cache may forget a key, but must not return other contents. */
int step_use_cache(struct scenario *scenario)
{
    static unsigned attempt;
    struct myco_septum *cache = scenario->cache[scenario->node];
    struct name name = key_of(++attempt, 'c');
    struct myco_slice key = myco_str(name.text), contents = contents_of(0, scenario->size);
    struct myco_slice half = contents_of(0, scenario->size / 2);
    struct myco_slice rest = myco_bytes((const char *)half.data + half.size, half.size);
    struct myco_value value;
    size_t size;
    int rc = myco_put(cache, key, half, NULL, NULL, &scenario->err);
    if (rc == 0) rc = myco_append(cache, key, rest, &size, &scenario->err);
    if (rc || size == rest.size) return rc;
    rc = myco_get_many(cache, &key, 1, &value, &scenario->err);
    if (rc) return rc;
    if (value.data && !are_equal(myco_bytes(value.data, value.size), contents))
        scenario_fail("the cache returned the wrong contents");
    myco_value_release(&value);
    return 0;
}

/* Every key in the septum must be in the ledger. */
static int verify_scan(struct scenario *scenario, unsigned *key_count)
{
    struct myco_page page = {0};
    do {
        struct myco_page next;
        int rc = myco_scan(scenario->durable[scenario->node], myco_str(""), page.cursor,
            PAGE_ITEMS_MAX, false, 0, &next, &scenario->err);
        myco_page_release(&page);
        if (rc) return rc;
        page = next;
        for (size_t i = 0; i < page.count; i++, ++*key_count)
            check_item(scenario, index_of(scenario, page.items[i].key), &page.items[i].value);
    } while (page.cursor.size);
    myco_page_release(&page);
    return 0;
}

/* ── Messages ── */

static void echo(const struct myco_msg *msg, void *node)
{
    char reply[MYCO_SUBJECT_SIZE_MAX + 1];
    snprintf(reply, sizeof reply, "%.*s", (int)msg->reply.size, (const char *)msg->reply.data);
    /* If this fails, the request times out. */
    myco_publish(node, reply, msg->data, NULL, NULL);
}

int step_request(struct scenario *scenario)
{
    struct myco *server = scenario->nodes[(scenario->node + 1) % scenario->variant.node_count];
    struct myco_slice contents = contents_of(0, scenario->size);
    struct myco_sub *subscription;
    struct myco_value reply;
    int rc = myco_subscribe(server, "echo", NULL, echo, server, &subscription, &scenario->err);
    if (rc) return rc;
    rc = myco_flush(server, &scenario->err);
    if (rc == 0)
        rc = myco_request(
            scenario->nodes[scenario->node], "echo", contents, WAIT_MS, &reply, &scenario->err);
    myco_unsubscribe(subscription, NULL, NULL);
    if (rc) return rc;
    if (!are_equal(myco_bytes(reply.data, reply.size), contents))
        scenario_fail("a request got the wrong reply");
    myco_value_release(&reply);
    return 0;
}

int step_publish(struct scenario *scenario)
{
    unsigned index = begin_write(scenario, ITEM_MESSAGE);
    struct name key = key_of(index, 'a');
    struct myco_stream_publish_options options = MYCO_STREAM_PUBLISH_OPTIONS_INIT;
    options.key = myco_str(key.text);
    return end_write(scenario, index,
        myco_stream_publish(scenario->stream[scenario->node], "events",
            contents_of(index, scenario->size), &options, NULL, &scenario->err));
}

/* Consumes until the consumer group has received the latest item, which step_publish() wrote. */
int step_consume(struct scenario *scenario)
{
    struct myco_consume_options options = MYCO_CONSUME_OPTIONS_INIT;
    struct myco_consumer *consumer;
    bool has_latest = false;
    options.ack_ms = WAIT_MS;
    options.attempts = 1000;
    options.backoff_ms = options.backoff_ms_max = 10;
    int rc = myco_consume(
        scenario->stream[scenario->node], "group", &options, NULL, NULL, &consumer, &scenario->err);
    if (rc) return rc;
    while (rc == 0 && !has_latest) {
        struct myco_stream_page page;
        rc = myco_fetch(consumer, PAGE_ITEMS_MAX, WAIT_MS, &page, &scenario->err);
        if (rc) break;
        for (size_t i = 0; i < page.count; i++) {
            unsigned index = index_of(scenario, page.items[i].key);
            check_item(scenario, index, &page.items[i].msg.data);
            has_latest |= index == scenario->ledger->count - 1;
            myco_ack(consumer, &page.items[i].position); /* A failure only repeats the message. */
        }
        if (page.count == 0) rc = myco_err(&scenario->err, MYCO_ETIMEDOUT, "no message arrived");
        myco_stream_page_release(&page);
    }
    myco_consumer_close(consumer, NULL, NULL);
    return rc;
}

/* The stream has each message once, including those of the transactions. */
static int verify_stream(struct scenario *scenario)
{
    const struct ledger *ledger = scenario->ledger;
    bool is_stored[SCENARIO_ITEMS_MAX] = {false};
    uint64_t offset = 0;
    for (size_t count = 1; count > 0;) {
        struct myco_stream_page page;
        int rc = myco_stream_read(scenario->stream[scenario->node], 0,
            offset ? MYCO_FROM_OFFSET : MYCO_FROM_START, offset, PAGE_ITEMS_MAX, 0, &page,
            &scenario->err);
        if (rc) return rc;
        for (size_t i = 0; i < page.count; i++) {
            unsigned index = index_of(scenario, page.items[i].key);
            if (is_stored[index]) scenario_fail("a message is stored twice (item %u)", index);
            is_stored[index] = true;
            check_item(scenario, index, &page.items[i].msg.data);
        }
        count = page.count;
        offset = page.next;
        myco_stream_page_release(&page);
    }
    for (unsigned index = 0; index < ledger->count; index++) {
        const struct item *item = &ledger->items[index];
        if (is_stored[index]) continue;
        if (item->kind == ITEM_MESSAGE) check_item(scenario, index, NULL);
        if (item->kind == ITEM_TRANSACTION && item->state == ITEM_PRESENT)
            return myco_err(&scenario->err, MYCO_ETIMEDOUT, "the outbox has not delivered yet");
    }
    return 0;
}

/* ── Jobs, locks and backups ── */

static int schedule_job(struct scenario *scenario, enum myco_schedule_operation operation,
    const char *queue, unsigned index, struct myco_value *result)
{
    struct name id = key_of(index, 'a');
    struct myco_schedule job = MYCO_SCHEDULE_INIT;
    job.verb = operation;
    job.queue = queue;
    job.id = id.text;
    if (operation == MYCO_SCHEDULE_PUSH) {
        job.data = contents_of(index, scenario->size);
        job.retries = 100;
        job.backoff_ms = 10;
        job.job_timeout_ms = JOB_TIMEOUT_MS;
    }
    return myco_schedule(scenario->nodes[scenario->node], &job, result, &scenario->err);
}

/* Each job has its own queue. */
static struct name queue_of(unsigned index)
{
    struct name queue;
    snprintf(queue.text, sizeof queue.text, "queue%u", index);
    return queue;
}

int step_push_job(struct scenario *scenario)
{
    unsigned index = begin_write(scenario, ITEM_JOB);
    return end_write(scenario, index,
        schedule_job(scenario, MYCO_SCHEDULE_PUSH, queue_of(index).text, index, NULL));
}

int step_run_job(struct scenario *scenario)
{
    unsigned index = scenario->ledger->count;
    struct myco_worker *worker;
    const struct myco_job *job;
    int rc = step_push_job(scenario);
    if (rc == 0)
        rc = myco_worker_open(
            scenario->nodes[scenario->node], queue_of(index).text, &worker, &scenario->err);
    if (rc) return rc;
    rc = myco_worker_next(worker, WAIT_MS, &job, &scenario->err);
    if (rc == 0) {
        check_item(scenario, index, &job->data);
        scenario->ledger->items[index].state = ITEM_UNCERTAIN;
        rc = myco_job_finish(job, MYCO_JOB_DONE, NULL, &scenario->err);
        if (rc == 0) scenario->ledger->items[index].state = ITEM_ABSENT;
    }
    myco_worker_close(worker);
    return rc;
}

static int verify_job(struct scenario *scenario, unsigned index)
{
    struct myco_slice contents = contents_of(index, scenario->ledger->items[index].size);
    struct myco_value list;
    int rc = schedule_job(scenario, MYCO_SCHEDULE_LIST, queue_of(index).text, index, &list);
    if (rc) return rc;
    struct myco_slice found = {
        memmem(list.data, list.size, contents.data, contents.size), contents.size};
    if (!found.data) found = myco_bytes(list.data, list.size);
    bool is_empty = list.size == 1 && *(const uint8_t *)list.data == MSGPACK_NO_ITEMS;
    check_item(scenario, index, is_empty ? NULL : &found);
    myco_value_release(&list);
    return 0;
}

int step_lock(struct scenario *scenario)
{
    struct myco_lock *lock;
    int rc = myco_lock(scenario->nodes[scenario->node], "lock",
        &(struct myco_lock_options){.wait_ms = WAIT_MS}, NULL, NULL, &lock, &scenario->err);
    if (rc) return rc;
    myco_unlock(lock, NULL, NULL);
    return 0;
}

int step_back_up(struct scenario *scenario)
{
    int rc = myco_backup(
        scenario->nodes[scenario->node], MYCO_BACKUP_FULL, BACKUP_WAIT_MS, NULL, &scenario->err);
    if (rc == 0) scenario->ledger->backed_up_count = scenario->ledger->count;
    return rc;
}

int step_verify(struct scenario *scenario)
{
    const struct ledger *ledger = scenario->ledger;
    unsigned expected_count = 0, scanned_count = 0;
    int rc = verify_scan(scenario, &scanned_count);
    for (unsigned index = 0; index < ledger->count && rc == 0; index++) {
        const struct item *item = &ledger->items[index];
        bool is_transaction = item->kind == ITEM_TRANSACTION;
        if (item->kind == ITEM_JOB) rc = verify_job(scenario, index);
        if (item->kind != ITEM_KEY && !is_transaction) continue;
        rc = verify_key(scenario, index, 'a');
        if (rc == 0 && is_transaction) rc = verify_key(scenario, index, 'b');
        if (item->state == ITEM_PRESENT) expected_count += is_transaction ? 2 : 1;
    }
    if (rc == 0 && scanned_count != expected_count)
        scenario_fail("a scan returned %u of %u keys", scanned_count, expected_count);
    return rc ? rc : verify_stream(scenario);
}
