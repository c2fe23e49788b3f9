-- Records as JSON text that also names the types which JSON lacks, such as bytes and timestamps (record/typed_json.h).
-- Use it wherever the workflow itself reads the text again. After parsing, call batch:restore_types().

local M <const> = {}

--- The methods with which the workflow engine retains values. They are not part of the connector contract.
---@class myco.record.batch
---@field types fun(self: myco.record.batch): table<integer, string> By row: the types that JSON lacks, if any.
---@field column_types fun(self: myco.record.batch, field: string, set: table<string, true>) Adds the names of the
--- field's types that JSON lacks to `set`, and "text" if the field has strings.
---@field restore_types fun(self: myco.record.batch, types: table?) Applies and removes the types that join() has
--- added. With `types`, applies those instead: { [field] = type } by the input offset of a record's line.
---@field renumber fun(self: myco.record.batch, number_of: fun(offset: integer): integer?) See batch.c.
---@field save_originals fun(self: myco.record.batch) Makes failures report each record as it is now.
---@field keep_failures fun(self: myco.record.batch, count: integer) Undoes all but the first `count` failures.
---@field replace fun(self: myco.record.batch, replies: myco.record.batch, rows: table, program: table) See replies.c.
---@field packed fun(self: myco.record.batch): table<integer, string> See packed_records.c.

---@class myco.record.engine
---@field unpack fun(self: myco.record.engine, bytes: string): string? See packed_records.c.

--- Adds types to a record.
---@param line string The record as a JSON object.
---@param types string? A JSON object from field name to type, as batch:types() returns it.
---@return string
function M.join(line, types)
  local members <const> = types and line:match "^(.*)}%s*$"
  if not members then return line end
  return ("%s%s\"\\u0001types\":%s}"):format(members, members:find "^%s*{%s*$" and "" or ",", types)
end

--- Returns a batch's records by row, except the dropped and failed ones, and the number of the last row.
---@param batch myco.record.batch
---@return table<integer, string>
---@return integer
function M.by_row(batch)
  local lines <const>, last_row <const> = batch:sample(1, batch:count())
  for row, types in pairs(batch:types()) do lines[row] = M.join(lines[row], types) end
  return lines, last_row
end

--- Returns a batch's records as JSON Lines.
---@param batch myco.record.batch
---@return string
function M.lines(batch)
  if not next(batch:types()) then return batch:json() end
  local lines <const>, by_row <const>, last_row <const> = {}, M.by_row(batch)
  for row = 1, last_row do lines[#lines + 1] = by_row[row] end
  return table.concat(lines, "\n") .. "\n"
end

return M
