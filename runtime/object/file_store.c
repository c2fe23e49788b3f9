/* The `file:` object store, which stores each object as a file in a directory. */
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "env/completion.h"
#include "object/object.h"

#define KEY_SIZE_MAX 1024

struct file_store {
    struct myco_object_store base;
    struct myco_disk *disk;
    struct myco_list requests;
    bool closed;
};

/* One store operation. Closing the store runs its callback early. The struct then remains allocated
 * until the disk operation ends. */
struct file_request {
    struct myco_list link;
    struct file_store *store;
    struct myco_deferred deferred; /* Reports an invalid key without accessing the disk. */
    bool has_invalid_key, is_put, is_exclusive;
    myco_object_cb cb;
    myco_object_get_cb get_cb;
    myco_object_list_cb list_cb;
    void *data;
};

static int compare_keys(const void *a, const void *b)
{
    const struct myco_object_info *first = a, *second = b;
    return strcmp(first->key, second->key);
}

void myco_object_sort(struct myco_object_info *infos, size_t count)
{
    if (count > 1) qsort(infos, count, sizeof *infos, compare_keys);
}

bool myco_object_key_is_valid(const char *key)
{
    size_t key_size = strlen(key), segment_size = 0;
    if (key_size == 0 || key_size > KEY_SIZE_MAX) return false;
    for (const char *cursor = key;; cursor++) {
        if (*cursor == '/' || *cursor == '\0') {
            bool is_dot_segment = (segment_size == 1 && cursor[-1] == '.') ||
                                  (segment_size == 2 && cursor[-1] == '.' && cursor[-2] == '.');
            if (segment_size == 0 || is_dot_segment) return false;
            if (*cursor == '\0') return true;
            segment_size = 0;
        } else {
            if (*cursor <= ' ' || *cursor > '~') return false;
            segment_size++;
        }
    }
}

static const char *status_message(int status)
{
    if (status == MYCO_EUNAVAILABLE)
        return "the store's directory was deleted, replaced or unmounted";
    return status == 0 ? "" : myco_strerror(status);
}

static void update_metrics(struct file_request *request, int status)
{
    struct myco_metrics *metrics = request->store->base.env->metrics;
    bool is_expected_status = status == 0 || status == MYCO_EEXISTS || status == MYCO_ENOTFOUND;
    if (!is_expected_status && status != MYCO_ECANCELED) MYCO_METRIC_ADD(metrics, STORE_ERRORS, 1);
    if (request->is_put && status == 0) MYCO_METRIC_ADD(metrics, STORE_PUTS, 1);
}

/* Invokes the request's callback, unless it has already been invoked. */
static void invoke_callback(struct file_request *request, int status, struct myco_buf *bytes,
    const struct myco_object_info *infos, size_t info_count)
{
    struct file_request request_copy = *request;
    struct myco_buf empty_buf = {0};
    const char *message = status_message(status);
    if (status == MYCO_ENOTSUP && request->is_exclusive)
        message =
            "its file system lacks hard links. Use one that has them, such as NFS, or an s3:// "
            "store";
    if (status == MYCO_EMFILE) status = MYCO_EUNAVAILABLE; /* See myco_descriptors_check_free(). */
    request->cb = NULL;
    request->get_cb = NULL;
    request->list_cb = NULL;
    if (request_copy.cb != NULL) MYCO_COMPLETE(request_copy.cb, request_copy.data, status, message);
    if (request_copy.get_cb != NULL)
        MYCO_COMPLETE(request_copy.get_cb, request_copy.data, status, message,
            bytes != NULL ? bytes : &empty_buf);
    if (request_copy.list_cb != NULL)
        MYCO_COMPLETE(request_copy.list_cb, request_copy.data, status, message, infos, info_count);
}

static void free_request(struct file_request *request)
{
    struct file_store *store = request->store;
    myco_list_remove(&request->link);
    myco_free(request);
    if (store->closed && myco_list_empty(&store->requests)) myco_free(store);
}

static void on_read(int status, struct myco_buf *bytes, void *data)
{
    struct file_request *request = data;
    update_metrics(request, status);
    invoke_callback(request, status, bytes, NULL, 0);
    free_request(request);
}

static void on_done(int status, void *data)
{
    on_read(status, NULL, data);
}

