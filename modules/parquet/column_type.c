/* Builds, serializes and converts the types of columns. */
#include "column_type.h"

#include <string.h>

#include "base/mem.h"
#include "platform/bytes.h"
#include "platform/text.h"

void pq_type_free(struct pq_type *type)
{
    for (uint32_t i = 0; i < type->child_count; i++) pq_type_free(&type->children[i]);
    myco_free(type->children);
    myco_free(type->name);
    *type = (struct pq_type){0};
}

void pq_type_set_name(struct pq_type *type, struct myco_slice name)
{
    char *name_copy = myco_alloc(name.size + 1);
    if (name.size) memcpy(name_copy, name.data, name.size);
    myco_free(type->name);
    type->name = name_copy;
    type->name_size = (uint32_t)name.size;
}

struct pq_type *pq_type_add_child(struct pq_type *type)
{
    type->children = myco_realloc(type->children, (type->child_count + 1) * sizeof *type->children);
    struct pq_type *child = &type->children[type->child_count++];
    *child = (struct pq_type){.name = myco_strdup("")};
    return child;
}

void pq_type_forget(struct pq_type *type)
{
    struct pq_type unknown = {.name = type->name, .name_size = type->name_size};
    type->name = NULL;
    pq_type_free(type);
    *type = unknown;
}

void pq_type_copy(struct pq_type *copy, const struct pq_type *type)
{
    pq_type_set_name(copy, pq_type_name(type));
    copy->id = type->id;
    copy->flags = type->flags;
    copy->precision = type->precision;
    copy->scale = type->scale;
    for (uint32_t i = 0; i < type->child_count; i++)
        pq_type_copy(pq_type_add_child(copy), &type->children[i]);
}

int pq_type_find_child(const struct pq_type *type, struct myco_slice name, uint32_t hint)
{
    for (uint32_t i = 0; i < type->child_count; i++) {
        uint32_t index = (hint + i) % type->child_count;
        const struct pq_type *child = &type->children[index];
        if (child->name_size == name.size &&
            (!name.size || memcmp(child->name, name.data, name.size) == 0))
            return (int)index;
    }
    return -1;
}

bool pq_type_has_writable_field_names(const struct pq_type *type)
{
    for (uint32_t i = 0; i < type->child_count; i++) {
        const struct pq_type *child = &type->children[i];
        if (!child->name_size || strlen(child->name) != child->name_size) return false;
        for (uint32_t j = 0; j < i; j++)
            if (myco_strcasecmp(child->name, type->children[j].name) == 0) return false;
    }
    return type->child_count > 0;
}

static void put_u32_be(struct myco_buf *out, uint32_t number)
{
    number = myco_be32(number);
    myco_buf_bytes(out, &number, sizeof number);
}

static uint32_t get_u32_be(struct myco_reader *in)
{
    uint32_t number = 0;
    for (int i = 0; i < 4; i++) number = number << 8 | myco_read_u8(in);
    return number;
}

void pq_type_pack(const struct pq_type *type, struct myco_buf *out)
{
    const uint8_t type_header[] = {type->id, type->flags, type->precision, type->scale};
    myco_buf_bytes(out, type_header, sizeof type_header);
    put_u32_be(out, type->name_size);
    if (type->name_size) myco_buf_bytes(out, type->name, type->name_size);
    put_u32_be(out, type->child_count);
    for (uint32_t i = 0; i < type->child_count; i++) pq_type_pack(&type->children[i], out);
}

bool pq_type_unpack(struct pq_type *type, struct myco_reader *in, int depth)
{
    type->id = myco_read_u8(in);
    type->flags = myco_read_u8(in);
    type->precision = myco_read_u8(in);
    type->scale = myco_read_u8(in);
    pq_type_set_name(type, myco_read_bytes(in, get_u32_be(in)));
    uint32_t child_count = get_u32_be(in);
    if (in->failed || depth > PQ_DEPTH_MAX) return false;
    for (uint32_t i = 0; i < child_count; i++)
        if (!pq_type_unpack(pq_type_add_child(type), in, depth + 1)) return false;
    return (type->id != DUCK_LIST || child_count == 1) &&
           (type->id != DUCK_MAP || child_count == 2);
}

