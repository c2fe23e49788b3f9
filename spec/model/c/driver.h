/* The C driver of the API model (see ../README.md). It runs a program in one of three modes, and
 * prints its history. Each verb starts one call, whose callback prints the result. The blocking
 * form of a function passes its results to the same callback. */
#pragma once

#include <mycorrizal_testing.h>
#include <pthread.h>
#include <stdio.h>

#define ARGUMENTS_MAX 32
#define ITEMS_MAX     8
#define NODES_MAX     8

enum mode { MODE_BLOCKING, MODE_ASYNC, MODE_QUEUE };

/* A line of history that is being written. */
struct record {
    FILE *stream;
    char *text;
    size_t size, item_count;
};

/* A line of the program. Each line runs at most once, and is never freed while nodes run. */
struct call {
    unsigned id, actor, form, argument_count, run;
    const char *verb, *names[ARGUMENTS_MAX], *values[ARGUMENTS_MAX];

    /* What the arguments refer to. */
    struct myco *node;
    struct myco_septum *septum;
    struct myco_stream *stream;
    struct call *target; /* The line that opened the argument `handle`. */
    struct myco_fence fence;
    uint64_t if_version;

    bool is_async;  /* The call uses the asynchronous form. */
    bool may_block; /* It does not run on a node's thread. */
    bool is_done;   /* Guarded by `driver.mutex`, like the state of the handle. */
    struct call *next_in_actor, *next_deferred;

    /* The results of a blocking form. The asynchronous form sets `version` too. */
    struct myco_err err;
    struct myco_value value;
    uint64_t version, count;
    struct record items; /* Of a call with several pages or replies. */

    /* The handle that the line has opened. Whoever uses it last runs a pending close. */
    void *handle;
    void (*close)(struct call *closer);
    bool is_open;
    unsigned borrowers;
    struct call *closer, *deferred;
    char token_name[MYCO_FENCE_NAME_SIZE_MAX + 1];
    uint64_t token_epoch;
    struct myco_value resume_token;
};

struct verb {
    const char *name;
    void (*run)(struct call *call);
};

/* Each list ends with an empty element. */
extern const struct verb cluster_verbs[], key_verbs[], watch_verbs[], message_verbs[],
    stream_verbs[], consumer_verbs[], job_verbs[], coordination_verbs[];

struct driver {
    enum mode mode;
    struct myco_test *test;
    struct myco_callback_queue *queue;
    struct call *calls;
    size_t call_count;
    pthread_mutex_t mutex;
    pthread_cond_t changed;
    struct myco *nodes[NODES_MAX + 1];
    unsigned runs[NODES_MAX + 1];
    unsigned running_calls, running_threads;
    bool has_ended;
};

extern struct driver driver;

/* ── program.c ── */

void read_program(const char *path);
struct call *find_call(const char *id);
/* These return NULL, 0 or an empty slice if the line lacks the argument. */
const char *text(const struct call *call, const char *name);
int64_t number(const struct call *call, const char *name);
unsigned count_of(const struct call *call, const char *name);
struct myco_slice bytes(const struct call *call, const char *name);
bool is(const struct call *call, const char *name, const char *value);
/* Expands `NAME~SIZE` to that many bytes. */
struct myco_slice expand(const char *value);
/* Splits a copy of a list, and returns the number of parts. */
size_t split(const char *list, char separator, char *parts[ITEMS_MAX]);
/* Returns zeroed memory that lasts until the process ends. */
void *keep(size_t size);
char *keep_text(struct myco_slice slice);

/* ── history.c ── */

void record_begin(struct record *record);
void record_text(struct record *record, const char *name, struct myco_slice value);
void record_number(struct record *record, const char *name, int64_t value);
/* Starts an element of the field `items`. A NULL name then adds its further parts. */
void record_item(struct record *record, struct myco_slice first);
void record_print(struct record *record, const char *kind, unsigned id);
void record_event(struct record *record, const char *kind);
void note_use(const char *name);
/* Counts the occurrences of a word, and returns the new count. */
unsigned count_word(const char *format, ...) __attribute__((format(printf, 1, 2)));
bool has_word(const char *word);
/* Returns the letter of a payload that selects what a handler does at this delivery, or 0. */
char action_of(const char *scope, struct myco_slice payload);

