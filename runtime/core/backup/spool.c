/* See spool.h. The file is an array of slots, each of which holds one chunk. A chunk's states are:
 *
 *     MEMORY ──▶ WRITING ──▶ DISK ──▶ READING ──▶ PINNED
 *
 * A chunk whose bytes are in memory can be consumed in any state. The first read pins it there. */
#include "core/backup/spool.h"

#include "base/hash.h"
#include "base/mem.h"
#include "env/disk.h"
#include "env/env.h"

/* Chunks to read ahead; then how many in memory make the spool write to disk, be busy, be full. */
#define READ_AHEAD_CHUNKS     4
#define CHUNKS_BEFORE_SPILL   8
#define BUSY_THRESHOLD_CHUNKS 16
#define FULL_THRESHOLD_CHUNKS 32
#define FILE_SLOTS_RETAINED   256 /* A scratch file with more chunks is replaced once unused. */

#define RETRY_MS 1000

struct spool_chunk {
    struct myco_list link;          /* In its queue, unless the queue has discarded it. */
    struct myco_list resident_link; /* In spool->resident while the state is CHUNK_MEMORY. */
    struct backup_spool *spool;
    enum { CHUNK_MEMORY, CHUNK_WRITING, CHUNK_ON_DISK, CHUNK_READING, CHUNK_PINNED } state;
    struct myco_buf bytes;
    uint32_t size, consumed, slot, crc;
    int status; /* The result of reading the chunk from disk. */
};

struct backup_spool {
    struct myco_env *env;
    struct myco_disk *disk;
    struct myco_file *file;
    uint64_t disk_reserve, retry_ms, read_retry_ms;
    size_t chunk_size;
    /* Bytes allocated for all chunks, and for those being written. */
    size_t memory_bytes, writing_bytes;
    struct myco_list resident_chunks; /* The chunks that can be spilled, oldest first. */
    uint32_t *free_slots;
    uint32_t free_count, slot_count;
    unsigned io_in_flight;
    bool is_failing, is_closed;
};

static void free_if_done(struct backup_spool *spool)
{
    if (!spool->is_closed || spool->io_in_flight) return;
    myco_free(spool->free_slots);
    myco_free(spool);
}

static void finish_disk_request(struct backup_spool *spool)
{
    spool->io_in_flight--;
    free_if_done(spool);
}

static void record_disk_status(struct backup_spool *spool, int status)
{
    if (spool->is_closed) return;
    if (status && !spool->is_failing)
        MYCO_WARN(spool->env->log, "mycel",
            "cannot buffer backup data on disk; busy shards are uploaded in full each time",
            "file=%s error=\"%s\"", BACKUP_SPOOL_PATH, myco_strerror(status));
    if (status) spool->retry_ms = myco_now_ms(spool->env) + RETRY_MS;
    spool->is_failing = status != 0;
}

static void on_file_created(int status, void *data)
{
    struct backup_spool *spool = data;
    if (status == 0 && !spool->is_closed)
        status = spool->disk->ops->open(spool->disk, BACKUP_SPOOL_PATH, 0, &spool->file, NULL);
    record_disk_status(spool, status);
    finish_disk_request(spool);
}

/* Creates an empty scratch file asynchronously, because truncating would block on a disk sync. */
static void create_file(struct backup_spool *spool)
{
    if (spool->file) spool->disk->ops->close(spool->file);
    spool->file = NULL;
    spool->free_count = spool->slot_count = 0;
    spool->io_in_flight++;
    spool->disk->ops->put(spool->disk, BACKUP_SPOOL_PATH, myco_str(""), 0, on_file_created, spool);
}

static uint32_t allocate_slot(struct backup_spool *spool)
{
    if (spool->free_count) return spool->free_slots[--spool->free_count];
    if (spool->slot_count % FILE_SLOTS_RETAINED == 0)
        spool->free_slots = myco_realloc(spool->free_slots,
            (spool->slot_count + FILE_SLOTS_RETAINED) * sizeof *spool->free_slots);
    return spool->slot_count++;
}

static void release_slot(const struct spool_chunk *chunk)
{
    chunk->spool->free_slots[chunk->spool->free_count++] = chunk->slot;
}

/* Returns whether a chunk fits on disk. The file grows only while more than its size stays free. */
static bool has_disk_space(const struct backup_spool *spool)
{
    uint64_t file_size = (uint64_t)(spool->slot_count + FILE_SLOTS_RETAINED) * spool->chunk_size;
    return spool->free_count || myco_disk_free_space(spool->disk) > spool->disk_reserve + file_size;
}

