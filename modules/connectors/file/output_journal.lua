-- Records which files a destination has started, and their initial sizes, before the first record is written to them.
-- After a crash, recovery uses the journal to roll back the files that no checkpoint includes yet.
--
--     journal:  a │ b │ c     Checkpoint in b: a is complete, b is truncated to it, and c to its initial size.
--
-- Recovery may cut only what this destination wrote. The journal therefore also records a clean stop, after which any
-- further bytes are another writer's. A file that is known to have another writer is never cut.

local file <const> = require "mycorrizal.io.file"
local file_output <const> = require "connectors.file.output"
local identity <const> = require "connectors.file.identity"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local output_paths <const> = require "connectors.file.output_paths"

local M <const> = {}

---@class connectors.file.journal_entry
---@field path string
---@field device integer?
---@field inode integer? It is nil for a hidden file that was about to be created.
---@field size integer The file's size before the first record was written.
---@field target string? The destination's path, which differs from `path` for a hidden file.
---@field existed boolean? The file was there before the destination opened it.
---@field born number? When the file was created.
---@field id string? Distinguishes the entries of a file that was truncated, or whose inode was reused.
---@field closed_at integer? The checkpoint's offset, if the destination stopped without writing after that checkpoint.
---@field is_shared boolean? Another program or workflow has appended to the file.

---@class connectors.file.journal
---@field entries connectors.file.journal_entry[]
---@field is_copy boolean The journal was copied here, with the rest of the workflow's data directory.
---@field private path string
---@field private reserved_path string? The hidden file that is about to be created.
local OutputJournal <const> = {}
OutputJournal.__index = OutputJournal

--- Returns whether a file was created after its last modification, as by `cp -a` or a move to another file system.
---@param stat myco.io.stat?
---@return boolean
function M.is_copy(stat) return stat ~= nil and stat.born ~= nil and stat.born > stat.changed end

