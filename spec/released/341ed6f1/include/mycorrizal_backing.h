/* Mycel in front of another system, such as a database: what a septum lacks is loaded from there,
 * and what was changed is written there. A part of <mycorrizal.h>, which includes it: the same
 * rules hold. */
#include <mycorrizal.h> /* includes this one at its place */

#ifndef MYCORRIZAL_BACKING_H
#define MYCORRIZAL_BACKING_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Read-through ──
 *
 *     static void *fetch(void *data)
 *     {
 *         struct myco_load *load = data;
 *         char page[128];
 *         int size = snprintf(page, sizeof page, "the page %.*s", (int)load->key.size,
 *             (const char *)load->key.data);
 *         myco_loaded(load, myco_bytes(page, (size_t)size), 0);
 *         return NULL;
 *     }
 *
 *     static void on_load(struct myco_load *load, void *data)
 *     {
 *         pthread_t thread;
 *         if (pthread_create(&thread, NULL, fetch, load))
 *             myco_load_failed(load, MYCO_EUNAVAILABLE, "no thread for it");
 *         else
 *             pthread_detach(thread);
 *     }
 *
 *     struct myco_loader *pages;
 *     struct myco_value page;
 *     myco_loader(septum, NULL, on_load, NULL, &pages, &err);
 *     if (myco_loader_get(pages, myco_str("index"), &page, &err) == 0) myco_value_release(&page);
 */

struct myco_loader; /* a handle; goes with its node, or with myco_loader_close() */

/* A key that is being loaded; lent until it is answered. */
struct myco_load {
    struct myco_slice key;
    void *owner; /* private */
};
/* Begins to load load->key. On the loop's thread: it may not wait. Each load is to be answered
 * once, by myco_loaded() or myco_load_failed(), here or later from any thread. */
typedef void (*myco_load_cb)(struct myco_load *load, void *data);

struct myco_loader_options {
    size_t size;         /* sizeof(struct myco_loader_options) */
    uint64_t ttl_ms;     /* how long what was loaded lives; 0: the septum's default */
    unsigned timeout_ms; /* of a load, with the wait for its turn; 0: the node's default */
    unsigned loads_max;  /* under way at once on this node, others wait for their turn; 0: 64 */
};
#define MYCO_LOADER_OPTIONS_INIT MYCO_SIZED(struct myco_loader_options)

/* A view of a septum that loads what is absent (options NULL: the defaults). A key is loaded once
 * for all who ask for it meanwhile, on this node and on those others that have a loader of this
 * septum: it is claimed in the cache `_loads`. Only when a claim gets lost, with its primary or by
 * a pause of 3 s, a key may be loaded twice; then the first to be stored is the one. What changes
 * in the other system later is not seen before the value expires, or is deleted. EINVAL:
 * options->size; ECLOSED. Any thread. The loader is given. */
MYCO_API int myco_loader(struct myco_septum *septum, const struct myco_loader_options *options,
    myco_load_cb cb, void *data, struct myco_loader **loader, struct myco_err *err);

/* As myco_get(), but what is absent is loaded, and stored, first. What the load failed with is told
 * to all who waited for it on this node, and not kept: who asks next begins another one. ETIMEDOUT:
 * it took longer than timeout_ms; EFULL: 65,536 wait for this loader. Not from a callback: EBUSY.
 */
MYCO_API int myco_loader_get(struct myco_loader *loader, struct myco_slice key,
    struct myco_value *value, struct myco_err *err);
/* Errors returned at once: EINVAL, ETOOBIG, ECLOSED; then the callback does not run. */
MYCO_API int myco_loader_get_async(
    struct myco_loader *loader, struct myco_slice key, myco_result_cb cb, void *data);

/* Takes the load: this (copied) is its value, to be stored for ttl_ms (0: as the loader's options
 * say). Any thread, the callback too; not after myco_close() began. What comes after timeout_ms is
 * thrown away. */
MYCO_API void myco_loaded(struct myco_load *load, struct myco_slice value, uint64_t ttl_ms);
/* Takes the load: nothing is stored, and all who wait get this. status: a negative MYCO_E…,
 * ENOTFOUND when there is no such thing; message: copied, at most 159 bytes; NULL: what the status
 * means. */
MYCO_API void myco_load_failed(struct myco_load *load, int status, const char *message);

/* Takes the loader. Who waits gets ECLOSED; the callback does not run after `done` did. Loads that
 * are under way are still to be answered. */
MYCO_API void myco_loader_close(struct myco_loader *loader, void (*done)(void *data), void *data);

/* ── Write-behind ──
 *
 *     static void on_batch(struct myco_batch *batch, void *data)
 *     {
 *         for (size_t i = 0; i < batch->count; i++)
 *             printf("%.*s changed\n", (int)batch->changes[i].key.size,
 *                 (const char *)batch->changes[i].key.data);
 *         myco_written(batch, 0, NULL);
 *     }
 *
 *     struct myco_behind *behind;
 *     myco_write_behind(carts, "search", NULL, on_batch, NULL, &behind, &err);
 */

struct myco_behind; /* a handle; goes with its node, or with myco_behind_close() */

/* Committed changes, only the newest of each key, in order; lent until it is answered. */
struct myco_batch {
    const struct myco_change_event *changes;
    size_t count;
    /* Changes were missed: from this batch on comes all that is there, as PUTs. So what the other
     * system has from before may be out of date, or was deleted meanwhile. */
    bool resync;
    void *owner; /* private */
};
/* Begins to write a batch to the other system. On the loop's thread: it may not wait. Each is to be
 * answered by myco_written(), here or later from any thread; the next one comes after that. */
typedef void (*myco_batch_cb)(struct myco_batch *batch, void *data);

struct myco_behind_options {
    size_t size;              /* sizeof(struct myco_behind_options) */
    struct myco_slice prefix; /* of the keys; copied; empty: all */
    unsigned count_max;       /* about so many changes in a batch; 0: 1,000. At most about 4 MiB */
    unsigned wait_ms;         /* after a change, for more of them; 0: 1,000 */
};
#define MYCO_BEHIND_OPTIONS_INIT MYCO_SIZED(struct myco_behind_options)

/* Hands committed changes of a septum to another system, in batches, on one node of all that call
 * this with the same name (options NULL: the defaults). Each comes at least once: when its node
 * dies, or leaves, another one goes on after the last batch that was answered with 0, a Lua program
 * (septum:write_behind()) too. That position lies in the septum `write-behind`, so that the next
 * start goes on there as well; the first ever begins with what is written once that is there. It is
 * the duty of the election write-behind.SEPTUM.NAME. EINVAL: that is longer than 63 characters, or
 * none for an election; options->size, prefix; ECLOSED. Any thread. The handle is given. */
MYCO_API int myco_write_behind(struct myco_septum *septum, const char *name,
    const struct myco_behind_options *options, myco_batch_cb cb, void *data,
    struct myco_behind **behind, struct myco_err *err);

/* Takes the batch. status 0: the other system has it; else the same batch comes again, after 200 ms
 * at first and 30 s at most, and `message` (copied, at most 159 bytes; NULL: what the status means)
 * is said in the log. Any thread, the callback too; not after myco_close() began. */
MYCO_API void myco_written(struct myco_batch *batch, int status, const char *message);

/* Takes the handle; another node that has it goes on. The callback does not run after `done` did. A
 * batch that is under way is still to be answered. */
MYCO_API void myco_behind_close(struct myco_behind *behind, void (*done)(void *data), void *data);

#ifdef __cplusplus
}
#endif

#endif
