/* The object store interface, implemented with libs3. It lacks If-None-Match, so put-if-absent is a
 * HEAD and then a PUT. That is safe only with a single writer, which the URL must declare. */
#include <stdio.h>
#include <string.h>

#include "base/backoff.h"
#include "base/mem.h"
#include "base/numbers.h"
#include "s3-libs3/private.h"

#define BASE_BACKOFF_MS   100
#define BACKOFF_MAX_MS    5000
#define OPEN_REQUESTS_MAX 1024
#define OBJECT_SIZE_MAX   (1024u * 1024 * 1024)
#define KEYS_PER_PAGE     1000

struct libs3_store {
    struct myco_object_store base;
    struct libs3_loop *loop;
    S3BucketContext bucket;
    char host[256], region[64];
    struct myco_s3_credentials credentials;
    const char *prefix;
    unsigned max_attempts;
    int timeout_ms;
    struct myco_list tasks;
    size_t task_count;
    bool is_closing;
};

enum s3_operation { HEAD_THEN_PUT, PUT, HEAD_AFTER_PUT, GET_AFTER_PUT, GET, LIST, DEL };

/* One operation of the object store interface, which can take several requests. */
struct libs3_task {
    struct myco_list link;
    struct libs3_store *store;
    enum s3_operation operation;
    char mark[17]; /* a random ID in the metadata of a put */
    bool is_confirmed;
    bool has_etag, is_text, is_web_page; /* These describe the last response. */
    bool has_doubtful_bytes;             /* A get has received bytes that a listing must confirm. */
    unsigned attempt_number;
    struct myco_timer attempt_timer;
    int reject_status;
    char *key;             /* with the store's prefix; for a list, the prefix to match */
    struct myco_buf bytes; /* the data to put, or the data received */
    size_t sent_size;
    uint64_t offset, size;         /* the range of a get */
    struct myco_object_info *list; /* owns its keys, which lack the store's prefix */
    size_t list_count, list_capacity;
    bool is_truncated, too_big;
    uint32_t page_count; /* pages of the listing received so far */
    char list_marker[1025];
    myco_object_cb cb;
    myco_object_get_cb get_cb;
    myco_object_list_cb list_cb;
    void *data;
};

static void update_store_metrics(struct libs3_task *task, int status)
{
    struct myco_metrics *metrics = task->store->base.env->metrics;
    bool is_expected = status == 0 || status == MYCO_EEXISTS || status == MYCO_ENOTFOUND;
    if (!is_expected && status != MYCO_ECANCELED) MYCO_METRIC_ADD(metrics, STORE_ERRORS, 1);
    if (task->is_confirmed && status == 0) MYCO_METRIC_ADD(metrics, STORE_PUTS, 1);
}

static void finish_task(struct libs3_task *task, int status, const char *message)
{
    struct myco_buf empty_buf = {0};
    myco_timer_stop(&task->attempt_timer);
    myco_list_remove(&task->link);
    task->store->task_count--;
    update_store_metrics(task, status);
    if (status != 0) myco_buf_clear(&task->bytes);
    if (task->cb != NULL) task->cb(status, message, task->data);
    if (task->get_cb != NULL)
        task->get_cb(status, message, status == 0 ? &task->bytes : &empty_buf, task->data);
    if (task->list_cb != NULL) {
        size_t count = status == 0 ? task->list_count : 0;
        myco_object_sort(task->list, count);
        task->list_cb(status, message, task->list, count, task->data);
    }
    for (size_t i = 0; i < task->list_count; i++) myco_free((void *)task->list[i].key);
    myco_free(task->list);
    myco_buf_free(&task->bytes);
    myco_free(task->key);
    myco_free(task);
}

/* libs3 has no status of its own for 408, 429, 502 and 504, for the error code ServiceUnavailable,
 * or for a connection that breaks. It reports them as unknown or internal errors. */
static bool is_transient(S3Status status)
{
    return S3_status_is_retryable(status) || status == S3StatusErrorSlowDown ||
           status == S3StatusHttpErrorUnknown || status == S3StatusErrorUnknown ||
           status == S3StatusInternalError;
}

