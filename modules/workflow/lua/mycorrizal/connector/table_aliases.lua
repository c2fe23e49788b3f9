-- Recognizes different names of one SQL table, such as `items`, `Items` and `public.items`, and the steps
-- that may write to it.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local table_errors <const> = require "mycorrizal.connector.table_errors"

local M <const> = {}

---@type table<myco.sql_writer.handle, true> The SQL destinations of this thread. Those of one run share their `engine`.
local writers <const> = setmetatable({}, { __mode = "k" })

local function letters_of(text) return (text:lower():gsub("%W", "")) end

--- Returns a text that is equal for all names of one table. Different tables may share it.
---@param name string
---@return string
function M.normalize(name) return letters_of(name:match "[^.]*$") end

--- Returns a pattern for SQL's LIKE that matches all names of a table, in lower case.
---@param name string
---@return string
function M.like_pattern(name) return "%" .. (name:lower():match("[^.]*$"):match "%w+" or "") .. "%" end

local function may_be_same(a, b)
  if M.normalize(a) ~= M.normalize(b) then return false end
  return not (a:find(".", 1, true) and b:find(".", 1, true)) or letters_of(a) == letters_of(b)
end

--- Returns whether a name refers to a destination table. The database decides, if the text leaves a doubt.
---@param handle myco.sql_writer.handle
---@param target myco.table_adapter.target
---@param name string
---@return boolean?
---@return string? message
---@return string? code
function M.refers_to(handle, target, name)
  if name == target.table or not may_be_same(name, target.table) then return name == target.table end
  target.is_alias = target.is_alias or {}
  if target.is_alias[name] == nil then
    local other <const>, message, code, is_missing = handle.driver.targets.find(handle.session, name)
    if not other and not is_missing and not table_errors.is_lasting(code) then return nil, message, code end
    target.is_alias[name] = other ~= nil and other.id == target.id
  end
  return target.is_alias[name]
end

---@param handle myco.sql_writer.handle
function M.add_writer(handle) writers[handle] = true end

--- Returns whether another path of the workflow, to this step or to one with the same database, may share its tables.
---@param handle myco.sql_writer.handle
---@return boolean
function M.may_share_tables(handle)
  local context <const>, options <const> = handle.context, handle.options
  if (context.edge or context.step) ~= context.step then return true end
  for other in pairs(writers) do
    local is_apart <const> = options.table and other.options.table
      and M.normalize(options.table) ~= M.normalize(other.options.table)
    if other.context.engine == context.engine and other.context.step ~= context.step and not is_apart
      and deep_equal(other.address, handle.address) then
      return true
    end
  end
  return false
end

return M
