/* Commands of values that are more than a string, as names.h has them. */
#ifndef MYCO_CORE_REDIS_NAMES_TYPES_H
#define MYCO_CORE_REDIS_NAMES_TYPES_H

#define REDIS_CONTAINERS(X)                                                                        \
    REDIS_COLLECTIONS(X) REDIS_COMBINED(X) REDIS_STREAMS(X) REDIS_BITS(X) REDIS_PLACES(X)

#define REDIS_COLLECTIONS(X)                                                                       \
    X(hdel, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, hash, "Deletes fields of a hash")               \
    X(hexists, 3, REDIS_READ | REDIS_FAST, 1, 1, 1, hash, "Returns whether a hash has a field")    \
    X(hget, 3, REDIS_READ | REDIS_FAST, 1, 1, 1, hash, "Returns the value of a field")             \
    X(hgetall, 2, REDIS_READ, 1, 1, 1, hash, "Returns all fields and values of a hash")            \
    X(hincrby, 4, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, hash,                           \
        "Adds a number to a whole number in a field")                                              \
    X(hincrbyfloat, 4, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, hash,                      \
        "Adds to a number in a field that may have a fraction")                                    \
    X(hkeys, 2, REDIS_READ, 1, 1, 1, hash, "Returns all fields of a hash")                         \
    X(hlen, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, hash, "Returns how many fields a hash has")       \
    X(hmget, -3, REDIS_READ | REDIS_FAST, 1, 1, 1, hash, "Returns the values of several fields")   \
    X(hmset, -4, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, hash, "Sets fields of a hash")   \
    X(hrandfield, -2, REDIS_READ, 1, 1, 1, hash, "Returns any fields of a hash")                   \
    X(hscan, -3, REDIS_READ, 1, 1, 1, hash, "Returns some of the fields, and where to go on")      \
    X(hset, -4, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, hash, "Sets fields of a hash")    \
    X(hsetnx, 4, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, hash,                            \
        "Sets a field if it is not there")                                                         \
    X(hstrlen, 3, REDIS_READ | REDIS_FAST, 1, 1, 1, hash,                                          \
        "Returns how long the value of a field is")                                                \
    X(hvals, 2, REDIS_READ, 1, 1, 1, hash, "Returns all values of a hash")                         \
    X(lindex, 3, REDIS_READ, 1, 1, 1, list, "Returns what stands at a place of a list")            \
    X(linsert, 5, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, list,                                        \
        "Inserts a value before or after another")                                                 \
    X(llen, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, list, "Returns how long a list is")               \
    X(lmove, 5, REDIS_WRITE | REDIS_GROWS, 1, 2, 1, list,                                          \
        "Takes a value from one end of a list, and puts it to one of another")                     \
    X(lpop, -2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, list,                                           \
        "Takes values from the beginning of a list")                                               \
    X(lpos, -3, REDIS_READ, 1, 1, 1, list, "Returns where a value stands")                         \
    X(lpush, -3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, list,                            \
        "Puts values to the beginning of a list")                                                  \
    X(lpushx, -3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, list,                           \
        "Puts values to the beginning of a list that is there")                                    \
    X(lrange, 4, REDIS_READ, 1, 1, 1, list, "Returns a part of a list")                            \
    X(lrem, 4, REDIS_WRITE, 1, 1, 1, list, "Removes a value from a list")                          \
    X(lset, 4, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, list,                                           \
        "Replaces what stands at a place of a list")                                               \
    X(ltrim, 4, REDIS_WRITE, 1, 1, 1, list, "Keeps a part of a list only")                         \
    X(rpop, -2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, list, "Takes values from the end of a list")    \
    X(rpoplpush, 3, REDIS_WRITE | REDIS_GROWS, 1, 2, 1, list,                                      \
        "Takes the last value of a list, and puts it to the beginning of another")                 \
    X(rpush, -3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, list,                            \
        "Puts values to the end of a list")                                                        \
    X(rpushx, -3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, list,                           \
        "Puts values to the end of a list that is there")                                          \
    X(sadd, -3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, set, "Adds members to a set")     \
    X(scard, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, set, "Returns how many members a set has")       \
    X(sdiff, -2, REDIS_READ, 1, -1, 1, set, "Returns what the first set has, and no other")        \
    X(sdiffstore, -3, REDIS_WRITE | REDIS_GROWS, 1, -1, 1, set,                                    \
        "Keeps what the first set has, and no other")                                              \
    X(sinter, -2, REDIS_READ, 1, -1, 1, set, "Returns what all sets have")                         \
    X(sintercard, -3, REDIS_READ, 0, 0, 0, set, "Returns how much all sets have in common")        \
    X(sinterstore, -3, REDIS_WRITE | REDIS_GROWS, 1, -1, 1, set, "Keeps what all sets have")       \
    X(sismember, 3, REDIS_READ | REDIS_FAST, 1, 1, 1, set, "Returns whether a set has a member")   \
    X(smembers, 2, REDIS_READ, 1, 1, 1, set, "Returns all members of a set")                       \
    X(smismember, -3, REDIS_READ | REDIS_FAST, 1, 1, 1, set, "Returns which members a set has")    \
    X(smove, 4, REDIS_WRITE | REDIS_FAST, 1, 2, 1, set, "Moves a member from one set to another")  \
    X(spop, -2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, set, "Takes any members out of a set")          \
    X(srandmember, -2, REDIS_READ, 1, 1, 1, set, "Returns any members of a set")                   \
    X(srem, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, set, "Removes members from a set")              \
    X(sscan, -3, REDIS_READ, 1, 1, 1, set, "Returns some of the members, and where to go on")      \
    X(sunion, -2, REDIS_READ, 1, -1, 1, set, "Returns what any of the sets has")                   \
    X(sunionstore, -3, REDIS_WRITE | REDIS_GROWS, 1, -1, 1, set, "Keeps what any of the sets has") \
    X(zadd, -4, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, sorted_set,                       \
        "Adds members with scores, or changes their scores")                                       \
    X(zcard, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, sorted_set,                                      \
        "Returns how many members a sorted set has")                                               \
    X(zcount, 4, REDIS_READ | REDIS_FAST, 1, 1, 1, sorted_set,                                     \
        "Returns how many members have a score in a range")                                        \
    X(zincrby, 4, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, sorted_set,                     \
        "Adds to the score of a member")                                                           \
    X(zlexcount, 4, REDIS_READ | REDIS_FAST, 1, 1, 1, sorted_set,                                  \
        "Returns how many members are in a range of their own order")                              \
    X(zmscore, -3, REDIS_READ | REDIS_FAST, 1, 1, 1, sorted_set,                                   \
        "Returns the scores of several members")                                                   \
    X(zpopmax, -2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, sorted_set,                                  \
        "Takes the members with the highest scores")                                               \
    X(zpopmin, -2, REDIS_WRITE | REDIS_FAST, 1, 1, 1, sorted_set,                                  \
        "Takes the members with the lowest scores")                                                \
    X(zrandmember, -2, REDIS_READ, 1, 1, 1, sorted_set, "Returns any members of a sorted set")     \
    X(zrange, -4, REDIS_READ, 1, 1, 1, sorted_set, "Returns a range of members")                   \
    X(zrangebylex, -4, REDIS_READ, 1, 1, 1, sorted_set,                                            \
        "Returns members in a range of their own order")                                           \
    X(zrangebyscore, -4, REDIS_READ, 1, 1, 1, sorted_set,                                          \
        "Returns members with a score in a range")                                                 \
    X(zrank, -3, REDIS_READ | REDIS_FAST, 1, 1, 1, sorted_set, "Returns which place a member has") \
    X(zrem, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, sorted_set,                                     \
        "Removes members from a sorted set")                                                       \
    X(zremrangebylex, 4, REDIS_WRITE, 1, 1, 1, sorted_set,                                         \
        "Removes members in a range of their own order")                                           \
    X(zremrangebyrank, 4, REDIS_WRITE, 1, 1, 1, sorted_set,                                        \
        "Removes members in a range of places")                                                    \
    X(zremrangebyscore, 4, REDIS_WRITE, 1, 1, 1, sorted_set,                                       \
        "Removes members with a score in a range")                                                 \
    X(zrevrange, -4, REDIS_READ, 1, 1, 1, sorted_set, "Returns a range of members, from the end")  \
    X(zrevrangebylex, -4, REDIS_READ, 1, 1, 1, sorted_set,                                         \
        "Returns members in a range of their own order, from the end")                             \
    X(zrevrangebyscore, -4, REDIS_READ, 1, 1, 1, sorted_set,                                       \
        "Returns members with a score in a range, from the end")                                   \
    X(zrevrank, -3, REDIS_READ | REDIS_FAST, 1, 1, 1, sorted_set,                                  \
        "Returns which place a member has, from the end")                                          \
    X(zscan, -3, REDIS_READ, 1, 1, 1, sorted_set,                                                  \
        "Returns some of the members, and where to go on")                                         \
    X(zscore, 3, REDIS_READ | REDIS_FAST, 1, 1, 1, sorted_set, "Returns the score of a member")

