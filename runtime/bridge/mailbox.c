/* See mailbox.h. The arguments in a message are consecutive MessagePack values. */
#include "bridge/mailbox.h"

#include <lauxlib.h>

#include "base/assert.h"
#include "base/err.h"
#include "base/mem.h"
#include "platform/race_detector.h"
#include "platform/thread.h"
#include "sandbox/msgpack.h"

#define DISPATCH_BATCH_MAX      1024 /* Per loop iteration, so that sockets and timers can run */
#define SCRATCH_GC_THRESHOLD_KB (4 * 1024) /* `scratch` is garbage-collected above this size. */
/* Results up to this size are queued even if the mailbox is full, so write results are not lost. */
#define SMALL_MESSAGE_SIZE (64u * 1024u)

struct mailbox_message {
    struct mailbox_message *next;
    struct myco__callback *callback;
    bool is_last;
    int argument_count; /* -1 if the function is not to be called */
    struct myco_buf packed_values;
};

struct myco__mailbox {
    uv_async_t async;
    myco_thread thread;
    unsigned callback_count; /* Live callbacks; used only on `thread` */
    unsigned refcount;       /* Atomic; one for the handle, and one per callback */

    myco_mutex mutex; /* Guards the queue and each callback's message count */
    struct mailbox_message *head, **tail;
    size_t queued_bytes;
    bool is_closed;

    myco_mutex scratch_mutex; /* Guards `scratch` */
    lua_State *scratch_state;
};

static void unref_mailbox(struct myco__mailbox *mailbox)
{
    if (!MYCO_DROP_REFERENCE(&mailbox->refcount)) return;
    lua_close(mailbox->scratch_state);
    myco_mutex_destroy(&mailbox->mutex);
    myco_mutex_destroy(&mailbox->scratch_mutex);
    myco_free(mailbox);
}

struct message_encoding_context {
    myco__push_cb push;
    const void *payload;
    struct mailbox_message *message;
};

static int encode_message_values_protected(lua_State *L)
{
    struct message_encoding_context *args = lua_touserdata(L, 1);
    struct mailbox_message *message = args->message;
    const char *error;
    int stack_base = lua_gettop(L);
    int value_count = args->push(L, args->payload);
    for (int i = 0; i < value_count; i++)
        if (!myco__msgpack_pack(L, stack_base + 1 + i, &message->packed_values, &error))
            return luaL_error(L, "%s", error);
    message->argument_count = value_count;
    return 0;
}

static int push_failure(lua_State *L, const void *payload)
{
    return myco__push_failure(L, MYCO_ENOMEM, payload);
}

/* Serialises what `push` produces. The message owns the buffer, so a Lua error leaks nothing. */
static bool encode_message(
    lua_State *scratch, myco__push_cb push, const void *payload, struct mailbox_message *message)
{
    struct message_encoding_context args = {push, payload, message};
    message->argument_count = 0;
    myco_buf_clear(&message->packed_values);
    lua_pushcfunction(scratch, encode_message_values_protected);
    lua_pushlightuserdata(scratch, &args);
    bool is_encoded = lua_pcall(scratch, 1, 0, 0) == LUA_OK;
    lua_settop(scratch, 0);
    if (lua_gc(scratch, LUA_GCCOUNT) > SCRATCH_GC_THRESHOLD_KB) lua_gc(scratch, LUA_GCCOLLECT);
    return is_encoded;
}

static void encode_or_fail(struct myco__mailbox *mailbox, myco__push_cb push, const void *payload,
    struct mailbox_message *message)
{
    myco_mutex_lock(&mailbox->scratch_mutex);
    bool is_encoded = encode_message(mailbox->scratch_state, push, payload, message) ||
                      encode_message(mailbox->scratch_state, push_failure,
                          "out of memory while passing the result to the calling thread", message);
    MYCO_ASSERT(is_encoded); /* The error needs only small blocks of memory. */
    myco_mutex_unlock(&mailbox->scratch_mutex);
}

