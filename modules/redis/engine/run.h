/* The interface for command implementations, such as strings.c. A "run" is one execution of a batch
 * of commands on the primary, and a "call" is one command of it. A command computes its result in
 * one step, writes whole values, and never blocks. All writes of a run become one log record. */
#pragma once

#include "base/mem.h"
#include "base/slice.h"
#include "redis/engine/command_table.h"
#include "redis/engine/imports.h"
#include "redis/engine/keyspace.h"
#include "redis/engine/pending_writes.h"
#include "redis/formats/resp.h"

struct redis_instance;

/* What a receipt needs of the replies of a pipeline (run.c). */
struct redis_kept_reply {
    size_t reply_size, command_bytes; /* Up to the last command with an effect, or 0 without one. */
    struct myco_buf large_reads;      /* The u32 offset and size of each reply that is omitted. */
};

struct redis_run {
    struct redis_instance *instance;
    const struct core_engine_host *host;
    struct core_shard shard;
    const struct myco_septum_record *septum;
    unsigned resp_version;
    int database_index; /* the client's database number, or -1 if unknown */
    uint64_t now_ms;    /* the shard's clock, which is read once for these commands */
    bool may_write;
    bool sees_uncommitted;  /* Reads use the latest values, so the reply awaits their commit. */
    bool follows_unsettled; /* Reading a key that has an uncommitted write fails the run. */
    bool watch_failed;      /* A watched key has changed, which aborts the transaction. */
    uint32_t silent_command_count; /* commands that produce no reply */
    int status;           /* 0, or the error (such as ENOMEM) that has ended these commands. */
    bool is_atomic;       /* The run is a transaction. */
    bool forbids_publish; /* The client may not publish. */
    bool skips_access_tracking;   /* Reads do not count as accesses. */
    bool forbids_pubsub_command;  /* The client may not run PUBSUB. */
    uint8_t shard_count;          /* in cluster mode; otherwise 0 */
    bool has_keyspace_subscriber; /* Keyspace events have a subscriber. */
    uint64_t script_cpu_ns;       /* CPU time used by its scripts */
    uint64_t work_units;          /* the estimated CPU work done so far (work_budget.h) */
    uint64_t work_max; /* Beyond this `work_units`, the run must span several loop iterations. */
    struct redis_long_run *long_run; /* NULL unless it spans several loop iterations */
    bool allows_chunked_reply;       /* The caller can fetch a large reply in pieces. */
    struct myco_buf reply;
    /* The end of a large reply, not encoded yet; or NULL. */
    struct redis_range *unencoded_reply_range;
    struct myco_buf commit_effects; /* published after the commit (keyspace_events_and_publish.h) */
    unsigned report_flags;          /* see run_report.h; 0 if no report is wanted */
    struct myco_buf script_calls;   /* commands that scripts called, for run_report.h */
    struct redis_kept_reply kept;
    struct redis_pending_writes pending;
    struct redis_keyspace keyspace;
    /* private */
    size_t command_effects_offset;  /* size of `commit_effects` when the current command began */
    const char *edit_error;         /* why an edit of the current command was refused, or NULL */
    uint32_t started_command_count; /* commands that have begun */
    uint32_t
        last_notified_call_number; /* `started_command_count` when redis_notify() was last called */
};

struct redis_call {
    struct redis_run *run;
    struct myco_buf *out; /* The command appends its reply here. */
    enum redis_command command;
    uint32_t argc;
    const struct myco_slice *arguments; /* The first is the command's name. */
};

/* Runs a command from inside another, such as a script, and appends its reply to `out`. The
 * arguments' bytes must stay valid until the whole batch of commands ends. */
void redis_run_nested_command(struct redis_run *run, struct myco_buf *out, uint32_t count,
    const struct myco_slice *arguments);
/* Rolls back the writes and events of the current command and its nested ones. The reply stays. */
void redis_rollback_command(struct redis_run *run);

#define REDIS_WRONGTYPE "WRONGTYPE Operation against a key holding the wrong kind of value"

#define REDIS_ERR_NOT_INTEGER "ERR value is not an integer or out of range"
#define REDIS_ERR_SYNTAX      "ERR syntax error"

/* Parses an argument as an integer. Returns false after an error reply. */
bool redis_parse_int(const struct redis_call *call, uint32_t argument, int64_t *number);
/* Adds two floats given as text. `current` may be NULL for 0. *sum is valid until the run ends.
 * Returns false after an error reply, which is `parse_error` if `current` is not a number. */
bool redis_add_float(struct redis_call *call, const struct myco_slice *current,
    struct myco_slice increment, const char *parse_error, struct myco_slice *sum);

