/* Writes and reads the entries of a spool, and the values in its rows. */
#include "spool.h"

#include <string.h>

#include "base/mem.h"
#include "platform/bytes.h"
#include "platform/file.h"
#include "record/json_string.h"

enum {
    READ_CHUNK_SIZE = 1 << 20,
    ENTRY_SIZE_MAX = 1 << 30,
    TRAILER_SIZE = PQ_ENTRY_PREFIX_SIZE + 4
};

size_t pq_entry_begin(struct myco_buf *out, uint8_t kind)
{
    size_t start = out->size;
    myco_buf_bytes(out, (const uint8_t[PQ_ENTRY_PREFIX_SIZE]){kind}, PQ_ENTRY_PREFIX_SIZE);
    return start;
}

void pq_entry_end(struct myco_buf *out, size_t start)
{
    uint32_t size = myco_le32((uint32_t)(out->size - start - PQ_ENTRY_PREFIX_SIZE));
    if (!out->failed) memcpy(out->data + start + 1, &size, sizeof size);
}

void pq_add_trailer(struct myco_buf *out, size_t start)
{
    size_t trailer_start = pq_entry_begin(out, PQ_ENTRY_TRAILER);
    myco_buf_u32(out, (uint32_t)(trailer_start - start));
    pq_entry_end(out, trailer_start);
}

static void set_boolean_text(struct pq_value *value)
{
    static const char true_text[8 + REC_PAD] = "true", false_text[8 + REC_PAD] = "false";
    if (value->type == REC_TRUE) value->text = myco_str(true_text);
    if (value->type == REC_FALSE) value->text = myco_str(false_text);
}

bool pq_row_next_field_slow(struct pq_entry *row, struct pq_field *field)
{
    struct myco_reader *in = &row->content;
    bool is_named = row->kind == PQ_ENTRY_NAMED_ROW;
    field->column = is_named ? PQ_NO_COLUMN : myco_read_u16(in);
    if (field->column == PQ_NO_COLUMN) field->name = myco_read_slice(in);
    uint8_t type = myco_read_u8(in), size = is_named ? PQ_LONG_TEXT : myco_read_u8(in);
    field->value = (struct pq_value){.type = type & 15,
        .is_untyped = type & PQ_UNTYPED_BIT,
        .is_exact = type & PQ_EXACT_BIT,
        .text = size == PQ_LONG_TEXT ? myco_read_slice(in) : myco_read_bytes(in, size)};
    set_boolean_text(&field->value);
    return !in->failed;
}

struct pq_member_iter pq_member_iter(struct pq_value container)
{
    return (struct pq_member_iter){
        .json = {.data = container.text.data,
            .next = 1,
            .end = container.text.size ? (uint32_t)container.text.size - 1 : 0,
            .is_list = container.type == REC_LIST}};
}

static struct myco_slice unescape_json(struct myco_buf *buffer, struct myco_slice text)
{
    if (!memchr(text.data, '\\', text.size)) return text;
    buffer->data = myco_realloc(buffer->data, text.size + REC_PAD);
    return (struct myco_slice){buffer->data, rec_json_unescape(buffer->data, text)};
}

bool pq_members_next(struct pq_member_iter *members)
{
    const struct rec_json_iter *json_iter = &members->json;
    if (!rec_json_iter_next(&members->json)) return false;
    struct rec_cell cell = rec_json_iter_cell(json_iter);
    struct myco_slice text = {json_iter->data + cell.offset, cell.size};
    if (cell.type == REC_STRING) text = unescape_json(&members->value_text, text);
    members->value = (struct pq_value){.type = cell.type, .is_nested = true, .text = text};
    members->value.follows_space = json_iter->data[json_iter->offset - 1] == ' ';
    set_boolean_text(&members->value);
    if (json_iter->is_list) return true;
    uint32_t key_start = json_iter->key_offset + 1, end = key_start;
    while (end < json_iter->end && json_iter->data[end] != '"')
        end += json_iter->data[end] == '\\' ? 2 : 1;
    text = unescape_json(
        &members->key_text, (struct myco_slice){json_iter->data + key_start, end - key_start});
    members->key =
        (struct pq_value){.type = REC_STRING, .is_nested = true, .is_key = true, .text = text};
    return true;
}

void pq_member_iter_free(struct pq_member_iter *members)
{
    myco_buf_free(&members->key_text);
    myco_buf_free(&members->value_text);
}