static int status_of(S3Status status)
{
    switch (status) {
    case S3StatusOK: return 0;
    case S3StatusErrorNoSuchKey:
    case S3StatusHttpErrorNotFound: return MYCO_ENOTFOUND;
    case S3StatusErrorNoSuchBucket:
    case S3StatusErrorInvalidBucketName: return MYCO_EINVAL;
    case S3StatusErrorAccessDenied:
    case S3StatusErrorInvalidAccessKeyId:
    case S3StatusErrorSignatureDoesNotMatch:
    case S3StatusErrorRequestTimeTooSkewed:
    case S3StatusErrorExpiredToken:
    case S3StatusServerFailedVerification:
    case S3StatusHttpErrorForbidden: return MYCO_EDENIED;
    case S3StatusErrorEntityTooLarge: return MYCO_ETOOBIG;
    case S3StatusOutOfMemory: return MYCO_ENOMEM;
    case S3StatusFailedToConnect:
    case S3StatusNameLookupError: return MYCO_ENOTCONN;
    default: return is_transient(status) ? MYCO_EUNAVAILABLE : MYCO_EIO;
    }
}

static void retry_with_backoff(struct libs3_task *task)
{
    uint64_t backoff_ms = myco_backoff(BASE_BACKOFF_MS, BACKOFF_MAX_MS, task->attempt_number);
    myco_timer_start(
        &task->attempt_timer, 1 + myco_random_below(task->store->base.env, backoff_ms), 0);
}

/* Schedules the next request of a task that needs several. Returns false if nothing follows. */
static bool start_next_request(struct libs3_task *task, S3Status status)
{
    bool is_absent = status_of(status) == MYCO_ENOTFOUND;
    if (task->operation == GET && status == S3StatusOK)
        task->has_doubtful_bytes = (!task->has_etag && (task->is_text || task->bytes.size == 0)) ||
                                   task->is_web_page ||
                                   (task->size > 0 && task->bytes.size > task->size);
    if (task->operation == HEAD_THEN_PUT && is_absent)
        task->operation = PUT;
    else if (task->operation == PUT && status == S3StatusOK && !task->is_confirmed)
        task->operation = HEAD_AFTER_PUT; /* libs3 2.0 ignores the status after "100 Continue". */
    else if (task->operation == HEAD_AFTER_PUT && status == S3StatusOK && !task->is_confirmed)
        task->operation = GET_AFTER_PUT; /* It also ignores metadata spelled "X-Amz-Meta-". */
    else if ((task->operation == GET || task->operation == DEL) &&
             (status == S3StatusHttpErrorNotFound || task->has_doubtful_bytes))
        task->operation = LIST; /* The response may come from a proxy. */
    else if (task->operation != LIST || status != S3StatusOK || !task->is_truncated)
        return false;
    task->attempt_number = 0;
    myco_timer_start(&task->attempt_timer, 0, 0);
    return true;
}

/* Returns the result of a get or a delete whose response had to be compared with a listing. */
static int result_by_listing(struct libs3_task *task)
{
    size_t prefix_size = task->store->prefix[0] ? strlen(task->store->prefix) + 1 : 0, i = 0;
    while (i < task->list_count && strcmp(task->list[i].key, task->key + prefix_size) != 0) i++;
    if (i == task->list_count && !task->has_doubtful_bytes)
        return task->get_cb != NULL ? MYCO_ENOTFOUND : 0;
    if (i == task->list_count || !task->has_doubtful_bytes) return MYCO_EUNAVAILABLE;
    uint64_t total = task->list[i].size, rest = saturating_sub(total, task->offset);
    uint64_t expected = task->size > 0 ? min_u64(task->size, rest) : rest;
    if (task->bytes.size != total) return task->bytes.size == expected ? 0 : MYCO_EUNAVAILABLE;
    if (rest < total)
        myco_buf_drop_front(&task->bytes, (size_t)(total - rest)); /* The range was ignored. */
    task->bytes.size = (size_t)expected;
    return 0;
}

