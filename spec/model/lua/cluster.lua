-- The verbs that control the cluster, and the calls of operators.

local convert <const> = require "spec.model.lua.convert"
local core <const> = require "mycorrizal.core"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

local result <const> = convert.result

local function read_file(path)
  local file <close> = assert(io.open(path))
  return file:read "a"
end

-- The program `mycorrizal-features` reads these variables when a node opens.
local function choose_features(args)
  uv.os_setenv("SPEC_FEATURES_BELOW", args.features_below or "1000")
  uv.os_setenv("SPEC_FEATURES_ADDED", args.features_added or "")
end

local function node_options(args, index)
  local servers <const> = tonumber(args.nodes) - tonumber(args.clients or 0)
  local is_client <const> = index > servers or nil
  return {
    thread = true, client = is_client, expect = not is_client and servers or nil, timeout = args.timeout,
    lease = convert.duration(args.lease), memory = convert.number(args.memory), feature_hold = args.hold,
    data = args.data and not is_client and args.data .. "/n" .. index or nil,
    store = args.store_url or convert.flag(args.store), config = args.config and read_file(args.config),
    disk_reserve = convert.number(args.disk_reserve), name = "n" .. index, log_level = os.getenv "MODEL_LOG" or "warn",
  }
end

-- Other lines use a node only once it is ready.
local function adopt(driver, index, node)
  local is_ready <const>, message <const>, code <const> = node:ready "60s"
  driver.nodes[index], driver.runs[index] = node, (driver.runs[index] or 0) + 1
  return result(nil, is_ready, message, code)
end

function M.cluster(args, driver)
  local options <const> = {}
  for index = 1, tonumber(args.nodes) do
    options[index] = node_options(args, index)
  end
  choose_features(args)
  driver.cluster, driver.keeps_data = require("mycorrizal.testing.cluster").new({ clusters = {} }, options), args.data
  driver.now_ms = function() return core.test_time_ms(driver.cluster.handle) end
  for index = 1, #options do
    assert(driver.cluster:start(index))
  end
  for index, node in ipairs(driver.cluster.nodes) do
    assert(adopt(driver, index, node))
  end
  return {}
end

function M.start(args, driver, call)
  choose_features(args)
  local node <const>, message <const> = driver.cluster:start(call.index)
  if not node then return nil, message end
  return adopt(driver, call.index, node)
end

function M.stop(_, _, call) return result(nil, call.node:close()) end

function M.crash(_, driver, call) return result(nil, driver.cluster:crash(call.index)) end

local function set_links(is_up)
  return function(args, driver, call)
    return result(nil, driver.cluster:set_links(call.index, { driver.nodes[convert.number(args.peer)] }, is_up))
  end
end

M.cut, M.heal = set_links(false), set_links(true)

function M.store(args, driver) return result(nil, core.test_set_store(driver.cluster.handle, convert.flag(args.up))) end

function M.advance(args, driver) return result(nil, driver.cluster:advance(convert.number(args.ms) or 0)) end

M.settle = M.advance

function M.sleep(args)
  task.sleep(convert.duration(args.ms))
  return {}
end

function M.await(args, driver)
  return driver:wait_until(function() return driver.counts[args.word] end)
end

function M.doctor(args, driver)
  driver.is_blocking = true
  local output <const> = assert(io.popen(("spec/model/ask-doctor %s %s"):format(args.node, args.word or "")))
  local json <const> = output:read "a"
  output:close()
  return { json = json }
end

function M.close(_, driver, call)
  driver.handles[tonumber(call.args.handle)] = nil
  local synonyms <const> = { subscription = "unsubscribe", worker = "stop", election = "resign", lock = "unlock" }
  local api <const> = call.handle.api
  api[call.args.form % 2 == 0 and synonyms[call.handle.class] or "close"](api)
  return {}
end

function M.drain(args, _, call)
  return result(nil, call.nodosum:drain(args.member, { undo = convert.flag(args.undo) }))
end

function M.activate(_, _, call) return result(nil, call.nodosum:activate_features()) end

function M.raft_transfer(_, _, call) return result(nil, call.nodosum:transfer_raft_leader()) end

function M.sync(args, _, call) return result(nil, call.nodosum:sync { timeout = args.timeout }) end

function M.reshard(args, _, call) return result(nil, call.mycel:reshard(args.name, tonumber(args.shards))) end

function M.reshard_cancel(args, _, call) return result(nil, call.mycel:cancel_reshard(args.name)) end

function M.backup(args, _, call)
  local summary <const>, message <const>, code <const> =
    call.mycel:backup_now { full = convert.flag(args.full), timeout = "30s" }
  return summary and {}, message, code
end

-- Returns the names of the septa, streams and members, which the model knows.
function M.overview(args, _, call)
  local options <const>, items <const> = { linearizable = true, timeout = args.timeout }, {}
  for _, list in ipairs {
    { call.nodosum, "members", options },
    { call.nodosum, "leaders", options },
    { call.nodosum, "locks" },
    { call.mycel, "septa" },
    { call.cytoplasm, "streams" },
  } do
    local entries <const>, message <const>, code <const> = list[1][list[2]](list[1], list[3])
    if not entries then return nil, message, code end
    for _, entry in ipairs(entries) do
      items[#items + 1] = { list[2], type(entry) == "table" and entry.name or entry }
    end
  end
  return { items = items }
end

return M
