-- Reads the structure of SQLite destination tables for `mycorrizal workflow finish` (workflow/finish/structure.lua).

local M <const> = {}

local COLUMNS_SQL <const> = [[select name, lower(type), "notnull", dflt_value, hidden, pk from pragma_table_xinfo(%s)]]
local INDEXES_SQL <const> = [[select name, "unique", partial from pragma_index_list(%s)
  where origin <> 'pk' order by 1]]
local DEFINITION_SQL <const> = "select sql from sqlite_schema where type = 'table' and name = %s collate nocase"
local INDEX_PARTS_SQL <const> = [[select name, "desc" from pragma_index_xinfo(%s) where key order by seqno]]

local function read_indexes(db, name, key)
  local indexes <const> = { key[1] and { name = "PRIMARY", is_primary = true, is_unique = true, parts = key } }
  for _, row in ipairs(db:query(INDEXES_SQL, name)) do
    local parts <const> = {}
    for i, part in ipairs(db:query(INDEX_PARTS_SQL, row[1])) do
      parts[i] = { column = part[1] or nil, expression = not part[1] and "?" or nil, is_descending = part[2] == 1 }
    end
    indexes[#indexes + 1] =
      { name = row[1], is_unique = row[2] == 1, where = row[3] == 1 and "?" or nil, parts = parts }
  end
  return indexes
end

--- The lists of constraints are empty, because finish.lua compares the whole definition of a table.
---@param db myco.finish.database
---@param name string
---@return myco.finish.table
function M.read_table(db, name)
  local columns <const>, key <const> = {}, {}
  for i, row in ipairs(db:query(COLUMNS_SQL, name)) do
    columns[i] = {
      name = row[1], type = row[2], not_null = row[3] == 1, own_default = row[4] or nil,
      generated = row[5] > 1 and "?" or nil,
    }
    if row[6] > 0 then key[row[6]] = { column = row[1] } end
  end
  return {
    id = db:quote_name(name), schema = "main", name = name, columns = columns, key = key, special = {}, check = {},
    foreign_key = {}, index = read_indexes(db, name, key), definition = db:query(DEFINITION_SQL, name)[1][1],
  }
end

---@param db myco.finish.database
---@return string[][]
function M.list_other_objects(db)
  local rows <const> = db:query [[select type, 'main', iif(type = 'trigger', tbl_name || '.', '') || name
    from sqlite_schema where name not glob 'sqlite_*' and name not glob 'mycorrizal_*']]
  for _, row in ipairs(rows) do row[4] = db:quote_name(row[3]) end
  return rows
end

---@param db myco.finish.database
---@return string[][]
function M.list_names(db) return db:query "select 'main', name from sqlite_schema" end

return M
