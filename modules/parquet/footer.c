/* Parses a Parquet footer, which is a FileMetaData structure in Thrift's compact protocol. The
 * field numbers are those of the Parquet format specification. */
#include "footer.h"

#include <string.h>

#include "base/clamp_size.h"
#include "base/mem.h"
#include "platform/bytes.h"
#include "platform/file.h"
#include "platform/text.h"

enum { FOOTER_MAX = 256 << 20, ELEMENTS_MAX = 20000, NESTING_MAX = 32 };
enum {
    THRIFT_TRUE = 1,
    THRIFT_FALSE,
    THRIFT_BYTE,
    THRIFT_I16,
    THRIFT_I32,
    THRIFT_I64,
    THRIFT_DOUBLE,
    THRIFT_BINARY,
    THRIFT_LIST,
    THRIFT_SET
};
enum { THRIFT_STRUCT = 12 };
enum { LOGICAL_TIME = 7, LOGICAL_TIMESTAMP = 8, LOGICAL_GEOMETRY = 17, LOGICAL_GEOGRAPHY = 18 };

struct thrift_field {
    int64_t id;
    uint8_t type, header;
    size_t bytes_left; /* From the field's header to the end of the footer. */
};

static uint64_t read_varint(struct myco_reader *in)
{
    uint64_t value = 0;
    for (unsigned shift = 0; shift < 64; shift += 7) {
        uint8_t byte = myco_read_u8(in);
        value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) return value;
    }
    in->failed = true;
    return 0;
}

static struct myco_slice read_binary(struct myco_reader *in)
{
    return myco_read_bytes(in, myco_clamp_size(read_varint(in)));
}

static int64_t read_integer(struct myco_reader *in)
{
    uint64_t zigzag = read_varint(in);
    return (int64_t)(zigzag >> 1) ^ -(int64_t)(zigzag & 1);
}

/* Reads the header of a Thrift structure's next field. Returns false at the structure's end. */
static bool next_field(struct myco_reader *in, struct thrift_field *field)
{
    field->bytes_left = myco_read_left(in);
    field->header = myco_read_u8(in);
    if (!field->header) return false;
    field->type = field->header & 15;
    field->id = field->header >> 4 ? field->id + (field->header >> 4) : (int16_t)read_integer(in);
    return !in->failed;
}

static uint64_t read_list_header(struct myco_reader *in, uint8_t *type)
{
    uint8_t header = myco_read_u8(in);
    *type = header & 15;
    return header >> 4 == 15 ? read_varint(in) : (uint64_t)(header >> 4);
}

static void skip_value(struct myco_reader *in, uint8_t type, int depth)
{
    if (depth > NESTING_MAX || type < THRIFT_TRUE || (type > THRIFT_SET && type != THRIFT_STRUCT)) {
        in->failed = true;
    } else if (type == THRIFT_STRUCT) {
        for (struct thrift_field field = {0}; next_field(in, &field);)
            skip_value(in, field.type, depth + 1);
    } else if (type >= THRIFT_LIST) {
        for (uint64_t count = read_list_header(in, &type); count && !in->failed; count--)
            skip_value(in, type <= THRIFT_FALSE ? THRIFT_BYTE : type, depth + 1);
    } else if (type == THRIFT_BINARY) {
        read_binary(in);
    } else if (type == THRIFT_BYTE || type == THRIFT_DOUBLE) {
        myco_read_bytes(in, type == THRIFT_BYTE ? 1 : 8);
    } else if (type > THRIFT_FALSE) {
        read_varint(in);
    }
}

/* Reads a TimeType or TimestampType. `end` is the file offset at which the footer ends. */
static void read_time_type(struct myco_reader *in, struct pq_schema_element *element, uint64_t end)
{
    for (struct thrift_field field = {0}; next_field(in, &field);) {
        if (field.id == 1 && field.type <= THRIFT_FALSE) {
            element->is_utc = field.type == THRIFT_TRUE;
            element->utc_flag_offset = end - field.bytes_left;
            element->utc_flag_thrift_header = field.header;
        } else if (field.id == 2 && field.type == THRIFT_STRUCT) {
            for (struct thrift_field unit = {0}; next_field(in, &unit);
                 skip_value(in, unit.type, 0))
                if (unit.id >= 1 && unit.id <= 3) element->unit = (enum pq_time_unit)unit.id;
        } else {
            skip_value(in, field.type, 0);
        }
    }
}