static void on_complete(S3Status status, const S3ErrorDetails *details, void *data)
{
    struct libs3_task *task = data;
    if (task->store->is_closing) return; /* libs3_close() finishes the task. */
    bool has_no_result = task->operation == DEL || (task->operation == LIST && !task->list_count);
    if (status == S3StatusOK && task->is_web_page && has_no_result)
        status = S3StatusHttpErrorUnknown;
    if (start_next_request(task, status)) return;
    if (is_transient(status) && !task->too_big &&
        task->attempt_number < task->store->max_attempts) {
        retry_with_backoff(task);
        return;
    }
    int result = task->too_big ? MYCO_ETOOBIG : status_of(status);
    if (task->operation == HEAD_THEN_PUT && result == 0) result = MYCO_EEXISTS;
    if (task->operation == GET_AFTER_PUT)
        task->is_confirmed = result == 0 && task->sent_size == task->bytes.size;
    bool is_read_back = task->operation == HEAD_AFTER_PUT || task->operation == GET_AFTER_PUT;
    if (is_read_back && !task->is_confirmed) {
        finish_task(task, MYCO_EUNAVAILABLE,
            "cannot read back an upload from S3: check the endpoint and the permission to read");
        return;
    }
    if (task->operation == LIST && task->list_cb == NULL)
        result = result == 0 ? result_by_listing(task) : MYCO_EUNAVAILABLE;
    if (task->operation == DEL && result == MYCO_ENOTFOUND) result = 0;
    if (task->operation == GET && status == S3StatusErrorInvalidRange)
        result = 0; /* A range past the end of the object reads as empty. */
    char message[256];
    snprintf(message, sizeof(message), "S3 %.120s: %s%s%.60s", task->key,
        S3_get_status_name(status), details != NULL && details->message != NULL ? ": " : "",
        details != NULL && details->message != NULL ? details->message : "");
    finish_task(task, result, result == 0 ? "" : message);
}

static S3Status on_properties(const S3ResponseProperties *properties, void *data)
{
    struct libs3_task *task = data;
    task->has_etag = properties->eTag != NULL;
    const char *type = properties->contentType != NULL ? properties->contentType : "";
    task->is_text = strstr(type, "text/") != NULL || strstr(type, "json") != NULL;
    /* Some stores declare the empty response to a delete as HTML. */
    task->is_web_page =
        strstr(type, "html") != NULL && (task->operation != DEL || properties->contentLength > 0);
    task->is_confirmed = task->operation == PUT && task->has_etag && !task->is_web_page;
    for (int i = 0; task->operation == HEAD_AFTER_PUT && i < properties->metaDataCount; i++)
        task->is_confirmed |= strcmp(properties->metaData[i].value, task->mark) == 0;
    return S3StatusOK;
}

static int supply_upload_bytes(int size, char *buffer, void *data)
{
    struct libs3_task *task = data;
    size_t bytes_left = task->bytes.size - task->sent_size;
    size_t chunk_size = bytes_left < (size_t)size ? bytes_left : (size_t)size;
    memcpy(buffer, task->bytes.data + task->sent_size, chunk_size);
    task->sent_size += chunk_size;
    return (int)chunk_size;
}

static S3Status on_receive(int size, const char *bytes, void *data)
{
    struct libs3_task *task = data;
    if (task->operation == GET_AFTER_PUT) {
        size_t offset = task->sent_size;
        task->sent_size += (size_t)size;
        bool is_equal = task->sent_size <= task->bytes.size &&
                        (size == 0 || memcmp(task->bytes.data + offset, bytes, (size_t)size) == 0);
        return is_equal ? S3StatusOK : S3StatusAbortedByCallback;
    }
    task->too_big = task->bytes.size + (size_t)size > OBJECT_SIZE_MAX;
    if (!task->too_big) myco_buf_bytes(&task->bytes, bytes, (size_t)size);
    return task->too_big || task->bytes.failed ? S3StatusAbortedByCallback : S3StatusOK;
}

static bool add_item(struct libs3_task *task, const S3ListBucketContent *item)
{
    if (task->list_count == task->list_capacity) {
        size_t capacity = task->list_capacity ? 2 * task->list_capacity : 64;
        void *list = myco_try_realloc(task->list, capacity * sizeof(*task->list));
        if (list == NULL) return false;
        task->list = list;
        task->list_capacity = capacity;
    }
    size_t prefix_size = task->store->prefix[0] ? strlen(task->store->prefix) + 1 : 0;
    if (strlen(item->key) < prefix_size) return true; /* outside the store's prefix */
    task->list[task->list_count++] =
        (struct myco_object_info){.key = myco_strdup(item->key + prefix_size),
            .size = item->size,
            .modified_ms = item->lastModified > 0 ? (uint64_t)item->lastModified * 1000 : 0};
    return true;
}

