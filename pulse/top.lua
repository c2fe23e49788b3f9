-- pulse top: the cluster at a glance, again each second.

local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local tty <const> = require "mycorrizal.io.tty"
local views <const> = require "pulse.top_views"
local vitals <const> = require "pulse.node_stats"

local M <const> = {}

local EVERY <const> = "1s"
local DOWN <const>, UP <const>, ESCAPE <const> = "\27[B", "\27[A", "\27"
local PAGE_DOWN <const>, PAGE_UP <const>, HOME <const>, END <const> = "\27[6~", "\27[5~", "\27[H", "\27[F"

-- ── Keys: each changes the state, and says whether it did ──

local keys <const> = {}

function keys.q(state) state.done = true end
keys["\3"] = keys.q
function keys.p(state) state.paused = not state.paused end
keys["/"] = function(state) state.typing, state.filter = true, nil end
keys["<"] = function(state) state.sort = math.max(1, (state.sort or 1) - 1) end
keys[">"] = function(state) state.sort = math.min(#views.all[state.view].columns, (state.sort or 1) + 1) end
function keys.r(state) state.reverse = not state.reverse end

-- The selection stays on its row, wherever that moves to; unless it is moved.
local function move(by)
  return function(state)
    state.selected, state.kept = state.selected + by(state), nil
  end
end

keys[DOWN], keys[UP] = move(function() return 1 end), move(function() return -1 end)
keys[PAGE_DOWN] = move(function(state) return state.room end)
keys[PAGE_UP] = move(function(state) return -state.room end)
keys[HOME], keys[END] = move(function() return -math.huge end), move(function() return math.huge end)
keys.j, keys.k, keys.g, keys.G = keys[DOWN], keys[UP], keys[HOME], keys[END]
keys["\27[1~"], keys["\27[4~"], keys["\27OB"], keys["\27OA"] = keys[HOME], keys[END], keys[DOWN], keys[UP]

local function go_to(state, index)
  state.view, state.selected, state.top, state.sort = index, 1, 1, nil
  state.filter, state.node, state.septum, state.reverse, state.kept = nil, nil, nil, nil, nil
end

for i = 1, #views.all do
  keys[tostring(i)] = function(state) go_to(state, i) end
end

-- What belongs to the selected node or septum.
keys["\r"] = function(state)
  local opens, row = views.all[state.view].opens, state.row
  if not opens or not row then return end
  local back = state.view
  go_to(state, select(2, views.find(opens)))
  state.back, state.septum, state.node = back, row.septum, not row.septum and row.name or nil
end

keys[ESCAPE] = function(state)
  if state.filter then
    state.filter = nil
    return
  end
  go_to(state, state.back or state.view)
  state.back = nil
end

local function type_filter(state, key)
  if key == "\r" or key == ESCAPE or key == "\3" then
    state.typing = false
    if key ~= "\r" then state.filter = nil end
  elseif key == "\127" then
    state.filter = state.filter and state.filter:gsub(utf8.charpattern .. "$", "")
  elseif not key:match("^%c") then
    state.filter = (state.filter or "") .. key
  end
  if state.filter == "" then state.filter = nil end
end

local function press(state, key)
  if state.typing then return type_filter(state, key) end
  if keys[key] then keys[key](state) end
end

--- What keys do to the state of the screen: one, or several that came at once.
---@param state table
---@param bytes string
function M.press(state, bytes)
  local at = 1
  while at <= #bytes do
    local key = bytes:match("^\27[%[O][%d;]*[%a~]", at) or bytes:match("^" .. utf8.charpattern, at) or bytes:sub(at, at)
    press(state, key)
    at = at + #key
  end
end

--- The state at the beginning.
---@return table
function M.new_state()
  return { view = 1, selected = 1, top = 1, room = 1 }
end

-- ── The screen ──

local function watch(self, every_ms, view)
  local state, wake = M.new_state(), nil
  state.view = view
  local function poke()
    if wake then wake() end
  end
  local screen <close> = assert(tty.screen(function(key)
    M.press(state, key)
    poke()
  end, poke))
  local look, next_ms = nil, 0
  while not state.done do
    if not look or not state.paused and loop.now_ms() >= next_ms then
      local message, code
      look, message, code = self:look(views.all[state.view].sizes)
      if not look then return nil, message, code end
      next_ms = loop.now_ms() + every_ms
    end
    screen:draw(views.screen(look, state, screen:size()))
    local stop
    task.await(function(callback)
      wake, stop = callback, loop.after(math.max(10, next_ms - loop.now_ms()), callback)
      return true
    end)
    stop()
  end
  return { status = 0 }
end

-- Two looks, since rates need two.
local function look_once(self, view, every_ms, width)
  local look, message, code = self:look(view.sizes, view.name ~= "nodes")
  if look and view.name == "nodes" then
    task.sleep(every_ms / 1000)
    look, message, code = self:look()
  end
  if not look then return nil, message, code end
  local failure <const> = look.unread[view.name]
  if failure then return nil, failure.message, failure.code end
  local shown = views.rows(view, look, {})
  return { value = view.rows(look), text = table.concat(views.lines(view, shown, nil, width), "\n") .. "\n" }
end

--- Runs it for a command of pulse.
---@param context table
---@param args { view: string? }
---@param flags { every: string?, once: boolean?, json: boolean? }
---@return table?
---@return string? message
---@return string? code
function M.run(context, args, flags)
  local self <close> = vitals.new(context.client)
  local every_ms = text.duration_ms(flags.every or EVERY)
  local ok, view, index = pcall(views.find, args.view or "nodes")
  if not ok then return nil, "unknown view '" .. args.view .. "'; use nodes, leaders, septa or hyphae", "EINVAL" end
  if flags.once or flags.json or not tty.is_terminal(1) then return look_once(self, view, every_ms, context.width) end
  return watch(self, every_ms, index)
end

return M
