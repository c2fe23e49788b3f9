-- Access to the files of the source tree and to the built programs. Every failure raises an error.

local M <const> = {}

---@param path string
---@return boolean
function M.exists(path)
  local file <close> = io.open(path)
  return file ~= nil
end

---@param path string
---@return string
function M.read(path)
  local file <close> = assert(io.open(path, "rb"))
  return assert(file:read("a"))
end

--- Resolves a relative link. Returns nil if the link leaves the current directory.
---@param page string path of the file that contains the link
---@param link string
---@return string?
function M.resolve(page, link)
  local parts <const> = {}
  for part in (page:match("^(.-)[^/]*$") .. link):gmatch("[^/]+") do
    if part == ".." and not table.remove(parts) then return nil end
    if part ~= ".." and part ~= "." then parts[#parts + 1] = part end
  end
  return table.concat(parts, "/")
end

--- Runs a program, and returns its standard output.
---@param ... string the program and its arguments
---@return string
function M.run(...)
  local words <const> = {}
  for i, word in ipairs { ... } do words[i] = "'" .. word:gsub("'", [['\'']]) .. "'" end
  local pipe <const> = assert(io.popen(table.concat(words, " ")))
  local output <const> = pipe:read("a")
  assert(pipe:close(), "this command failed: " .. table.concat(words, " "))
  return output
end

--- Writes a file, and creates its directory if necessary.
---@param path string
---@param text string
function M.write(path, text)
  local directory <const> = path:match("^(.*)/")
  if not M.exists(directory) then M.run("mkdir", "-p", directory) end
  local file <const> = assert(io.open(path, "wb"))
  assert(file:write(text))
  assert(file:close())
end

--- Splits text into lines.
---@param text string
---@return string[]
function M.lines(text)
  local lines <const> = {}
  for line in text:gsub("[^\n]$", "%0\n"):gmatch("(.-)\n") do lines[#lines + 1] = line end
  return lines
end

--- Returns the sorted paths of all files below a directory whose names match a shell pattern.
---@param directory string
---@param pattern string
---@return string[]
function M.find(directory, pattern)
  local paths <const> = M.lines(M.run("find", directory, "-type", "f", "-name", pattern))
  table.sort(paths)
  return paths
end

--- Iterates over a table in the order of its keys. nil counts as an empty table.
---@param map table<string, any>?
---@return fun(): string?, any
function M.sorted(map)
  local keys, at = {}, 0
  for key in pairs(map or {}) do keys[#keys + 1] = key end
  table.sort(keys)
  return function()
    at = at + 1
    return keys[at], map and map[keys[at]]
  end
end

--- Returns the arguments of each `X(…)` entry of a C macro. Quotes are removed, and adjacent strings are joined.
---@param path string
---@param macro string
---@return string[][]
function M.macro_entries(path, macro)
  local body <const> = M.read(path):gsub("\\\n", " "):match("#define " .. macro .. "%(X%)([^\n]*)")
  assert(body, ("%s does not define %s"):format(path, macro))
  local strings, entries = {}, {}
  local masked <const> = body:gsub('\\"', "\1"):gsub('"([^"]*)"', function(text)
    strings[#strings + 1] = text:gsub("\1", '"')
    return ("<%d>"):format(#strings)
  end)
  for list in masked:gmatch("X%((.-)%)") do
    local arguments <const> = {}
    for argument in list:gsub("%s", ""):gmatch("[^,]+") do
      arguments[#arguments + 1] = argument:gsub("<(%d+)>", function(index) return strings[tonumber(index)] end)
    end
    entries[#entries + 1] = arguments
  end
  return entries
end

--- Returns the descriptions in the comment above a C macro, which lists them as "- name: description".
---@param path string
---@param macro string
---@return table<string, string>
function M.macro_descriptions(path, macro)
  local comment <const> = M.read(path):match(".*/%*(.-)%*/\n#define " .. macro .. "%(") or ""
  local descriptions <const> = {}
  for name, text in comment:gsub("\n %*   ", " "):gmatch("\n %* %- ([%w_.]+): ([^\n]*)") do
    descriptions[name] = text:gsub("%s+$", "")
  end
  return descriptions
end

return M
