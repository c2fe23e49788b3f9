-- Writes records to a program's standard input as JSON lines. By default, each batch starts a new process, which must
-- exit with status 0. With `answers`, one process keeps running and replies to each line with a line.

local file <const> = require "mycorrizal.io.file"
local json <const> = require "mycorrizal.json"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local subprocess <const> = require "mycorrizal.connector.subprocess"

local M <const> = {}

function M.open(options, context)
  return {
    answers = options.answers,
    program = subprocess.new {
      command = options.command, folder = context.base, memory = options.memory, timeout = options.timeout,
      log = context.log,
    },
  }
end

-- Sends each record as a line and reads the replies. A reply that is a JSON string rejects its record.
local function write_with_replies(program_handle, batch)
  local lines, rows, failures = {}, {}, {}
  local sampled_lines <const>, last_row <const> = batch:sample(1, batch:count())
  for row = 1, last_row do
    if sampled_lines[row] then lines[#lines + 1], rows[#rows + 1] = sampled_lines[row], row end
  end
  local replies, message, code = program_handle:request(lines)
  if not replies then return nil, message, code end
  for i, reply in ipairs(replies) do
    local reason = reply:find '^%s*"' and json.decode(reply)
    if reason then failures[#failures + 1] = { row = rows[i], reason = reason } end
  end
  return true, failures
end

function M.write(handle, batch)
  if batch:count() == 0 then return true end
  if handle.answers then return write_with_replies(handle.program, batch) end
  return handle.program:give(batch:json())
end

M.unchecked = "whether the program accepts the records, because a dry run does not start the program"

--- For a dry run: looks for the program as the shell does, without starting it.
function M.would(options, context)
  local program <const> = tostring(options.command[1])
  local search_path <const> = paths.name(program) == program and (os.getenv "PATH" or "/usr/local/bin:/usr/bin:/bin")
  local directories <const> = search_path and paths.split_list(search_path) or { "" }
  if search_path and platform.is_windows then table.insert(directories, ".") end
  for _, directory in ipairs(directories) do
    for _, extension in ipairs(platform.is_windows and { "", ".com", ".exe" } or { "" }) do
      local path <const> = paths.resolve(context.base, paths.join(directory, program .. extension))
      if (file.stat(path) or {}).type == "file" and file.has_access(path, "X") then return {} end
    end
  end
  return nil, ("cannot run %s: the program does not exist or is not executable. Install it, or change `command`")
    :format(program)
end

function M.close(handle) handle.program:stop() end

return M
