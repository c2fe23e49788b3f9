/* Snapshots for the journal, one after the other, a little of them in each turn of the loop, while
 * writes go on: see store/shard_snapshot.c.
 *
 * Snapshots advance by at least one byte for each byte that is appended to the journal. So the
 * journal grows by no more than their size while they are written, at any write rate. */
#include "core/internal.h"
#include "core/shards/replicas.h"
#include "core/shards/transfers.h"
#include "env/time_slice.h"

#define TURN_MS       1
#define REST          4                         /* times as long as it worked */
#define TURN_SIZE_MAX ((size_t)4 * 1024 * 1024) /* Also when writes are further ahead. */

/* The one that is being written. */
struct core_saves {
    struct myco_core *core;
    struct myco_timer timer;
    struct myco_list queue; /* struct core_hypha, by `save` */
    struct myco_image *image;
    struct myco_journal_job *job;
    uint64_t matched; /* The value of myco_journal_appended() that snapshots have kept up with. */
};

static struct core_hypha *first_of(struct core_saves *saves)
{
    return MYCO_CONTAINER(saves->queue.next, struct core_hypha, save);
}

static void let_go(struct core_saves *saves)
{
    if (saves->job) myco_journal_snapshot_drop(saves->job);
    myco_image_free(saves->image);
    saves->job = NULL;
    saves->image = NULL;
}

/* What is asked for in vain is asked for again by the journal, each second. */
static void next(struct core_saves *saves)
{
    let_go(saves);
    myco_list_remove(&first_of(saves)->save);
}

static void begin(struct core_saves *saves)
{
    struct core_hypha *copy = first_of(saves);
    struct myco_buf head = {0};
    saves->image = myco_hypha_save_begin(copy->hypha, &head);
    if (saves->image) {
        saves->job = myco_journal_snapshot_begin(copy->core->journal, copy->stream,
            myco_hypha_offset(copy->hypha), head.size + myco_image_size(saves->image));
        myco_journal_snapshot_add(saves->job, myco_buf_as_slice(&head));
    }
    myco_buf_free(&head);
}

/* Returns how much it did. */
static size_t write_some(struct core_saves *saves)
{
    bool whole = false;
    if (!saves->image) begin(saves);
    struct myco_buf *file = saves->image ? myco_journal_snapshot_room(saves->job) : NULL;
    size_t before = file ? file->size : 0;
    int rc = file ? myco_image_read(saves->image, MYCO_TURN_PIECE, file, &whole) : MYCO_EBUSY;
    if (rc) {
        next(saves);
        return 1;
    }
    size_t done = file->size - before;
    myco_journal_snapshot_added(saves->job);
    if (!whole) return done;
    myco_journal_snapshot_end(saves->job, NULL, NULL);
    saves->job = NULL;
    next(saves);
    return done;
}

static bool waits_for_disk(const struct core_saves *saves)
{
    return myco_journal_snapshot_blocked(saves->core->journal, saves->job);
}

static void turn(void *data)
{
    struct core_saves *saves = data;
    uint64_t began_ns = myco_now_ns(saves->core->env);
    uint64_t owed = myco_journal_appended(saves->core->journal) - saves->matched;
    size_t done = 0;
    bool overtime = false;
    while (!myco_list_empty(&saves->queue) && done < TURN_SIZE_MAX && !waits_for_disk(saves)) {
        done += write_some(saves);
        if (!myco_turn_over(saves->core->env, began_ns, done)) continue;
        if (done >= owed) break;
        overtime = true;
    }
    saves->matched += done < owed ? done : owed;
    uint64_t rest_ms = (myco_now_ns(saves->core->env) - began_ns) * REST / 1000000;
    if (done < owed && !waits_for_disk(saves)) myco_timer_start(&saves->timer, 0, TURN_MS);
    if (!overtime && rest_ms > TURN_MS) myco_timer_start(&saves->timer, rest_ms, TURN_MS);
    if (myco_list_empty(&saves->queue)) myco_timer_stop(&saves->timer);
}

void core_save(struct core_hypha *copy)
{
    struct core_saves *saves = copy->core->copies->saves;
    if (!copy->core->journal) return;
    core_save_forget(copy); /* one under way is of before: begun anew */
    if (myco_list_empty(&saves->queue)) saves->matched = myco_journal_appended(copy->core->journal);
    myco_list_append(&saves->queue, &copy->save);
    if (!myco_timer_active(&saves->timer)) myco_timer_start(&saves->timer, 0, TURN_MS);
}

void core_save_forget(struct core_hypha *copy)
{
    struct core_saves *saves = copy->core->copies->saves;
    if (myco_list_empty(&copy->save)) return;
    if (first_of(saves) == copy) let_go(saves);
    myco_list_remove(&copy->save);
}

void core_saves_open(struct myco_core *core)
{
    core->copies->saves = myco_alloc(sizeof *core->copies->saves);
    core->copies->saves->core = core;
    myco_list_init(&core->copies->saves->queue);
    myco_timer_init(&core->copies->saves->timer, core->env, turn, core->copies->saves);
}

void core_saves_close(struct myco_core *core)
{
    myco_free(core->copies->saves);
    core->copies->saves = NULL;
}

void core_saves_stop(struct myco_core *core)
{
    struct core_saves *saves = core->copies->saves;
    while (!myco_list_empty(&saves->queue)) next(saves);
    myco_timer_stop(&saves->timer);
}