static void read_logical_type(
    struct myco_reader *in, struct pq_schema_element *element, uint64_t end)
{
    for (struct thrift_field field = {0}; next_field(in, &field);) {
        if ((field.id == LOGICAL_TIME || field.id == LOGICAL_TIMESTAMP) &&
            field.type == THRIFT_STRUCT) {
            element->is_time = field.id == LOGICAL_TIME;
            if (field.header >> 4 == field.id) element->time_tag_offset = end - field.bytes_left;
            read_time_type(in, element, end);
        } else {
            element->is_geospatial = field.id == LOGICAL_GEOMETRY || field.id == LOGICAL_GEOGRAPHY;
            skip_value(in, field.type, 0);
        }
    }
}

static void read_element(struct myco_reader *in, struct pq_schema_element *element, uint64_t end)
{
    enum { INT96 = 3, TIMESTAMP_MILLIS = 9, TIMESTAMP_MICROS = 10 };
    for (struct thrift_field field = {0}; next_field(in, &field);) {
        if (field.id == 4 && field.type == THRIFT_BINARY) {
            element->name = read_binary(in);
        } else if (field.id == 10 && field.type == THRIFT_STRUCT) {
            read_logical_type(in, element, end);
        } else if (field.type == THRIFT_I32) {
            int64_t value = read_integer(in);
            if (field.id == 1) element->is_int96 = value == INT96;
            if (field.id == 5) element->child_count = value;
            if (field.id == 8) element->precision = value;
            if (field.id == 6 && (value == TIMESTAMP_MILLIS || value == TIMESTAMP_MICROS)) {
                element->is_utc = true; /* Legacy types are UTC; field 10 may override this. */
                element->unit = value == TIMESTAMP_MILLIS ? PQ_UNIT_MILLIS : PQ_UNIT_MICROS;
            }
        } else {
            skip_value(in, field.type, 0);
        }
    }
    element->is_leaf = element->child_count == 0;
}

static void read_schema(struct myco_reader *in, struct pq_footer *footer, uint64_t end)
{
    uint8_t type;
    uint64_t element_count = read_list_header(in, &type);
    if (type != THRIFT_STRUCT || element_count == 0 || element_count > ELEMENTS_MAX ||
        footer->elements) {
        in->failed = true;
        return;
    }
    struct pq_schema_element *elements = footer->elements =
        myco_alloc((size_t)element_count * sizeof *elements);
    footer->element_count = (uint32_t)element_count;
    for (uint32_t i = 0, parent = 0; i < element_count && !in->failed; i++) {
        read_element(in, &elements[i], end);
        if (i == 0) continue;
        while (parent && elements[parent].child_count <= 0) parent = elements[parent].parent_index;
        if (elements[parent].child_count-- <= 0) in->failed = true;
        elements[i].parent_index = parent;
        if (!elements[i].is_leaf) parent = i;
    }
}

static void extend_data_end(struct pq_footer *footer, uint64_t offset, uint64_t size)
{
    if (offset + size > footer->data_end) footer->data_end = offset + size;
}

/* Reads a list of encodings, and returns whether it includes BYTE_STREAM_SPLIT. */
static bool lists_byte_stream_split(struct myco_reader *in)
{
    enum { BYTE_STREAM_SPLIT = 9 };
    bool is_listed = false;
    uint8_t item_type;
    for (uint64_t count = read_list_header(in, &item_type); count && !in->failed; count--)
        is_listed |= read_integer(in) == BYTE_STREAM_SPLIT;
    return is_listed;
}

