/* See name_binding.h. */
#include "core/serve/name_binding.h"

#include <string.h>

#include "base/hash.h"
#include "core/serve/load_leases_and_invalidation.h"
#include "core/serve/scan.h"

uint32_t core_name_tag(const char *name)
{
    return (uint32_t)myco_hash(name, strlen(name)) | 1;
}

uint32_t core_current_name_tag(const struct myco_core *core, uint64_t id)
{
    const struct myco_septum_record *septum = myco_state_visible_septum(core->state, id);
    return septum ? core_name_tag(septum->name) : 0;
}

bool core_is_renamed(const struct myco_core *core, uint64_t id, uint32_t name_tag)
{
    uint32_t current_tag = name_tag ? core_current_name_tag(core, id) : 0;
    return current_tag && current_tag != name_tag;
}

bool core_can_be_renamed(const struct myco_core *core, uint64_t id)
{
    const struct myco_septum_record *septum = myco_state_visible_septum(core->state, id);
    return septum && septum->options.shard_count == 1 && !septum->reshard_count &&
           septum->name[0] != '_';
}

enum tag_field { TAG_NOWHERE, TAG_IN_LIMIT, TAG_IN_IF_VERSION };

static enum tag_field tag_field_of(enum myco_request kind, uint32_t limit)
{
    switch ((int)kind) {
    case MYCO_REQUEST_GET:
    case MYCO_REQUEST_PUT:
    case MYCO_REQUEST_DEL:
    case MYCO_REQUEST_CHANGE:
    case MYCO_REQUEST_BATCH:
    case MYCO_REQUEST_COMMIT:
    case MYCO_REQUEST_WATCH: return TAG_IN_LIMIT;
    case MYCO_REQUEST_COUNT:
    case MYCO_REQUEST_COUNT_PREFIX:
    case MYCO_REQUEST_SCAN:
    case MYCO_REQUEST_RANGE_SCAN: return TAG_IN_IF_VERSION;
    case MYCO_REQUEST_BACKING:
        return limit == CORE_BACKING_INVALIDATE ? TAG_IN_IF_VERSION : TAG_NOWHERE;
    default: return TAG_NOWHERE;
    }
}

void core_name_tag_pack(
    enum myco_request kind, uint32_t name_tag, uint32_t *limit, uint64_t *if_version)
{
    enum tag_field field = tag_field_of(kind, *limit);
    if (field == TAG_IN_LIMIT) *limit = name_tag;
    if (field == TAG_IN_IF_VERSION) *if_version = name_tag;
}

uint32_t core_name_tag_unpack(enum myco_request kind, uint32_t limit, uint64_t if_version)
{
    enum tag_field field = tag_field_of(kind, limit);
    return field == TAG_IN_LIMIT ? limit : field == TAG_IN_IF_VERSION ? (uint32_t)if_version : 0;
}
