-- Redis and Valkey, from 6.2 on: one server, and no cluster. What the server does is said with its commands:
-- https://redis.io/docs/latest/commands/lmove/ ("Reliable queue"), and there xread, scan, watch and exec.

return {
  name = "redis", title = "Redis", kind = "both",
  doc = "Reads or writes streams, lists and keys in Redis or Valkey.",
  source = require "connectors.redis.source",
  destination = require "connectors.redis.destination",
}
