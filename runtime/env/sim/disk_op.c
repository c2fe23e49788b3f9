/* An asynchronous operation on a simulated disk stays in the disk's `ops` list until its callback
 * runs. It takes effect atomically at its completion time. Its callback runs then, or later if the
 * host is paused. If the host crashes first, a local write counts as written but not synced, and a
 * local put or deletion may happen without the sync of its directory. A request to the shared disk
 * still takes effect if it had already been sent. */
#include "env/file_ops.h"
#include "env/sim/private.h"

#define UNREACHABLE_TIMEOUT_NS MYCO_SIM_NS_PER_S
#define HUNG_DISK_POLL_NS      (50 * MYCO_SIM_MS)

uint64_t myco__sim_disk_clock_ms(struct sim_disk *disk)
{
    struct myco_env *env = &disk->host->env;
    return disk->is_shared ? myco_sim_shared_wall_ms(disk->host->sim) : env->ops->wall_ms(env);
}

struct myco_disk_entry *myco__sim_list_files(
    struct sim_volume *volume, const char *prefix, size_t *count)
{
    size_t first_index = myco__sim_volume_find(volume, prefix, NULL), end = first_index,
           prefix_size = strlen(prefix);
    while (end < volume->count && strncmp(volume->inodes[end]->path, prefix, prefix_size) == 0)
        end++;
    *count = end - first_index;
    struct myco_disk_entry *entries = myco_alloc((*count + 1) * sizeof(*entries));
    for (size_t i = 0; i < *count; i++) {
        const struct sim_inode *inode = volume->inodes[first_index + i];
        entries[i].path = myco_strdup(inode->path);
        entries[i].size = inode->size;
        entries[i].modified_ms = inode->modified_ms;
    }
    return entries;
}

void myco__sim_listing_free(struct myco_disk_entry *entries, size_t count)
{
    for (size_t i = 0; i < count; i++) myco_free((char *)entries[i].path);
    myco_free(entries);
}

int myco__sim_put_file(struct sim_disk *disk, const char *path, struct myco_slice bytes, int flags)
{
    struct sim_volume *volume = disk->volume;
    struct sim_inode *existing = myco__sim_inode_find(volume, path);
    if (existing != NULL && (flags & MYCO_DISK_EXCLUSIVE)) return MYCO_EEXISTS;
    uint64_t size_max = volume->options.size_max;
    if (size_max > 0 && volume->used_bytes + bytes.size > size_max) return MYCO_ENOSPC;
    myco__sim_report_access(disk, MYCO_SIM_FILE_PUT, path, bytes);
    myco__sim_name_will_change(volume, path);
    struct sim_inode *inode = myco__sim_inode_create(volume, path);
    inode->modified_ms = myco__sim_disk_clock_ms(disk);
    return myco__sim_inode_write(volume, inode, 0, bytes, true);
}

static int apply_write(struct sim_op *op)
{
    if (op->caller_bytes.size > 0)
        MYCO_ASSERT(memcmp(op->bytes, op->caller_bytes.data, op->caller_bytes.size) == 0);
    op->inode->modified_ms = myco__sim_disk_clock_ms(op->disk);
    return myco__sim_inode_write(
        op->volume, op->inode, op->offset, myco_bytes(op->bytes, op->size), op->sync);
}

void myco__sim_maybe_flip_bit(struct sim_volume *volume, uint8_t *bytes, size_t size)
{
    if (size == 0 || !myco_sim_random_chance(&volume->random, volume->options.bit_flip_ppm)) return;
    bytes[myco_sim_random_below(&volume->random, size)] ^=
        (uint8_t)(1u << myco_sim_random_below(&volume->random, 8));
}

static int apply_get(struct sim_op *op)
{
    struct sim_inode *inode = myco__sim_inode_find(op->volume, op->path);
    if (inode == NULL) return MYCO_ENOTFOUND;
    uint64_t read_size = op->offset < inode->size ? inode->size - op->offset : 0;
    if (read_size > op->size) read_size = op->size;
    if (read_size > 0) myco_buf_bytes(&op->result, inode->data + op->offset, read_size);
    if (op->result.failed) return MYCO_ENOMEM;
    myco__sim_maybe_flip_bit(op->volume, op->result.data, op->result.size);
    myco__sim_report_access(op->disk, MYCO_SIM_FILE_GET, op->path, myco_buf_as_slice(&op->result));
    return 0;
}

static int apply_op(struct sim_op *op)
{
    switch (op->kind) {
    case SIM_OP_WRITE: return apply_write(op);
    case SIM_OP_PUT:
        return myco__sim_put_file(op->disk, op->path, myco_bytes(op->bytes, op->size), op->flags);
    case SIM_OP_GET: return apply_get(op);
    case SIM_OP_LIST:
        op->entries = myco__sim_list_files(op->volume, op->path, &op->entry_count);
        if (op->disk->is_shared) op->disk->host->sim->store_usage.listed_keys += op->entry_count;
        return 0;
    default: myco__sim_delete_file(op->disk, op->path); return 0;
    }
}