static void free_chunk_buffer(struct spool_chunk *chunk)
{
    chunk->spool->memory_bytes -= chunk->bytes.capacity;
    myco_buf_free(&chunk->bytes);
}

/* Frees a chunk. If a disk request is in flight for it, the request's callback does that later. */
static void discard_chunk(struct spool_chunk *chunk)
{
    myco_list_remove(&chunk->link);
    myco_list_remove(&chunk->resident_link);
    if (chunk->state == CHUNK_WRITING || chunk->state == CHUNK_READING) return;
    if (chunk->state == CHUNK_ON_DISK) release_slot(chunk);
    free_chunk_buffer(chunk);
    myco_free(chunk);
}

static void on_written(int status, void *data)
{
    struct spool_chunk *chunk = data;
    struct backup_spool *spool = chunk->spool;
    spool->writing_bytes -= chunk->bytes.capacity;
    chunk->state = chunk->consumed ? CHUNK_PINNED : status ? CHUNK_MEMORY : CHUNK_ON_DISK;
    if (chunk->state == CHUNK_ON_DISK)
        free_chunk_buffer(chunk);
    else
        release_slot(chunk);
    if (chunk->state == CHUNK_MEMORY)
        myco_list_append(&spool->resident_chunks, &chunk->resident_link);
    if (myco_list_empty(&chunk->link)) discard_chunk(chunk);
    record_disk_status(spool, status);
    finish_disk_request(spool);
}

static void spill_to_disk(struct backup_spool *spool)
{
    while (spool->memory_bytes - spool->writing_bytes > CHUNKS_BEFORE_SPILL * spool->chunk_size &&
           spool->file && !myco_list_empty(&spool->resident_chunks) &&
           myco_now_ms(spool->env) >= spool->retry_ms) {
        if (!has_disk_space(spool)) {
            record_disk_status(spool, MYCO_ENOSPC);
            return;
        }
        struct spool_chunk *chunk = MYCO_CONTAINER(
            myco_list_pop(&spool->resident_chunks), struct spool_chunk, resident_link);
        chunk->state = CHUNK_WRITING;
        chunk->slot = allocate_slot(spool);
        chunk->crc = myco_crc32c(0, chunk->bytes.data, chunk->size);
        spool->writing_bytes += chunk->bytes.capacity;
        spool->io_in_flight++;
        spool->disk->ops->write(spool->file, (uint64_t)chunk->slot * spool->chunk_size,
            myco_buf_as_slice(&chunk->bytes), false, on_written, chunk);
    }
}

static void on_read(int status, struct myco_buf *bytes, void *data)
{
    struct spool_chunk *chunk = data;
    struct backup_spool *spool = chunk->spool;
    if (status == 0 &&
        (bytes->size != chunk->size || myco_crc32c(0, bytes->data, bytes->size) != chunk->crc))
        status = MYCO_ECORRUPT;
    if (myco_disk_error_is_temporary(status)) {
        chunk->state = CHUNK_ON_DISK;
        if (!spool->is_closed) spool->read_retry_ms = myco_now_ms(spool->env) + RETRY_MS;
    } else {
        if (status == 0) myco_buf_move(&chunk->bytes, bytes);
        spool->memory_bytes += chunk->bytes.capacity;
        chunk->status = status;
        chunk->state = CHUNK_PINNED;
        release_slot(chunk);
    }
    if (myco_list_empty(&chunk->link)) discard_chunk(chunk);
    finish_disk_request(spool);
}

static void read_ahead(struct backup_spool_queue *queue, size_t size)
{
    struct backup_spool *spool = queue->spool;
    size_t covered_bytes = 0;
    if (myco_now_ms(spool->env) < spool->read_retry_ms) return;
    MYCO_LIST_EACH_OF (struct spool_chunk, chunk, &queue->chunks, link) {
        if (covered_bytes >= size || covered_bytes >= READ_AHEAD_CHUNKS * spool->chunk_size) return;
        covered_bytes += chunk->size - chunk->consumed;
        if (chunk->state != CHUNK_ON_DISK) continue;
        chunk->state = CHUNK_READING;
        spool->io_in_flight++;
        spool->disk->ops->get(spool->disk, BACKUP_SPOOL_PATH,
            (uint64_t)chunk->slot * spool->chunk_size, chunk->size, on_read, chunk);
    }
}

void backup_spool_queue_init(struct backup_spool_queue *queue, struct backup_spool *spool)
{
    *queue = (struct backup_spool_queue){.spool = spool};
    myco_list_init(&queue->chunks);
}

