-- The `documents` destination writes each record as one file, with the record's name and content. A file becomes
-- visible only when it is complete, and a record that is delivered twice overwrites the same file.

local confinement <const> = require "mycorrizal.connector.confinement"
local core <const> = require "mycorrizal.core"
local file <const> = require "mycorrizal.io.file"
local output_names <const> = require "mycorrizal.connector.output_names"
local relative_path <const> = require "mycorrizal.connector.relative_path"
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
local function write_file(self, name, content)
  local path <const> = ("%s/%s"):format(self.directory, name)
  local ok, message, code = output_names.make_directory(path:match "^(.*)/", self.unsynced_dirs)
  if not ok then return nil, message, code end
  local directory <const>, base_name <const> = path:match "^(.*)/([^/]*)$"
  local temp_path <const> = ("%s/.%s.part"):format(directory, #base_name > 100 and core.hash(base_name) or base_name)
  os.remove(temp_path)
  local descriptor
  descriptor, message, code = file.open(temp_path, "a")
  if not descriptor then return nil, message, code end
  ok, message, code = file.append(descriptor, content)
  if ok then ok, message, code = file.sync(descriptor) end
  file.close(descriptor)
  if ok then ok, message, code = file.rename(temp_path, path) end
  self.unsynced_dirs[path:match "^.*/"] = true
  return ok and true or nil, message, code
end

-- Returns whether `name` is unusable: it must be a relative file path that stays inside the destination directory.
local function is_invalid_name(name)
  return type(name) ~= "string" or name == "" or name:find "^/" or name:find "%z" or ("/" .. name .. "/"):find "/%.%.?/"
    or name:find "/$"
end

local function get_name_and_content(self, fields)
  local options <const> = self.options
  local name, content = fields[options.name], fields[options.content]
  if type(name) == "number" then name = tostring(name) end
  if is_invalid_name(name) then
    local message_format <const> = "%s: '%s' is not a valid file name inside the destination directory"
    return nil, message_format:format(options.name, tostring(name))
  end
  local problem <const> = output_names.problem(self.directory, name) or output_names.case_conflict(self.directory, name)
  if problem then return nil, ("%s: %s"):format(options.name, problem) end
  -- Checks only the directory for links that lead outside. A link at the file's own path is replaced, not followed.
  local is_allowed <const>, escape_error = self.confinement:check(("%s/%s"):format(self.directory, name):match "^(.*)/")
  if not is_allowed then return nil, escape_error end
  if type(content) == "string" then return name, content end
  return nil, ("the field %s is missing or is not a string or bytes, so the file has no content")
    :format(options.content)
end

--- For a dry run: checks each record, and that its file could be created. Creates nothing.
function M.would(options, context, batch)
  local self <const>, rejected <const> = M.open(options, context), {}
  for fields, row in batch:rows() do
    local name <const>, reason = get_name_and_content(self, fields)
    if name then
      local path <const> = ("%s/%s"):format(self.directory, name)
      local is_writable <const>, message = writable_path.check_directory(path:match "^(.*)/", true)
      if not is_writable then return nil, message end
    else
      rejected[#rejected + 1] = { row = row, reason = reason }
    end
  end
  return rejected
end

function M.write(self, batch)
  local failures <const> = {}
  for fields, row in batch:rows() do
    local name <const>, content_or_reason = get_name_and_content(self, fields)
    if name then
      local ok, message, code = write_file(self, name, content_or_reason)
      if not ok then return nil, message, code end
    else
      failures[#failures + 1] = { row = row, reason = content_or_reason }
    end
  end
  -- The directory entries must be durable before the workflow stores the position of these records.
  local ok, message, code = output_names.sync_directories(self.unsynced_dirs)
  if not ok then return nil, message, code end
  return true, failures
end

return M
