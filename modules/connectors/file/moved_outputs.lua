-- Finds the files of a templated destination after they were moved or copied together with the workflow. Field values
-- cannot contain a slash, so every file lies at the same depth below the destination's root.

local file <const> = require "mycorrizal.io.file"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local output_journal <const> = require "connectors.file.output_journal"
local output_recovery <const> = require "connectors.file.output_recovery"
local paths <const> = require "mycorrizal.io.path"

local M <const> = {}

---@alias connectors.file.template_root { root: string, fixed_size: integer, options: table }

local function below_root(destination, path)
  local _, depth <const> = paths.normalize(destination.options.path):sub(destination.fixed_size + 1):gsub("/", "")
  local rest <const> = path:match(("/[^/]+"):rep(depth + 1) .. "$")
  return rest and destination.root .. rest or path
end

--- Returns an entry of a checkpoint's lists `open` or `closed`, with the paths that its files have now. An entry stays
--- as it is if its files are not below the root, because then the option `path` has changed.
---@param destination connectors.file.template_root
---@param entry { path: string, place: table?, finished: table[]? }
---@return table
function M.relocate(destination, entry)
  local path <const> = below_root(destination, entry.path)
  local directory <const> = paths.parent(path)
  local has_moved <const> = not file.stat(paths.parent(entry.path))
    or output_recovery.has_files_of(entry.place or { finished = entry.finished or {} }, directory)
  if not has_moved then return entry end
  return merge_tables(entry,
    { path = path, finished = entry.finished and output_recovery.relocate_finished(entry.finished, directory) })
end

--- Discards everything that the files of a journal received, wherever they are now.
---@param destination connectors.file.template_root
---@param journal_path string
---@return true?
---@return string? message
---@return string? code
function M.roll_back(destination, journal_path)
  local journal <const> = output_journal.open(journal_path)
  local target <const> = journal.entries[1] and journal.entries[1].target
  if target then output_recovery.relocate_entries(journal, nil, paths.parent(below_root(destination, target))) end
  return output_recovery.roll_back_files(journal)
end

return M