static bool would_overflow(struct myco__mailbox *mailbox, const struct mailbox_message *message)
{
    if (!message->is_last || message->packed_values.size <= SMALL_MESSAGE_SIZE) return false;
    myco_mutex_lock(&mailbox->mutex);
    bool exceeds_limit =
        mailbox->queued_bytes + message->packed_values.size > MYCO_MAILBOX_BYTES_MAX;
    myco_mutex_unlock(&mailbox->mutex);
    return exceeds_limit;
}

static void free_message(struct mailbox_message *message)
{
    myco_buf_free(&message->packed_values);
    myco_free(message);
}

/* Queues the message, or drops it if too many are already queued for its callback. If the mailbox
 * is closed, returns false, and the caller still owns the message. */
static bool enqueue_message(struct myco__mailbox *mailbox, struct mailbox_message *message)
{
    myco_mutex_lock(&mailbox->mutex);
    bool is_open = !mailbox->is_closed;
    bool is_dropped = is_open && !message->is_last &&
                      message->callback->queued_messages >= MYCO_MAILBOX_MESSAGES_MAX;
    if (is_open && !is_dropped) {
        *mailbox->tail = message;
        mailbox->tail = &message->next;
        mailbox->queued_bytes += message->packed_values.size;
        message->callback->queued_messages++;
        uv_async_send(&mailbox->async);
    }
    myco_mutex_unlock(&mailbox->mutex);
    if (is_dropped) free_message(message);
    return is_open;
}

void myco__mailbox_post(
    struct myco__callback *callback, myco__push_cb push, const void *payload, bool is_last)
{
    struct myco__mailbox *mailbox = callback->mailbox;
    struct mailbox_message *message = myco_alloc(sizeof *message);
    *message =
        (struct mailbox_message){.callback = callback, .is_last = is_last, .argument_count = -1};
    if (push) encode_or_fail(mailbox, push, payload, message);
    if (would_overflow(mailbox, message))
        encode_or_fail(
            mailbox, push_failure, "too many results are queued for the calling thread", message);
    if (enqueue_message(mailbox, message)) return;
    free_message(message);
    if (!is_last) return;
    myco_free(callback); /* The receiving Lua state has closed. */
    unref_mailbox(mailbox);
}

static int push_values(lua_State *L, const void *payload)
{
    const struct mailbox_message *message = payload;
    struct myco_slice unread_bytes = myco_buf_as_slice(&message->packed_values);
    const char *error;
    luaL_checkstack(L, message->argument_count + 4, "arguments");
    for (int i = 0; i < message->argument_count; i++) {
        size_t size = myco__msgpack_push(L, unread_bytes, &error);
        if (size == 0)
            return luaL_error(L, "cannot decode a result from the node's thread: %s", error);
        unread_bytes = myco_bytes((const char *)unread_bytes.data + size, unread_bytes.size - size);
    }
    return message->argument_count;
}

static struct mailbox_message *dequeue_message(struct myco__mailbox *mailbox)
{
    myco_mutex_lock(&mailbox->mutex);
    struct mailbox_message *message = mailbox->head;
    if (message) {
        mailbox->head = message->next;
        if (!message->next) mailbox->tail = &mailbox->head;
        mailbox->queued_bytes -= message->packed_values.size;
    }
    myco_mutex_unlock(&mailbox->mutex);
    return message;
}

/* Frees the message, and also its callback if that was released and has no other messages. */
static void finish_message(struct myco__mailbox *mailbox, struct mailbox_message *message)
{
    struct myco__callback *callback = message->callback;
    myco_mutex_lock(&mailbox->mutex);
    bool should_free = --callback->queued_messages == 0 && callback->is_released;
    myco_mutex_unlock(&mailbox->mutex);
    free_message(message);
    if (!should_free) return;
    myco_free(callback);
    myco__mailbox_remove_callback(mailbox);
}

