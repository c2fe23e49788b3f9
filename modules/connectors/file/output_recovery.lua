-- Restores a destination's files to its checkpoint, also if they were moved or copied together with the workflow.

local file <const> = require "mycorrizal.io.file"
local identity <const> = require "connectors.file.identity"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local output_journal <const> = require "connectors.file.output_journal"
local paths <const> = require "mycorrizal.io.path"

local M <const> = {}

local function has_content_of(path, mark)
  local descriptor <const> = mark.offset > 0 and file.open(path, "r")
  if not descriptor then return false end
  local matches <const> =
    identity.matches_hashes(mark, function(size, offset) return (file.read(descriptor, size, offset)) end)
  file.close(descriptor)
  return matches
end

--- If `directory` has a moved or copied file with the checkpoint's name and content, updates the journal's entries and
--- returns a checkpoint for that file. Otherwise returns the same checkpoint.
---@param checkpoint table
---@param journal connectors.file.journal
---@param directory string
---@return table checkpoint
function M.relocate(checkpoint, journal, directory)
  local mark <const> = checkpoint.file
  local function relocated(path)
    return paths.parent(path) == paths.parent(mark.path) and directory .. "/" .. paths.name(path) or path
  end
  local path <const> = relocated(mark.path)
  local stat <const> = file.stat(path)
  if not stat or path == mark.path and stat.ino == mark.inode and stat.dev == mark.device then return checkpoint end
  local new_mark <const> = merge_tables(mark, { path = path, device = stat.dev, inode = stat.ino })
  new_mark.born = stat.born
  local entry <const> = journal:entry_of(mark)
  -- At the same path, it may be a replacement from an editor, whose additional bytes must not be cut.
  local may_be_edited <const> = path == mark.path and stat.size > mark.offset and not journal:entry_of(new_mark)
    and not (entry and entry.closed_at == mark.offset)
  if may_be_edited or not has_content_of(path, mark) then return checkpoint end
  if entry then entry.device, entry.inode, entry.born = stat.dev, stat.ino, stat.born end
  for _, other in ipairs(journal.entries) do
    other.path, other.target = relocated(other.path), other.target and relocated(other.target)
  end
  local finished <const> = {}
  for i, done in ipairs(checkpoint.finished) do finished[i] = merge_tables(done, { path = relocated(done.path) }) end
  return merge_tables(checkpoint, { file = new_mark, finished = finished })
end

--- Records that a file has another writer, and warns of it once.
---@param journal connectors.file.journal
---@param mark connectors.file.mark
---@param log fun(level: string, message: string)
---@return true?
---@return string? message
---@return string? code
function M.report_other_writer(journal, mark, log)
  local is_new <const>, message, code = journal:record_other_writer(mark)
  if message then return nil, message, code end
  if is_new then
    log("warn", ("another workflow or program has appended to %s. Its lines are kept, but this workflow can no longer "
      .. "recover the file after a crash. Give each workflow its own file"):format(mark.path))
  end
  return true
end

--- Cuts a file back to its checkpoint, unless the later bytes are another writer's.
---@param output connectors.file.output
---@param journal connectors.file.journal
---@param mark connectors.file.mark
---@param log fun(level: string, message: string)
---@return true?
---@return string? message
---@return string? code
function M.cut_to_mark(output, journal, mark, log)
  if output.size == mark.offset then return true end
  local entry <const> = journal:entry_of(mark)
  if entry and entry.closed_at == mark.offset then return M.report_other_writer(journal, mark, log) end
  local may_cut <const>, message, code = output_journal.check_cut(entry, output.path, output.size, mark.offset)
  if not may_cut then return nil, message, code end
  log("info", ("removing the %d bytes that %s received after the stored position"):format(
    output.size - mark.offset, output.path))
  return output:truncate(mark.offset)
end

--- Rolls back the files that were started after the checkpointed file, or all of them if `mark` is nil.
---@param journal connectors.file.journal
---@param mark connectors.file.mark?
---@param target string? The destination's path (default: the one in each entry).
---@return true?
---@return string? message
---@return string? code
function M.roll_back_files(journal, mark, target)
  for _, entry in ipairs(journal:entries_after(mark)) do
    local ok <const>, message, code = output_journal.roll_back(target or entry.target, entry)
    if not ok then return nil, message, code end
  end
  return true
end

return M
