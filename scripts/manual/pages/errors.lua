-- The error codes, from MYCO_ERRORS and the comment above it.

local pages <const> = require "scripts.manual.page"
local source <const> = require "scripts.manual.source"

local HEADER <const> = "runtime/include/mycorrizal.h"
local INTRODUCTION <const> = [[
C, Lua, `pulse` and the HTTP API use the same error codes. A C function returns the error's number. The C constant is
the error's name with the prefix `MYCO_`. A Lua function that fails returns `nil`, an error message and the name of the
error code.
]]

local function link_pages(text)
  return (text:gsub("docs/([%w/-]+%.md)", function(path)
    return ("[%s](../%s)"):format(("\n" .. source.read("docs/" .. path)):match("\n# ([^\n]+)"), path)
  end))
end

---@return manual.page
return function()
  local page <const> = pages.new("Error codes", HEADER, INTRODUCTION)
  local descriptions, rows = source.macro_descriptions(HEADER, "MYCO_ERRORS"), {}
  for i, entry in ipairs(source.macro_entries(HEADER, "MYCO_ERRORS")) do
    local name, number = entry[1], entry[2]
    local meaning, remedy = page:entry(name, descriptions["MYCO_" .. name]):match("^(.-%.) (.+)$")
    if not remedy then page:problem("%s has no remedy", name) end
    rows[i] = { pages.code(name), "-" .. number, meaning or "", link_pages(remedy or "") }
  end
  table.sort(rows, function(a, b) return a[1] < b[1] end)
  page:table({ "Code", "Number", "Meaning", "What to do" }, rows)
  return page
end
