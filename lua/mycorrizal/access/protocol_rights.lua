-- The rows of the permission table (admin/required_rights.lua) for Redis commands, JetStream requests and the HTTP
-- routes that are not pulse commands. They are in this layer because the protocol servers read them.
-- An operation without a row is refused. An operation that returns stored data always needs `read`.

local M <const> = {}

-- ── Redis ── "mycel" is checked on the septum of the selected database, and "cytoplasm" on the name _redis.

local REDIS <const> = {
  -- modules/redis checks hypha:manage:clients for the subcommands that affect or expose other clients.
  [""] = [[acl asking auth client cluster command config discard echo exec hello info latency module monitor multi ping
    punsubscribe quit readonly readwrite reset role select sentinel slowlog sunsubscribe time unsubscribe unwatch
    wait]],
  ["cytoplasm:read"] = "psubscribe pubsub ssubscribe subscribe",
  ["cytoplasm:write"] = "publish spublish",
  ["mycel:read"] = [[bitcount bitfield_ro bitpos dbsize eval_ro evalsha_ro exists expiretime fcall_ro function geodist
    geohash geopos georadius_ro georadiusbymember_ro geosearch get getbit getrange hexists hget hgetall hkeys hlen hmget
    hrandfield hscan hstrlen hvals keys lcs lindex llen lpos lrange mget object pexpiretime pfcount pttl randomkey scan
    scard script sdiff sinter sintercard sismember smembers smismember sort_ro srandmember sscan strlen substr sunion
    touch ttl type watch xinfo xlen xpending xrange xread xrevrange zcard zcount zdiff zinter zintercard zlexcount
    zmscore zrandmember zrange zrangebylex zrangebyscore zrank zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan
    waitaof zscore zunion hexpiretime hpexpiretime hpttl httl memory dump]],
  -- These reply with at most a status, a count or a length. SET with GET, and ZADD with INCR, also need mycel:read.
  ["mycel:write"] = [[append del expire expireat flushall flushdb geoadd hdel hmset hset hsetnx linsert lpush lpushx
    lrem lset ltrim mset msetnx persist pexpire pexpireat pfadd psetex rpush rpushx sadd set setex setnx setrange srem
    unlink xack xadd xdel xgroup xsetid xtrim zadd zrem zremrangebylex zremrangebyrank zremrangebyscore restore
    hexpire hexpireat hpersist hpexpire hpexpireat hsetex]],
  -- These return stored data, or compute what they write from it.
  ["mycel:read, mycel:write"] = [[bitfield bitop blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin copy decr
    decrby eval evalsha fcall georadius georadiusbymember geosearchstore getdel getex getset hincrby hincrbyfloat incr
    incrby incrbyfloat lmove lmpop lpop pfmerge rename renamenx rpop rpoplpush sdiffstore setbit sinterstore smove sort
    spop sunionstore xautoclaim xclaim xreadgroup zdiffstore zincrby zinterstore zmpop zpopmax zpopmin zrangestore
    zunionstore move swapdb hgetdel hgetex]],
}

--- The permissions of each Redis command, separated by commas.
---@type table<string, string>
M.REDIS = {}
for rule, names in pairs(REDIS) do
  for name in names:gmatch "%S+" do M.REDIS[name] = rule end
end

-- ── NATS ── PUB needs cytoplasm:write on its subject, and SUB needs cytoplasm:read.

--- The method that each JetStream request needs on its stream (cytoplasm) or bucket (mycel). A request with `false`
--- names neither, and lists only what the user may read. Consuming as a member of a group also needs `write`.
---@type table<string, "read"|"write"|"manage"|false>
M.JETSTREAM = {
  ["API.INFO"] = false, ["API.STREAM.NAMES"] = false, ["API.STREAM.LIST"] = false,
  ["API.STREAM.CREATE"] = "manage", ["API.STREAM.UPDATE"] = "manage", ["API.STREAM.DELETE"] = "manage",
  ["API.STREAM.PURGE"] = "manage", ["API.STREAM.MSG.DELETE"] = "manage", ["API.CONSUMER.PAUSE"] = "manage",
  ["API.CONSUMER.RESET"] = "manage", ["API.CONSUMER.UNPIN"] = "manage",
  ["API.STREAM.INFO"] = "read", ["API.STREAM.MSG.GET"] = "read", ["API.DIRECT.GET"] = "read",
  ["API.CONSUMER.CREATE"] = "read", ["API.CONSUMER.DURABLE.CREATE"] = "read", ["API.CONSUMER.DELETE"] = "read",
  ["API.CONSUMER.INFO"] = "read", ["API.CONSUMER.NAMES"] = "read", ["API.CONSUMER.LIST"] = "read",
  ["API.CONSUMER.MSG.NEXT"] = "read", ["ACK"] = "read", ["FC"] = "read",
  ["$KV"] = "write",
}

-- ── HTTP ──

--- The pulse command or admin request whose permissions each route needs. Its arguments are the path's parameters.
--- "hello" needs only a signed-in user.
---@type table<string, string>
M.HTTP = {
  ["GET /session"] = "hello",
  ["GET /watch"] = "hello", -- each watched call is checked separately
  ["GET /events"] = "events",
  ["GET /workflows/:name/tap"] = "workflow tap",
  ["GET /values/:septum"] = "scan",
  ["GET /values/:septum/*key"] = "get",
  ["PUT /values/:septum/*key"] = "put",
  ["DELETE /values/:septum/*key"] = "del",
  ["GET /changes/:septum"] = "watch",
  ["GET /subjects/*subject"] = "sub",
  ["POST /subjects/*subject"] = "pub",
  ["GET /streams/:stream/follow"] = "replay",
}

return M
