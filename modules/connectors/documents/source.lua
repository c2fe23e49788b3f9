-- Files as they are, each a record with all that is in it: once it has been left alone for a moment, and again when it
-- has changed. A position is how often a file came, with its size and time, so that it is known again.

local ahead <const> = require "mycorrizal.connector.unrepeatable_source"
local confinement <const> = require "mycorrizal.connector.confinement"
local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local loop <const> = require "mycorrizal.io.loop"
local watch <const> = require "mycorrizal.io.directory_watch"

local M <const> = {}

local QUIET_MS <const> = 1000
local PIECE <const> = 1 << 20

M.near = "machine"
M.options = {
  path = {
    type = "list", required = true, address = true,
    doc = "directory, file or glob pattern (* ? [a-z] ** {a,b}) to read, or a list of these",
  },
  size_max = {
    type = "size", default = "32MiB", max = 48 << 20, doc = "maximum file size; a larger file becomes a failed record",
  },
  content = {
    type = "boolean", default = true,
    doc = "include the file's content in the record; with false, the record has only metadata",
  },
  follow_links = confinement.OPTION,
}

---@class connectors.documents.source
---@field private options table
---@field private context table
---@field private patterns string[]
---@field private confinement myco.confinement
---@field private watch myco.io.watch
---@field private known table<string, { offset: integer, size: integer, changed: number }> by path
---@field private due { path: string, name: string, stat: myco.io.stat }[] that are new, or changed; the next one last
---@field private is_listed boolean names have to be looked at
---@field private vanished string[]
---@field private given table<string, true> paths of which a destination was ahead, and is no more
---@field private hash myco.record.steps

-- The files under the patterns, each once. Their folders are watched.
local function list(patterns, watching, confined)
  local found, seen = {}, {}
  for _, pattern in ipairs(patterns) do
    local folder <const> = file.stat(pattern)
    if folder and folder.type == "directory" then pattern = pattern .. "/**/*" end
    local root <const> = glob.root(pattern)
    watching:add(root)
    for _, path in ipairs(glob.find(file, pattern)) do
      local stat = not seen[path] and file.stat(path)
      if stat and stat.type == "file" and confined:admits(path) then
        seen[path], found[#found + 1] = true, { path = path, name = path:sub(#root + 2), stat = stat }
        watching:add(path:match "^(.*)/")
      end
    end
  end
  return found
end

function M.open(options, context)
  local patterns = {}
  for i, pattern in ipairs(options.path) do
    patterns[i] = pattern:sub(1, 1) == "/" and pattern or context.base .. "/" .. pattern
  end
  local self = {
    options = options, context = context, patterns = patterns, watch = watch.new(), known = {}, due = {},
    is_listed = true, vanished = {}, given = {}, confinement = confinement.new(patterns, options.follow_links, context),
    hash = assert(context.engine:steps { { "hash", fields = { "hash" } } }),
  }
  for path, position in pairs(context.positions) do self.known[path] = position end
  if context.start == "now" and next(self.known) == nil then
    for _, found in ipairs(list(patterns, self.watch, self.confinement)) do
      self.known[found.path] = { offset = 0, size = found.stat.size, changed = found.stat.changed }
    end
  end
  return self
end

local function is_known(self, found)
  local known <const> = self.known[found.path]
  return known and known.size == found.stat.size and known.changed == found.stat.changed
end

-- What is new; whether something is still being written.
local function look(self)
  local there, is_busy, due = {}, false, {}
  for _, found in ipairs(list(self.patterns, self.watch, self.confinement)) do
    there[found.path] = true
    local is_quiet <const> = loop.wall_ms() - found.stat.changed * 1000 >= QUIET_MS
    if not is_known(self, found) then
      is_busy = is_busy or not is_quiet
      due[#due + 1] = is_quiet and found or nil
    end
  end
  for path in pairs(self.known) do
    if not there[path] then self.vanished[#self.vanished + 1], self.known[path] = path, nil end
  end
  table.sort(due, function(a, b)
    if a.stat.changed ~= b.stat.changed then return a.stat.changed > b.stat.changed end
    return a.path > b.path
  end)
  self.due, self.is_listed = due, is_busy
end

-- All that is in it; nil, and why not.
local function content_of(self, found)
  if found.stat.size > self.options.size_max then
    return nil, ("the file has %d bytes, which exceeds size_max (%d bytes)")
      :format(found.stat.size, self.options.size_max)
  end
  local is_inside <const>, escape = self.confinement:check(found.path) -- a link may have replaced it since the listing
  if not is_inside then return nil, escape end
  local descriptor <const>, message = file.open(found.path, "r")
  if not descriptor then return nil, message end
  local _ <close> = setmetatable({}, { __close = function() file.close(descriptor) end })
  local pieces, size = {}, 0
  while size < found.stat.size do
    local bytes, why = file.read(descriptor, math.min(PIECE, found.stat.size - size), size)
    if not bytes then return nil, why end
    if bytes == "" then break end
    pieces[#pieces + 1], size = bytes, size + #bytes
  end
  return table.concat(pieces)
end

local function record_of(self, found)
  local row = {
    path = found.path, name = found.name, size = found.stat.size,
    changed = os.date("!%Y-%m-%dT%H:%M:%SZ", found.stat.changed // 1 | 0),
  }
  if not self.options.content then return self.context.engine:rows { row } end
  local content <const>, reason = content_of(self, found)
  row.content, row.hash = content, content
  local batch <const> = self.context.engine:rows { row }
  if content then self.hash:run(batch) else batch:fail(1, reason or "the file cannot be read") end
  return batch
end

-- A destination may have it already, as it is now or as it was once: then that is said first.
local function give(self, found)
  local path <const>, before <const> = found.path, self.known[found.path]
  local offset <const> = before and before.offset or 0
  local furthest <const> = not self.given[path] and ahead.furthest(self.context, path)
  if not furthest or furthest.offset <= offset then
    self.known[path] = { offset = offset + 1, size = found.stat.size, changed = found.stat.changed }
    return record_of(self, found), path, self.known[path]
  end
  self.known[path], self.given[path] = furthest, true
  if is_known(self, found) then return record_of(self, found), path, furthest end
  self.due[#self.due + 1] = found
  return self.context.engine:batch(), path, furthest
end

function M.read(self)
  while true do
    local found = table.remove(self.due)
    if found then return give(self, found) end
    local changed, listed, ticked = self.watch:take()
    if self.is_listed or listed or ticked or next(changed) then
      look(self)
    elseif self.context.once then
      return nil
    end
    if not self.due[1] then
      if self.context.once and not self.is_listed then return nil end
      self.watch:wait()
    end
  end
end

function M.gone(self)
  local gone <const> = self.vanished
  self.vanished = {}
  return gone
end

function M.lag(self) return #self.due end

function M.close(self) self.watch:close() end

return M