/* These commands share the handler of another command, which can tell them apart by `command`. */
#define redis_do_bitfield_ro          redis_do_bitfield
#define redis_do_blmpop               redis_do_blmove
#define redis_do_brpop                redis_do_blpop
#define redis_do_brpoplpush           redis_do_blmove
#define redis_do_bzmpop               redis_do_blmove
#define redis_do_bzpopmax             redis_do_blpop
#define redis_do_bzpopmin             redis_do_blpop
#define redis_do_copy_to              redis_do_restore
#define redis_do_decr                 redis_do_incr
#define redis_do_decrby               redis_do_incr
#define redis_do_eval_ro              redis_do_eval
#define redis_do_evalsha_ro           redis_do_evalsha
#define redis_do_expireat             redis_do_expire
#define redis_do_expiretime           redis_do_ttl
#define redis_do_fcall_ro             redis_do_fcall
#define redis_do_geohash              redis_do_geopos
#define redis_do_georadius_ro         redis_do_georadius
#define redis_do_georadiusbymember    redis_do_georadius
#define redis_do_georadiusbymember_ro redis_do_georadius
#define redis_do_geosearch            redis_do_georadius
#define redis_do_geosearchstore       redis_do_georadius
#define redis_do_getdel               redis_do_get
#define redis_do_hexists              redis_do_hstrlen
#define redis_do_hexpireat            redis_do_hexpire
#define redis_do_hexpiretime          redis_do_httl
#define redis_do_hgetdel              redis_do_hpersist
#define redis_do_hkeys                redis_do_hgetall
#define redis_do_hmget                redis_do_hget
#define redis_do_hmset                redis_do_hset
#define redis_do_hpexpire             redis_do_hexpire
#define redis_do_hpexpireat           redis_do_hexpire
#define redis_do_hpexpiretime         redis_do_httl
#define redis_do_hpttl                redis_do_httl
#define redis_do_hvals                redis_do_hgetall
#define redis_do_incrby               redis_do_incr
#define redis_do_lpushx               redis_do_lpush
#define redis_do_move_from            redis_do_del
#define redis_do_move_to              redis_do_restore
#define redis_do_msetnx               redis_do_mset
#define redis_do_pexpire              redis_do_expire
#define redis_do_pexpireat            redis_do_expire
#define redis_do_pexpiretime          redis_do_ttl
#define redis_do_psetex               redis_do_setex
#define redis_do_pttl                 redis_do_ttl
#define redis_do_renamenx             redis_do_rename
#define redis_do_rpop                 redis_do_lpop
#define redis_do_rpoplpush            redis_do_lmove
#define redis_do_rpush                redis_do_lpush
#define redis_do_rpushx               redis_do_lpush
#define redis_do_scard                redis_do_llen
#define redis_do_sdiff                redis_do_sinter
#define redis_do_sdiffstore           redis_do_sinterstore
#define redis_do_smismember           redis_do_sismember
#define redis_do_sort_ro              redis_do_sort
#define redis_do_spublish             redis_do_publish
#define redis_do_srandmember          redis_do_hrandfield
#define redis_do_srem                 redis_do_sadd
#define redis_do_sscan                redis_do_hscan
#define redis_do_substr               redis_do_getrange
#define redis_do_sunion               redis_do_sinter
#define redis_do_sunionstore          redis_do_sinterstore
#define redis_do_unlink               redis_do_del
#define redis_do_xautoclaim           redis_do_xack
#define redis_do_xclaim               redis_do_xack
#define redis_do_xdel                 redis_do_xlen
#define redis_do_xrange               redis_do_xlen
#define redis_do_xreadgroup           redis_do_xread
#define redis_do_xrevrange            redis_do_xlen
#define redis_do_xsetid               redis_do_xlen
#define redis_do_xtrim                redis_do_xlen
#define redis_do_zcard                redis_do_llen
#define redis_do_zdiff                redis_do_zinter
#define redis_do_zdiffstore           redis_do_zinter
#define redis_do_zintercard           redis_do_zinter
#define redis_do_zinterstore          redis_do_zinter
#define redis_do_zlexcount            redis_do_zcount
#define redis_do_zmpop                redis_do_lmpop
#define redis_do_zmscore              redis_do_zscore
#define redis_do_zpopmax              redis_do_zpopmin
#define redis_do_zrandmember          redis_do_hrandfield
#define redis_do_zrangebylex          redis_do_zrange
#define redis_do_zrangebyscore        redis_do_zrange
#define redis_do_zrem                 redis_do_sadd
#define redis_do_zremrangebylex       redis_do_zcount
#define redis_do_zremrangebyrank      redis_do_zcount
#define redis_do_zremrangebyscore     redis_do_zcount
#define redis_do_zrevrange            redis_do_zrange
#define redis_do_zrevrangebylex       redis_do_zrange
#define redis_do_zrevrangebyscore     redis_do_zrange
#define redis_do_zrevrank             redis_do_zrank
#define redis_do_zscan                redis_do_hscan
#define redis_do_zunion               redis_do_zinter
#define redis_do_zunionstore          redis_do_zinter

/* Declares redis_do_NAME() for every command that the primary runs. */
typedef void redis_handler(struct redis_call *call);
#define X(name, arity, flags, first, last, step, family, doc) redis_handler redis_do_##name;
REDIS_PRIMARY_COMMANDS(X)
#undef X
