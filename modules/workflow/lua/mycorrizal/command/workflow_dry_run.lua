-- Runs dry-run commands on a node: finds the workflow definition, limits what it may access, and formats the result.

local definition_published <const> = require "mycorrizal.workflow.definition.published"
local dry_run_limits <const> = require "mycorrizal.workflow.dry_run.limits"
local node_requests <const> = require "mycorrizal.workflow.dry_run.node_requests"
local paths <const> = require "mycorrizal.io.path"
local text_file <const> = require "mycorrizal.io.text_file"
local workflow_location <const> = require "mycorrizal.command.workflow_location"
local format_record_trace <const> = require("mycorrizal.workflow.cli.try").format_trace

local M <const> = {}

local function request_from_file(path)
  local source <const>, message, code = text_file.read(path)
  if not source then return nil, message, code end
  return { file = path, source = source, directory = paths.normalize(path):match "^(.*)/[^/]*$" or "." }
end

--- Returns a dry-run request. `target` is a definition's text, or the name of a configured or published workflow.
---@param node myco.node
---@param target string
---@return table? request
---@return string? message
---@return string? code
function M.request_for_target(node, target)
  if target:find("\n", 1, true) then
    local file, source = target:match "^([^\n/]+%.%a+)\n(.*)$"
    return { file = file or "workflow.lua", source = source or target }
  end
  local status = workflow_location.local_status(node, target)
  if status and not status.version then return request_from_file(status.file) end
  local published_store, message, code = definition_published.open(node)
  if not published_store then return nil, message, code end
  local publication
  publication, message, code = published_store:get(target)
  if not publication then return nil, message, code end
  if publication.on and not node.modules.daemon then return nil, target .. " runs only on daemons", "ENOTFOUND" end
  return { file = publication.file, source = publication.source }
end

-- Gives the dry run the same connections and access limits that a real run on this node would have.
local function set_dry_run_access_limits(node, request)
  if not node.workflows then
    request.connections = {}
  else
    request.connections, request.reach = node.workflows:access_settings()
  end
  if request.directory then
    request.reach = nil -- The node's owner configured this file, so it is not restricted.
  elseif not request.reach then
    return nil, ("node %s is not configured to run or test published workflows; to allow it, set workflows = { "
      .. 'published = "connections" } in its configuration'):format(node.name), "ENOTSUP"
  end
  return true
end

--- Performs a dry run and returns the command's result.
---@param context { node: myco.node, who: myco.who }
---@param request table The result of request_for_target(), plus other fields that dry_run/node_requests.lua accepts.
---@return table?
---@return string? message
---@return string? code
function M.run(context, request)
  local node <const> = context.node
  request.size_max, request.rights = dry_run_limits.SHOWN_RECORD_BYTES_MAX, node.access:delegate(context.who)
  if request.given and node.workflows then request.reach = select(2, node.workflows:access_settings()) end
  local ok, result, message, code = true, nil, nil, nil
  if not request.given then ok, message, code = set_dry_run_access_limits(node, request) end
  if ok then result, message, code = node_requests.for_node(node):run(request) end
  if not result then return nil, message, code end
  local lines = {}
  for i, trace in ipairs(result.records) do lines[i] = format_record_trace(trace) end
  table.move(result.messages, 1, #result.messages, #lines + 1, lines)
  return { value = result, text = table.concat(lines, "\n") .. "\n", status = not result.ok and 1 or nil }
end

return M