static void on_list(
    int status, const struct myco_disk_entry *entries, size_t entry_count, void *data)
{
    struct file_request *request = data;
    struct myco_object_info *infos = myco_try_alloc((entry_count + 1) * sizeof(*infos));
    if (infos == NULL) status = MYCO_ENOMEM;
    if (status != 0) entry_count = 0;
    for (size_t i = 0; i < entry_count; i++) {
        infos[i].key = entries[i].path;
        infos[i].size = entries[i].size;
        infos[i].modified_ms = entries[i].modified_ms;
    }
    update_metrics(request, status);
    invoke_callback(request, status, NULL, infos, entry_count);
    myco_free(infos);
    free_request(request);
}

static void on_invalid_key(void *data)
{
    struct file_request *request = data;
    invoke_callback(request, MYCO_EINVAL, NULL, NULL, 0);
    free_request(request);
}

static struct file_store *as_file_store(struct myco_object_store *base)
{
    return MYCO_CONTAINER(base, struct file_store, base);
}

static struct file_request *new_request(struct myco_object_store *base, const char *key, void *data)
{
    struct file_store *store = as_file_store(base);
    struct file_request *request = myco_alloc(sizeof(*request));
    request->store = store;
    request->data = data;
    myco_list_append(&store->requests, &request->link);
    request->has_invalid_key = key != NULL && !myco_object_key_is_valid(key);
    if (request->has_invalid_key)
        myco_defer(base->env, &request->deferred, on_invalid_key, request);
    return request;
}

static struct file_request *new_put_request(
    struct myco_object_store *base, const char *key, int flags, myco_object_cb cb, void *data)
{
    struct file_request *request = new_request(base, key, data);
    request->cb = cb;
    request->is_put = true;
    request->is_exclusive = flags & MYCO_OBJECT_IF_ABSENT;
    return request;
}

static int to_disk_flags(int flags)
{
    return flags & MYCO_OBJECT_IF_ABSENT ? MYCO_DISK_EXCLUSIVE : 0;
}

static void file_put(struct myco_object_store *base, const char *key, struct myco_slice bytes,
    int flags, myco_object_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct file_request *request = new_put_request(base, key, flags, cb, data);
    struct myco_disk *disk = as_file_store(base)->disk;
    if (request->has_invalid_key) return;
    disk->ops->put(disk, key, bytes, to_disk_flags(flags), on_done, request);
}

static void file_put_buf(struct myco_object_store *base, const char *key, struct myco_buf *bytes,
    int flags, myco_object_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct file_request *request = new_put_request(base, key, flags, cb, data);
    if (request->has_invalid_key)
        myco_buf_free(bytes);
    else
        myco_disk_put_buf(
            as_file_store(base)->disk, key, bytes, to_disk_flags(flags), on_done, request);
}

static void file_get(struct myco_object_store *base, const char *key, uint64_t offset,
    uint64_t size, myco_object_get_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct file_request *request = new_request(base, key, data);
    struct myco_disk *disk = as_file_store(base)->disk;
    request->get_cb = cb;
    if (request->has_invalid_key) return;
    disk->ops->get(disk, key, offset, size > 0 ? size : UINT64_MAX, on_read, request);
}

static void file_list(
    struct myco_object_store *base, const char *prefix, myco_object_list_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct file_request *request = new_request(base, NULL, data);
    struct myco_disk *disk = as_file_store(base)->disk;
    request->list_cb = cb;
    disk->ops->list(disk, prefix, on_list, request);
}

static void file_del(struct myco_object_store *base, const char *key, myco_object_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct file_request *request = new_request(base, key, data);
    struct myco_disk *disk = as_file_store(base)->disk;
    request->cb = cb;
    if (request->has_invalid_key) return;
    disk->ops->del(disk, key, on_done, request);
}

static void file_close(struct myco_object_store *base)
{
    struct file_store *store = as_file_store(base);
    MYCO_LIST_EACH_OF (struct file_request, request, &store->requests, link) {
        invoke_callback(request, MYCO_ECANCELED, NULL, NULL, 0);
        if (!request->has_invalid_key) continue;
        myco_defer_cancel(&request->deferred);
        free_request(request);
    }
    store->closed = true;
    if (myco_list_empty(&store->requests)) myco_free(store);
}

static const struct myco_object_ops file_ops = {
    .name = "file",
    .has_put_if_absent = true,
    .put = file_put,
    .get = file_get,
    .list = file_list,
    .del = file_del,
    .close = file_close,
    .put_buf = file_put_buf,
};

struct myco_object_store *myco_object_file_store_new(struct myco_env *env, struct myco_disk *disk)
{
    struct file_store *store = myco_alloc(sizeof(*store));
    store->base.ops = &file_ops;
    store->base.env = env;
    store->disk = disk;
    myco_list_init(&store->requests);
    return &store->base;
}
