/* Finds the rows in which two tables differ, whatever the order in which each table is read.
 *
 *     local comparison = record.comparison({ "number", "text" }, { 1 }, 32 << 20)
 *     repeat
 *       comparison:add(batch, is_source)       -- all rows of both tables
 *       local suspects = comparison:take(1000) -- until it returns none
 *     until not comparison:begin_next_pass()
 *
 * The hash of its key assigns a row to a bucket. Each row adds its checksum to its bucket and to an
 * entry for its key: positive for the source, negative for the destination. An entry is freed when
 * it reaches zero, so tables that are read in a similar order need little memory. If the entries
 * exceed the memory limit, the pass continues with half of its buckets. Later passes list only
 * those remaining buckets whose checksums were not zero. In a table without a key, the whole row is
 * the key. */
#include <string.h>

#include "base/clamp_size.h"
#include "base/hash.h"
#include "base/mem.h"
#include "record/value_hash.h"
#include "record_lua/bindings.h"

#define COMPARISON_TYPE "mycorrizal.record.comparison"

enum { BUCKET_COUNT = 1 << 18, PREVIEW_COLUMNS = 4, PREVIEW_BYTES = 40 };

struct entry {
    struct entry *next;
    uint64_t id, checksum;
    size_t key_size;
    uint8_t key[]; /* For each value: its enum rec_type, and its text as a slice. */
};

struct checksum_bucket {
    uint64_t checksum; /* The sum of the checksums of the bucket's rows, from the first pass. */
    struct entry *entries;
};

struct column {
    enum rec_hash_kind kind;
    bool ignores_nul;
    uint64_t hash; /* The hash of the current row's value. */
};

struct table_comparison {
    struct checksum_bucket *buckets;
    uint32_t begin, end; /* The range of buckets in which differing keys are now being collected. */
    uint32_t next_bucket_to_report; /* The next bucket from which to return differing keys. */
    size_t memory_used, memory_max;
    struct myco_buf scratch, without_nul, key;
    uint32_t *key_columns; /* The key columns, as indexes into `columns`. */
    uint32_t key_count, column_count;
    struct column columns[];
};

static struct table_comparison *check_comparison(lua_State *L)
{
    struct table_comparison *self = luaL_checkudata(L, 1, COMPARISON_TYPE);
    luaL_argcheck(L, self->buckets, 1, "the comparison is closed");
    return self;
}

/* Returns the row's checksum, and sets `id` to the hash of its key. */
static uint64_t hash_row(lua_State *L, struct table_comparison *self, struct rec_batch *batch,
    const struct rec_row *row, uint64_t *id)
{
    uint64_t checksum = 0;
    if (row->cell_count < self->column_count) luaL_error(L, "a row has too few columns");
    for (uint32_t i = 0; i < self->column_count; i++) {
        struct rec_cell cell = batch->cells[row->first_cell + i];
        self->columns[i].hash = rec_value_hash(batch, &cell, self->columns[i].kind, &self->scratch,
            self->columns[i].ignores_nul ? &self->without_nul : NULL);
        checksum = myco_hash_mix(checksum, self->columns[i].hash);
    }
    if (self->scratch.failed || self->without_nul.failed || batch->failed)
        luaL_error(L, "out of memory while comparing rows");
    *id = self->key_count ? 0 : checksum;
    for (uint32_t i = 0; i < self->key_count; i++)
        *id = myco_hash_mix(*id, self->columns[self->key_columns[i]].hash);
    return checksum | 1; /* Odd, so that duplicate rows never sum to zero. */
}

/* Creates an entry that identifies a row by its key or, if there is none, by its first values. */
static struct entry *new_entry(
    struct table_comparison *self, struct rec_batch *batch, const struct rec_row *row)
{
    uint32_t preview_columns =
        self->column_count < PREVIEW_COLUMNS ? self->column_count : PREVIEW_COLUMNS;
    myco_buf_clear(&self->key);
    for (uint32_t i = 0; i < (self->key_count ? self->key_count : preview_columns); i++) {
        struct rec_cell cell =
            batch->cells[row->first_cell + (self->key_count ? self->key_columns[i] : i)];
        struct myco_slice text = rec_value_bytes(batch, &cell);
        if (!self->key_count && text.size > PREVIEW_BYTES) text.size = PREVIEW_BYTES;
        myco_buf_u8(&self->key, cell.type);
        myco_buf_slice(&self->key, text);
    }
    struct entry *entry = self->key.failed ? NULL : myco_try_alloc(sizeof *entry + self->key.size);
    if (!entry) return NULL;
    *entry = (struct entry){.key_size = self->key.size};
    memcpy(entry->key, self->key.data, entry->key_size);
    self->memory_used += sizeof *entry + entry->key_size;
    return entry;
}

