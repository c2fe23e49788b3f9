/* The table of a shard's receipts (shard_receipts.h). It belongs to the log: a receipt enters it
 * when its record is appended, and leaves it if that record is truncated. Raising a floor is always
 * safe, so floors are never rolled back, and replicas need not agree on them.
 *
 * Log records, snapshots and resharding share one encoding, in which n is a varint:
 *
 *     for each client:  u64 client │ u64 floor │ n count │ count × receipt
 *     receipt:          n sequence - floor │ u8 -status │ [n keep_s] │ n version │ n size │ result
 *
 * With the feature `receipt_expiry`, the flag HAS_KEEP_TIME in the status byte announces `keep_s`.
 * If status and version are both 0, the version is the offset of the record. The floor of client 0
 * applies to all clients. */
#include <string.h>

#include "base/fixed_sizeof.h"
#include "base/mem.h"
#include "platform/bytes.h"
#include "store/btree.h"
#include "store/shard_internal.h"

#define INLINE_RESULT_SIZE 16 /* A cache keeps no larger result, to save replication traffic. */
#define ENTRY_BYTES        MYCO_FIXED_SIZEOF(struct entry, 48)
#define TABLE_BYTES_MAX    (6u * 1024 * 1024) /* The encoded table must fit into one value. */
#define CLIENTS_MAX        4096
#define IDLE_CLIENTS_MAX   64
#define IDLE_SEQUENCES     (UINT64_C(3600000) * MYCO_SEQUENCES_PER_MS) /* One hour. */
#define SMALL_CAPACITY     32 /* An array of entries that is no larger never shrinks. */
#define HAS_KEEP_TIME      0x80
#define UNSTATED_KEEP_S    60 /* For a larger result whose client has not stated its timeout. */

struct entry {
    uint64_t sequence, offset, version;
    uint8_t negated_status;
    bool has_stated_keep_time;
    uint16_t keep_s; /* The time until the result is dropped, or 0 if it stays. */
    uint32_t size;
    union {
        uint8_t bytes[INLINE_RESULT_SIZE];
        uint8_t *pointer;
    } result;
};

struct client {
    uint64_t id, floor;
    struct entry *entries; /* Those from `first` to `end` are in use, sorted by sequence. */
    uint32_t first, end, capacity;
    size_t bytes;
};

static struct myco_slice result_of(const struct entry *entry)
{
    return myco_bytes(
        entry->size > INLINE_RESULT_SIZE ? entry->result.pointer : entry->result.bytes,
        entry->size);
}

static void free_result(struct myco__receipts *table, struct client *client, struct entry *entry)
{
    client->bytes -= entry->size;
    table->bytes -= entry->size;
    if (entry->size > INLINE_RESULT_SIZE) myco_free(entry->result.pointer);
}

static void free_entry(struct myco__receipts *table, struct client *client, struct entry *entry)
{
    client->bytes -= ENTRY_BYTES;
    table->bytes -= ENTRY_BYTES;
    free_result(table, client, entry);
}

/* Moves the entries to the start of an array with room for as many again. */
static bool resize_entries(struct client *client)
{
    uint32_t count = client->end - client->first, capacity = 2 * count + 2;
    struct entry *entries = myco_try_alloc(capacity * sizeof *entries);
    if (entries == NULL) return false;
    if (count > 0) memcpy(entries, client->entries + client->first, count * sizeof *entries);
    myco_free(client->entries);
    client->entries = entries;
    client->first = 0;
    client->end = count;
    client->capacity = capacity;
    return true;
}

static void raise_floor(struct myco__receipts *table, struct client *client, uint64_t floor)
{
    if (floor <= client->floor) return;
    client->floor = floor;
    while (client->first < client->end && client->entries[client->first].sequence < floor)
        free_entry(table, client, &client->entries[client->first++]);
    if (client->first == client->end) client->first = client->end = 0;
    if (client->capacity > SMALL_CAPACITY && client->end - client->first < client->capacity / 16)
        (void)resize_entries(client); /* If this fails, the larger array stays. */
}

/* Returns a sequence number above all that the shard has seen from the client. */
static uint64_t next_sequence(const struct client *client)
{
    return client->end > 0 ? client->entries[client->end - 1].sequence + 1 : client->floor;
}

static void forget_client(struct myco__receipts *table, struct client *client)
{
    if (next_sequence(client) > table->floor) table->floor = next_sequence(client);
    for (uint32_t i = client->first; i < client->end; i++)
        free_entry(table, client, &client->entries[i]);
    myco_map_del(&table->clients, client->id);
    myco_free(client->entries);
    myco_free(client);
}