int myco__sim_draw_temporary_error(struct sim_volume *volume)
{
    uint32_t ppm = volume->options.temporary_error_ppm;
    bool fails = ppm > 0 && myco_sim_random_chance(&volume->random, ppm);
    return fails ? volume->options.temporary_error : 0;
}

bool myco__sim_takes_effect(struct sim_volume *volume, int error)
{
    return error == 0 || myco_sim_random_chance(&volume->random, 500000);
}

static void fail_sync(struct sim_inode *inode, struct sim_file *file, int error)
{
    myco__sim_inode_fail_sync(inode);
    if (file != NULL) file->sync_error = error;
}

void myco__sim_fail_write(struct sim_volume *volume, struct sim_inode *inode, struct sim_file *file,
    uint64_t offset, struct myco_slice bytes, bool sync, int error)
{
    bool fails_in_sync = sync && myco__sim_takes_effect(volume, error);
    if (!fails_in_sync && bytes.size > 0) {
        uint64_t end = offset + myco_sim_random_below(&volume->random, bytes.size);
        end -= end % MYCO_SIM_SECTOR_SIZE;
        bytes.size = end > offset ? (size_t)(end - offset) : 0;
    }
    /* The write fails anyway, so a full disk only means that no part of it is stored. */
    if (bytes.size > 0) (void)myco__sim_inode_write(volume, inode, offset, bytes, false);
    if (fails_in_sync) fail_sync(inode, file, error);
}

static void fail_with_io_error(struct sim_op *op)
{
    op->status = MYCO_EIO;
    if (op->kind != SIM_OP_WRITE || !op->sync) return;
    if (op->volume->options.keeps_data_after_failed_sync) /* On a full disk, nothing is kept. */
        (void)myco__sim_inode_write(
            op->volume, op->inode, op->offset, myco_bytes(op->bytes, op->size), false);
    fail_sync(op->inode, op->file, MYCO_EIO);
}

static void fail_temporarily(struct sim_op *op, int error)
{
    op->status = error;
    if (op->kind == SIM_OP_WRITE)
        myco__sim_fail_write(op->volume, op->inode, op->file, op->offset,
            myco_bytes(op->bytes, op->size), op->sync, error);
    else if (myco__sim_takes_effect(op->volume, error))
        (void)apply_op(op); /* The caller gets `error` in any case. */
}

static bool changes_name(const struct sim_op *op)
{
    return op->kind == SIM_OP_PUT || op->kind == SIM_OP_DEL;
}

/* Applies the operation and sets its status. An injected EIO prevents the operation. If the shared
 * disk became unreachable after the call, the operation takes effect but reports a timeout. */
void myco__sim_disk_op_apply(struct sim_op *op)
{
    struct sim_volume *volume = op->volume;
    int temporary_error = myco__sim_draw_temporary_error(volume);
    op->is_applied = true;
    if (op->unreachable) {
        op->status = MYCO_ETIMEDOUT;
    } else if (op->store_error == MYCO_ETIMEDOUT) {
        fail_temporarily(op, op->store_error);
    } else if (op->store_error != 0) {
        op->status = op->store_error;
    } else if (op->file != NULL && op->file->sync_error != 0) {
        op->status = op->file->sync_error;
    } else if (myco_sim_random_chance(&volume->random, volume->options.error_ppm)) {
        fail_with_io_error(op);
    } else if (temporary_error != 0) {
        fail_temporarily(op, temporary_error);
    } else {
        op->status = apply_op(op);
        if (op->status == 0 && changes_name(op)) myco__sim_sync_directory_of(volume, op->path);
        if (op->disk->unreachable && !op->is_orphaned) op->status = MYCO_ETIMEDOUT;
    }
}

static void free_op(struct sim_op *op)
{
    myco_list_remove(&op->link);
    if (op->inode != NULL) myco__sim_inode_release(op->volume, op->inode);
    if (op->event != NULL) op->event->payload = NULL;
    myco__sim_listing_free(op->entries, op->entry_count);
    myco_buf_free(&op->result);
    myco_free(op->bytes);
    myco_free(op->path);
    myco_free(op);
}