static S3Status on_page(int truncated, const char *next, int item_count,
    const S3ListBucketContent *items, int prefix_count, const char **prefixes, void *data)
{
    struct libs3_task *task = data;
    (void)prefix_count, (void)prefixes;
    for (int i = 0; i < item_count; i++)
        if (!add_item(task, &items[i])) return S3StatusAbortedByCallback;
    if (next == NULL || !next[0]) next = item_count > 0 ? items[item_count - 1].key : "";
    bool is_over_limit =
        task->list_count >= MYCO_S3_LISTED_OBJECTS_MAX || ++task->page_count >= MYCO_S3_PAGES_MAX;
    task->too_big = truncated && is_over_limit;
    task->is_truncated =
        truncated && !is_over_limit && next[0] && strlen(next) < sizeof(task->list_marker);
    if (task->is_truncated) memcpy(task->list_marker, next, strlen(next) + 1);
    return truncated && !task->is_truncated ? S3StatusAbortedByCallback : S3StatusOK;
}

#if MYCO_LIBS3_4
#define TIMEOUT_ARGUMENT(store) , (store)->timeout_ms
#else
#define TIMEOUT_ARGUMENT(store)
#endif

static void send_attempt(void *data)
{
    static const S3ResponseHandler plain = {on_properties, on_complete};
    static const S3PutObjectHandler put = {{on_properties, on_complete}, supply_upload_bytes};
    static const S3GetObjectHandler get = {{on_properties, on_complete}, on_receive};
    static const S3ListBucketHandler list = {{on_properties, on_complete}, on_page};
    static const S3GetConditions conditions = {.ifModifiedSince = -1, .ifNotModifiedSince = -1};
    struct libs3_task *task = data;
    struct libs3_store *store = task->store;
    S3NameValue mark = {"myco-upload", task->mark};
    S3PutProperties properties = {.expires = -1, .metaDataCount = 1, .metaData = &mark};
    S3RequestContext *context = libs3_loop_context(store->loop);
    if (task->reject_status) {
        finish_task(task, task->reject_status, myco_strerror(task->reject_status));
        return;
    }
    task->attempt_number++;
    task->sent_size = 0;
    task->has_etag = task->is_text = task->is_web_page = false;
    if (task->operation == GET) myco_buf_clear(&task->bytes);
    switch (task->operation) {
    case HEAD_THEN_PUT:
    case HEAD_AFTER_PUT:
        S3_head_object(&store->bucket, task->key, context TIMEOUT_ARGUMENT(store), &plain, task);
        break;
    case PUT:
        S3_put_object(&store->bucket, task->key, task->bytes.size, &properties,
            context TIMEOUT_ARGUMENT(store), &put, task);
        break;
    case GET:
    case GET_AFTER_PUT:
        S3_get_object(&store->bucket, task->key, &conditions, task->offset, task->size,
            context TIMEOUT_ARGUMENT(store), &get, task);
        break;
    case LIST:
        S3_list_bucket(&store->bucket, task->key, task->list_marker[0] ? task->list_marker : NULL,
            NULL, KEYS_PER_PAGE, context TIMEOUT_ARGUMENT(store), &list, task);
        break;
    case DEL:
        S3_delete_object(&store->bucket, task->key, context TIMEOUT_ARGUMENT(store), &plain, task);
        break;
    }
    libs3_loop_wake(store->loop);
}