static void remove_entry(struct table_comparison *self, struct entry **link)
{
    struct entry *entry = *link;
    *link = entry->next;
    self->memory_used -= sizeof *entry + entry->key_size;
    myco_free(entry);
}

static void clear_buckets(struct table_comparison *self, uint32_t begin, uint32_t end)
{
    for (uint32_t i = begin; i < end; i++)
        while (self->buckets[i].entries) remove_entry(self, &self->buckets[i].entries);
}

static void narrow_range_to_fit_memory(struct table_comparison *self)
{
    while (self->memory_used > self->memory_max && self->end - self->begin > 1) {
        uint32_t middle = self->begin + (self->end - self->begin) / 2;
        clear_buckets(self, middle, self->end);
        self->end = middle;
    }
}

/* comparison:add(batch, is_source) adds rows of the source or of the destination. */
static int add_rows(lua_State *L)
{
    struct table_comparison *self = check_comparison(L);
    struct rec_batch *batch = &myco__check_record_batch(L, 2)->batch;
    bool is_source = lua_toboolean(L, 3), is_first_pass = self->begin == 0;
    for (uint32_t i = 0; i < batch->row_count; i++) {
        if (batch->rows[i].flags) continue;
        uint64_t id, checksum = hash_row(L, self, batch, &batch->rows[i], &id);
        uint32_t bucket_index = (uint32_t)(id >> 32) % BUCKET_COUNT;
        struct checksum_bucket *bucket = &self->buckets[bucket_index];
        if (!is_source) checksum = 0 - checksum;
        if (is_first_pass) bucket->checksum += checksum;
        if (bucket_index < self->begin || bucket_index >= self->end) continue;
        if (!is_first_pass && bucket->checksum == 0) continue;
        struct entry **link = &bucket->entries;
        while (*link && (*link)->id != id) link = &(*link)->next;
        if (!*link) *link = new_entry(self, batch, &batch->rows[i]);
        if (!*link) return luaL_error(L, "out of memory while comparing rows");
        (*link)->id = id;
        (*link)->checksum += checksum;
        if ((*link)->checksum == 0) remove_entry(self, link);
        narrow_range_to_fit_memory(self);
    }
    return 0;
}

static const char *name_of_type(uint8_t type)
{
    if (type == REC_NULL) return "null";
    if (type == REC_BYTES) return "bytes";
    return type == REC_INTEGER || type == REC_DECIMAL ? "number" : "text";
}

static void push_differing_key(lua_State *L, const struct entry *entry)
{
    struct myco_reader key = myco_reader(entry->key, entry->key_size);
    lua_createtable(L, 1, 1);
    myco__set_integer_field(L, "id", entry->id);
    for (lua_Integer i = 1; myco_read_left(&key) > 0; i++) {
        lua_createtable(L, 0, 2);
        myco__set_string_field(L, "type", name_of_type(myco_read_u8(&key)));
        struct myco_slice text = myco_read_slice(&key);
        myco__set_slice_field(L, "text", myco_bytes(text.data, text.size));
        lua_rawseti(L, -2, i);
    }
}

/* comparison:take(limit) removes and returns differing keys: { { id =, { type =, text = }, … }, …
 * } */
static int take_differing_keys(lua_State *L)
{
    struct table_comparison *self = check_comparison(L);
    lua_Integer limit = myco__check_i64(L, 2, "limit"), count = 0;
    lua_newtable(L);
    while (count < limit && self->next_bucket_to_report < self->end) {
        struct entry **link = &self->buckets[self->next_bucket_to_report].entries;
        if (!*link) {
            self->next_bucket_to_report++;
            continue;
        }
        push_differing_key(L, *link);
        lua_rawseti(L, -2, ++count);
        remove_entry(self, link);
    }
    return 1;
}

/* comparison:begin_next_pass() returns whether the tables must be read again to list more keys. */
static int begin_next_pass(lua_State *L)
{
    struct table_comparison *self = check_comparison(L);
    clear_buckets(self, self->begin, self->end);
    self->begin = self->end;
    while (self->begin < BUCKET_COUNT && self->buckets[self->begin].checksum == 0) self->begin++;
    self->next_bucket_to_report = self->begin;
    self->end = BUCKET_COUNT;
    lua_pushboolean(L, self->begin < BUCKET_COUNT);
    return 1;
}