#define REDIS_COMBINED(X)                                                                          \
    X(lcs, -3, REDIS_READ, 1, 2, 1, string,                                                        \
        "Returns the longest sequence that two values have in common")                             \
    X(lmpop, -4, REDIS_WRITE, 0, 0, 0, list, "Takes values from the first list that has any")      \
    X(sort, -2, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, generic,                                       \
        "Returns or keeps the elements of a key, sorted")                                          \
    X(sort_ro, -2, REDIS_READ, 1, 1, 1, generic, "Returns the elements of a key, sorted")          \
    X(zdiff, -3, REDIS_READ, 0, 0, 0, sorted_set,                                                  \
        "Returns what the first sorted set has, and no other")                                     \
    X(zdiffstore, -4, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, sorted_set,                              \
        "Keeps what the first sorted set has, and no other")                                       \
    X(zinter, -3, REDIS_READ, 0, 0, 0, sorted_set, "Returns what all sorted sets have")            \
    X(zintercard, -3, REDIS_READ, 0, 0, 0, sorted_set,                                             \
        "Returns how much all sorted sets have in common")                                         \
    X(zinterstore, -4, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, sorted_set,                             \
        "Keeps what all sorted sets have")                                                         \
    X(zmpop, -4, REDIS_WRITE, 0, 0, 0, sorted_set,                                                 \
        "Takes members from the first sorted set that has any")                                    \
    X(zrangestore, -5, REDIS_WRITE | REDIS_GROWS, 1, 2, 1, sorted_set,                             \
        "Keeps a range of members under another key")                                              \
    X(zunion, -3, REDIS_READ, 0, 0, 0, sorted_set, "Returns what any of the sorted sets has")      \
    X(zunionstore, -4, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, sorted_set,                             \
        "Keeps what any of the sorted sets has")

