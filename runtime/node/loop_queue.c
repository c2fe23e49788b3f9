/* What other threads post to the loop: a list that many push on without a lock, and that the loop
 * takes whole. */
#include "node/call.h"

#include "base/err.h"
#include "core/serve/direct_writes.h"

#define POSTS_MAX 4096
#define BUSY_MIN  4 /* so much was done in a turn, and more is likely to come */

static void run_own_posts(void *data)
{
    node_run_posts(data, false);
}

/* The loop's own thread needs no wake-up, which would cost two system calls: only a later turn. */
static void wake(struct myco *node)
{
    if (node->env && node_on_loop(node))
        myco_defer(myco_uv_env(node->env), &node->own_posts, run_own_posts, node);
    else
        myco_wakeup_send(&node->wake);
}

static void push(struct myco *node, struct node_post *post)
{
    if (!post->is_unordered) __atomic_fetch_add(&node->ordered_posts, 1, __ATOMIC_RELAXED);
    struct node_post *head = __atomic_load_n(&node->posts, __ATOMIC_RELAXED);
    do {
        post->next = head;
    } while (!__atomic_compare_exchange_n(
        &node->posts, &head, post, true, __ATOMIC_SEQ_CST, __ATOMIC_RELAXED));
    if (!head && !__atomic_load_n(&node->awake, __ATOMIC_SEQ_CST)) wake(node);
}

static bool is_refused(struct myco *node, const struct node_post *post)
{
    return __atomic_load_n(post->ends ? &node->left : &node->closing, __ATOMIC_SEQ_CST);
}

/* Who is seen in here before `closing` and `left` are set is waited for, before the wake-up goes. */
int node_post(struct myco *node, struct node_post *post)
{
    if (node_is_forked(node)) return MYCO_EFORKED;
    __atomic_fetch_add(&node->posting, 1, __ATOMIC_SEQ_CST);
    bool refused = is_refused(node, post);
    if (!refused) push(node, post);
    __atomic_fetch_sub(&node->posting, 1, __ATOMIC_RELEASE);
    return refused ? node_refuse(MYCO_ECLOSED, "the node is closed") : 0;
}

void node_wake(struct myco *node)
{
    __atomic_fetch_add(&node->posting, 1, __ATOMIC_SEQ_CST);
    if (!__atomic_load_n(&node->left, __ATOMIC_SEQ_CST)) myco_wakeup_send(&node->wake);
    __atomic_fetch_sub(&node->posting, 1, __ATOMIC_RELEASE);
}

static struct node_post *take_posts(struct myco *node)
{
    struct node_post *newest = __atomic_exchange_n(&node->posts, NULL, __ATOMIC_ACQUIRE),
                     *oldest = NULL;
    while (newest) { /* turn it round: first posted, first run */
        struct node_post *next = newest->next;
        newest->next = oldest;
        oldest = newest;
        newest = next;
    }
    return oldest;
}

/* A loop that had enough to do looks again by itself, and is not woken meanwhile: that would cost
 * whoever posts a system call for each few messages. */
static void look_again(struct myco *node)
{
    __atomic_store_n(&node->awake, node->turn_count >= BUSY_MIN, __ATOMIC_SEQ_CST);
    if (node->awake || __atomic_load_n(&node->posts, __ATOMIC_SEQ_CST)) wake(node);
}

/* The one place that decides whether a node still does what it is asked. */
void node_run_post(struct myco *node, struct node_post *post)
{
    bool serves = node->core && (post->late || !node->closing);
    post->run(node, post, !serves);
}

/* At most POSTS_MAX in one turn of the loop, so that sockets and timers get theirs. */
void node_run_posts(struct myco *node, bool closed)
{
    unsigned ordered = 0;
    if (node->core) core_buffers_poll(node->core);
    if (!node->taken) node->taken = take_posts(node);
    for (node->turn_count = 0; closed || node->turn_count < POSTS_MAX; node->turn_count++) {
        struct node_post *post = node->taken;
        if (!post && closed) post = take_posts(node);
        if (!post) break;
        node->taken = post->next;
        ordered += !post->is_unordered;
        node_run_post(node, post);
    }
    if (ordered) __atomic_fetch_sub(&node->ordered_posts, ordered, __ATOMIC_RELEASE);
    if (!closed) look_again(node);
}

void node_on_wake(void *node)
{
    node_run_posts(node, false);
}
