-- The verbs and arguments that each binding lacks.

local M <const> = {}

-- An entry is `VERB`, `VERB.ARGUMENT`, or `*.ARGUMENT` for an argument of any verb.
local MISSING <const> = {
  c = [[update hash_incr work.limit consume.parallel lookup_one overview request.header barrier.leave]],
  lua = [[try_get take_job *.cancel loader.loads_max writer_flush watch.keys_only subscribe.window]],
  -- A node on its own thread, as in the test kit, cannot call Lua functions. The binding "lua-main" has other nodes.
  ["lua on a thread"] = "loader writer",
  go = [[try_get take_job *.cancel append swap take expire process processor update edit elements hash_incr *.initial
    *.version_min watch.keys_only watch_token subscribe.window writer_flush alter reshard reshard_cancel drain backup
    raft_transfer sync flush gather publish_later
    cancel_later cron_message cron_pause cron_resume cron_fire request.header list retry_job
    cron_job.missed work.limit stream_batch stream_sequenced producer_info delete_producer select stream_count
    subject_counts purge trim delete_message commit_offset delete_group stream_info stream_publish.ttl
    stream_publish.rollup stream_publish.if_subject_last stream_publish.if_last_id consume.pull consume.pending
    consume.idle consume.latest_at consume.ack_steps consume.relayed consume.owner consume.parallel fetch barrier
    transfer campaign.cooldown channel send channel_nodes lookup_one overview]],
}

local missing_by_language <const> = {}
for language, words in pairs(MISSING) do
  missing_by_language[language] = {}
  for word in words:gmatch "%S+" do
    missing_by_language[language][word] = true
  end
end

--- Returns "c", "lua" or "go".
function M.language(binding) return binding:match "^%l+" end

--- Returns the arguments that the binding supports, or nil if it lacks the verb.
function M.adapt(binding, verb, args)
  local missing <const> = missing_by_language[M.language(binding)]
  if missing[verb] or binding == "lua" and missing_by_language["lua on a thread"][verb] then return nil end
  local supported <const> = {}
  for name, value in pairs(args) do
    if not missing[verb .. "." .. name] and not missing["*." .. name] then supported[name] = value end
  end
  return supported
end

return M