void backup_spool_queue_clear(struct backup_spool_queue *queue)
{
    MYCO_LIST_EACH_OF (struct spool_chunk, chunk, &queue->chunks, link) discard_chunk(chunk);
    queue->size = 0;
}

void backup_spool_queue_move_all(struct backup_spool_queue *to, struct backup_spool_queue *from)
{
    /* Splices `to` into the circular list in place of `from`. */
    myco_list_append(&from->chunks, &to->chunks);
    myco_list_remove(&from->chunks);
    to->size = from->size;
    from->size = 0;
}

static struct spool_chunk *get_writable_chunk(struct backup_spool_queue *queue)
{
    struct backup_spool *spool = queue->spool;
    if (!myco_list_empty(&queue->chunks)) {
        struct spool_chunk *last = MYCO_CONTAINER(queue->chunks.prev, struct spool_chunk, link);
        if (last->state == CHUNK_MEMORY && last->size < spool->chunk_size) return last;
    }
    struct spool_chunk *chunk = myco_alloc(sizeof *chunk);
    chunk->spool = spool;
    chunk->bytes.size_max = spool->chunk_size;
    myco_list_append(&queue->chunks, &chunk->link);
    myco_list_append(&spool->resident_chunks, &chunk->resident_link);
    return chunk;
}

int backup_spool_queue_append(struct backup_spool_queue *queue, struct myco_slice bytes)
{
    struct backup_spool *spool = queue->spool;
    for (size_t offset = 0; offset < bytes.size;) {
        struct spool_chunk *chunk = get_writable_chunk(queue);
        size_t size = spool->chunk_size - chunk->size, capacity = chunk->bytes.capacity;
        if (size > bytes.size - offset) size = bytes.size - offset;
        myco_buf_bytes(&chunk->bytes, (const uint8_t *)bytes.data + offset, size);
        if (chunk->bytes.failed) return MYCO_ENOMEM;
        spool->memory_bytes += chunk->bytes.capacity - capacity;
        chunk->size += (uint32_t)size;
        queue->size += size;
        offset += size;
    }
    spill_to_disk(spool);
    return 0;
}

int backup_spool_queue_read(struct backup_spool_queue *queue, size_t size, struct myco_buf *out)
{
    struct spool_chunk *chunk = MYCO_CONTAINER(queue->chunks.next, struct spool_chunk, link);
    read_ahead(queue, size);
    if (chunk->state == CHUNK_READING || chunk->state == CHUNK_ON_DISK) return MYCO_EBUSY;
    if (chunk->status) return chunk->status;
    if (chunk->state == CHUNK_MEMORY) chunk->state = CHUNK_PINNED;
    myco_list_remove(&chunk->resident_link);
    if (size > chunk->size - chunk->consumed) size = chunk->size - chunk->consumed;
    myco_buf_bytes(out, chunk->bytes.data + chunk->consumed, size);
    chunk->consumed += (uint32_t)size;
    queue->size -= size;
    if (chunk->consumed == chunk->size) discard_chunk(chunk);
    return out->failed ? MYCO_ENOMEM : 0;
}

struct backup_spool *backup_spool_new(
    struct myco_env *env, struct myco_disk *disk, uint64_t disk_reserve, size_t chunk_size)
{
    struct backup_spool *spool = myco_alloc(sizeof *spool);
    *spool = (struct backup_spool){
        .env = env, .disk = disk, .disk_reserve = disk_reserve, .chunk_size = chunk_size};
    myco_list_init(&spool->resident_chunks);
    return spool;
}

void backup_spool_close(struct backup_spool *spool)
{
    if (spool->file) spool->disk->ops->close(spool->file);
    spool->is_closed = true;
    free_if_done(spool);
}

void backup_spool_tick(struct backup_spool *spool)
{
    bool is_unused = !spool->io_in_flight && spool->free_count == spool->slot_count;
    if (is_unused && (!spool->file || spool->slot_count > FILE_SLOTS_RETAINED) &&
        myco_now_ms(spool->env) >= spool->retry_ms)
        create_file(spool);
    spill_to_disk(spool);
}

size_t backup_spool_chunk_size(const struct backup_spool *spool)
{
    return spool->chunk_size;
}

bool backup_spool_is_disk_behind(const struct backup_spool *spool)
{
    return spool->memory_bytes >= BUSY_THRESHOLD_CHUNKS * spool->chunk_size;
}

bool backup_spool_is_full(const struct backup_spool *spool)
{
    return spool->memory_bytes >= FULL_THRESHOLD_CHUNKS * spool->chunk_size;
}
