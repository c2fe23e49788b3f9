-- A file as a destination: each record once, whenever this ends.
--
--     write … write → flush: the disk has it → its place is stored with the position → write …
--
-- After a crash the file is cut back to the stored place, and what came after it comes again. With `whole`, a file lies
-- under a hidden name until the place that says it is finished is stored: who looks for files never sees a part of one.

local books <const> = require "connectors.file.xlsx_output"
local confinement <const> = require "mycorrizal.connector.confinement"
local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local journal <const> = require "connectors.file.output_journal"
local loop <const> = require "mycorrizal.io.loop"
local names <const> = require "connectors.file.rotated_names"
local output <const> = require "connectors.file.output"
local record <const> = require "mycorrizal.record"
local writable <const> = require "mycorrizal.connector.writable_path"

local M <const> = {}

local HEADER_MAX <const> = 1 << 16 -- bytes in which the names of columns stand

---@class connectors.file.destination
---@field private options table
---@field private context table
---@field private path string
---@field private folder string
---@field private confinement myco.confinement
---@field private journal connectors.file.journal
---@field private format "jsonl"|"csv"|"xlsx"
---@field private output connectors.file.output?
---@field private book connectors.file.book? that is in it
---@field private mark connectors.file.mark? of the last file that the disk has
---@field private finished string[] hidden files that are to be shown once that is stored

-- ── Names ──

-- The first of NAME, NAME-2, … that is free.
local function free(name, extension)
  local path, number = name .. extension, 2
  while file.stat(path) do
    path, number = ("%s-%d%s"):format(name, number, extension), number + 1
  end
  return path
end

-- orders.jsonl → orders-20261224T183000.jsonl
local function dated(path, began)
  local stem, extension = path:match("^(.*[^/])(%.%w+)$")
  return free((stem or path) .. os.date("!-%Y%m%dT%H%M%S", began), extension or "")
end

-- One that no other file had: a stored place may still say that a file of its name is finished.
local function hidden(path)
  local folder, name = path:match("^(.*/)([^/]*)$")
  return ("%s.%s.%x-%x.part"):format(folder, name, math.floor(loop.wall_ms()), math.random(1 << 32))
end

-- Gives a finished file the name that it was made for.
local function show(self, path, began)
  if not file.stat(path) then return true end -- before a crash
  local is_one = self.options.size == 0 and self.options.every == 0 and not file.stat(self.path)
  local ok, message, code = file.rename(path, is_one and self.path or dated(self.path, began))
  if ok then return file.sync_folder(self.folder) end
  return nil, message, code
end

-- ── Tables ──

-- The columns that a table has already.
local function columns_of(path)
  local content <close> = io.open(path, "rb")
  local sniff = assert(record.sniff { name = path, options = { format = "csv", header = true } })
  sniff:feed(content and content:read(HEADER_MAX) or "", true)
  local found, message, code = sniff:found()
  if not found then return nil, ("%s: %s"):format(path, message), code end
  return found.options.columns
end

-- Each file has a header of its own; nil: lines of JSON, which have none.
local function new_writer(self, opened)
  if self.format == "jsonl" then return nil end
  local settings = { columns = self.options.columns }
  if self.format == "csv" then settings.separator = self.options.separator end
  if opened.size > 0 then
    local columns, message, code
    if self.book then columns = self.book.columns else columns, message, code = columns_of(opened.path) end
    if not columns then return nil, message, code end
    settings.columns, settings.header, settings.strict = columns, false, not self.options.columns
  end
  return self.context.engine:writer(self.format == "csv" and "csv" or "sheet", settings)
end

-- Records are written to this file from now on; `mark`: it goes on there.
local function use(self, opened, mark)
  self.book = self.format == "xlsx" and books.new(mark and mark.book) or nil
  local writer, message, code = new_writer(self, opened)
  if message then
    opened:close()
    return nil, message, code
  end
  self.output, self.writer = opened, writer
  return true
end

-- ── Beginning and finishing a file ──

local function begin(self)
  local began = math.floor(loop.wall_ms() / 1000)
  local path = self.is_whole and hidden(self.path) or self.path
  local is_inside <const>, escape, refusal = self.confinement:check(path)
  if not is_inside then return nil, escape, refusal end
  local existed <const> = file.stat(path) ~= nil
  local opened, message, code = output.open(path, began)
  if not opened then return nil, message, code end
  local ok
  ok, message, code = file.sync_folder(self.folder)
  if ok then ok, message, code = self.journal:add(opened, existed) end
  if not ok then
    opened:close()
    return nil, message, code
  end
  return use(self, opened)
