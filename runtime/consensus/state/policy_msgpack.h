/* Helpers over libmsgpack that write the input documents of policies and read their results. */
#pragma once

#include <msgpack.h>

#include "consensus/state/policy.h"

void myco_pack_init(msgpack_packer *pack, struct myco_buf *out);
void myco_pack_str(msgpack_packer *pack, const char *text);
void myco_pack_slice(msgpack_packer *pack, struct myco_slice text);
void myco_pack_key_str(msgpack_packer *pack, const char *key, const char *value); /* NULL: nil. */
void myco_pack_key_u64(msgpack_packer *pack, const char *key, uint64_t value);
void myco_pack_key_bool(msgpack_packer *pack, const char *key, bool value);
void myco_pack_id(msgpack_packer *pack, uint64_t id); /* As 16 hex digits, or nil for 0. */
void myco_pack_key_id(msgpack_packer *pack, const char *key, uint64_t id);
void myco_pack_key_slice(msgpack_packer *pack, const char *key, struct myco_slice value);
void myco_pack_key_array(msgpack_packer *pack, const char *key, size_t count); /* Items follow. */
void myco_pack_labels(msgpack_packer *pack, const char *labels);
/* Packs label lists such as "zone=a,rack=7" as one map. `overrides` wins if a name is in both. */
void myco_pack_merged_labels(msgpack_packer *pack, const char *labels, const char *overrides);
/* Packs the three fields id, name and labels. */
void myco_pack_node_fields(
    msgpack_packer *pack, uint64_t id, const char *name, const char *labels, const char *overrides);

/* One evaluation of a policy. Zero it, write `input`, run it, then call myco_policy_call_free(). */
struct myco_policy_call {
    struct myco_buf input, output;
    msgpack_unpacked decoded;
    struct myco_err err;
};
/* Both return the result, which `call` owns, or NULL on failure. The second only decodes `output`. */
const msgpack_object *myco_policy_call_run(
    struct myco_policy_call *call, const struct myco_policy_engine *engine, int kind);
const msgpack_object *myco_policy_call_decode(struct myco_policy_call *call);
void myco_policy_call_free(struct myco_policy_call *call);

/* These read a document. They return NULL or false if the object is missing or of another type. */
const msgpack_object *myco_doc_get(const msgpack_object *map, const char *key);
bool myco_doc_to_id(const msgpack_object *object, uint64_t *id);
/* Accepts integers, and floats with an integer value. */
bool myco_doc_to_u64(const msgpack_object *object, uint64_t *value);
bool myco_doc_equals_str(const msgpack_object *object, const char *text);
