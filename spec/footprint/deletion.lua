-- Deletes what a program has stored.

local clusters <const> = require "spec.footprint.cluster"

local M <const> = {}

local function delete_keys(septum, random)
  local keys <const>, takes <const> = {}, random(3) > 1
  for key in septum:scan(nil, { keys_only = true }) do keys[#keys + 1] = key end
  for _, key in ipairs(keys) do
    -- A collection cannot be taken.
    if not (takes and septum:take(key)) then assert(septum:del(key) ~= nil) end
  end
  assert(septum:count() == 0)
end

local function delete_messages(stream, random)
  for _, state in ipairs(assert(stream:info())) do
    if random(2) == 1 then
      assert(stream:trim(state.last + 1, state.partition))
    else
      assert(stream:purge { partition = state.partition })
    end
  end
end

local function delete_timed_items(node)
  for _, cron in ipairs(assert(node.cytoplasm:crons())) do assert(assert(node.cytoplasm:cron(cron.id)):remove()) end
  repeat
    local messages <const>, jobs <const> = assert(node.cytoplasm:delayed()), assert(node.jobs:list())
    for _, message in ipairs(messages) do assert(node.cytoplasm:cancel(message.id)) end
    for _, job in ipairs(jobs) do assert(node.jobs:cancel(job.queue, job.id)) end
  until #messages + #jobs == 0
end

local function delete_redis_keys(client, random)
  if random(2) == 1 then
    for key in client:ask("KEYS", "s*"):gmatch '"(%w+)"' do client:ask("GETDEL", key) end
  end
  assert(client:ask "FLUSHALL" == "+OK")
end

--- Deletes all keys, messages, jobs and schedules, each kind from a random node and in a random way. With
--- `deletes_containers`, it also deletes the septa, the streams and the settings of the queues, of which some are full.
---@param driver table
---@param inventory table
---@param deletes_containers boolean
---@param random fun(count: integer): integer
function M.run(driver, inventory, deletes_containers, random)
  local function any_node() return driver.nodes[random(#driver.nodes)] end
  local function is_emptied() return not deletes_containers or random(2) == 1 end
  clusters.wait(5) -- The outboxes deliver their items.
  delete_timed_items(any_node())
  for _, name in ipairs(inventory.septa) do
    if is_emptied() then delete_keys(assert(any_node().mycel:septum(name)), random) end
  end
  for _, name in ipairs(inventory.streams) do
    if is_emptied() then delete_messages(assert(any_node().cytoplasm:stream(name)), random) end
  end
  if driver.clients[1] and is_emptied() then delete_redis_keys(driver.clients[random(#driver.nodes)], random) end
  if not deletes_containers then return end
  for _, name in ipairs(inventory.septa) do assert(any_node().mycel:delete_septum(name)) end
  for _, name in ipairs(inventory.streams) do assert(any_node().cytoplasm:delete_stream(name)) end
  for _, name in ipairs(inventory.queues) do
    assert(any_node().jobs:limit(name, {}) and any_node().jobs:resume(name))
  end
  if driver.clients[1] then assert(any_node().mycel:delete_septum "redis0") end
end

return M
