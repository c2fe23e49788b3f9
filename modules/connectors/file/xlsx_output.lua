-- Writes an Excel workbook to an output file. Rows are compressed incrementally, and the checkpoint holds the state.

local table_schema <const> = require "mycorrizal.connector.table_schema"
local xlsx_writer <const> = require "mycorrizal.io.xlsx_writer"

local M <const> = {}

---@class connectors.file.workbook
---@field columns string[]?
---@field is_finished boolean
---@field private writer_state myco.io.workbook_writer.position?
---@field private types table? The column types to which the rows' writer has been adapted.
---@field private compressor any
local Workbook <const> = {}
Workbook.__index = Workbook

--- The state of a workbook, as stored in a checkpoint.
---@alias connectors.file.workbook.mark { place: myco.io.workbook_writer.position?, columns: string[]? }

--- Creates a new workbook, or resumes one from its stored state.
---@param saved_state connectors.file.workbook.mark?
---@return connectors.file.workbook
function M.new(saved_state)
  local writer_state <const>, columns <const> = saved_state and saved_state.place, saved_state and saved_state.columns
  local self = {
    compressor = xlsx_writer.new_compressor(), is_finished = false, writer_state = writer_state, columns = columns,
  }
  return (setmetatable(self, Workbook))
end

--- Returns whether the workbook cannot hold `count` more rows.
---@param count integer
---@return boolean
function Workbook:is_full(count)
  return self.is_finished or self.writer_state ~= nil and xlsx_writer.is_full(self.writer_state, count)
end

--- Returns the options of a writer that follows the column types, or nil if the current writer can stay. A new sheet
--- gets a column for each field of the batch, and for each described column.
---@param batch myco.record.batch
---@param types table<string, myco.table_schema>?
---@param columns string[]? The option `columns`.
---@return table?
function Workbook:options_for_types(batch, types, columns)
  if not types or types == self.types and self.columns then return nil end
  self.types = types
  local _, description = next(types)
  if next(types, (next(types))) then description = types[""] end -- The sheet may hold several tables.
  local options <const> = {
    columns = self.columns or columns or batch:names(), header = not self.columns, strict = not columns, text = {},
  }
  local has_column <const> = {}
  for _, name in ipairs(options.columns) do has_column[name] = true end
  for _, column in ipairs(description and description.columns or {}) do
    local field <const> = table_schema.field_in(description, column.name)
    local is_missing <const> = not (has_column[field] or column.is_optional or column.generated)
    if is_missing and options.header and options.strict then table.insert(options.columns, field) end
    if column.type == "text" and not column.is_loose then table.insert(options.text, field) end
  end
  return options
end

--- Appends the records of a batch. After a write error, the workbook's state is unchanged.
---@param batch myco.record.batch
---@param rows_writer myco.record.writer
---@param output connectors.file.output
---@return true?
---@return string? message
---@return string? code
function Workbook:append(batch, rows_writer, output)
  local rows <const> = batch:write(rows_writer)
  if rows == "" then return true end
  local bytes, writer_state, code = xlsx_writer.add_rows(self.compressor, self.writer_state, rows, batch:count())
  if not bytes then return nil, writer_state --[[@as string]], code end
  local ok, message, err_code = output:add(bytes)
  if not ok then return nil, message, err_code end
  self.writer_state, self.columns = writer_state --[[@as myco.io.workbook_writer.position]], rows_writer:columns()
  return true
end

---@param output connectors.file.output
---@return true?
---@return string? message
---@return string? code
function Workbook:finish(output)
  local bytes, message, code = xlsx_writer.encode_closing_bytes(self.compressor, self.writer_state)
  if not bytes then return nil, message, code end
  local ok
  ok, message, code = output:add(bytes)
  self.is_finished = ok or false
  return ok, message, code
end

---@return connectors.file.workbook.mark
function Workbook:checkpoint_state() return { place = self.writer_state, columns = self.columns } end

return M