static struct libs3_task *new_task(
    struct myco_object_store *base, enum s3_operation operation, const char *key, void *data)
{
    struct libs3_store *store = MYCO_CONTAINER(base, struct libs3_store, base);
    struct libs3_task *task = myco_alloc(sizeof(*task));
    struct myco_buf full_key = {0};
    task->store = store;
    task->operation = operation;
    snprintf(task->mark, sizeof(task->mark), "%016llx",
        (unsigned long long)myco_random_below(base->env, UINT64_MAX));
    task->data = data;
    myco_buf_printf(&full_key, "%s%s%s", store->prefix, store->prefix[0] ? "/" : "", key);
    myco_buf_u8(&full_key, 0);
    task->key = (char *)full_key.data;
    if (operation != LIST && !myco_object_key_is_valid(key))
        task->reject_status = MYCO_EINVAL;
    else if (store->task_count >= OPEN_REQUESTS_MAX)
        task->reject_status = MYCO_EFULL;
    myco_timer_init(&task->attempt_timer, base->env, send_attempt, task);
    myco_timer_start(&task->attempt_timer, 0, 0);
    myco_list_append(&store->tasks, &task->link);
    store->task_count++;
    return task;
}

static void libs3_put(struct myco_object_store *base, const char *key, struct myco_slice bytes,
    int flags, myco_object_cb cb, void *data)
{
    bool if_absent = flags & MYCO_OBJECT_IF_ABSENT;
    struct libs3_task *task = new_task(base, if_absent ? HEAD_THEN_PUT : PUT, key, data);
    task->cb = cb;
    myco_buf_bytes(&task->bytes, bytes.data, bytes.size);
}

static void libs3_get(struct myco_object_store *base, const char *key, uint64_t offset,
    uint64_t size, myco_object_get_cb cb, void *data)
{
    struct libs3_task *task = new_task(base, GET, key, data);
    task->get_cb = cb;
    task->offset = offset;
    task->size = size;
}

static void libs3_list(
    struct myco_object_store *base, const char *prefix, myco_object_list_cb cb, void *data)
{
    new_task(base, LIST, prefix, data)->list_cb = cb;
}

static void libs3_del(
    struct myco_object_store *base, const char *key, myco_object_cb cb, void *data)
{
    new_task(base, DEL, key, data)->cb = cb;
}

static void libs3_close(struct myco_object_store *base)
{
    struct libs3_store *store = MYCO_CONTAINER(base, struct libs3_store, base);
    store->is_closing = true;
    libs3_loop_abort(store->loop); /* Runs the pending callbacks now; they do nothing. */
    MYCO_LIST_EACH (item, &store->tasks) {
        finish_task(MYCO_CONTAINER(item, struct libs3_task, link), MYCO_ECANCELED,
            myco_strerror(MYCO_ECANCELED));
    }
    myco_s3_credentials_free(&store->credentials);
    myco_free(store);
}

static const struct myco_object_ops ops = {
    .name = "s3-libs3",
    .has_put_if_absent = false,
    .put = libs3_put,
    .get = libs3_get,
    .list = libs3_list,
    .del = libs3_del,
    .close = libs3_close,
};

struct myco_object_store *libs3_store_new(struct myco_env *env, struct libs3_loop *loop,
    const struct myco_s3_url *url, const char *region,
    const struct myco_s3_credentials *credentials)
{
    struct libs3_store *store = myco_alloc(sizeof(*store));
    const char *endpoint = url->endpoint != NULL ? url->endpoint : "https://" S3_DEFAULT_HOSTNAME;
    const char *host = strstr(endpoint, "://");
    store->base.ops = &ops;
    store->base.env = env;
    store->loop = loop;
    store->prefix = url->prefix;
    store->max_attempts = url->max_attempts;
    store->timeout_ms = (int)url->timeout_ms;
    store->credentials = *credentials;
    snprintf(store->host, sizeof(store->host), "%s", host != NULL ? host + 3 : endpoint);
    snprintf(store->region, sizeof(store->region), "%s", region);
    store->bucket = (S3BucketContext)
    {
        .hostName = store->host, .bucketName = url->bucket,
        .protocol = strncmp(endpoint, "http://", 7) == 0 ? S3ProtocolHTTP : S3ProtocolHTTPS,
        .uriStyle = url->path_style ? S3UriStylePath : S3UriStyleVirtualHost,
        .accessKeyId = store->credentials.key_id,
#if MYCO_LIBS3_4
        .securityToken = store->credentials.token, .authRegion = store->region,
#endif
        .secretAccessKey = store->credentials.secret
    };
    myco_list_init(&store->tasks);
    return &store->base;
}