static void note_unsupported_storage(
    struct pq_footer *footer, uint64_t physical_type, uint64_t codec, bool is_split)
{
    enum { TYPE_FLOAT = 4, TYPE_DOUBLE = 5, CODEC_LZO = 3, CODEC_LZ4 = 5, CODEC_LZ4_RAW = 7 };
    if (is_split && physical_type != TYPE_FLOAT && physical_type != TYPE_DOUBLE)
        footer->unsupported =
            "the encoding BYTE_STREAM_SPLIT for a type other than FLOAT or DOUBLE";
    if (codec == CODEC_LZO) footer->unsupported = "the codec LZO";
    if (codec == CODEC_LZ4) footer->unsupported = "the deprecated codec LZ4";
    if (codec > CODEC_LZ4_RAW) footer->unsupported = "an unknown codec";
}

enum metadata_level { ROW_GROUP, COLUMN_CHUNK, COLUMN_METADATA };

/* Parses footer metadata at `level`, and raises footer->data_end past the data it describes. */
static void find_data_end(
    struct myco_reader *in, struct pq_footer *footer, enum metadata_level level)
{
    uint64_t field_values[16] = {0}; /* by field number */
    uint8_t item_type;
    bool is_split = false;
    for (struct thrift_field field = {0}; next_field(in, &field);) {
        if (level == ROW_GROUP && field.id == 1 && field.type == THRIFT_LIST)
            for (uint64_t count = read_list_header(in, &item_type); count && !in->failed; count--)
                find_data_end(in, footer, COLUMN_CHUNK);
        else if (level == COLUMN_CHUNK && field.id == 3 && field.type == THRIFT_STRUCT)
            find_data_end(in, footer, COLUMN_METADATA);
        else if (level == COLUMN_METADATA && field.id == 2 && field.type == THRIFT_LIST)
            is_split = lists_byte_stream_split(in);
        else if ((field.type == THRIFT_I32 || field.type == THRIFT_I64) && field.id > 0 &&
                 field.id < 16)
            field_values[field.id] = (uint64_t)read_integer(in);
        else
            skip_value(in, field.type, 0);
    }
    if (level == COLUMN_CHUNK) {
        extend_data_end(footer, field_values[4], field_values[5]); /* the offset index */
        extend_data_end(footer, field_values[6], field_values[7]); /* the column index */
    } else if (level == COLUMN_METADATA) {
        extend_data_end(footer, field_values[11] ? field_values[11] : field_values[9],
            field_values[7]);                                        /* the pages */
        extend_data_end(footer, field_values[14], field_values[15]); /* the Bloom filter */
        note_unsupported_storage(footer, field_values[1], field_values[4], is_split);
    }
}

static bool read_at(int fd, void *to, size_t size, uint64_t offset, struct pq_failure *failure)
{
    int64_t read_size = myco_os_file_read_at(fd, to, size, offset);
    if (read_size < 0)
        return pq_fail(failure, "EIO", "cannot read the file: %s", strerror((int)-read_size));
    return (size_t)read_size == size || pq_fail(failure, "EUNAVAILABLE", "the file was truncated");
}