#define REDIS_BITS(X)                                                                              \
    X(bitcount, -2, REDIS_READ, 1, 1, 1, bitmap, "Returns how many bits of a value are set")       \
    X(bitfield, -2, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, bitmap,                                    \
        "Reads and changes numbers of any width within a value")                                   \
    X(bitfield_ro, -2, REDIS_READ | REDIS_FAST, 1, 1, 1, bitmap,                                   \
        "Reads numbers of any width within a value")                                               \
    X(bitop, -4, REDIS_WRITE | REDIS_GROWS, 2, -1, 1, bitmap,                                      \
        "Combines values bit by bit, and keeps what comes of it")                                  \
    X(bitpos, -3, REDIS_READ, 1, 1, 1, bitmap,                                                     \
        "Returns where the first bit is that is set, or is not")                                   \
    X(getbit, 3, REDIS_READ | REDIS_FAST, 1, 1, 1, bitmap, "Returns a bit of a value")             \
    X(setbit, 4, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, bitmap,                                       \
        "Sets a bit of a value, and returns what it was")                                          \
    X(pfadd, -2, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, hyperloglog,                     \
        "Has elements be counted")                                                                 \
    X(pfcount, -2, REDIS_READ, 1, -1, 1, hyperloglog,                                              \
        "Returns about how many different elements were counted")                                  \
    X(pfmerge, -2, REDIS_WRITE | REDIS_GROWS, 1, -1, 1, hyperloglog,                               \
        "Adds what other keys have counted")

