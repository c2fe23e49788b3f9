-- Replaces the functions of Lua's standard library that take a path, in the states that the library opens on Windows.
-- runtime/bridge/file_functions.h explains why.

local uv <const> = require "luv"

---@class myco.io.file_functions
---@field open function
---@field load_file fun(path: string, mode: string?): function?, string?
---@field remove function
---@field rename function
---@field getenv function

local standard_lines <const>, standard_loadfile <const> = io.lines, loadfile

local function lines(path, ...)
  if path == nil then return standard_lines(nil, ...) end
  local file <const>, message <const> = io.open(path)
  if not file then error(message, 2) end
  local read <const> = file:lines(...)
  local function close_at_end(first, ...)
    if first == nil then file:close() end
    return first, ...
  end
  return function() return close_at_end(read()) end, nil, nil, file
end

-- Wraps io.input() or io.output().
local function opening(set_default, mode)
  return function(file) return set_default(type(file) == "string" and assert(io.open(file, mode)) or file) end
end

local function searchpath(name, templates, separator, replacement)
  separator = separator or "."
  if separator ~= "" then
    name = name:gsub(separator:gsub("%p", "%%%0"), function() return replacement or "/" end)
  end
  local failures <const> = {}
  for template in templates:gmatch "[^;]+" do
    local path <const> = template:gsub("%?", function() return name end)
    local file <close> = io.open(path)
    if file then return path end
    failures[#failures + 1] = ("no file '%s'"):format(path)
  end
  return nil, table.concat(failures, "\n\t")
end

local function search_lua_path(name)
  local path <const>, failures <const> = searchpath(name, package.path)
  if not path then return failures end
  local chunk <const>, message <const> = loadfile(path)
  if not chunk then error(("error loading module '%s' from file '%s':\n\t%s"):format(name, path, message), 0) end
  return chunk, path
end

local function tmpname()
  local descriptor <const>, path <const> = assert(uv.fs_mkstemp(assert(uv.os_tmpdir()) .. "/lua_XXXXXX"))
  uv.fs_close(descriptor)
  return (path:gsub("\\", "/"))
end

-- luacheck: push globals io os package _G
---@diagnostic disable: duplicate-set-field

---@param native myco.io.file_functions
return function(native)
  io.open, io.lines, io.input, io.output = native.open, lines, opening(io.input, "r"), opening(io.output, "w")
  os.remove, os.rename, os.getenv, os.tmpname = native.remove, native.rename, native.getenv, tmpname
  package.searchpath = searchpath
  package.searchers[3] = search_lua_path -- It follows package.preload and the library's own files.

  function _G.loadfile(path, mode, ...)
    if path == nil then return standard_loadfile(nil, mode, ...) end
    local chunk <const>, message <const> = native.load_file(path, mode)
    if not chunk then return nil, message end
    if select("#", ...) > 0 then debug.setupvalue(chunk, 1, (...)) end
    return chunk
  end

  function _G.dofile(path) return assert(loadfile(path))() end
end
-- luacheck: pop