end

-- Whether there is no room for more, or so many records more.
local function is_full(self, more)
  local size, every = self.options.size, self.options.every
  if self.output.size == 0 then return false end
  if self.book and self.book:is_full(more or 0) then return true end
  return size > 0 and self.output.size >= size or every > 0 and loop.wall_ms() / 1000 - self.output.began >= every
end

-- What has to be stored to find it again, once the disk has all of it.
local function sync(self)
  local mark, message, code = self.output:sync()
  if mark and self.book then mark.book = self.book:mark() end
  return mark, message, code
end

-- The disk has it, and nothing more comes into it.
local function finish(self)
  local ok = true
  if self.book and not self.book.is_finished then
    local why, which
    ok, why, which = self.book:finish(self.output)
    if not ok then return nil, why, which end
  end
  local mark, message, code = sync(self)
  if not mark then return nil, message, code end
  if self.is_whole then
    self.finished[#self.finished + 1] = { path = mark.path, began = mark.began }
  elseif self.output:is_there() then
    ok, message, code = file.rename(self.path, dated(self.path, mark.began))
  end
  if not ok then return nil, message, code end
  self.output:close()
  self.mark, self.output = mark, nil
  return true
end

-- ── After a crash ──

-- Rotation may have renamed it.
local function find(self, device, inode, path)
  local paths = { path }
  for name in file.entries(self.folder) do
    if names.is_rotated(name, names.base(self.path)) then paths[#paths + 1] = self.folder .. "/" .. name end
  end
  for _, each in ipairs(paths) do
    local stat = file.stat(each)
    if stat and stat.ino == inode and stat.dev == device then return each end
  end
end

-- No stored place speaks of it: its records come again.
local function take_back(self, begun)
  local path = find(self, begun.device, begun.inode, begun.path)
  if not path then return true end
  -- A file or link that the user prepared is only emptied, so that it keeps its owner and mode.
  local is_prepared <const> = begun.existed and path == begun.path or file.is_link(path)
  if begun.size == 0 and not is_prepared then return file.remove(path) end
  local opened <close>, message, code = output.open(path, 0)
  if not opened then return nil, message, code end
  return opened:cut(begun.size)
end

local function is_finished(place)
  for _, each in ipairs(place.finished) do
    if each.path == place.file.path then return true end
  end
  return false
end

-- Goes on in the file of the stored place, as it was then.
local function resume(self, place)
  for _, each in ipairs(place.finished) do
    local ok, message, code = show(self, each.path, each.began)
    if not ok then return nil, message, code end
  end
  self.mark = place.file
  if is_finished(place) then return true end
  local path = find(self, place.file.device, place.file.inode, place.file.path)
  local opened, message, code
  if path then
    opened, message, code = output.open(path, place.file.began)
    if not opened then return nil, message, code end
  end
  if not opened or not opened:is_of(place.file) then
    if opened then opened:close() end
    self.context.log("warn", place.file.path .. " was deleted or modified by another program; starting a new file")
    return true
  end
  local ok
  ok, message, code = opened:cut(place.file.offset)
  if ok and path == place.file.path then return use(self, opened, place.file) end
  opened:close()
  return ok, message, code
end

-- ── The connector ──

-- Files that somebody here writes to. Who cuts one back after a crash would cut off what others wrote.
local writers <const> = {}

local function check_place(path, folder)
  local writer, stat = writers[path], file.stat(folder)
  if writer then
    return nil, ("%s is already being written by workflow %s: give each destination its own file")
      :format(path, writer.name), "EINVAL"
  end
  if glob.is_pattern(path) and not file.stat(path) then
    return nil, path .. " is a glob pattern, but a destination needs a single file name. To use this step as a second "
      .. "source, set `after = {}`", "EINVAL"
  end
  local existing <const> = file.stat(path)
  if existing and existing.type ~= "file" and existing.type ~= "directory" then
    return nil, ("cannot write to %s, because it is a device, pipe or socket: set `path` to a regular file, or use the "
      .. "`stdout` destination"):format(path), "EINVAL"
  end
  if stat and stat.type == "directory" then return true end
  return nil, ("the directory %s does not exist: create it, or change `path`"):format(folder), "ENOTFOUND"
end

-- What a crash left is as the stored place says.
local function recover(self, place)
  for _, begun in ipairs(self.journal:after(place and place.file)) do
    local ok, message, code = take_back(self, begun)
    if not ok then return nil, message, code end
  end
  if not place then return true end
  return resume(self, place)
end

local function place_of(options, context)
  local path = options.path:sub(1, 1) == "/" and options.path or context.base .. "/" .. options.path
  return path, path:match("^(.*)/[^/]*$")
end

--- For a dry run: checks the path, and whether the records fit the columns of a CSV file. Creates nothing.
function M.would(options, context, batch)
  local path <const>, folder <const> = place_of(options, context)
  local is_sheet <const> = options.format == "xlsx" or not options.format and path:find "%.xlsx$"
  local is_whole <const> = options.whole or is_sheet
  local ok, message = check_place(path, folder)
  if ok then ok, message = confinement.new({ folder .. "/" }, options.follow_links, context, true):check(path) end
  if ok then ok, message = writable.check_file(path, is_whole or options.size > 0 or options.every > 0) end
  if ok and is_sheet then context.log("info", "the dry run does not check whether the records fit an Excel sheet") end
  if not ok or options.format ~= "csv" then return ok and {}, message end
  local stat <const> = not is_whole and file.stat(path)
  local writer <const>, reason = new_writer(
    { format = "csv", options = options, context = context }, { path = path, size = stat and stat.size or 0 })
  if not writer then return nil, reason end
  local known <const> = #batch:failures()
  batch:write(writer)
  local failures <const> = batch:failures()
  return table.move(failures, known + 1, #failures, 1, {})
end

function M.open(options, context)
  local path, folder = place_of(options, context)
  local ok, message, code = check_place(path, folder)
  if not ok then return nil, message, code end
  local self = {
    options = options, context = context, path = path, folder = folder, finished = {},
    confinement = confinement.new({ folder .. "/" }, options.follow_links, context, true),
    journal = journal.open(context.folder .. "/begun"),
    format = options.format or path:find "%.xlsx$" and "xlsx" or "jsonl",
  }
  self.is_whole = options.whole or self.format == "xlsx"
  ok, message, code = recover(self, context.place)
  if not ok then return nil, message, code end
  writers[path] = context
  return self
end

-- Records that this format can't hold. What had failed before is somebody else's, but for a batch that comes again,
-- since it could not be written.
local function refused(self, batch, write)
  local count = self.again == batch and self.known or #batch:failures()
  local ok, message, code = write()
  self.again, self.known = not ok and batch or nil, count
  if not ok then return nil, message, code end
  local failures = batch:failures()
  return true, #failures > count and table.move(failures, count + 1, #failures, 1, {}) or nil
end

function M.write(self, batch)
  local ok, message, code = true, nil, nil
  if self.output and is_full(self, batch:count()) then ok, message, code = finish(self) end
  if ok and not self.output then ok, message, code = begin(self) end
  if not ok then return nil, message, code end
  local failures
  ok, failures, code = refused(self, batch, function()
    if self.book then return self.book:put(batch, self.writer, self.output) end
    return self.output:write(batch, self.writer)
  end)
  if not ok and self.output.size == 0 then self.writer = new_writer(self, self.output) end -- its header was not written
  return ok, failures, code
end

-- is_end: nothing more comes, so the file is finished.
function M.flush(self, is_end)
  if self.output then
    local mark, message, code = sync(self)
    if not mark then return nil, message, code end
    self.mark = mark
    if is_full(self) or is_end and self.is_whole or not self.output:is_there() then
      local ok
      ok, message, code = finish(self)
      if not ok then return nil, message, code end
    end
  end
  return self.mark and { file = self.mark, finished = table.move(self.finished, 1, #self.finished, 1, {}) }
end

-- Whether it is full by time.
function M.due(self)
  return self.output ~= nil and is_full(self)
end

function M.stored(self, place)
  self.journal:trim(place.file)
  for _ = 1, #place.finished do
    local ok, message, code = show(self, self.finished[1].path, self.finished[1].began)
    if not ok then return nil, message, code end
    table.remove(self.finished, 1)
  end
  return true
end

function M.close(self)
  if writers[self.path] == self.context then writers[self.path] = nil end
  if self.output then self.output:close() end
end

return M
