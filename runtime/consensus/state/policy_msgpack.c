#include "consensus/state/policy_msgpack.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/slice.h"

static int write_to_buf(void *data, const char *bytes, size_t size)
{
    struct myco_buf *out = data;
    myco_buf_bytes(out, bytes, size);
    return out->failed ? -1 : 0;
}

void myco_pack_init(msgpack_packer *pack, struct myco_buf *out)
{
    msgpack_packer_init(pack, out, write_to_buf);
}

void myco_pack_slice(msgpack_packer *pack, struct myco_slice text)
{
    msgpack_pack_str(pack, text.size);
    msgpack_pack_str_body(pack, text.data, text.size);
}

void myco_pack_str(msgpack_packer *pack, const char *text)
{
    myco_pack_slice(pack, myco_str(text));
}

void myco_pack_key_str(msgpack_packer *pack, const char *key, const char *value)
{
    myco_pack_str(pack, key);
    if (value)
        myco_pack_str(pack, value);
    else
        msgpack_pack_nil(pack);
}

void myco_pack_key_u64(msgpack_packer *pack, const char *key, uint64_t value)
{
    myco_pack_str(pack, key);
    msgpack_pack_uint64(pack, value);
}

void myco_pack_key_bool(msgpack_packer *pack, const char *key, bool value)
{
    myco_pack_str(pack, key);
    if (value)
        msgpack_pack_true(pack);
    else
        msgpack_pack_false(pack);
}

void myco_pack_id(msgpack_packer *pack, uint64_t id)
{
    char text[17];
    if (!id) {
        msgpack_pack_nil(pack);
        return;
    }
    snprintf(text, sizeof text, "%016llx", (unsigned long long)id);
    myco_pack_str(pack, text);
}

void myco_pack_key_id(msgpack_packer *pack, const char *key, uint64_t id)
{
    myco_pack_str(pack, key);
    myco_pack_id(pack, id);
}

void myco_pack_key_slice(msgpack_packer *pack, const char *key, struct myco_slice value)
{
    myco_pack_str(pack, key);
    myco_pack_slice(pack, value);
}

void myco_pack_key_array(msgpack_packer *pack, const char *key, size_t count)
{
    myco_pack_str(pack, key);
    msgpack_pack_array(pack, count);
}

/* Iterates over labels such as "a=1,b". A missing value is "true". Returns false at the end. */
static bool next_label(const char **cursor, struct myco_slice *name, struct myco_slice *value)
{
    *cursor += strspn(*cursor, ",");
    size_t label_size = strcspn(*cursor, ",");
    const char *equals = memchr(*cursor, '=', label_size);
    size_t name_size = equals ? (size_t)(equals - *cursor) : label_size;
    *name = myco_bytes(*cursor, name_size);
    *value = equals ? myco_bytes(equals + 1, label_size - name_size - 1) : myco_str("true");
    *cursor += label_size;
    return label_size > 0;
}

static bool has_label(const char *labels, struct myco_slice wanted)
{
    struct myco_slice name, value;
    while (next_label(&labels, &name, &value))
        if (myco__bytes_equal(name, wanted)) return true;
    return false;
}

void myco_pack_merged_labels(msgpack_packer *pack, const char *labels, const char *overrides)
{
    struct myco_slice name, value;
    size_t label_count = 0;
    for (const char *cursor = overrides; next_label(&cursor, &name, &value);) label_count++;
    for (const char *cursor = labels; next_label(&cursor, &name, &value);)
        label_count += !has_label(overrides, name);
    msgpack_pack_map(pack, label_count);
    for (const char *cursor = overrides; next_label(&cursor, &name, &value);) {
        myco_pack_slice(pack, name);
        myco_pack_slice(pack, value);
    }
    for (const char *cursor = labels; next_label(&cursor, &name, &value);) {
        if (has_label(overrides, name)) continue;
        myco_pack_slice(pack, name);
        myco_pack_slice(pack, value);
    }
}

void myco_pack_labels(msgpack_packer *pack, const char *labels)
{
    myco_pack_merged_labels(pack, labels, "");
}

void myco_pack_node_fields(
    msgpack_packer *pack, uint64_t id, const char *name, const char *labels, const char *overrides)
{
    myco_pack_key_id(pack, "id", id);
    myco_pack_key_str(pack, "name", name);
    myco_pack_str(pack, "labels");
    myco_pack_merged_labels(pack, labels, overrides);
}

const msgpack_object *myco_policy_call_run(
    struct myco_policy_call *call, const struct myco_policy_engine *engine, int kind)
{
    int rc = engine->evaluate(
        kind, myco_buf_as_slice(&call->input), &call->output, &call->err, engine->data);
    return rc ? NULL : myco_policy_call_decode(call);
}

const msgpack_object *myco_policy_call_decode(struct myco_policy_call *call)
{
    int rc = msgpack_unpack_next(
        &call->decoded, (const char *)call->output.data, call->output.size, NULL);
    return rc == MSGPACK_UNPACK_SUCCESS ? &call->decoded.data : NULL;
}

void myco_policy_call_free(struct myco_policy_call *call)
{
    msgpack_unpacked_destroy(&call->decoded);
    myco_buf_free(&call->input);
    myco_buf_free(&call->output);
}

const msgpack_object *myco_doc_get(const msgpack_object *map, const char *key)
{
    if (!map || map->type != MSGPACK_OBJECT_MAP) return NULL;
    for (uint32_t i = 0; i < map->via.map.size; i++)
        if (myco_doc_equals_str(&map->via.map.ptr[i].key, key)) return &map->via.map.ptr[i].val;
    return NULL;
}

bool myco_doc_equals_str(const msgpack_object *object, const char *text)
{
    return object && object->type == MSGPACK_OBJECT_STR &&
           myco__bytes_equal(myco_bytes(object->via.str.ptr, object->via.str.size), myco_str(text));
}

bool myco_doc_to_id(const msgpack_object *object, uint64_t *id)
{
    char text[17] = "", *end;
    if (!object || object->type != MSGPACK_OBJECT_STR || object->via.str.size != 16) return false;
    memcpy(text, object->via.str.ptr, 16);
    *id = strtoull(text, &end, 16);
    return end == text + 16 && *id;
}

bool myco_doc_to_u64(const msgpack_object *object, uint64_t *value)
{
    if (!object) return false;
    if (object->type == MSGPACK_OBJECT_POSITIVE_INTEGER) {
        *value = object->via.u64;
        return true;
    }
    bool is_float =
        object->type == MSGPACK_OBJECT_FLOAT64 || object->type == MSGPACK_OBJECT_FLOAT32;
    bool is_in_range = is_float && object->via.f64 >= 0 && object->via.f64 < 9e15; /* Not NaN. */
    if (!is_in_range) return false;
    *value = (uint64_t)object->via.f64;
    return (double)*value == object->via.f64;
}
