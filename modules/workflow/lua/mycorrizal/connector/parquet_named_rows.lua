-- The encoder behind parquet_spool.encoder(). Its rows name their fields (modules/parquet/spool.h), so a spool is
-- complete after every batch, and another encoder can continue it. A series is faster, and gives its files one schema.

local parquet <const> = require "mycorrizal.io.parquet"
local parquet_types <const> = require "mycorrizal.connector.parquet_types"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

---@class myco.parquet_named_rows
---@field private header string
---@field private selection string? The packed names of the only fields to write.
---@field private is_selected table<string, true>?
---@field private declared table<string, myco.table_schema> What the spool last declared for each table.
local Encoder <const> = {}
Encoder.__index = Encoder

local function declaration(packed_columns) return ("<c1s4"):pack("D", packed_columns) end

local function declare_table(self, description)
  local columns <const> = {}
  for _, column in ipairs(description.columns) do
    local field <const> = table_schema.field(column.name)
    if not self.is_selected or self.is_selected[field] then
      columns[#columns + 1] = parquet_types.pack_column(field, column)
    end
  end
  return declaration(parquet_types.pack_file(columns))
end

-- Records without a table take the types of the only description, if there is just one.
local function described_tables(table_set, schemas)
  local names <const>, first_name <const> = {}, next(schemas)
  for name in pairs(table_set) do
    if name == "" and first_name and not next(schemas, first_name) then name = first_name end
    names[#names + 1] = schemas[name] and name
  end
  table.sort(names)
  return names
end

--- Returns the bytes to append for a batch. Records that Parquet cannot hold are marked as failed in the batch. If the
--- bytes are not appended, the encoder must be replaced.
---@param batch myco.record.batch
---@param schemas table<string, myco.table_schema>?
---@param is_first boolean The spool is empty.
---@return string
function Encoder:encode(batch, schemas, is_first)
  local library <const> = assert(parquet.load_native_module())
  local columns <const>, buffer <const> = library.columns(), library.buffer()
  if self.selection then columns:select(self.selection) end
  columns:encode(batch, buffer, "")
  local rows <const> = columns:name_rows(buffer)
  if rows == "" and not is_first then return "" end
  local parts <const> = { is_first and self.header or "" }
  if is_first and self.selection then parts[2] = declaration(self.selection) end
  for _, name in ipairs(schemas and described_tables(library.tables(batch), schemas) or {}) do
    local description <const> = assert(schemas)[name]
    if self.declared[name] ~= description then parts[#parts + 1] = declare_table(self, description) end
    self.declared[name] = description
  end
  return table.concat(parts) .. rows
end

---@param header string The first bytes of a spool.
---@param fields string[]? The only fields to write, in this order.
---@return myco.parquet_named_rows
function M.new(header, fields)
  local names <const>, is_selected <const> = {}, {}
  for i, field in ipairs(fields or {}) do names[i], is_selected[field] = parquet_types.pack_column(field), true end
  return setmetatable({
    header = header, declared = {}, selection = fields and parquet_types.pack_file(names),
    is_selected = fields and is_selected,
  }, Encoder)
end

return M