void pq_write_json(struct myco_buf *out, struct pq_value value)
{
    if (value.type == REC_NULL) value.text = myco_str("null");
    if (value.type < REC_STRING || value.type >= REC_MAP) {
        myco_buf_bytes(out, value.text.data, value.text.size);
        return;
    }
    myco_buf_u8(out, '"');
    if (value.type == REC_BYTES)
        rec_write_base64(out, value.text);
    else
        rec_json_escape(out, value.text);
    myco_buf_u8(out, '"');
}

void pq_spool_rewind(struct pq_spool *spool)
{
    myco_buf_clear(&spool->read_buffer);
    spool->offset = spool->consumed_bytes = 0;
}

/* Makes `size` bytes available. Returns false at the end of the file, and after an error. */
static bool fill_buffer(struct pq_spool *spool, size_t size)
{
    struct myco_buf *buffer = &spool->read_buffer;
    while (buffer->size - spool->consumed_bytes < size) {
        if (*spool->is_cancelled) return pq_fail(spool->failure, "ECANCELED", "cancelled");
        if (spool->consumed_bytes) myco_buf_drop_front(buffer, spool->consumed_bytes);
        spool->consumed_bytes = 0;
        if (!myco_buf_reserve(buffer, READ_CHUNK_SIZE + REC_PAD))
            return pq_fail(spool->failure, "ENOMEM", "out of memory for a record");
        int64_t count = myco_os_file_read_at(
            spool->fd, buffer->data + buffer->size, READ_CHUNK_SIZE, spool->offset);
        if (count < 0)
            return pq_fail(
                spool->failure, "EIO", "cannot read the records: %s", strerror((int)-count));
        if (count == 0)
            return buffer->size &&
                   pq_fail(spool->failure, "ECORRUPT", "the last record is cut off");
        buffer->size += (size_t)count;
        spool->offset += (uint64_t)count;
    }
    return true;
}

static uint32_t next_content_size(const struct pq_spool *spool)
{
    uint32_t size;
    memcpy(&size, spool->read_buffer.data + spool->consumed_bytes + 1, sizeof size);
    return myco_le32(size);
}

bool pq_spool_has_buffered_entry(const struct pq_spool *spool)
{
    size_t left = spool->read_buffer.size - spool->consumed_bytes;
    return left >= PQ_ENTRY_PREFIX_SIZE && left - PQ_ENTRY_PREFIX_SIZE >= next_content_size(spool);
}

bool pq_spool_next(struct pq_spool *spool, struct pq_entry *entry)
{
    if (!fill_buffer(spool, PQ_ENTRY_PREFIX_SIZE)) return false;
    uint8_t kind = spool->read_buffer.data[spool->consumed_bytes];
    size_t size = next_content_size(spool);
    if (size > ENTRY_SIZE_MAX ||
        (kind != PQ_ENTRY_ROW && kind != PQ_ENTRY_HEADER && kind != PQ_ENTRY_COLUMNS &&
            kind != PQ_ENTRY_TRAILER && kind != PQ_ENTRY_NAMED_ROW && kind != PQ_ENTRY_DECLARATION))
        return pq_fail(spool->failure, "ECORRUPT", "the stored records are corrupt");
    if (!fill_buffer(spool, PQ_ENTRY_PREFIX_SIZE + size)) return false;
    const uint8_t *content = spool->read_buffer.data + spool->consumed_bytes + PQ_ENTRY_PREFIX_SIZE;
    *entry = (struct pq_entry){kind, {.at = content, .end = content + size}};
    spool->consumed_bytes += PQ_ENTRY_PREFIX_SIZE + size;
    return true;
}

bool pq_spool_skip_rows(struct pq_spool *spool)
{
    struct myco_os_file_info info;
    struct pq_entry trailer = {0};
    int rc = myco_os_file_info(spool->fd, &info);
    if (rc) return pq_fail(spool->failure, "EIO", "cannot read the records: %s", strerror(-rc));
    uint64_t trailer_start = info.size < TRAILER_SIZE ? 0 : info.size - TRAILER_SIZE;
    pq_spool_rewind(spool);
    spool->offset = trailer_start;
    bool is_complete = pq_spool_next(spool, &trailer) && trailer.kind == PQ_ENTRY_TRAILER;
    uint32_t size = is_complete ? myco_read_u32(&trailer.content) : 0;
    if (!size || size > trailer_start)
        return pq_fail(spool->failure, "ECORRUPT", "the last record is cut off");
    pq_spool_rewind(spool);
    spool->offset = trailer_start - size;
    return true;
}