static bool convert_fields(struct pq_type *type, void *logical, int depth)
{
    for (uint64_t i = 0; i < duck.struct_type_child_count(logical); i++) {
        struct pq_type *child = pq_type_add_child(type);
        char *name = duck.struct_type_child_name(logical, i);
        pq_type_set_name(child, myco_str(name));
        duck.free(name);
        if (!pq_type_from_duck(child, duck.struct_type_child_type(logical, i), depth)) return false;
    }
    return true;
}

static bool convert_duck_type(struct pq_type *type, void *logical, int depth)
{
    type->id = (uint8_t)duck.get_type_id(logical);
    switch (type->id) {
    case DUCK_STRUCT: return convert_fields(type, logical, depth);
    case DUCK_LIST:
        return pq_type_from_duck(
            pq_type_add_child(type), duck.list_type_child_type(logical), depth);
    case DUCK_MAP:
        return pq_type_from_duck(pq_type_add_child(type), duck.map_type_key_type(logical), depth) &&
               pq_type_from_duck(pq_type_add_child(type), duck.map_type_value_type(logical), depth);
    case DUCK_DECIMAL:
        type->precision = duck.decimal_width(logical);
        type->scale = duck.decimal_scale(logical);
        return true;
    case DUCK_TEXT: {
        char *alias = duck.logical_type_get_alias(logical);
        if (alias && strcmp(alias, "JSON") == 0) type->flags = PQ_JSON | PQ_SPACED_NULL;
        duck.free(alias);
        return true;
    }
    case DUCK_TIMESTAMP_ZONED:
        type->id = DUCK_TIMESTAMP;
        type->flags = PQ_UTC;
        return true;
    case DUCK_BYTES:
    case DUCK_TIMESTAMP_MS:
    case DUCK_TIMESTAMP_NS:
    case DUCK_UUID:
    case DUCK_TIME_ZONED:
    case DUCK_TIME_NS:
    case DUCK_NULL: return true;
    default: return type->id >= DUCK_BOOLEAN && type->id <= DUCK_INTERVAL;
    }
}

bool pq_type_from_duck(struct pq_type *type, void *logical, int depth)
{
    bool is_supported = depth < PQ_DEPTH_MAX && convert_duck_type(type, logical, depth + 1);
    duck.destroy_logical_type(&logical);
    return is_supported;
}

static void *nested_to_duck(const struct pq_type *type)
{
    void **child_types = (void **)myco_alloc(type->child_count * sizeof *child_types);
    const char **names = (const char **)myco_alloc(type->child_count * sizeof *names);
    for (uint32_t i = 0; i < type->child_count; i++) {
        child_types[i] = pq_type_to_duck(&type->children[i]);
        names[i] = type->children[i].name;
    }
    void *logical_type = type->id == DUCK_LIST ? duck.create_list_type(child_types[0])
                         : type->id == DUCK_MAP
                             ? duck.create_map_type(child_types[0], child_types[1])
                             : duck.create_struct_type(child_types, names, type->child_count);
    for (uint32_t i = 0; i < type->child_count; i++) duck.destroy_logical_type(&child_types[i]);
    myco_free((void *)child_types);
    myco_free((void *)names);
    return logical_type;
}

void *pq_type_to_duck(const struct pq_type *type)
{
    if (type->child_count) return nested_to_duck(type);
    if (type->id == DUCK_DECIMAL) return duck.create_decimal_type(type->precision, type->scale);
    if (type->id == DUCK_TIME_NS) return duck.create_logical_type(DUCK_TIMESTAMP_NS); /* footer.h */
    bool is_zoned = type->id == DUCK_TIMESTAMP && type->flags & PQ_UTC;
    void *logical_type = duck.create_logical_type(is_zoned ? DUCK_TIMESTAMP_ZONED : type->id);
    if (type->flags & PQ_JSON) duck.logical_type_set_alias(logical_type, "JSON");
    return logical_type;
}