/* comparison:observe(batch, counts, digests): for each row whose ID is a key of `counts`,
 * increments that count, and stores an 8-byte hash of each of the row's columns in `digests`. */
static int digest_selected_rows(lua_State *L)
{
    struct table_comparison *self = check_comparison(L);
    struct rec_batch *batch = &myco__check_record_batch(L, 2)->batch;
    luaL_checktype(L, 3, LUA_TTABLE);
    luaL_checktype(L, 4, LUA_TTABLE);
    for (uint32_t i = 0; i < batch->row_count; i++) {
        if (batch->rows[i].flags) continue;
        uint64_t id;
        hash_row(L, self, batch, &batch->rows[i], &id);
        bool is_wanted = lua_rawgeti(L, 3, (lua_Integer)id) == LUA_TNUMBER;
        lua_Integer count = lua_tointeger(L, -1);
        lua_pop(L, 1);
        if (!is_wanted) continue;
        lua_pushinteger(L, count + 1);
        lua_rawseti(L, 3, (lua_Integer)id);
        luaL_Buffer digest;
        luaL_buffinit(L, &digest);
        for (uint32_t column = 0; column < self->column_count; column++)
            luaL_addlstring(&digest, (const char *)&self->columns[column].hash, sizeof(uint64_t));
        luaL_pushresult(&digest);
        lua_rawseti(L, 4, (lua_Integer)id);
    }
    return 0;
}

static int close_comparison(lua_State *L)
{
    struct table_comparison *self = luaL_checkudata(L, 1, COMPARISON_TYPE);
    if (self->buckets) clear_buckets(self, self->begin, self->end);
    myco_free(self->buckets);
    myco_free(self->key_columns);
    self->buckets = NULL;
    self->key_columns = NULL;
    myco_buf_free(&self->scratch);
    myco_buf_free(&self->without_nul);
    myco_buf_free(&self->key);
    return 0;
}

/* record.comparison(kinds, key_column_numbers, memory_max) creates a comparison. The optional
 * field `kinds.ignores_nul` is the set of the numbers of the columns in which NUL is ignored. */
static int new_comparison(lua_State *L)
{
    static const char *const kinds[] = {"text", "padded", "number", "float32", "float64", "boolean",
        "moment", "time", "uuid", "microseconds", "json", NULL};
    luaL_checktype(L, 1, LUA_TTABLE);
    luaL_checktype(L, 2, LUA_TTABLE);
    size_t memory_max = myco_clamp_size(myco__check_u64(L, 3, "memory"));
    uint32_t column_count = (uint32_t)lua_rawlen(L, 1), key_count = (uint32_t)lua_rawlen(L, 2);
    struct table_comparison *self =
        lua_newuserdatauv(L, sizeof *self + column_count * sizeof(struct column), 0);
    *self = (struct table_comparison){.end = BUCKET_COUNT,
        .memory_max = memory_max,
        .key_count = key_count,
        .column_count = column_count};
    luaL_setmetatable(L, COMPARISON_TYPE);
    self->buckets = myco_alloc(BUCKET_COUNT * sizeof *self->buckets);
    self->key_columns = myco_alloc((key_count + 1) * sizeof *self->key_columns);
    for (uint32_t i = 0; i < column_count; i++) {
        lua_rawgeti(L, 1, (lua_Integer)i + 1);
        self->columns[i].kind = (enum rec_hash_kind)luaL_checkoption(L, -1, NULL, kinds);
        int top = lua_gettop(L);
        self->columns[i].ignores_nul = lua_getfield(L, 1, "ignores_nul") == LUA_TTABLE &&
                                       lua_rawgeti(L, -1, (lua_Integer)i + 1) != LUA_TNIL;
        lua_settop(L, top - 1);
    }
    for (uint32_t i = 0; i < key_count; i++) {
        lua_rawgeti(L, 2, (lua_Integer)i + 1);
        lua_Integer number = lua_tointeger(L, -1);
        luaL_argcheck(L, number >= 1 && number <= column_count, 2, "a key column is out of range");
        self->key_columns[i] = (uint32_t)number - 1;
        lua_pop(L, 1);
    }
    return 1;
}

void myco__push_comparison_function(lua_State *L)
{
    static const luaL_Reg methods[] = {{"add", add_rows}, {"take", take_differing_keys},
        {"next_pass", begin_next_pass}, {"observe", digest_selected_rows},
        {"close", close_comparison}, {NULL, NULL}};
    myco__define_record_type(L, COMPARISON_TYPE, methods, close_comparison);
    lua_pushcfunction(L, new_comparison);
}
