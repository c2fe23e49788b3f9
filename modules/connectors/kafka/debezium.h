/* Change records in Debezium's JSON envelope, as Kafka Connect's JsonConverter writes it:
 * https://debezium.io/documentation/reference/stable/connectors/postgresql.html#postgresql-events
 *
 *     {"schema":{…},"payload":{"before":…,"after":…,"source":{"schema":…,"table":…},"op":"u"}}
 *
 * The wrapper with the schema is optional. Without it, a message is only the payload. */
#pragma once

#include <string.h>

#include "connectors/kafka/lua_client.h"
#include "record/batch.h"

/* The placeholder for a large value that an update did not change, and its base64 encoding. */
#define DEBEZIUM_UNAVAILABLE        "__debezium_unavailable_value"
#define DEBEZIUM_UNAVAILABLE_BASE64 "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="

/* Returns a member of a map. Its type is REC_ABSENT if there is none. */
struct rec_cell debezium_get_member(
    const struct rec_batch *batch, struct rec_cell map, const char *name);
bool debezium_equals(const struct rec_batch *batch, struct rec_cell value, const char *expected);
/* Reads an integer from a JSON number or string. Schema parameters store integers as strings. */
bool debezium_read_integer(const struct rec_batch *batch, struct rec_cell value, int64_t *number);
/* Parses a string value of the batch as JSON, into `value`. Returns false if it is invalid. */
bool debezium_parse_json(struct rec_batch *batch, struct rec_cell text, struct rec_cell *value);
/* Replaces a base64 string with its bytes. Returns false if it is invalid. */
bool debezium_read_bytes(struct rec_batch *batch, struct rec_cell *value);
/* Returns whether raw JSON text is one of Debezium's placeholders for an unchanged large value. */
bool debezium_is_toast_placeholder(struct myco_slice text);
/* Decodes `value` in place from the Debezium encoding that `schema` names, such as days since 1970.
 * Returns false if it is invalid. `depth` is the number of arrays that enclose the value. */
bool debezium_decode(struct rec_batch *batch, struct rec_cell schema, bool is_postgres, int depth,
    struct rec_cell *value);

struct debezium_reader {
    int64_t deleted_key_hash; /* the key's hash if the last message was a delete, else 0 */
    bool has_many_partitions;
    bool keeps_invalid; /* Emit an invalid message as a failed record instead of stopping. */
    char reason[KA_TEXT_MAX / 2];
};

enum debezium_parse_result { DEBEZIUM_CHANGE, DEBEZIUM_NO_CHANGE, DEBEZIUM_INVALID };

/* Fills the batch's last row with the change in a message. */
enum debezium_parse_result debezium_read(struct debezium_reader *reader, struct rec_batch *batch,
    const rd_kafka_message_t *message, struct myco_buf *scratch);
