-- Prints what the Lua modules that a release's manual lists export. It loads the release's own sources from git.
--
--   mycorrizal lua spec/released/make_lua_exports.lua COMMIT >spec/released/NAME/lua_exports.txt

package.path = "./?.lua;" .. package.path
local lua_classes <const> = require "spec.released.lua_classes"
local source <const> = require "scripts.manual.source"

local COMMIT <const> = assert(arg[1], "usage: make_lua_exports.lua COMMIT")
local IS_GUIDE <const> = { ["README.md"] = true, ["lua/README.md"] = true, ["modules/README.md"] = true }
-- The parts of the library that the application API loads, but whose objects it never returns.
local IS_INTERNAL <const> = { access = true, byte_reader = true, intake = true, io = true, util = true }
-- These methods took a connection's key, which only the library itself had.
local IS_CALLBACK <const> = { ["mycorrizal.http:forget"] = true, ["mycorrizal.http:wait_for_room"] = true }

local function read(path) return source.run("git", "show", COMMIT .. ":" .. path) end

local path_by_module <const>, pages <const> = {}, {}
for _, path in ipairs(source.lines(source.run("git", "ls-tree", "-r", "--name-only", COMMIT))) do
  local name <const> = path:gsub("^modules/[^/]+/", ""):match "^lua/(mycorrizal.*)%.lua$"
  if name then path_by_module[name:gsub("/init$", ""):gsub("/", ".")] = path end
  if IS_GUIDE[path] or path:find "^docs/.*%.md$" and not path:find "^docs/internals" then
    pages[#pages + 1] = read(path)
  end
end
local manual <const> = table.concat(pages, "\n")

local function find_listed_modules()
  local is_listed <const> = {}
  local function add(name) is_listed[name] = path_by_module[name] and true end
  for name in manual:gmatch "mycorrizal[%w_.]*" do add((name:gsub("%.$", ""))) end
  for row in (manual:match "\n## Connector library(.-)\n#" or ""):gmatch "\n|[^\n]*" do
    for name in row:gmatch "`([%w_]+)`" do add("mycorrizal.connector." .. name) end
  end
  if manual:find "sockets and timers are those of `mycorrizal%.io`" then -- Early manuals name only the directory.
    for name in ("host loop secured stream udp"):gmatch "%S+" do add("mycorrizal.io." .. name) end
  end
  return is_listed
end

-- The release's modules get today's native modules, which they hardly call while they load.
local loaded <const>, lines_by_chunk <const> = {}, {}
local environment <const> = setmetatable({}, { __index = _G })
loaded["mycorrizal.testing.scope"] = {} -- The real module loads only inside busted.
function environment.require(name)
  if loaded[name] then return loaded[name] end
  local text <const> = path_by_module[name] and read(path_by_module[name])
  if text and not text:find "%-%-%-@meta" then
    lines_by_chunk["=" .. name] = source.lines(text)
    loaded[name] = assert(load(text, "=" .. name, "t", environment))(name)
  else
    loaded[name] = require(name)
  end
  return loaded[name]
end

local function is_private(name, value)
  if type(name) ~= "string" or name:find "^_" then return true end
  local info <const> = type(value) == "function" and debug.getinfo(value, "S")
  local lines <const> = info and lines_by_chunk[info.source]
  for i = lines and info.linedefined - 1 or 0, 1, -1 do
    if not lines[i]:find "^%-%-" then break end
    if lines[i]:find "@private" or lines[i]:find "@package" then return true end
  end
  return false
end

local output <const> = {}

local function add_line(module, kind, names)
  table.sort(names)
  if names[1] or kind == "exports" then output[table.concat({ module, kind, table.unpack(names) }, " ")] = true end
end

local function add_exports(name, module)
  local names <const> = {}
  for key, value in pairs(type(module) == "table" and module or {}) do
    if not is_private(key, value) then names[#names + 1] = key end
  end
  add_line(name, "exports", names)
end

-- Applications get objects such as septa from modules that they never require. Their methods count if the manual
-- shows them.
local function add_classes(name, is_listed)
  for _, class in ipairs(lua_classes.of(loaded[name], loaded)) do
    local names <const>, is_defined_here = {}, false
    for key, value in pairs(class) do
      is_defined_here = is_defined_here or type(value) == "function" and debug.getinfo(value, "S").source == "=" .. name
      local is_public <const> = type(value) == "function" and not is_private(key, value)
      if is_public and not IS_CALLBACK[name .. ":" .. key] then
        names[#names + 1] = (is_listed or manual:find(":" .. key .. "%f[^%w_]")) and key or nil
      end
    end
    if is_defined_here then add_line(name, "methods", names) end
  end
end

-- The record engine is written in C, so its names come from the headings of the reference.
local function add_record_engine()
  local methods <const>, functions <const> = {}, {}
  for name in manual:gmatch "\n### record%.([%w_]+)[ \n]" do functions[#functions + 1] = name end
  for class, name in manual:gmatch "\n### (record[%w_.]*):([%w_]+)" do
    methods[class] = methods[class] or {}
    table.insert(methods[class], name)
  end
  add_line("mycorrizal.record", "exports", functions)
  for _, names in pairs(methods) do add_line("mycorrizal.record", "methods", names) end
end

environment.require "mycorrizal"
local is_listed <const>, is_application_api <const> = find_listed_modules(), {}
for name in pairs(loaded) do is_application_api[name] = not IS_INTERNAL[name:match "^mycorrizal%.([^.]+)"] end
for name in pairs(is_listed) do environment.require(name) end
for name in pairs(is_listed) do
  if name == "mycorrizal.record" then add_record_engine() else add_exports(name, loaded[name]) end
end
for name in pairs(loaded) do
  if lines_by_chunk["=" .. name] and (is_listed[name] or is_application_api[name]) then
    add_classes(name, is_listed[name])
  end
end
print "# Generated by make_lua_exports.lua. Do not edit."
for line in source.sorted(output) do print(line) end
