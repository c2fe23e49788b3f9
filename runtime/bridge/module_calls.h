/* The public functions that native modules call. A module receives them as a table, because it
 * cannot see the symbols of a static host, or of a library that an interpreter has loaded. */
#pragma once

#include "mycorrizal_redis.h"
#include "mycorrizal_relay.h"
#include "mycorrizal_uv.h"

/* The functions that the library exposes to modules, as X(struct member, function). */
#define MYCO_MODULE_CALLS(X)                                                                       \
    X(id, myco_id)                                                                                 \
    X(strerror, myco_strerror)                                                                     \
    X(errname, myco_errname)                                                                       \
    X(last_error, myco_last_error)                                                                 \
    X(access_version, myco_access_version)                                                         \
    X(put, myco_put_async)                                                                         \
    X(get, myco_get_async)                                                                         \
    X(try_get, myco_try_get)                                                                       \
    X(value_release, myco_value_release)                                                           \
    X(is_septum_deleted, myco_septum_deleted)                                                      \
    X(watch_keys, myco_watch_keys)                                                                 \
    X(unwatch, myco_unwatch)                                                                       \
    X(try_publish, myco_try_publish)                                                               \
    X(publish_async, myco_publish_async)                                                           \
    X(subscribe, myco_subscribe_with)                                                              \
    X(unsubscribe, myco_unsubscribe)                                                               \
    X(flush, myco_flush_async)                                                                     \
    X(stream_for_subject, myco_stream_for_subject)                                                 \
    X(relay_settings, myco_stream_relay_settings)                                                  \
    X(try_deliver, myco_relay_try_deliver)                                                         \
    X(deliver, myco_relay_deliver)                                                                 \
    X(store, myco_stream_relay_store)                                                              \
    X(store_batch, myco_stream_relay_store_batch)                                                  \
    X(select, myco_stream_select_async)                                                            \
    X(count, myco_stream_count_async)                                                              \
    X(read, myco_stream_read_async)                                                                \
    X(purge, myco_stream_purge_async)                                                              \
    X(fetch, myco_fetch_async)                                                                     \
    X(ack, myco_ack)                                                                               \
    X(ack_many, myco_stream_ack_many_async)                                                        \
    X(ack_through, myco_stream_ack_through_async)                                                  \
    X(run_redis, myco_redis)                                                                       \
    X(redis_placement, myco_redis_placement)                                                       \
    X(redis_peek, myco_redis_peek)                                                                 \
    X(count_receivers, myco_redis_receivers)                                                       \
    X(pubsub_local, myco_redis_pubsub_local)                                                       \
    X(pubsub, myco_redis_pubsub)                                                                   \
    X(is_swapped, myco_redis_swapped)

struct myco_module_calls {
#define X(member, function) __typeof__(function) *member;
    MYCO_MODULE_CALLS(X)
#undef X
};