void myco__receipts_free(struct myco__receipts *table)
{
    MYCO_MAP_EACH (struct client, client, &table->clients) forget_client(table, client);
    myco_map_free(&table->clients);
}

/* Makes room for a new client whose floor is `floor`. */
static void forget_idle_clients(struct myco__receipts *table, uint64_t floor)
{
    struct client *oldest = NULL;
    if (table->clients.count < IDLE_CLIENTS_MAX) return;
    MYCO_MAP_EACH (struct client, client, &table->clients) {
        if (next_sequence(client) + IDLE_SEQUENCES < floor)
            forget_client(table, client);
        else if (oldest == NULL || next_sequence(client) < next_sequence(oldest))
            oldest = client;
    }
    if (oldest != NULL && table->clients.count >= CLIENTS_MAX) forget_client(table, oldest);
}

static struct client *find_or_add_client(struct myco__receipts *table, uint64_t id, uint64_t floor)
{
    struct client *client = myco_map_get(&table->clients, id);
    if (client != NULL) return client;
    forget_idle_clients(table, floor);
    client = myco_alloc(sizeof *client);
    client->id = id;
    myco_map_put(&table->clients, id, client);
    return client;
}

/* Drops the older half of the receipts of the client that uses the most memory. */
static void shrink_largest_client(struct myco__receipts *table)
{
    struct client *largest = NULL;
    MYCO_MAP_EACH (struct client, client, &table->clients)
        if (largest == NULL || client->bytes > largest->bytes) largest = client;
    if (largest == NULL) return;
    uint32_t middle = largest->first + (largest->end - largest->first - 1) / 2;
    raise_floor(table, largest, largest->entries[middle].sequence + 1);
}

