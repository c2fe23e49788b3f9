-- The hash collection: a map of fields to values, stored under one key.

local atomic_updates <const> = require "mycorrizal.mycel.atomic_updates"
local list_argument <const> = require "mycorrizal.util.list_argument"
local paging <const> = require "mycorrizal.mycel.collections.paging"
local shared <const> = require "mycorrizal.mycel.collections.shared"
local task <const> = require "mycorrizal.task"
local value <const> = require "mycorrizal.util.value"
local warn_once <const> = require "mycorrizal.util.warn_once"

local ATTEMPTS_MAX <const> = 100

--- A hash of fields and values, as `septum:hash()` returns it.
---@class myco.hash: myco.container
local Hash <const> = setmetatable({}, { __index = shared.Container })

--- Sets a field. Returns true if the field is new. A value of nil changes nothing, and logs a warning.
---@param field string The name of the field.
---@param item any The value to store.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return boolean? new
---@return string? message
---@return string? code
function Hash:put(field, item, options)
  if item == nil then warn_once "hash:put() ignores nil, so the field keeps its value: to delete it, call del()" end
  local added_count, message, code = self:put_all({ [field] = item }, options)
  if not added_count then return nil, message, code end
  return added_count > 0
end

--- Sets several fields atomically. Returns the number of new fields.
---@param fields table<string, any> The values to store, by field name.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer? new
---@return string? message
---@return string? code
function Hash:put_all(fields, options)
  local edits = {}
  for field, item in pairs(fields) do
    local bytes, message, code = value.encode(item)
    if not bytes then return nil, message, code end
    edits[#edits + 1] = { kind = "put", key = field, value = bytes }
  end
  return shared.put_elements(self, edits, options)
end

--- Returns the value of a field, or nil (with no error message) if the field does not exist.
---@param field string The name of the field.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return any
---@return string? message
---@return string? code
function Hash:get(field, options)
  local elements, values, code = shared.query(self, { keys = { field } }, options)
  if not elements then return nil, values, code end
  if elements[1] then return value.decode(values[1]) end
  return nil
end

--- Returns the values of the given fields, omitting fields that do not exist.
---@param fields string[] The names of the fields to read.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return table<string, any>?
---@return string? message
---@return string? code
function Hash:get_many(fields, options)
  local values_by_field, is_read, unread = {}, {}, list_argument.check("get_many", fields)
  repeat
    local elements, values, code = shared.query(self, { keys = unread }, options)
    if not elements then return nil, values, code end
    for i, field in ipairs(elements) do values_by_field[field], is_read[field] = value.decode(values[i]), true end
    unread = {}
    for _, field in ipairs(elements.is_full and fields or {}) do
      if not is_read[field] then unread[#unread + 1] = field end
    end
  until #unread == 0
  return values_by_field
end

--- Deletes a field or a list of fields. Returns the number of fields that were deleted.
---@param fields string|string[] The name of a field, or a list of names.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer?
---@return string? message
---@return string? code
function Hash:del(fields, options) return shared.del(self, fields, options) end

--- Returns all fields with their values. A large hash is read in parts, so it may include some concurrent changes.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return table<string, any>?
---@return string? message
---@return string? code
function Hash:all(options)
  local values_by_field = {}
  local ok, message, code =
    paging.for_each(self, options, function(name, bytes) values_by_field[name] = value.decode(bytes) end)
  if not ok then return nil, message, code end
  return values_by_field
end

--- Adds `delta` to a numeric field, and returns the new value. A missing field starts at 0.
---@param field string The name of the field.
---@param delta number? Amount to add. (default: 1)
---@param options myco.change.options? Options of the write: see `change.options`.
---@return number? sum
---@return string? message
---@return string? code
function Hash:incr(field, delta, options)
  atomic_updates.check(options)
  options = options or {}
  local read_options <const> = { fence = options.fence, timeout = options.timeout }
  for attempt = 1, ATTEMPTS_MAX do
    local elements, values, version = shared.query(self, { keys = { field } }, read_options)
    if not elements then return nil, values, version end
    local conditions_met, message, code = atomic_updates.verify(self.septum, self.key, version, options, read_options)
    if conditions_met == nil then return nil, message, code end
    local current_value = 0 ---@type any
    if elements[1] then current_value = value.decode(values[1]) end
    if type(current_value) == "string" then current_value = math.tointeger(current_value) or tonumber(current_value) end
    if type(current_value) ~= "number" then
      return nil, ("the value of the field '%s' is not a number"):format(field), "EINVAL"
    end
    if conditions_met then
      local new_value <const> = current_value + (delta or 1)
      if math.type(new_value) == "integer" and (new_value < current_value) ~= (tonumber(delta or 1) < 0) then
        return nil, ("cannot increment the field '%s': the result exceeds 64 bits"):format(field), "ERANGE"
      end
      local added_count
      added_count, message, code = self:put(field, new_value, {
        fence = options.fence, timeout = options.timeout, ttl = options.ttl, keep_ttl = options.keep_ttl,
        if_version = version, if_absent = version == nil,
      })
      if added_count ~= nil then return new_value end
      if code ~= "ECONFLICT" then return nil, message, code end
    end
    task.sleep(math.random() * 0.001 * math.min(attempt, 20))
  end
  return nil, ("cannot update '%s': all %d attempts conflicted with concurrent writes"):format(self.key, ATTEMPTS_MAX),
    "ECONFLICT"
end

return Hash
