-- The C API, from the comments of the public headers.

local header <const> = require "scripts.manual.header"
local pages <const> = require "scripts.manual.page"
local renamed <const> = require "scripts.manual.renamed"
local source <const> = require "scripts.manual.source"

local M <const> = {}

--- The headers that only modules and language bindings need.
M.FOR_MODULES = {
  ["mycorrizal_module.h"] = true, ["mycorrizal_relay.h"] = true, ["mycorrizal_redis.h"] = true,
  ["mycorrizal_ffi.h"] = true,
}

-- Headers that are not named here follow in alphabetical order.
local FIRST <const> = { "", "_septa", "_changes", "_types", "_backing", "_events", "_streams", "_consumers", "_later",
  "_worker", "_elections", "_locks", "_services", "_channels", "_inspect", "_cluster", "_backup", "_access",
  "_async", "_callback_queue", "_uv" }

--- Returns the public headers, except for the one with the old names.
---@return { name: string, declarations: manual.declaration[], introduction: string[] }[]
function M.headers()
  local paths, headers = {}, { [renamed.HEADER] = true }
  for i, suffix in ipairs(FIRST) do paths[i] = ("runtime/include/mycorrizal%s.h"):format(suffix) end
  for _, path in ipairs(source.find("runtime/include", "*.h")) do paths[#paths + 1] = path end
  for _, path in ipairs(paths) do
    if not headers[path] then
      local declarations, introduction = header.read(path)
      headers[path] = { name = path:match("[^/]+$"), declarations = declarations, introduction = introduction }
      headers[#headers + 1] = headers[path]
    end
  end
  return headers
end

-- Returns a function that formats C names in a comment, and links the functions and pages that it mentions.
local function new_converter(page, declared)
  return function(text)
    return (pages.escape(text):gsub("MYCO_[%u%d_]+", "`%0`"):gsub("(myco_[%w_]+)%(%)", function(name)
      if not declared[name] then page:problem("a comment mentions %s(), which no header declares", name) end
      return ("[`%s()`](%s#%s)"):format(name, declared[name] or "", name)
    end):gsub("docs/([%w/-]+%.md)", "[%1](../%1)"))
  end
end

-- Returns the functions that may wait, each with its form that does not, or with "-". runtime/test/node/
-- test_api_stalled_loop.c checks the same two files.
local function waiting_functions()
  local waiting <const> = {}
  for name in source.read("runtime/test/symbols.txt"):gmatch("\n(myco_[%w_]+)_async%f[\n]") do
    waiting[name] = name .. "_async"
  end
  for name, other in source.read("runtime/test/node/waiting_functions.txt"):gmatch("\n(myco_[%w_]+) (%S+)") do
    waiting[name] = other
  end
  return waiting
end

local function describe_waiting(other_form)
  if not other_form then return "Does not wait." end
  return other_form == "-" and "May wait." or ("May wait, unlike %s()."):format(other_form)
end

local function add_declaration(page, declaration, convert, waiting)
  local name <const> = declaration.name
  page:heading(3, name)
  page:entry(name, table.concat(declaration.comment))
  if name == "MYCO_ERRORS" then
    return page:add("An X macro that expands to `X(name, number, text)` for each error code. "
      .. "For the meaning of each code, see [Error codes](errors.md).")
  end
  if declaration.code:find("\\\n") then
    page:listing(declaration.code:match("#define [%w_()]+") .. " …")
  elseif not declaration.members[1] then
    page:listing((declaration.code:gsub("^MYCO_API ", ""):gsub("\n{.*", ";")))
  end
  page:comment(declaration.comment, convert)
  if declaration.code:find("^MYCO_API ") then page:add(("*%s*"):format(convert(describe_waiting(waiting[name])))) end
  local rows <const> = {}
  for i, member in ipairs(declaration.members) do
    page:entry(("%s of %s"):format(member.name, name), member.doc)
    rows[i] = { pages.code(member.code), pages.inline(member.doc, convert) }
  end
  page:table({ name:find("^enum") and "Constant" or "Member", "Description" }, rows)
end

--- Returns the page for applications, or the one for modules.
---@param name "c-api.md"|"c-module-api.md"
---@param title string
---@param introduction string
---@return manual.page
function M.page(name, title, introduction)
  local page <const> = pages.new(title, "the headers in runtime/include", introduction)
  local headers, contents = {}, {}
  local declared <const> = {} -- The page that describes each name, or "" for this one.
  for _, file in ipairs(M.headers()) do
    local home <const>, sections <const> = M.FOR_MODULES[file.name] and "c-module-api.md" or "c-api.md", {}
    for _, declaration in ipairs(file.declarations) do
      declared[declaration.name] = home == name and "" or home
      local section <const> = declaration.section
      if section then sections[#sections + 1] = ("[%s](#%s)"):format(section, pages.anchor(section)) end
    end
    if home == name then
      if not file.declarations[1].section then page:problem("%s does not start with a section title", file.name) end
      headers[#headers + 1], contents[#contents + 1] = file, { pages.code(file.name), table.concat(sections, ", ") }
    end
  end
  for symbol in source.read("runtime/test/symbols.txt"):gmatch("\n(myco_[%w_]+)") do
    if not declared[symbol] then page:problem("the exported function %s has no entry", symbol) end
  end

  local convert <const>, waiting <const> = new_converter(page, declared), waiting_functions()
  page:table({ "Header", "Sections" }, contents)
  for _, file in ipairs(headers) do
    local is_main <const> = file.name == "mycorrizal.h"
    if is_main then
      page:heading(2, "Conventions")
      page:comment(file.introduction, convert)
    end
    for at, declaration in ipairs(file.declarations) do
      if declaration.section then page:heading(2, declaration.section) end
      if at == 1 and not is_main then page:comment(file.introduction, convert) end
      add_declaration(page, declaration, convert, waiting)
    end
  end
  return page
end

return M
