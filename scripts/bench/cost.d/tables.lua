-- Reads the tables of operations: INTERFACE.txt in this directory, and the exceptions in docs/limits.md.
--
-- Each line of INTERFACE.txt is one measurement, which must be repeatable:
--
--     [STEP ; … =>] STEP ; … [# VARIANT]
--
-- The steps before the arrow prepare each sample, and do not count. The name of the measurement is the operation of the
-- first step after the arrow, followed by the variant. Steps can contain these placeholders:
--
--     $s    the size of the state
--     $m    half the size, which selects an item in the middle
--     $k    a number after $m that no earlier sample has used, for an item that can be removed only once
--     $n    a number that no earlier sample has used, for a new name
--     $d    the node's directory
--
-- A line "exempt REASON" explains why some operations cannot depend on the data. The indented lines after it list those
-- operations, separated by commas. `*` matches any characters. A line that starts with "--" is a comment.

local M <const> = {}

---@class cost.row
---@field setup string[]
---@field steps string[]
---@field variant string Empty, or a space and the variant.
---@field listed_as string? The name in docs/limits.md, if it differs from that of the measurement.

local function split(text, separator)
  local parts <const> = {}
  for part in (text .. separator):gmatch("%s*(.-)%s*" .. separator) do
    if part ~= "" then parts[#parts + 1] = part end
  end
  return parts
end

---@param interface string
---@return cost.row[] rows
---@return string[] exempt
function M.read(interface)
  local rows <const>, exempt <const> = {}, {}
  local is_exempting = false
  for line in io.lines(("scripts/bench/cost.d/%s.txt"):format(interface)) do
    if line:find "^ " then
      assert(is_exempting, "an exemption needs a reason: " .. line)
      for _, glob in ipairs(split(line, ",")) do exempt[#exempt + 1] = glob end
    else
      is_exempting = line:find "^exempt %S" ~= nil
      if not is_exempting and line ~= "" and not line:find "^%-%-" then
        local body <const>, variant <const> = line:match "^(.*) #( .*)$"
        local setup <const>, steps <const> = (body or line):match "^(.*) => (.*)$"
        rows[#rows + 1] =
          { setup = split(setup or "", " ; "), steps = split(steps or body or line, " ; "), variant = variant or "" }
      end
    end
  end
  return rows, exempt
end

---@param glob string
---@param name string
---@return boolean
function M.matches(glob, name) return name:find("^" .. glob:gsub("%p", "%%%0"):gsub("%%%*", ".*") .. "$") ~= nil end

---@class cost.exception
---@field operation string
---@field group { complexity: string, ratio: number? } Shared by the exceptions of one row of the manual's table.

--- Returns the exceptions by the name of their measurement. The first column of the table lists them, separated by
--- commas, as `OPERATION` or `OPERATION` VARIANT.
---@return table<string, cost.exception>
function M.exceptions()
  local file <close> = assert(io.open "docs/limits.md")
  local section <const> = file:read "a":match "\n## Cost of operations\n(.-)\n## "
  assert(section, "docs/limits.md has no section named Cost of operations")
  local exceptions <const> = {}
  for names, complexity in section:gmatch "\n| (`[^|]*) | ([^|]*) |" do
    local group <const> = { complexity = complexity }
    assert(complexity:find "O%(", "docs/limits.md gives no complexity for " .. names)
    for _, name in ipairs(split(names, ",")) do
      local operation <const>, variant <const> = name:match "^`(.-)`(.*)$"
      exceptions[assert(operation, name) .. variant] = { operation = operation, group = group }
    end
  end
  return exceptions
end

return M
