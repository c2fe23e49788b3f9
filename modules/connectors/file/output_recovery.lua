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

local function in_directory(directory, path) return directory .. "/" .. paths.name(path) end

local function is_file_of(stat, mark) return stat ~= nil and stat.ino == mark.inode and stat.dev == mark.device end

-- Returns the mark of the moved or copied file in `directory` that has the name and the content of `mark`, or nil.
local function find_moved_mark(mark, journal, directory)
  local path <const> = in_directory(directory, mark.path)
  local stat <const> = file.stat(path)
  if not stat or path == mark.path and is_file_of(stat, mark) then return nil end
  local new_mark <const> = merge_tables(mark, { path = path, device = stat.dev, inode = stat.ino })
  new_mark.born = stat.born
  local entry <const> = journal:entry_of(mark)
  -- At the same path, it may be a replacement from an editor, whose additional bytes must not be cut.
  local may_be_edited <const> = path == mark.path and stat.size > mark.offset and not journal:entry_of(new_mark)
    and not (entry and entry.closed_at == mark.offset) and not (journal.is_copy and output_journal.is_copy(stat))
  return not may_be_edited and (is_file_of(stat, mark) or has_content_of(path, mark)) and new_mark or nil
end

local function move_entry(entry, directory)
  entry.path, entry.target = in_directory(directory, entry.path), entry.target and in_directory(directory, entry.target)
end

--- Makes the journal's entries after `mark` refer to their moved or copied files in `directory`. No checkpoint
--- describes their content, so a copy is accepted only if the journal was copied too. The original is then left alone.
---@param journal connectors.file.journal
---@param mark connectors.file.mark?
---@param directory string
function M.relocate_entries(journal, mark, directory)
  for _, entry in ipairs(journal:entries_after(mark)) do
    local stat <const> = file.stat(in_directory(directory, entry.path))
    if stat and entry.inode and journal.is_copy and output_journal.is_copy(stat) then
      entry.device, entry.inode, entry.born = stat.dev, stat.ino, stat.born
    end
    if journal.is_copy or is_file_of(stat, entry) then move_entry(entry, directory) end
  end
end

--- Returns the finished hidden files, with their paths in `directory` if they are there. Their names are unique.
---@param finished { path: string }[]
---@param directory string
---@return { path: string }[]
function M.relocate_finished(finished, directory)
  local relocated <const> = {}
  for i, done in ipairs(finished) do
    local path <const> = in_directory(directory, done.path)
    relocated[i] = file.stat(path) and merge_tables(done, { path = path }) or done
  end
  return relocated
end

--- Returns whether `directory` has the checkpoint's file, or one of its finished files.
---@param checkpoint { file: connectors.file.mark?, finished: { path: string }[] }
---@param directory string
---@return boolean
function M.has_files_of(checkpoint, directory)
  for _, done in ipairs(checkpoint.finished) do
    if file.stat(in_directory(directory, done.path)) then return true end
  end
  local mark <const> = checkpoint.file
  return mark ~= nil and has_content_of(in_directory(directory, mark.path), mark)
end

--- Returns a checkpoint for the files that were moved or copied to `directory`, and updates the journal's entries.
---@param checkpoint table?
---@param journal connectors.file.journal
---@param directory string
---@return table? checkpoint
function M.relocate(checkpoint, journal, directory)
  if not checkpoint then return M.relocate_entries(journal, nil, directory) end
  local mark <const> = find_moved_mark(checkpoint.file, journal, directory)
  local entry <const> = mark and journal:entry_of(checkpoint.file)
  if mark and entry then
    move_entry(entry, directory)
    entry.device, entry.inode, entry.born = mark.device, mark.inode, mark.born
  end
  M.relocate_entries(journal, mark or checkpoint.file, directory)
  local finished <const> = M.relocate_finished(checkpoint.finished, directory)
  -- A finished file may have been converted, which changes its content. It must still count as finished.
  local last <const> = checkpoint.finished[#finished]
  local finished_mark <const> = last and last.path == checkpoint.file.path
    and merge_tables(checkpoint.file, { path = finished[#finished].path })
  return merge_tables(checkpoint, { file = mark or finished_mark or nil, finished = finished })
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
