-- Applies the records of the postgres-changes source to tables in memory, to compare them with the server's tables.

local json <const> = require "mycorrizal.json"

local M <const> = {}

--- Applies change records to `rows`, which holds the rows of one table by their `id`.
---@param rows table<integer, table>
---@param lines string[]
---@return table<integer, table> rows
function M.apply(rows, lines)
  for _, line in ipairs(lines) do
    local change = json.decode((line:gsub(",}$", "}")))
    if change._op == "truncate" then
      for id in pairs(rows) do rows[id] = nil end
    else
      local old_id = (change._old or change).id
      local row = not change._unchanged and {} or rows[old_id]
      assert(row or change._copying, "a partial update of a missing row: " .. line)
      rows[old_id] = nil
      for name, value in pairs(row and change or {}) do
        if name:sub(1, 1) ~= "_" then row[name] = value end
      end
      rows[change.id] = change._op ~= "delete" and row or nil
    end
  end
  return rows
end

--- Returns the rows of a table on the server by their `id`.
---@param server spec.postgres
---@param name string
---@return table<integer, table>
function M.read(server, name)
  local rows = {}
  for line in server:ask(("select row_to_json(r) from %s r"):format(name)):gmatch("[^\n]+") do
    local row = json.decode(line)
    rows[row.id] = row
  end
  return rows
end

return M