static void complete_op(struct sim_op *op)
{
    static const enum sim_trace_kind trace_kinds[] = {
        SIM_TRACE_WRITE, SIM_TRACE_PUT, SIM_TRACE_GET, SIM_TRACE_LIST, SIM_TRACE_DEL};
    struct sim_host *host = op->disk->host;
    myco_list_remove(&op->link);
    if (host->is_running) {
        myco__sim_trace(host->sim, trace_kinds[op->kind], host->index, MYCO_SIM_NO_HOST, op->size,
            (uint64_t)-op->status);
        myco__sim_enter_host(host);
    }
    if (op->status != 0) myco_buf_clear(&op->result);
    size_t entry_count = op->status == 0 ? op->entry_count : 0;
    if (op->read_cb != NULL) op->read_cb(op->status, &op->result, op->data);
    if (op->list_cb != NULL) op->list_cb(op->status, op->entries, entry_count, op->data);
    if (op->cb != NULL) op->cb(op->status, op->data);
    if (host->is_running) myco__sim_leave_host(host);
    free_op(op);
}

static void on_deferred_callback(struct sim_event *event)
{
    if (event->payload != NULL) complete_op(event->payload);
}

static void schedule_op(struct sim_op *op, uint64_t at_ns);

/* Returns true if a hung disk delays `op` or an earlier write to the same file. */
static bool is_delayed_by_hang(const struct sim_op *op)
{
    if (op->is_orphaned || op->volume->hung_until_ns == 0) return false;
    if (op->waits_for_sync && op->disk->host->sim->now_ns < op->volume->hung_until_ns) return true;
    MYCO_LIST_EACH (item, &op->disk->pending_ops) {
        const struct sim_op *earlier = MYCO_CONTAINER(item, struct sim_op, link);
        if (earlier == op) break;
        if (op->inode != NULL && earlier->inode == op->inode && !earlier->is_finished) return true;
    }
    return false;
}

static void on_op_due(struct sim_event *event)
{
    struct sim_op *op = event->payload;
    if (op == NULL) return;
    event->payload = op->event = NULL;
    if (is_delayed_by_hang(op)) {
        schedule_op(op, event->sim->now_ns + HUNG_DISK_POLL_NS);
        return;
    }
    op->is_finished = true;
    if (op->kind == SIM_OP_WRITE && op->sync)
        myco_disk_latency_add(&op->volume->latency, event->sim->now_ns - op->started_ns);
    if (!op->is_applied) myco__sim_disk_op_apply(op);
    if (op->is_orphaned) {
        free_op(op);
        return;
    }
    struct sim_host *host = op->disk->host;
    if (!host->is_paused) {
        complete_op(op);
        return;
    }
    struct sim_event *deferred =
        myco__sim_host_event_new(host, event->sim->now_ns, on_deferred_callback);
    deferred->payload = op;
    op->event = deferred;
    myco_list_append(&host->deferred_events, &deferred->link);
}

static void release_event_op(struct sim_event *event)
{
    struct sim_op *op = event->payload;
    if (op == NULL) return;
    op->event = NULL;
    if (op->is_orphaned) free_op(op);
}

static uint64_t random_latency_ns(struct sim_volume *volume, bool sync)
{
    const struct myco_sim_disk_options *options = &volume->options;
    struct myco_sim_random *random = &volume->random;
    uint64_t latency_ns =
        myco_sim_random_between(random, options->write_min_ns, options->write_max_ns);
    if (sync)
        latency_ns += myco_sim_random_between(random, options->sync_min_ns, options->sync_max_ns);
    if (myco_sim_random_chance(random, options->tail_latency_ppm)) {
        latency_ns += myco_sim_random_below(random, options->sync_tail_latency_ns + 1);
    }
    return latency_ns;
}

static void schedule_op(struct sim_op *op, uint64_t at_ns)
{
    op->event = myco__sim_event_new(op->disk->host->sim, at_ns, on_op_due);
    op->event->payload = op;
    op->event->free_payload = release_event_op;
    myco__sim_event_push(op->event);
}

struct sim_op *myco__sim_op_new(struct sim_disk *disk, enum sim_op_kind kind, const char *path)
{
    struct sim_op *op = myco_alloc(sizeof(*op));
    op->disk = disk;
    op->volume = disk->volume;
    op->kind = kind;
    op->unreachable = disk->unreachable;
    if (path != NULL) op->path = myco_strdup(path);
    if (path != NULL && kind != SIM_OP_LIST && !myco__dir_is_valid_path(path)) {
        op->is_applied = true;
        op->status = MYCO_EINVAL;
    }
    myco_list_append(&disk->pending_ops, &op->link);
    return op;
}

void myco_sim_set_store_fault(
    struct myco_sim *sim, unsigned host, const struct myco_sim_store_fault *fault)
{
    myco__sim_host(sim, host)->shared_disk.store_fault = *fault;
}

struct myco_sim_store_usage myco_sim_store_usage(const struct myco_sim *sim)
{
    return sim->store_usage;
}

