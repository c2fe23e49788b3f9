-- Reads the fields of a JSON object with the record parser, which keeps every digit of a number.

local M <const> = {}

--- Returns the set of the words in a string.
---@param words string
---@return table<string, true>
function M.word_set(words)
  local set <const> = {}
  for word in words:gmatch "%S+" do set[word] = true end
  return set
end

local EMPTY_VALUES <const> = M.word_set 'null false 0 "" "0" [] {}'

--- Returns a field's name in lower case and without punctuation, so that has_more and hasMore are the same.
---@param name string
---@return string
function M.normalize_name(name) return (name:lower():gsub("%A", "")) end

--- Returns a field's value as JSON, which is null if the field is missing.
---@param object myco.record.batch
---@param field string
---@return string
function M.value(object, field) return object:column(field, true)[1] or "null" end

---@param as_json string
---@return boolean
function M.has_value(as_json) return #as_json > 64 or not EMPTY_VALUES[as_json:gsub("%s", "")] end

--- Calls `callback` with a batch whose only record is the object, and returns its result. Returns nil if `source` is
--- not one object.
---@generic T
---@param engine myco.record.engine
---@param source string
---@param encoding string?
---@param callback fun(object: myco.record.batch): T
---@return T?
function M.with(engine, source, encoding, callback)
  local batch <const> = engine:batch()
  local _ <close> = setmetatable({}, { __close = function() batch:shrink() end })
  batch:encoding(encoding or "utf-8")
  local ok <const> = batch:fill(source) and assert(engine:parser("json", {})):parse(batch, true)
  if ok and batch:count() == 1 and not batch:failures()[1] then return callback(batch) end
  return nil
end

return M