static void dispatch_messages(uv_async_t *async)
{
    struct myco__mailbox *mailbox = async->data;
    struct mailbox_message *message = NULL;
    for (int i = 0; i < DISPATCH_BATCH_MAX && (message = dequeue_message(mailbox)); i++) {
        struct myco__callback *callback = message->callback;
        if (message->argument_count >= 0 && !callback->is_released)
            myco__callback_invoke(callback, push_values, message);
        if (message->is_last && !callback->is_released) myco__callback_release(callback);
        finish_message(mailbox, message);
    }
    if (message) uv_async_send(&mailbox->async);
}

bool myco__mailbox_mark_released(struct myco__callback *callback)
{
    myco_mutex_lock(&callback->mailbox->mutex);
    callback->is_released = true;
    bool has_unread = callback->queued_messages > 0;
    myco_mutex_unlock(&callback->mailbox->mutex);
    return !has_unread;
}

bool myco__mailbox_is_other_thread(const struct myco__mailbox *mailbox)
{
    return !myco_thread_is_current(mailbox->thread);
}

/* Keeps the loop alive while any callback is pending. */
void myco__mailbox_add_callback(struct myco__mailbox *mailbox)
{
    __atomic_add_fetch(&mailbox->refcount, 1, __ATOMIC_RELAXED);
    if (mailbox->callback_count++ == 0) uv_ref((uv_handle_t *)&mailbox->async);
}

void myco__mailbox_remove_callback(struct myco__mailbox *mailbox)
{
    if (--mailbox->callback_count == 0) uv_unref((uv_handle_t *)&mailbox->async);
    unref_mailbox(mailbox);
}

static void *scratch_allocate(void *data, void *memory, size_t old_size, size_t new_size)
{
    (void)data, (void)old_size;
    if (new_size) return myco_try_realloc(memory, new_size);
    myco_free(memory);
    return NULL;
}

static lua_State *open_scratch_lua_state(void)
{
    lua_State *scratch = lua_newstate(scratch_allocate, NULL);
    if (!scratch) return NULL;
    lua_pushcfunction(scratch, myco__open_msgpack); /* Creates the metatable of empty maps. */
    bool ok = lua_pcall(scratch, 0, 0, 0) == LUA_OK;
    if (ok) return scratch;
    lua_close(scratch);
    return NULL;
}

int myco__mailbox_open(struct myco__lua_state *state, struct myco_err *err)
{
    if (state->mailbox) return 0;
    struct myco__mailbox *mailbox = myco_alloc(sizeof *mailbox);
    *mailbox = (struct myco__mailbox){.thread = myco_thread_self(), .refcount = 1};
    mailbox->tail = &mailbox->head;
    mailbox->async.data = mailbox;
    mailbox->scratch_state = open_scratch_lua_state();
    int rc = mailbox->scratch_state ? uv_async_init(state->loop, &mailbox->async, dispatch_messages)
                                    : UV_ENOMEM;
    if (rc) {
        if (mailbox->scratch_state) lua_close(mailbox->scratch_state);
        myco_free(mailbox);
        return myco_err(err, MYCO_EIO,
            "cannot create a queue for results from the node's thread: %s", uv_strerror(rc));
    }
    uv_unref((uv_handle_t *)&mailbox->async);
    myco_mutex_init(&mailbox->mutex);
    myco_mutex_init(&mailbox->scratch_mutex);
    state->mailbox = mailbox;
    return 0;
}

static void on_closed(uv_handle_t *async)
{
    unref_mailbox(async->data);
}

/* Closes the mailbox. Callbacks still pending are freed by their nodes when they complete. */
void myco__mailbox_close(struct myco__mailbox *mailbox)
{
    myco_mutex_lock(&mailbox->mutex);
    mailbox->is_closed = true;
    myco_mutex_unlock(&mailbox->mutex);
    for (struct mailbox_message *message; (message = dequeue_message(mailbox));) {
        if (message->is_last && !message->callback->is_released)
            myco__callback_release(message->callback);
        finish_message(mailbox, message);
    }
    uv_close((uv_handle_t *)&mailbox->async, on_closed);
}
