-- The Lua API, from the annotations that also provide the REPL's help.

local pages <const> = require "scripts.manual.page"
local reference <const> = require "mycorrizal.admin.api_reference"
local results <const> = require "scripts.manual.results"
local source <const> = require "scripts.manual.source"

local M <const> = {}

-- The first words of the sections that only modules, connectors and discovery sources need.
local FOR_MODULES <const> = {
  http = true, record = true, decimal = true, discovery = true, module = true, running_module = true,
}

-- The modules whose functions are public, with the name by which programs call them.
local LIBRARIES <const> = {
  myco = "mycorrizal", task = "mycorrizal.task", json = "mycorrizal.json", http = "mycorrizal.http",
  kit = "mycorrizal.policy.kit", testing = "mycorrizal.testing",
}

-- The modules whose classes are public, in the order of the page.
local MODULES <const> = [[
  . node.options node task mycel mycel.atomic_updates mycel.batch mycel.transaction mycel.watch mycel.read_through
  mycel.write_behind mycel.collections mycel.collections.shared mycel.collections.hash mycel.collections.list
  mycel.collections.set mycel.collections.sorted mycel.collections.stream cytoplasm cytoplasm.subscription stream
  stream.queries stream.consumer jobs.delayed_and_cron jobs jobs.worker nodosum nodosum.features nodosum.policies
  nodosum.lock nodosum.fence hypha hypha.services hypha.channel json http http.websocket policy.kit record decimal
  traces traces.span traces.context discovery.kit modules.loader modules testing
]]

-- Internal classes that appear in public signatures or modules. They have no section.
local INTERNAL <const> = "access workflows traces.export traces.counts udp http.response watch.source"

local function public_modules()
  local names <const> = {}
  for word in MODULES:gmatch("%S+") do names[#names + 1] = word == "." and "mycorrizal" or "mycorrizal." .. word end
  return names
end

-- Any file can add methods to a public class by naming that class again, so MODULES must list all such files.
local function check_modules(page, entries)
  local is_public, is_read = {}, {}
  for _, entry in ipairs(entries) do is_public[entry.class or false] = true end
  for _, name in ipairs(public_modules()) do is_read[name] = true end
  for _, path in ipairs(source.lines(source.run("find", "lua", "modules", "-regex", [[\(.*/\)?lua/.*\.lua]]))) do
    local name <const> = path:gsub("^.-lua/", ""):gsub("%.lua$", ""):gsub("/init$", ""):gsub("/", ".")
    for class in source.read(path):gmatch("%-%-%-@class ([%w_.]+)[^\n]*\n%s*local %u") do
      if is_public[class] and not is_read[name] then
        page:problem("%s adds to %s; add it to MODULES in scripts/manual/lua_api.lua", path, class)
      end
    end
  end
end

-- Every class that a listed function or field uses must be listed too.
local function check_types(page, sections)
  local is_listed <const> = {}
  for _, section in ipairs(sections) do is_listed["myco." .. section.name] = true end
  for name in INTERNAL:gmatch("%S+") do is_listed["myco." .. name] = true end
  local function check(owner, items)
    for _, item in ipairs(items) do
      for class in item.type:gmatch("myco%.[%w_.]+") do
        if not is_listed[class] then page:problem("%s uses the class %s, which has no entry", owner, class) end
      end
    end
  end
  for _, section in ipairs(sections) do
    if section.class then check(section.name, section.class.fields) end
    for _, entry in ipairs(section.functions) do
      check(entry.name, entry.params)
      check(entry.name, entry.returns)
    end
  end
end

local function is_in_library(entry, name)
  return LIBRARIES[name] ~= nil and entry.file == package.searchpath(LIBRARIES[name], package.path)
end

-- Groups the functions by their class or library.
local function group(entries)
  local sections, by_name = {}, {}
  local function section_of(name)
    if not by_name[name] then
      by_name[name] = { name = name, functions = {} }
      sections[#sections + 1] = by_name[name]
    end
    return by_name[name]
  end
  for _, entry in ipairs(entries) do
    local owner <const> = entry.name:match("^(.-)[.:]")
    if entry.class then
      if not (" %s "):format(INTERNAL):find((" %s "):format(entry.name), 1, true) then
        section_of(entry.name).class = entry
      end
    elseif entry.owner then
      table.insert(section_of((entry.owner:gsub("^myco%.", ""))).functions, entry)
    elseif not entry.inside or is_in_library(entry, owner) then
      table.insert(section_of(owner).functions, entry)
    end
  end
  return sections
end

local function item_rows(items)
  local rows <const> = {}
  for i, item in ipairs(items) do rows[i] = { pages.code(item.name), pages.code(item.type), pages.inline(item.doc) } end
  return rows
end

---@param page manual.page
---@param entry myco.reference.entry
---@param class string
---@param classes table<string, string> the page of each class that has a section, or "" for this page
local function add_function(page, entry, class, classes)
  -- The suffix keeps the function record.engine from taking the anchor of the class record.engine.
  page:heading(3, class == "record.module" and entry.name .. " function" or entry.name:gsub("^.-:", class .. ":"))
  page:listing(entry.call or entry.name)
  page:entry(entry.name, table.concat(entry.lines))
  page:comment(entry.lines)
  for _, param in ipairs(entry.params) do page:entry(("%s of %s"):format(param.name, entry.name), param.doc) end
  page:table({ "Parameter", "Type", "Description" }, item_rows(entry.params))
  page:add(results(page, entry, classes))
end

local function add_section(page, section, classes)
  page:heading(2, section.name)
  local library <const> = LIBRARIES[section.name]
  if library then page:add(('Load this library with `local %s = require "%s"`.'):format(section.name, library)) end
  if section.class then
    page:entry(section.class.class, table.concat(section.class.lines))
    page:comment(section.class.lines)
    for _, field in ipairs(section.class.fields) do page:entry(section.name .. "." .. field.name, field.doc) end
    page:table({ "Field", "Type", "Description" }, item_rows(section.class.fields))
  end
  for _, entry in ipairs(section.functions) do add_function(page, entry, section.name, classes) end
end

--- Returns the page for applications, or the one for modules.
---@param name "lua-api.md"|"lua-module-api.md"
---@param title string
---@param introduction string
---@return manual.page
function M.page(name, title, introduction)
  local page <const> = pages.new(title, "the annotations in lua/mycorrizal", introduction)
  local entries <const> = reference.read(public_modules())
  local all, sections, links, classes = group(entries), {}, {}, {}
  check_modules(page, entries)
  check_types(page, all)
  for _, section in ipairs(all) do
    local home <const> = FOR_MODULES[section.name:match("^[^.]*")] and "lua-module-api.md" or "lua-api.md"
    classes[section.name] = home == name and "" or home
    if home == name then sections[#sections + 1] = section end
  end
  for i, section in ipairs(sections) do links[i] = ("[`%s`](#%s)"):format(section.name, pages.anchor(section.name)) end
  page:add("Contents: " .. table.concat(links, ", "))
  for _, section in ipairs(sections) do add_section(page, section, classes) end
  return page
end

return M
