-- `mycorrizal workflow resync FILE TABLE`: stores a request in the data directory, for `mycorrizal workflow run`.

local data_directory <const> = require "mycorrizal.workflow.cli.data_directory"
local definition_plan <const> = require "mycorrizal.workflow.definition.plan"
local directory <const> = require "mycorrizal.io.directory"
local io_file <const> = require "mycorrizal.io.file"
local json <const> = require "mycorrizal.json"
local resync <const> = require "mycorrizal.workflow.resync"
local text <const> = require "mycorrizal.text"

local EXIT_OK <const>, EXIT_FAILED <const>, EXIT_INVALID <const> = 0, 1, 2

local M <const> = {}

local function print_error(status, message)
  io.stderr:write("mycorrizal: cannot resync: ", text.printable(message), "\n")
  return status
end

--- Moves the pending resync requests from files in the data directory `path` into the workflow's store.
---@param node myco.node
---@param workflow string
---@param path string
---@return true?
---@return string? message
function M.import_requests(node, workflow, path)
  for _, request_path in ipairs(data_directory.list_request_files(path)) do
    local file <close>, reason = io.open(request_path)
    if not file then return nil, reason end
    local is_json <const>, request = pcall(json.decode, file:read "a")
    if not is_json or type(request) ~= "table" or not request.table then
      return nil, request_path .. " is not a resync request: delete the file"
    end
    local is_added <const>, message = resync.store_request(node, workflow, request)
    if not is_added then return nil, message end
    local is_removed <const>, err = io_file.remove(request_path)
    if not is_removed then return nil, err end
  end
  return true
end

---@param file string
---@param options table
---@return integer status
function M.run(file, options)
  if #options.tables ~= 1 then return print_error(EXIT_INVALID, "specify exactly one table after the file") end
  local plan <const> = definition_plan.load_or_print_errors(file, options.connections)
  if not plan then return EXIT_INVALID end
  local request <const>, message, code = resync.build_request(plan, options.tables[1])
  if not request then return print_error(code == "EINVAL" and EXIT_INVALID or EXIT_FAILED, message) end
  local path <const> = data_directory.path(plan, options)
  if not directory.exists(path) then
    return print_error(EXIT_FAILED, ("the data directory %s does not exist. Specify it with --data. If the workflow "
      .. "runs on a node or a daemon, run: pulse workflow restart %s --resync %s")
      :format(path, plan.name, request.table))
  end
  local ok <const>, err = data_directory.add_request(path, json.encode(request))
  if not ok then return print_error(EXIT_FAILED, err) end
  print(text.printable(("%s will be copied again%s"):format(request.table,
    data_directory.is_in_use(path) and "" or " when the workflow next runs")))
  return EXIT_OK
end

return M
