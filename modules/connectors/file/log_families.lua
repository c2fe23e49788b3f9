-- Groups files and stored positions into families. A family is one log together with its generations (rotated files).

local file <const> = require "mycorrizal.io.file"
local identity <const> = require "connectors.file.identity"
local inode_matching <const> = require "connectors.file.inode_matching"
local listing <const> = require "connectors.file.listing"
local rotated_names <const> = require "connectors.file.rotated_names"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local basename <const>, dirname <const> = rotated_names.basename, rotated_names.dirname

local FILES_PER_YIELD <const> = 500 -- the number of files to handle before other tasks may run
local MOVED_CANDIDATES_MAX <const> = 16 -- the number of positions from other directories that a file is compared with

---@class connectors.file.scan The state of one scan.
---@field families table<string, connectors.file.family> each log with its rotated files, by the log's real path
---@field order connectors.file.family[] the families in the order in which they were created
---@field by_name table<string, connectors.file.family[]> the same families, by the log's file name
---@field aliases table<string, connectors.file.family> the same, by a rotated file's directory plus the log's name
---@field listed table<string, connectors.file.listed> by real path
---@field links table<string, string> the real path of each path that matches the patterns
---@field seen table<string, true> the device and inode of each listed file
---@field dirs table<string, string> caches the real paths of directories
---@field busy_logs table<string, true> real paths of the logs that were rotated during the previous scan
---@field pins connectors.file.pins
---@field pinned_logs table<string, connectors.file.tail> the current file of each busy log, if it could be pinned

local function get_or_add_family(scan, log_path)
  local family = scan.families[log_path]
  if not family then
    local name <const> = basename(log_path)
    family = { origin = log_path, name = name, tails = {}, slots = {}, unidentified = {}, dirs = {}, refilled = {} }
    scan.families[log_path], scan.order[#scan.order + 1] = family, family
    scan.by_name[name] = scan.by_name[name] or {}
    table.insert(scan.by_name[name], family)
  end
  return family
end

local function add_to_family(scan, log_path, path, list_name, member)
  local family <const> = get_or_add_family(scan, log_path)
  table.insert(family[list_name], member)
  if path ~= log_path then scan.aliases[dirname(path) .. "/" .. family.name] = family end
  return family
end

-- Returns the real path of the log of which `path` is the current file or a rotated file.
local function find_log_path(scan, path)
  if scan.families[path] then return path end
  local directory <const>, name <const> = dirname(path), basename(path)
  local original_names <const>, relations = rotated_names.possible_log_names(name)
  for _, original_name in ipairs(original_names) do
    local sibling_path <const> = directory .. "/" .. original_name
    if scan.families[sibling_path] then return sibling_path end
    if scan.listed[sibling_path] then return find_log_path(scan, sibling_path) end
    if scan.aliases[sibling_path] then return scan.aliases[sibling_path].origin end
  end
  for _, original_name in ipairs(original_names) do
    local parent_path <const> = (dirname(directory) or "") .. "/" .. original_name
    local same_name_families <const> = scan.by_name[original_name]
    if relations[original_name] == "generation" and original_name ~= rotated_names.uncompressed_name(name) then
      if scan.families[parent_path] or scan.listed[parent_path] then return parent_path end
      if same_name_families and not same_name_families[2] then return same_name_families[1].origin end
    end
  end
  return directory .. "/" .. (rotated_names.infer_log_name(name) or rotated_names.uncompressed_name(name))
end

local function group_slots(finder, scan)
  local slots_without_log <const> = {}
  for _, slot in pairs(finder.tracked.slots.free) do
    local position <const> = slot.position
    slot.file = slot.file or position.file or listing.real_path(position.path, scan.dirs)
    slot.origin = slot.origin or position.origin or position.since and position.path
    if slot.origin then
      add_to_family(scan, slot.origin, slot.file, "slots", slot)
    else
      slots_without_log[#slots_without_log + 1] = slot
    end
  end
  -- Positions from older versions lack the log's path. Shorter paths go first, so a log precedes its rotated files.
  table.sort(slots_without_log, function(a, b) return #a.file < #b.file end)
  for _, slot in ipairs(slots_without_log) do
    slot.origin = find_log_path(scan, slot.file)
    add_to_family(scan, slot.origin, slot.file, "slots", slot)
  end
end

-- Matches files by name and content to positions stored for another directory, in case the logs have been moved.
local function resume_moved_files(finder, unidentified)
  local slots_by_name <const>, dir_exists <const> = {}, {}
  for _, slot in pairs(finder.tracked.slots.free) do
    local directory <const>, name <const> = dirname(slot.position.path), basename(slot.position.path)
    if dir_exists[directory] == nil then dir_exists[directory] = file.stat(directory .. "/") ~= nil end
    if slot.position.offset >= (dir_exists[directory] and identity.WINDOW_BYTES or 1) then
      slots_by_name[name] = slots_by_name[name] or {}
      if #slots_by_name[name] < MOVED_CANDIDATES_MAX then table.insert(slots_by_name[name], slot) end
    end
  end
  for _, tail in ipairs(unidentified) do
    for _, slot in ipairs(slots_by_name[basename(tail.path)] or {}) do
      local digest <const> = not tail.turn and finder.tracked.slots:is_free(slot) and slot.position.path ~= tail.path
        and identity.verify_prefix(tail, slot.position)
      if digest then finder.tracked:track_from_position(tail, slot, digest) end
    end
    if not tail.turn then tail:close() end
  end
end

--- Groups files and stored positions by the log that they belong to. First resumes each file in `unidentified` whose
--- inode and content match a stored position.
---@param finder connectors.file.finder
---@param scan connectors.file.scan
---@param unidentified connectors.file.tail[]
function M.group_by_log(finder, scan, unidentified)
  for _, tail in pairs(finder.tracked.tails) do add_to_family(scan, tail.origin, tail.file, "tails", tail) end
  group_slots(finder, scan)
  for i, tail in ipairs(unidentified) do
    local slot <const> = finder.tracked.slots:find_by_file(tail.key)
    tail.origin = find_log_path(scan, tail.file)
    if slot and slot.file == tail.file then tail.origin = slot.origin end
    if not inode_matching.resume(finder.tracked, tail) then tail:close() end
    if i % FILES_PER_YIELD == 0 then task.yield() end
  end
  if finder.is_starting then resume_moved_files(finder, unidentified) end
  for _, tail in ipairs(unidentified) do
    add_to_family(scan, tail.origin, tail.file, tail.turn and "tails" or "unidentified", tail)
  end
end

return M
