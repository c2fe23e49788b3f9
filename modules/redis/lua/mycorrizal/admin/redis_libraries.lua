-- Redis function libraries for `pulse import` and `pulse export`. The redis module's FUNCTION command does the work,
-- whether or not that module listens on this node.

local import <const> = require "mycorrizal.admin.import"
local loader <const> = require "mycorrizal.modules.loader"
local redis <const> = require "mycorrizal.io.redis"

local M <const> = {}

local DUMP_TRAILER_BYTES <const> = 10 -- a FUNCTION DUMP payload ends with a u16 version and a u64 checksum

local function run_function_command(context, subcommand, ...)
  local databases <const>, message, code = import.list_database_septa(context.node)
  if not databases then return nil, message, code end
  local run_subcommand <const> = loader.load_file("redis", "function_command")[subcommand].run
  local module <const> = { node = context.node, septa = databases.septa, is_import = true }
  local bytes <const> = run_subcommand(module, { who = context.who }, ...)
  local reply <const> = assert(redis.decode(bytes, 1))[1]
  if type(reply) == "table" then return nil, reply.err, "EINVAL" end
  return reply
end

--- Imports one Redis function library, as FUNCTION LOAD does.
---@param context table
---@param request { source: any, replaces: any }
---@return { name: string }?
---@return string? message
---@return string? code
function M.import(context, request)
  if type(request.source) ~= "string" then return nil, "invalid import request: the source is missing", "EINVAL" end
  local load_args <const> = request.replaces and { "REPLACE", request.source } or { request.source }
  local name <const>, message, code = run_function_command(context, "load", table.unpack(load_args))
  return name and { name = name }, message, code
end

--- Returns all libraries as RDB records, and the RDB version that these need.
---@param context table
---@return { records: string, version: integer }?
---@return string? message
---@return string? code
function M.export(context)
  local payload <const>, message, code = run_function_command(context, "dump")
  if not payload then return nil, message, code end
  return { records = payload:sub(1, -DUMP_TRAILER_BYTES - 1), version = (("<I2"):unpack(payload, -DUMP_TRAILER_BYTES)) }
end

return M
