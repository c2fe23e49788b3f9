-- The `documents` destination writes each record as one file, with the record's name and content. A file becomes
-- visible only when it is complete, and a record that is delivered twice overwrites the same file.

local confinement <const> = require "mycorrizal.connector.confinement"
local core <const> = require "mycorrizal.core"
local file <const> = require "mycorrizal.io.file"
local keyed_changes <const> = require "mycorrizal.connector.keyed_changes"
local output_names <const> = require "mycorrizal.connector.output_names"
local paths <const> = require "mycorrizal.io.path"
local record <const> = require "mycorrizal.record" --[[@as any]] -- Its file functions are not in the public API.
local relative_path <const> = require "mycorrizal.connector.relative_path"
local task <const> = require "mycorrizal.task"
local writable_path <const> = require "mycorrizal.connector.writable_path"

local M <const> = {}

M.near = "machine"
M.options = {
  path = {
    type = "string", required = true, address = true,
    doc = "directory to write the files to; it is created if it does not exist",
  },
  name = {
    type = "string", default = "name",
    doc = "field that contains the file name, or the file's path relative to the directory",
  },
  content = { type = "string", default = "content", doc = "field that contains the file's content" },
  changes = keyed_changes.OPTION,
  follow_links = confinement.OPTION,
}

function M.open(options, context)
  local directory <const> = relative_path(options.path, context)
  return {
    options = options, directory = directory, unsynced_dirs = {},
    confinement = confinement.new({ directory }, options.follow_links == true, context, true),
  }
end

-- Writes a file atomically, through a hidden temporary file.
local function write_file(self, name, batch, row)
  local path <const> = ("%s/%s"):format(self.directory, name)
  local ok, message, code = output_names.make_directory(path:match "^(.*)/", self.unsynced_dirs)
  if not ok then return nil, message, code end
  local directory <const>, base_name <const> = path:match "^(.*)/([^/]*)$"
  local temp_path <const> = ("%s/.%s.part"):format(directory, #base_name > 100 and core.hash(base_name) or base_name)
  self.unsynced_dirs[directory .. "/"] = true
  -- The write cannot be cancelled, and so must end before another one can use the same temporary file.
  ok, message, code = task.shield(task.await, record.write_file, batch, row, self.options.content,
    paths.for_system(path), paths.for_system(temp_path))
  if not ok then return nil, ("%s: %s"):format(path, message), code end
  return true
end

local function remove_file(self, name)
  local path <const> = ("%s/%s"):format(self.directory, name)
  local ok <const>, message, code = file.remove(path)
  if ok then self.unsynced_dirs[path:match "^.*/"] = true end
  return ok or code == "ENOTFOUND" or nil, message, code
end

-- Returns whether `name` is unusable: it must be a relative file path that stays inside the destination directory.
local function is_invalid_name(name)
  return not name or name == "" or name:find "^/" or name:find "%z" or ("/" .. name .. "/"):find "/%.%.?/"
    or name:find "/$"
end

-- Iterates over a batch. Each step returns a record's row number, its file name, and whether it has content.
local function each_file(self, batch)
  return function(_, row) return record.next_file(batch, row, self.options.name, self.options.content) end, nil, 0
end

-- Returns why a record cannot be written, or nil.
local function find_problem(self, name, has_content)
  local options <const> = self.options
  if is_invalid_name(name) then
    local message_format <const> = "%s: '%s' is not a valid file name inside the destination directory"
    return message_format:format(options.name, tostring(name))
  end
  local problem <const> = output_names.problem(self.directory, name) or output_names.case_conflict(self.directory, name)
  if problem then return ("%s: %s"):format(options.name, problem) end
  -- Checks only the directory for links that lead outside. A link at the file's own path is replaced, not followed.
  local is_allowed <const>, escape_error = self.confinement:check(("%s/%s"):format(self.directory, name):match "^(.*)/")
  if not is_allowed then return escape_error end
  if has_content then return nil end
  return ("the field %s is missing or is not a string or bytes, so the file has no content"):format(options.content)
end

--- For a dry run: checks each record, and that its file could be created. Creates nothing.
function M.would(options, context, batch)
  local changes <const> = keyed_changes.read(batch, options.changes and options.name, options.content)
  local self <const>, rejected <const> = M.open(options, context), { changes.problem }
  for row, name, has_content in each_file(self, batch) do
    local reason <const> = find_problem(self, name, has_content or changes.deletes[row])
    if not reason then
      local path <const> = ("%s/%s"):format(self.directory, name)
      local is_writable <const>, message = writable_path.check_directory(path:match "^(.*)/", true)
      if not is_writable then return nil, message end
    else
      rejected[#rejected + 1] = { row = row, reason = reason }
    end
  end
  return rejected
end

---@param self table The handle from open(), whose `options` are values and not declarations.
function M.write(self, batch, at)
  local changes <const>, problem, problem_code =
    keyed_changes.read_or_stop(batch, self.options.changes and self.options.name, at, self.options.content)
  if not changes then return nil, problem, problem_code end
  local failures <const> = {}
  for row, name, has_content in each_file(self, batch) do
    local reason <const> = find_problem(self, name, has_content or changes.deletes[row])
    if not reason then
      local old_name <const> = changes.deletes[row] and name or changes.old_keys[row]
      local ok, message, code = true, nil, nil
      if old_name and not find_problem(self, old_name, true) then ok, message, code = remove_file(self, old_name) end
      if ok and not changes.deletes[row] then ok, message, code = write_file(self, name, batch, row) end
      if not ok then return nil, message, code end
    else
      failures[#failures + 1] = { row = row, reason = reason }
    end
  end
  return true, failures
end

--- Makes the files' names durable, before the workflow stores the position of their records.
function M.flush(self) return output_names.sync_directories(self.unsynced_dirs) end

return M