--- Loads the list of output files. A line that a crash cut short is ignored: the file that it names has no data yet.
---@param path string
---@return connectors.file.journal
function M.open(path)
  local entries = {}
  local journal_file <close> = io.open(path, "rb")
  for line in journal_file and journal_file:lines() or function() end do
    local entry = json.decode(line)
    if type(entry) == "table" then
      local is_update <const> = entry.closed_at and entries[1] and entries[#entries].id == entry.id
      entries[is_update and #entries or #entries + 1] = entry
    end
  end
  return setmetatable({ path = path, entries = entries, is_copy = M.is_copy(file.stat(path)) }, OutputJournal)
end

local function save_journal(self)
  local lines = {}
  for i, entry in ipairs(self.entries) do lines[i] = json.encode(entry) .. "\n" end
  local temp_path = self.path .. ".new"
  local descriptor, message, code = file.open(temp_path, "w")
  if not descriptor then return nil, message, code end
  local ok
  ok, message, code = file.append(descriptor, table.concat(lines))
  if ok then ok, message, code = file.sync(descriptor) end
  file.close(descriptor)
  if ok then ok, message, code = file.rename(temp_path, self.path) end
  if ok then ok, message, code = file.sync_directory(self.path:match("^(.*)/") or ".") end
  return ok, message, code
end

--- Returns the path of the next file. A hidden path is journaled before the file exists, so that recovery finds it if
--- the process dies before add(). That needs no fsync: a power failure can at worst leave an empty file.
---@param target string
---@param is_hidden boolean?
---@return string? path
---@return string? message
---@return string? code
function OutputJournal:reserve_next_path(target, is_hidden)
  if not is_hidden then return target end
  if self.reserved_path then return self.reserved_path end
  local path <const> = output_paths.new_hidden_part_path(target)
  local descriptor, message, code = file.open(self.path, "a")
  if not descriptor then return nil, message, code end
  local ok
  ok, message, code = file.append(descriptor, ("\n%s\n"):format(json.encode { path = path, target = target, size = 0 }))
  file.close(descriptor)
  if not ok then return nil, message, code end
  self.reserved_path = path
  return path
end

--- Adds an entry for a newly opened file, and returns when the entry is durable.
---@param output connectors.file.output
---@param existed boolean
---@param target string
---@return true?
---@return string? message
---@return string? code
function OutputJournal:add(output, existed, target)
  output.entry = ("%x-%x"):format(math.floor(loop.wall_ms()), math.random(1 << 32))
  self.entries[#self.entries + 1] = {
    path = output.path, device = output.device, inode = output.inode, size = output.size, existed = existed,
    target = target, born = output.born, id = output.entry,
  }
  local ok, message, code = save_journal(self)
  if ok then self.reserved_path = nil else table.remove(self.entries) end
  return ok, message, code
end

-- Returns the index of a checkpointed file's entry. Compares the path too, as a deleted file's inode is soon reused.
local function find_checkpoint_entry_index(self, mark)
  for i = #self.entries, 1, -1 do
    local entry <const> = self.entries[i]
    local is_marked_entry <const> = mark and entry.id == mark.entry and entry.path == mark.path
    if mark and is_marked_entry and entry.inode == mark.inode and entry.device == mark.device then return i end
  end
end

--- Returns the entries of the files that were started after the checkpointed file `saved_file`, or all if it is nil.
---@param saved_file connectors.file.mark?
---@return connectors.file.journal_entry[]
function OutputJournal:entries_after(saved_file)
  local index = find_checkpoint_entry_index(self, saved_file)
  if saved_file and not index then return {} end
  return table.move(self.entries, (index or 0) + 1, #self.entries, 1, {})
end

--- Returns the entry of a checkpointed file.
---@param saved_file connectors.file.mark?
---@return connectors.file.journal_entry?
function OutputJournal:entry_of(saved_file) return self.entries[find_checkpoint_entry_index(self, saved_file)] end

--- Ends recovery: durably forgets the clean stop and the files that were rolled back, so that neither applies twice.
---@param saved_file connectors.file.mark?
---@return true?
---@return string? message
---@return string? code
function OutputJournal:finish_recovery(saved_file)
  if not self.entries[1] then return true end
  for _ in ipairs(self:entries_after(saved_file)) do table.remove(self.entries) end
  for _, entry in ipairs(self.entries) do entry.closed_at = nil end
  return save_journal(self)
end

--- Records that another program has appended to a file. Returns whether that is news.
---@param saved_file connectors.file.mark
---@return boolean? is_new
---@return string? message
---@return string? code
function OutputJournal:record_other_writer(saved_file)
  local entry <const> = self:entry_of(saved_file)
  if not entry or entry.is_shared then return false end
  entry.is_shared = true
  local ok <const>, message, code = save_journal(self)
  entry.is_shared = ok
  return ok, message, code
end

--- Records that nothing was written after a stored checkpoint. It does not yield, so a cancelled task can call it.
---@param saved_file connectors.file.mark?
---@return true?
---@return string? message
function OutputJournal:record_clean_stop(saved_file)
  local entry <const> = self:entry_of(saved_file)
  if not saved_file or not entry or entry ~= self.entries[#self.entries] then return true end
  entry.closed_at = saved_file.offset
  local journal_file <close>, open_error = io.open(self.path, "ab")
  if not journal_file then return nil, open_error end
  local ok, message = journal_file:write("\n", json.encode(entry), "\n")
  if ok then ok, message = journal_file:flush() end
  return ok and true, message
end

--- Fails if cutting a file from `size` bytes to `offset` might remove another writer's lines.
---@param entry connectors.file.journal_entry?
---@param path string
---@param size integer
---@param offset integer
---@return true?
---@return string? message
---@return string? code
function M.check_cut(entry, path, size, offset)
  if size <= offset or not entry or not entry.is_shared and size <= (entry.closed_at or size) then return true end
  return nil, ("cannot undo what this workflow wrote to %s after byte %d, because another workflow or program also "
    .. "appends to that file. Move the file to another directory, and give each workflow its own file")
    :format(path, offset), "EINVAL"
end

--- Drops the entries before the checkpointed file. Once the checkpoint is stored, recovery does not need them.
---@param saved_file connectors.file.mark
function OutputJournal:trim(saved_file)
  local index = find_checkpoint_entry_index(self, saved_file)
  if index and index > 1 then self.entries = table.move(self.entries, index, #self.entries, 1, {}) end
end

--- Discards what was written to a file that no checkpoint includes. The workflow delivers those records again.
---@param target string The destination's path.
---@param entry connectors.file.journal_entry
---@return true?
---@return string? message
---@return string? code
function M.roll_back(target, entry)
  if not entry.inode then
    local stat <const> = file.stat(entry.path)
    if stat and stat.size == 0 then return file.remove(entry.path) end
    return true
  end
  local path <const> = output_paths.find_by_inode(target, entry.device, entry.inode, entry.path)
  local stat <const> = path and file.stat(path)
  -- Do not roll the file back if its inode was reused for another file, or if another program has truncated it.
  if not stat or not identity.is_same_time(stat.born, entry.born) or stat.size < entry.size then return true end
  local may_cut <const>, refusal, refusal_code = M.check_cut(entry, path, stat.size, entry.size)
  if not may_cut then return nil, refusal, refusal_code end
  -- A file or link that the user prepared is only emptied, so that it keeps its owner and mode.
  local is_user_created <const> = entry.existed and path == entry.path or file.is_link(path)
  if entry.size == 0 and not is_user_created then return file.remove(path) end
  local output <close>, message, code = file_output.open(path, 0)
  if not output then return nil, message, code end
  return output:truncate(entry.size)
end

return M