#define REDIS_PLACES(X)                                                                            \
    X(geoadd, -5, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, geo, "Adds places to a sorted set")          \
    X(geodist, -4, REDIS_READ, 1, 1, 1, geo, "Returns how far two places are apart")               \
    X(geohash, -2, REDIS_READ, 1, 1, 1, geo, "Returns the geohashes of places")                    \
    X(geopos, -2, REDIS_READ, 1, 1, 1, geo, "Returns the longitudes and latitudes of places")      \
    X(georadius, -6, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, geo,                                      \
        "Returns or keeps the places around a point")                                              \
    X(georadius_ro, -6, REDIS_READ, 1, 1, 1, geo, "Returns the places around a point")             \
    X(georadiusbymember, -5, REDIS_WRITE | REDIS_GROWS, 1, 1, 1, geo,                              \
        "Returns or keeps the places around one of them")                                          \
    X(georadiusbymember_ro, -5, REDIS_READ, 1, 1, 1, geo, "Returns the places around one of them") \
    X(geosearch, -7, REDIS_READ, 1, 1, 1, geo, "Returns the places within a circle or a box")      \
    X(geosearchstore, -8, REDIS_WRITE | REDIS_GROWS, 1, 2, 1, geo,                                 \
        "Keeps the places within a circle or a box")

#define REDIS_STREAMS(X)                                                                           \
    X(xack, -4, REDIS_WRITE | REDIS_FAST, 1, 1, 1, stream, "Has entries be pending no longer")     \
    X(xadd, -5, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, stream,                           \
        "Appends an entry to a stream")                                                            \
    X(xautoclaim, -6, REDIS_WRITE | REDIS_FAST, 1, 1, 1, stream,                                   \
        "Gives a consumer entries that have been pending for long")                                \
    X(xclaim, -6, REDIS_WRITE | REDIS_FAST, 1, 1, 1, stream,                                       \
        "Gives pending entries to another consumer")                                               \
    X(xdel, -3, REDIS_WRITE | REDIS_FAST, 1, 1, 1, stream, "Deletes entries of a stream")          \
    X(xgroup, -2, REDIS_WRITE, 2, 2, 1, stream, "Makes and deletes groups and their consumers")    \
    X(xinfo, -2, REDIS_READ, 2, 2, 1, stream, "Describes a stream, its groups or their consumers") \
    X(xlen, 2, REDIS_READ | REDIS_FAST, 1, 1, 1, stream, "Returns how many entries a stream has")  \
    X(xpending, -3, REDIS_READ, 1, 1, 1, stream,                                                   \
        "Returns what a group got, and did not acknowledge")                                       \
    X(xrange, -4, REDIS_READ, 1, 1, 1, stream, "Returns the entries in a range of ids")            \
    X(xread, -4, REDIS_READ | REDIS_WAITS, 0, 0, 0, stream,                                        \
        "Returns the entries of streams behind an id")                                             \
    X(xreadgroup, -7, REDIS_WRITE | REDIS_WAITS, 0, 0, 0, stream,                                  \
        "Returns entries that nobody of a group got, or those that a consumer has")                \
    X(xrevrange, -4, REDIS_READ, 1, 1, 1, stream,                                                  \
        "Returns the entries in a range of ids, from the end")                                     \
    X(xsetid, -3, REDIS_WRITE | REDIS_FAST | REDIS_GROWS, 1, 1, 1, stream,                         \
        "Sets the last id of a stream")                                                            \
    X(xtrim, -4, REDIS_WRITE, 1, 1, 1, stream, "Deletes the oldest entries of a stream")           \
    /* lastids KEY ...: of each stream its last id, 0-0 when it is absent */                       \
    X(lastids, -2, REDIS_READ | REDIS_HIDDEN, 1, -1, 1, stream, "")

#endif