/* Counts a request to the store, and subjects it to the host's fault. Returns its extra delay. */
static uint64_t begin_store_request(struct sim_op *op)
{
    static const unsigned requests[] = {[SIM_OP_PUT] = MYCO_SIM_PUT,
        [SIM_OP_GET] = MYCO_SIM_GET,
        [SIM_OP_LIST] = MYCO_SIM_LIST,
        [SIM_OP_DEL] = MYCO_SIM_DELETE};
    struct myco_sim *sim = op->disk->host->sim;
    const struct myco_sim_store_fault *fault = &op->disk->store_fault;
    sim->store_usage.requests++;
    if (!(fault->requests & requests[op->kind]) || myco_sim_now_ms(sim) >= fault->end_ms) return 0;
    op->store_error = fault->error;
    sim->store_usage.failed_requests += fault->error != 0;
    return fault->delay_ms * MYCO_SIM_MS;
}

void myco__sim_disk_op_start(struct sim_op *op, bool sync)
{
    if (!op->disk->host->is_running) return; /* myco_sim_cancel_io() will complete it. */
    uint64_t latency_ns =
        op->unreachable ? UNREACHABLE_TIMEOUT_NS : random_latency_ns(op->volume, sync);
    if (op->disk->is_shared) latency_ns += begin_store_request(op);
    if (sync)
        op->is_interrupted = myco__sim_interrupts(
            op->disk, changes_name(op), op->inode != NULL ? op->inode->path : op->path);
    uint64_t at_ns = op->disk->host->sim->now_ns + latency_ns;
    op->waits_for_sync = sync;
    op->started_ns = op->disk->host->sim->now_ns;
    if (op->inode != NULL) {
        if (at_ns < op->inode->last_write_ns) at_ns = op->inode->last_write_ns;
        op->inode->last_write_ns = at_ns;
    }
    schedule_op(op, at_ns);
}

/* With a 50 % chance, treats a put or deletion as having been sent before the host crashed. A copy
 * of the operation then takes effect at the scheduled time, without a callback. */
static void maybe_apply_after_crash(struct sim_op *op)
{
    if (!changes_name(op) || op->is_applied || op->unreachable || op->store_error != 0 ||
        !myco_sim_random_chance(&op->volume->random, 500000))
        return;
    struct sim_op *orphan = myco_alloc(sizeof(*orphan));
    orphan->disk = op->disk;
    orphan->volume = op->volume;
    orphan->kind = op->kind;
    orphan->is_orphaned = true;
    orphan->flags = op->flags;
    orphan->size = op->size;
    orphan->path = myco_strdup(op->path);
    orphan->bytes = myco_memdup(op->bytes, op->size);
    myco_list_init(&orphan->link);
    schedule_op(orphan, op->event->at_ns);
}

static void apply_interrupted_op(struct sim_op *op)
{
    if (op->is_applied || op->kind == SIM_OP_GET || op->kind == SIM_OP_LIST) return;
    if (op->file != NULL && op->file->sync_error != 0) return;
    op->sync = false; /* The write may be only partly durable. */
    if (op->kind == SIM_OP_WRITE || op->is_interrupted ||
        myco_sim_random_chance(&op->volume->random, 500000))
        (void)apply_op(op); /* The caller has crashed, and gets no result. */
}

static void mark_cancelled(struct sim_op *op)
{
    if (op->event != NULL) op->event->payload = NULL;
    op->event = NULL;
    op->is_applied = true;
    op->status = MYCO_ECANCELED;
}

void myco__sim_disk_crash(struct sim_disk *disk, enum myco_sim_crash_kind mode)
{
    MYCO_LIST_EACH (item, &disk->pending_ops) {
        struct sim_op *op = MYCO_CONTAINER(item, struct sim_op, link);
        if (disk->is_shared)
            maybe_apply_after_crash(op);
        else
            apply_interrupted_op(op);
        mark_cancelled(op);
    }
    disk->volume->tear_counts.unsynced_names += !myco_list_empty(&disk->volume->unsynced_names);
    if (disk->is_shared || mode == MYCO_SIM_KILL) return;
    myco__sim_trace(
        disk->host->sim, SIM_TRACE_POWER_LOSS, disk->host->index, MYCO_SIM_NO_HOST, 0, 0);
    myco__sim_volume_lose_unsynced(disk->volume);
}

bool myco__sim_disk_cancel_one(struct sim_disk *disk)
{
    if (myco_list_empty(&disk->pending_ops)) return false;
    struct sim_op *op = MYCO_CONTAINER(disk->pending_ops.next, struct sim_op, link);
    op->status = MYCO_ECANCELED;
    complete_op(op);
    return true;
}

void myco__sim_disk_close(struct sim_disk *disk)
{
    while (!myco_list_empty(&disk->pending_ops))
        free_op(MYCO_CONTAINER(disk->pending_ops.next, struct sim_op, link));
    while (!myco_list_empty(&disk->open_files)) {
        myco__sim_file_free(MYCO_CONTAINER(disk->open_files.next, struct sim_file, link));
    }
}
