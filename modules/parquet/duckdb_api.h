/* The part of DuckDB's C interface that this module uses. Debian has no package of the library, so
 * it is loaded at run time, and the module builds without it. */
#pragma once

#include <stdint.h>

#include "failure.h"
#include "platform/optional_result.h"

enum duck_type {
    DUCK_UNKNOWN = 0,
    DUCK_BOOLEAN = 1,
    DUCK_INT8 = 2,
    DUCK_INT16 = 3,
    DUCK_INT32 = 4,
    DUCK_INT64 = 5,
    DUCK_UINT8 = 6,
    DUCK_UINT16 = 7,
    DUCK_UINT32 = 8,
    DUCK_UINT64 = 9,
    DUCK_FLOAT = 10,
    DUCK_DOUBLE = 11,
    DUCK_TIMESTAMP = 12,
    DUCK_DATE = 13,
    DUCK_TIME = 14,
    DUCK_INTERVAL = 15,
    DUCK_TEXT = 17,
    DUCK_BYTES = 18,
    DUCK_DECIMAL = 19,
    DUCK_TIMESTAMP_MS = 21,
    DUCK_TIMESTAMP_NS = 22,
    DUCK_LIST = 24,
    DUCK_STRUCT = 25,
    DUCK_MAP = 26,
    DUCK_UUID = 27,
    DUCK_TIME_ZONED = 30,
    DUCK_TIMESTAMP_ZONED = 31,
    DUCK_NULL = 36,
    DUCK_TIME_NS = 39,
};

struct duck_result {
    void *opaque[6];
};
struct duck_list_entry { /* The elements of one list in the child vector. */
    uint64_t offset, length;
};
struct duck_string { /* Up to 12 bytes are stored in place, starting at `prefix`. */
    uint32_t length;
    char prefix[4];
    const char *heap_data;
};

/* Lists each function's return type, name without "duckdb_", and parameters. Handles are opaque. */
#define DUCK_FUNCTIONS(F)                                                                          \
    F(const char *, library_version, void)                                                         \
    F(int, create_config, void **)                                                                 \
    F(int, set_config, void *, const char *, const char *)                                         \
    F(void, destroy_config, void **)                                                               \
    F(int, open_ext, const char *, void **, void *, char **)                                       \
    F(void, close, void **)                                                                        \
    F(int, connect, void *, void **)                                                               \
    F(void, disconnect, void **)                                                                   \
    F(void, free, void *)                                                                          \
    F(int, query, void *, const char *, struct duck_result *)                                      \
    F(int, prepare, void *, const char *, void **)                                                 \
    F(const char *, prepare_error, void *)                                                         \
    F(void, destroy_prepare, void **)                                                              \
    F(int, execute_prepared_streaming, void *, struct duck_result *)                               \
    F(const char *, result_error, struct duck_result *)                                            \
    F(void, destroy_result, struct duck_result *)                                                  \
    F(uint64_t, column_count, struct duck_result *)                                                \
    F(void *, column_logical_type, struct duck_result *, uint64_t)                                 \
    F(void *, fetch_chunk, struct duck_result)                                                     \
    F(void, destroy_data_chunk, void **)                                                           \
    F(uint64_t, data_chunk_get_size, void *)                                                       \
    F(void, data_chunk_set_size, void *, uint64_t)                                                 \
    F(void *, data_chunk_get_vector, void *, uint64_t)                                             \
    F(uint64_t, vector_size, void)                                                                 \
    F(void *, vector_get_data, void *)                                                             \
    F(uint64_t *, vector_get_validity, void *)                                                     \
    F(void, vector_ensure_validity_writable, void *)                                               \
    F(void, vector_assign_string_element_len, void *, uint64_t, const char *, uint64_t)            \
    F(void *, list_vector_get_child, void *)                                                       \
    F(uint64_t, list_vector_get_size, void *)                                                      \
    F(int, list_vector_set_size, void *, uint64_t)                                                 \
    F(int, list_vector_reserve, void *, uint64_t)                                                  \
    F(void *, struct_vector_get_child, void *, uint64_t)                                           \
    F(int, get_type_id, void *)                                                                    \
    F(uint8_t, decimal_width, void *)                                                              \
    F(uint8_t, decimal_scale, void *)                                                              \
    F(char *, logical_type_get_alias, void *)                                                      \
    F(void, logical_type_set_alias, void *, const char *)                                          \
    F(void *, list_type_child_type, void *)                                                        \
    F(void *, map_type_key_type, void *)                                                           \
    F(void *, map_type_value_type, void *)                                                         \
    F(uint64_t, struct_type_child_count, void *)                                                   \
    F(char *, struct_type_child_name, void *, uint64_t)                                            \
    F(void *, struct_type_child_type, void *, uint64_t)                                            \
    F(void *, create_logical_type, int)                                                            \
    F(void *, create_decimal_type, uint8_t, uint8_t)                                               \
    F(void *, create_list_type, void *)                                                            \
    F(void *, create_map_type, void *, void *)                                                     \
    F(void *, create_struct_type, void **, const char **, uint64_t)                                \
    F(void, destroy_logical_type, void **)                                                         \
    F(void *, create_table_function, void)                                                         \
    F(void, destroy_table_function, void **)                                                       \
    F(void, table_function_set_name, void *, const char *)                                         \
    F(void, table_function_set_extra_info, void *, void *, void (*)(void *))                       \
    F(void, table_function_set_bind, void *, void (*)(void *))                                     \
    F(void, table_function_set_init, void *, void (*)(void *))                                     \
    F(void, table_function_set_function, void *, void (*)(void *, void *))                         \
    F(int, register_table_function, void *, void *)                                                \
    F(void *, bind_get_extra_info, void *)                                                         \
    F(void, bind_add_result_column, void *, const char *, void *)                                  \
    F(void *, function_get_extra_info, void *)                                                     \
    F(void, function_set_error, void *, const char *)

struct duck_api {
#define DUCK_MEMBER(result, name, ...) result (*name)(__VA_ARGS__); // NOLINT(*-macro-parentheses)
    DUCK_FUNCTIONS(DUCK_MEMBER)
#undef DUCK_MEMBER
};
extern struct duck_api duck; /* valid after duck_load() */

struct duck_session {
    void *database, *connection;
};

/* These functions block, so they must run on a background thread, not on the event loop. */
bool duck_load(struct pq_failure *failure);
/* Opens an in-memory database that has no threads of its own, and cannot load extensions. */
bool duck_open(struct duck_session *session, struct pq_failure *failure);
void duck_close(struct duck_session *session);
/* Records a DuckDB error under `code`, or ENOMEM or EIO if that is the cause. Returns false. */
MYCO_OPTIONAL_RESULT bool duck_fail(
    struct pq_failure *failure, const char *code, const char *context, const char *error);