/* ── main.c ── */

/* Prints the result in `record`, with a status, and ends the call. */
void finish_record(struct call *call, struct record *record, int status, const char *message);
void finish_status(struct call *call, int status);
void on_result(const struct myco_result *result, void *call);
/* These take what the asynchronous and the blocking form of a function have returned. */
void started(struct call *call, int status);
void finished(struct call *call, int status);
/* Like on_result() and finished(), for a call that opens a handle. */
void on_opened(const struct myco_result *result, void *call);
void opened(struct call *call, int status);
/* Prints an event of a handle, and runs the lines that wait for its next callback. */
void handle_event(struct call *owner, struct record *record);
/* Keeps a handle from being closed. Returns false if it is not open. */
bool borrow(struct call *owner);
void give_back(struct call *owner);
void close_handle(struct call *call);
/* Runs a function on a new thread. The program's end waits for it. */
void start_thread(void (*run)(void *data), void *data);
void wait_until(const bool *flag);
void set_flag(bool *flag);
void sleep_ms(unsigned ms);

/* ── Macros that record which functions, options and constants a program has used ── */

#define USE(name) (note_use(#name), name)

#define OPTIONS(type, initialiser)                                                                 \
    struct type options = initialiser;                                                             \
    const char *options_type = #type

void note_option(const char *type, const char *field, const void *value, size_t size);

#define SET(field, value)                                                                          \
    (options.field = (value),                                                                      \
        note_option(options_type, #field, &options.field, sizeof(__typeof__(options.field))))

#define LIST(...) __VA_ARGS__

/* Calls the form of `function` that the mode selects. The arguments in parentheses are those of
 * both forms, and the further ones receive the results of the blocking form. */
#define CALL(function, arguments, ...) CALL_FORMS(function, arguments, arguments, __VA_ARGS__)

/* Like CALL(), for a function whose asynchronous form alone has a timeout. */
#define CALL_TIMED(function, arguments, ...)                                                       \
    CALL_FORMS(function, (LIST arguments, TIMEOUT), arguments, __VA_ARGS__)

#define CALL_FORMS(function, async_arguments, arguments, ...)                                      \
    (call->is_async ? started(call, USE(function##_async)(LIST async_arguments, on_result, call))  \
                    : finished(call, USE(function)(LIST arguments, __VA_ARGS__)))

/* The blocking form of a function that opens or closes a handle also works on a node's thread. */
#define PREFERS_ASYNC (call->is_async && (call->may_block || call->form % 2))

/* Opens a handle of the type `struct type`. */
#define OPEN(type, async_function, function, arguments)                                            \
    (PREFERS_ASYNC                                                                                 \
            ? started(call, USE(async_function)(LIST arguments, on_opened, call,                   \
                                (struct type **)&call->handle, ERR))                               \
            : opened(call, USE(function)(LIST arguments, (struct type **)&call->handle, ERR)))

/* Defines the function `name`, which closes a handle. */
#define DEFINE_CLOSE(name, function, ...)                                                          \
    static void name(struct call *call)                                                            \
    {                                                                                              \
        void *handle = call->target->handle;                                                       \
        if (PREFERS_ASYNC) {                                                                       \
            started(call, USE(function##_async)(handle, on_result, call));                         \
        } else {                                                                                   \
            USE(function)(__VA_ARGS__);                                                            \
            finish_status(call, 0);                                                                \
        }                                                                                          \
    }

#define ERR     (&call->err)
#define TIMEOUT count_of(call, "timeout")

/* ── What several files share ── */

extern const struct myco_header trace_header;
#define SET_HEADERS()                                                                              \
    (SET(headers, text(call, "header") ? &trace_header : NULL),                                    \
        SET(header_count, text(call, "header") ? 1 : 0))

struct myco_slice header_of(const struct myco_msg *msg);
uint64_t ttl_of(const struct call *call);
/* Converts the argument `at`, which is relative to now. */
uint64_t time_of(const struct call *call);
int retries_of(const struct call *call);
struct myco_change_options change_options(const struct call *call);
void start_position(const struct call *call, enum myco_from *from, uint64_t *at);
/* If the handle is a worker, ends the blocking calls that keep it from being closed. */
void stop_worker(struct call *owner);