bool pq_footer_read(struct pq_footer *footer, int fd, struct pq_failure *failure)
{
    struct myco_os_file_info info;
    struct {
        uint32_t size;
        char magic[4];
    } trailer = {0};
    int rc = myco_os_file_info(fd, &info);
    if (rc) return pq_fail(failure, "EIO", "cannot read: %s", strerror(-rc));
    uint64_t footer_end = info.size - sizeof trailer;
    if (info.size >= 12 && !read_at(fd, &trailer, sizeof trailer, footer_end, failure))
        return false;
    if (memcmp(trailer.magic, "PARE", 4) == 0)
        return pq_fail(failure, "ECORRUPT", "encrypted Parquet files are not supported");
    if (memcmp(trailer.magic, "PAR1", 4) != 0)
        return pq_fail(failure, "EUNAVAILABLE",
            "the file has no Parquet footer, so it is incomplete or is not a Parquet file");
    size_t footer_size = myco_le32(trailer.size);
    if (footer_size == 0 || footer_size > footer_end - 4 || footer_size > FOOTER_MAX)
        return pq_fail(failure, "ECORRUPT", "the Parquet file is corrupt: invalid footer size");
    footer->bytes = myco_try_alloc(footer_size);
    if (!footer->bytes) return pq_fail(failure, "ENOMEM", "out of memory for a Parquet footer");
    if (!read_at(fd, footer->bytes, footer_size, footer_end - footer_size, failure)) return false;

    struct myco_reader in = myco_reader(footer->bytes, footer_size);
    footer->row_count = -1;
    footer->footer_offset = footer_end - footer_size;
    footer->data_end = 4;
    uint8_t item_type;
    for (struct thrift_field field = {0};
         field.id < 4 || !footer->element_count || footer->row_count < 0;) {
        if (!next_field(&in, &field)) break;
        if (field.id == 2 && field.type == THRIFT_LIST)
            read_schema(&in, footer, footer_end);
        else if (field.id == 3 && field.type == THRIFT_I64)
            footer->row_count = read_integer(&in);
        else if (field.id == 4 && field.type == THRIFT_LIST)
            for (uint64_t count = read_list_header(&in, &item_type); count && !in.failed; count--)
                find_data_end(&in, footer, ROW_GROUP);
        else
            skip_value(&in, field.type, 0);
    }
    if (!in.failed && footer->element_count && footer->row_count >= 0) return true;
    return pq_fail(failure, "ECORRUPT",
        "the Parquet file is corrupt, or has more than %d columns: cannot parse its schema",
        ELEMENTS_MAX);
}

/* Fails if the file is several Parquet files concatenated. The last file's offsets then leave a gap
 * before the footer, as large as the earlier files, which shows where that file starts. Some
 * writers leave a small gap of their own, so this searches a range of bytes for the boundary. */
bool pq_footer_check_single_file(const struct pq_footer *footer, int fd, struct pq_failure *failure)
{
    static const char boundary[] = "PAR1PAR1";
    char window[16 << 10];
    if (footer->data_end >= footer->footer_offset) return true;
    uint64_t window_end = footer->footer_offset - footer->data_end + 4;
    size_t window_size = window_end < sizeof window ? (size_t)window_end : sizeof window;
    if (!read_at(fd, window, window_size, window_end - window_size, failure)) return false;
    return !myco_memmem(window, window_size, boundary, sizeof boundary - 1) ||
           pq_fail(failure, "ECORRUPT",
               "the file consists of several concatenated Parquet files: store them separately");
}

void pq_footer_free(struct pq_footer *footer)
{
    myco_free(footer->bytes);
    myco_free(footer->elements);
    *footer = (struct pq_footer){0};
}

const struct pq_schema_element *pq_footer_next_leaf(const struct pq_footer *footer, uint32_t *index)
{
    while (++*index < footer->element_count)
        if (footer->elements[*index].is_leaf) return &footer->elements[*index];
    return NULL;
}

static bool patch_byte(int fd, uint64_t offset, uint8_t byte, struct pq_failure *failure)
{
    if (!offset)
        return pq_fail(
            failure, "ECORRUPT", "the type of a time column has an unsupported encoding");
    int rc = myco_os_file_write_at(fd, &byte, 1, offset);
    return rc == 0 || pq_fail(failure, "EIO", "cannot write a Parquet footer: %s", strerror(-rc));
}

bool pq_footer_set_utc_flag(
    int fd, const struct pq_schema_element *element, bool is_utc, struct pq_failure *failure)
{
    uint8_t byte =
        (uint8_t)((element->utc_flag_thrift_header & 0xf0) | (is_utc ? THRIFT_TRUE : THRIFT_FALSE));
    return patch_byte(fd, element->utc_flag_offset, byte, failure);
}

bool pq_footer_mark_as_time_type(
    int fd, const struct pq_schema_element *element, bool is_time, struct pq_failure *failure)
{
    uint8_t byte = (uint8_t)((is_time ? LOGICAL_TIME : LOGICAL_TIMESTAMP) << 4 | THRIFT_STRUCT);
    return patch_byte(fd, element->time_tag_offset, byte, failure);
}