/* Returns the index of the client's first entry with this sequence number or a higher one. */
static uint32_t search_entries(const struct client *client, uint64_t sequence)
{
    uint32_t low = client->first, high = client->end;
    if (sequence >= next_sequence(client)) return high;
    if (low < high && client->entries[high - 1].sequence == sequence)
        return high - 1; /* A predecessor */
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (client->entries[middle].sequence < sequence)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static const struct entry *find_entry(const struct client *client, uint64_t sequence)
{
    uint32_t index = search_entries(client, sequence);
    bool is_found = index < client->end && client->entries[index].sequence == sequence;
    return is_found ? &client->entries[index] : NULL;
}

/* Without memory for a receipt, the shard forgets it, as it does when the table is full. */
static void add_entry(struct myco__receipts *table, struct client *client, struct entry entry,
    struct myco_slice result)
{
    if (entry.sequence < client->floor || find_entry(client, entry.sequence) != NULL) return;
    bool has_room = client->end < client->capacity || resize_entries(client);
    uint8_t *bytes = entry.result.bytes;
    if (has_room && result.size > INLINE_RESULT_SIZE)
        bytes = entry.result.pointer = myco_try_alloc(result.size);
    if (!has_room || bytes == NULL) {
        raise_floor(table, client, entry.sequence + 1);
        return;
    }
    if (result.size > 0) memcpy(bytes, result.data, result.size);
    entry.size = (uint32_t)result.size;
    if (entry.keep_s == 0 && entry.size > INLINE_RESULT_SIZE) entry.keep_s = UNSTATED_KEEP_S;
    uint32_t index = search_entries(client, entry.sequence);
    memmove(&client->entries[index + 1], &client->entries[index],
        (client->end++ - index) * sizeof entry);
    client->entries[index] = entry;
    client->bytes += ENTRY_BYTES + entry.size;
    table->bytes += ENTRY_BYTES + entry.size;
}

/* Moves the entries of `from` to `client` in one pass. Without memory, both forget them instead. */
static void merge_entries(struct myco__receipts *table, struct client *client, struct client *from)
{
    uint32_t capacity = client->end - client->first + from->end - from->first, count = 0;
    struct entry *merged = myco_try_alloc(capacity * sizeof *merged);
    raise_floor(table, client, merged != NULL ? from->floor : next_sequence(from));
    raise_floor(table, from, client->floor);
    if (merged == NULL) return;
    while (client->first < client->end || from->first < from->end) {
        bool is_own = from->first == from->end ||
                      (client->first < client->end && client->entries[client->first].sequence <=
                                                          from->entries[from->first].sequence);
        struct client *source = is_own ? client : from;
        struct entry *entry = &source->entries[source->first++];
        if (count > 0 && merged[count - 1].sequence == entry->sequence)
            free_entry(table, source, entry);
        else
            merged[count++] = *entry;
    }
    myco_free(client->entries);
    *client = (struct client){
        client->id, client->floor, merged, 0, count, capacity, client->bytes + from->bytes};
}

void myco__receipts_truncate(struct myco__receipts *table, uint64_t offset)
{
    if (table->offset <= offset) return;
    MYCO_MAP_EACH (struct client, client, &table->clients) {
        uint32_t end = client->first;
        for (uint32_t i = client->first; i < client->end; i++) {
            if (client->entries[i].offset <= offset)
                client->entries[end++] = client->entries[i];
            else
                free_entry(table, client, &client->entries[i]);
        }
        client->end = end;
        if (client->first == end) client->first = client->end = 0;
    }
    table->offset = offset;
}

int myco_shard_find_receipt(const struct myco_shard *shard, uint64_t client_id, uint64_t sequence,
    struct myco_receipt *receipt)
{
    const struct myco__receipts *table = &shard->log.receipts;
    const struct client *client = myco_map_get(&table->clients, client_id);
    const struct entry *entry = client != NULL ? find_entry(client, sequence) : NULL;
    receipt->floor = client != NULL && client->floor > table->floor ? client->floor : table->floor;
    if (entry == NULL) return sequence < receipt->floor ? MYCO_ECOMPACTED : MYCO_ENOTFOUND;
    receipt->status = -entry->negated_status;
    receipt->is_committed = entry->offset <= shard->log.applied;
    receipt->version = entry->version;
    receipt->result[0] = result_of(entry);
    return 0;
}

bool myco_shard_age_results(struct myco_shard *shard)
{
    struct myco__receipts *table = &shard->log.receipts;
    bool has_results = false;
    MYCO_MAP_EACH (struct client, client, &table->clients) {
        for (uint32_t i = client->first; i < client->end; i++) {
            struct entry *entry = &client->entries[i];
            if (entry->keep_s > 1) {
                entry->keep_s--;
                has_results = true;
            } else if (entry->keep_s == 1) {
                free_result(table, client, entry);
                *entry = (struct entry){entry->sequence, entry->offset, entry->version,
                    .negated_status = -MYCO_ECOMPACTED};
            }
        }
    }
    return has_results;
}

bool myco_shard_has_result_below(const struct myco_shard *shard, uint64_t client_id, uint64_t floor)
{
    const struct client *client = myco_map_get(&shard->log.receipts.clients, client_id);
    if (client == NULL) return false;
    for (uint32_t i = client->first; i < client->end && client->entries[i].sequence < floor; i++)
        if (client->entries[i].keep_s > 0 || i - client->first >= SMALL_CAPACITY) return true;
    return false;
}

size_t myco_shard_receipts_bytes(const struct myco_shard *shard)
{
    return shard->log.receipts.bytes;
}

uint64_t myco_shard_receipts_offset(const struct myco_shard *shard)
{
    return shard->log.receipts.offset;
}

/* ── Encoding ── */

static uint8_t *put_client(uint8_t *to, uint64_t id, uint64_t floor, uint32_t count)
{
    return myco__varint_encode(myco_store_le(myco_store_le(to, id, 8), floor, 8), count);
}

/* Encodes a receipt without its result. */
static uint8_t *put_entry(uint8_t *to, const struct entry *entry, uint64_t floor)
{
    to = myco__varint_encode(to, entry->sequence - floor);
    *to++ = entry->negated_status | (entry->has_stated_keep_time ? HAS_KEEP_TIME : 0);
    if (entry->has_stated_keep_time) to = myco__varint_encode(to, entry->keep_s);
    return myco__varint_encode(myco__varint_encode(to, entry->version), entry->size);
}

void myco__receipt_encode(const struct myco_shard *shard, const struct myco_receipt *receipt,
    int status, uint64_t version, struct myco__encoded_receipts *out)
{
    size_t size = receipt->result[0].size + receipt->result[1].size;
    bool is_cache = shard->options.level == MYCO_LEVEL_MEMORY;
    bool has_entry = receipt->sequence >= receipt->floor;
    bool has_result = has_entry && size <= (is_cache ? INLINE_RESULT_SIZE : MYCO__RESULT_SIZE_MAX);
    struct entry entry = {.sequence = receipt->sequence,
        .version = version,
        .negated_status = (uint8_t)(has_result ? -status : -MYCO_ECOMPACTED),
        .has_stated_keep_time = receipt->keep_s > 0 && has_result && !is_cache,
        .keep_s = receipt->keep_s,
        .size = has_result ? (uint32_t)size : 0};
    uint8_t *end = put_client(out->head, receipt->client, receipt->floor, has_entry);
    if (has_entry) end = put_entry(end, &entry, receipt->floor);
    out->parts[0] = myco_bytes(out->head, (size_t)(end - out->head));
    for (int i = 0; i < 2; i++)
        out->parts[1 + i] = has_result ? receipt->result[i] : myco_bytes(NULL, 0);
}

/* Writes the client's newest receipts up to `offset` that fit into `size_max` bytes. */
static void write_client(
    const struct client *client, uint64_t offset, uint64_t size_max, struct myco_buf *out)
{
    uint8_t head[MYCO__RECEIPT_HEAD_SIZE_MAX];
    uint32_t first = client->first, count = 0;
    uint64_t floor = client->floor;
    for (size_t bytes = client->bytes; bytes > size_max; first++) {
        bytes -= ENTRY_BYTES + client->entries[first].size;
        floor = client->entries[first].sequence + 1;
    }
    for (uint32_t i = first; i < client->end; i++) count += client->entries[i].offset <= offset;
    myco_buf_bytes(out, head, (size_t)(put_client(head, client->id, floor, count) - head));
    for (uint32_t i = first; i < client->end; i++) {
        const struct entry *entry = &client->entries[i];
        if (entry->offset > offset) continue;
        myco_buf_bytes(out, head, (size_t)(put_entry(head, entry, floor) - head));
        myco_buf_bytes(out, result_of(entry).data, entry->size);
    }
}

static uint64_t bytes_within_share(const struct myco__receipts *table, uint64_t share)
{
    uint64_t bytes = 0;
    MYCO_MAP_EACH (struct client, client, &table->clients)
        bytes += client->bytes < share ? client->bytes : share;
    return bytes;
}

void myco_shard_export_receipts(
    const struct myco_shard *shard, size_t size_max, struct myco_buf *out)
{
    const struct myco__receipts *table = &shard->log.receipts;
    uint64_t share = table->bytes; /* The most bytes for one client. */
    while (bytes_within_share(table, share) > size_max) share /= 2;
    if (table->floor != 0) write_client(&(struct client){.floor = table->floor}, 0, 0, out);
    MYCO_MAP_EACH (struct client, client, &table->clients)
        write_client(client, shard->log.applied, share, out);
}

static void read_client(struct myco__receipts *table, struct myco_reader *in, uint64_t offset)
{
    uint64_t id = myco_read_u64(in), floor = myco_read_u64(in), count = myco_varint_read(in);
    if (floor > MYCO__OFFSET_MAX || (id == 0 && count > 0)) in->failed = true;
    if (in->failed) return;
    struct client *client = table != NULL && id != 0 ? find_or_add_client(table, id, floor) : NULL;
    if (client != NULL) raise_floor(table, client, floor);
    if (table != NULL && id == 0 && floor > table->floor) table->floor = floor;
    /* The receipts of several old shards are interleaved, so inserting each would be quadratic. */
    struct client added = {.floor = floor}, *target = count > 1 ? &added : client;
    for (; count > 0 && !in->failed; count--) {
        uint64_t distance = myco_varint_read(in);
        struct entry entry = {.sequence = floor + distance, .offset = offset};
        uint8_t status_byte = myco_read_u8(in);
        entry.negated_status = status_byte & ~HAS_KEEP_TIME;
        entry.has_stated_keep_time = status_byte & HAS_KEEP_TIME;
        if (entry.has_stated_keep_time) entry.keep_s = (uint16_t)myco_varint_read(in);
        entry.version = myco_varint_read(in);
        uint64_t size = myco_varint_read(in);
        if (distance > MYCO__OFFSET_MAX || size > MYCO__RESULT_SIZE_MAX) in->failed = true;
        struct myco_slice result = myco_read_bytes(in, (size_t)size);
        if (entry.negated_status == 0 && entry.version == 0) entry.version = offset;
        if (client != NULL && !in->failed) add_entry(table, target, entry, result);
    }
    if (client == NULL) return;
    if (target == &added) merge_entries(table, client, &added);
    myco_free(added.entries);
    while (table->bytes > TABLE_BYTES_MAX) shrink_largest_client(table);
}

bool myco__receipts_read(struct myco__receipts *table, struct myco_slice bytes, uint64_t offset)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    while (!in.failed && myco_read_left(&in) > 0) read_client(table, &in, offset);
    if (table != NULL) table->offset = offset;
    return !in.failed && bytes.size > 0;
}
