-- The limits of dry runs on a node. They are apart from run.lua, so that a command need not load the engine.

return {
  CONCURRENT_RUNS_MAX = 16,
  RECORDS_MAX = 100, -- per source
  SHOWN_RECORD_BYTES_MAX = 16 * 1024, -- after each step
  LUA_BATCH_MS_MAX = 500, -- short, because a user is waiting for the result
}
