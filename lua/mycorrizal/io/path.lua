-- File paths as strings, by the rules of this system. No function here accesses the file system.
--
-- Lua code separates names with "/" on every system, which Windows accepts. Pass a path from a user or from the system
-- through normalize() or resolve() before you match it with a pattern. The other functions accept both separators.

local uv <const> = require "luv"

local WINDOWS_DIRECTORY_MAX <const> = 247 -- MAX_PATH, less the room that Windows reserves for a short file name

---@class myco.path
---@field posix myco.path The same functions with the rules of Linux and macOS.
---@field windows myco.path The same functions with the rules of Windows.

local function windows_root(path)
  local share <const> = path:match "^//[^/]+/[^/]+/?"
  return share or path:match "^%a:/?" or path:match "^/?"
end

-- Windows opens a device for these names in any directory, even if they have an extension.
local function is_device_name(name)
  local stem <const> = name:match "^[^.]*":upper():gsub(" +$", "")
  return stem == "CON" or stem == "PRN" or stem == "AUX" or stem == "NUL" or stem == "CONIN$" or stem == "CONOUT$"
    or stem:find "^COM%d$" ~= nil or stem:find "^LPT%d$" ~= nil
end

local function new(is_windows)
  ---@class myco.path
  local M <const> = {}

  --- Returns the path with "/" as its separator, and without the \\?\ prefix of Windows. It changes no POSIX path.
  ---@param path string
  ---@return string
  function M.normalize(path)
    if not is_windows then return path end
    return (path:gsub("\\", "/"):gsub("^//%?/UNC/", "//"):gsub("^//%?/(%a:)", "%1"))
  end

  --- Returns the path with the system's own separator, for programs that require it, such as cmd.exe.
  ---@param path string
  ---@return string
  function M.native(path) return is_windows and (path:gsub("/", "\\")) or path end

  --- Splits a path into its root and the rest. The root is "" or "/", or on Windows "C:/", "C:" or "//server/share/".
  ---@param path string
  ---@return string root
  ---@return string rest
  function M.split_root(path)
    path = M.normalize(path)
    local root <const> = is_windows and windows_root(path) or path:match "^/?"
    return root, path:sub(#root + 1)
  end

  --- Returns whether a path has a root, so that no directory can be put in front of it.
  ---@param path string
  ---@return boolean
  function M.is_absolute(path) return M.split_root(path) ~= "" end

  --- Appends a relative path to a directory. The directory "" adds nothing.
  ---@param directory string
  ---@param relative string
  ---@return string
  function M.join(directory, relative)
    directory = M.normalize(directory)
    local needs_separator <const> = directory:find "[^/]$" and not (is_windows and directory:find "^%a:$")
    return directory .. (needs_separator and "/" or "") .. M.normalize(relative)
  end

  --- Returns an absolute path normalized, and a relative path appended to `base`.
  ---@param base string
  ---@param path string
  ---@return string
  function M.resolve(base, path) return M.is_absolute(path) and M.normalize(path) or M.join(base, path) end

  --- Returns the path without its last name: "a/b" gives "a", "/a" gives "/", and "a" gives ".". A root gives itself.
  ---@param path string
  ---@return string
  function M.parent(path)
    local root <const>, rest <const> = M.split_root(path)
    local parent <const> = root .. (rest:match "^(.*)/" or "")
    return parent == "" and "." or parent
  end

  --- Returns the last name of a path. It is "" for a root, and for a path that ends with a separator.
  ---@param path string
  ---@return string
  function M.name(path) return (select(2, M.split_root(path)):match "[^/]*$") end

  --- Returns whether a string can be the name of a file, so that it refers to nothing outside its directory.
  ---@param name string
  ---@return boolean
  function M.is_valid_name(name)
    if name == "" or name == "." or name == ".." or name:find "[/\0]" then return false end
    return not (is_windows and (name:find '[\1-\31<>:"\\|?*]' or name:find "[. ]$" or is_device_name(name)))
  end

  --- Returns a string that is equal for names that the system treats as one. It folds only ASCII letters.
  ---@param path string
  ---@return string
  function M.fold_case(path) return is_windows and path:lower() or path end

  --- Returns the path to pass to luv or a C library. Windows accepts a long path only if it is absolute, has the prefix
  --- \\?\, and has no "." or "..". A bare drive, such as the "C:" of "C:/a", stands for the drive's root.
  ---@param path string
  ---@param working_directory string? (default: that of the process)
  ---@return string
  function M.for_system(path, working_directory)
    if not is_windows then return path end
    working_directory = working_directory or uv.cwd() or "."
    if path:find "^%a:$" then path = path .. "/" end
    local absolute <const> = M.resolve(working_directory, path)
    if #absolute <= WINDOWS_DIRECTORY_MAX then return M.native(path) end
    local root, rest = M.split_root(absolute)
    if root == "/" then root = M.split_root(working_directory) end
    local names <const> = {}
    for name in rest:gmatch "[^/]+" do
      if name == ".." then table.remove(names) elseif name ~= "." then names[#names + 1] = name end
    end
    return M.native(("//?/%s/%s"):format(root:gsub("/$", ""):gsub("^//", "UNC/"), table.concat(names, "/")))
  end

  --- Splits a list of directories, such as the value of PATH. Empty entries are omitted.
  ---@param list string
  ---@return string[]
  function M.split_list(list)
    local paths <const> = {}
    for path in list:gmatch(is_windows and "[^;]+" or "[^:]+") do paths[#paths + 1] = M.normalize(path) end
    return paths
  end

  return M
end

local posix <const>, windows <const> = new(false), new(true)
local M <const> = package.config:sub(1, 1) == "\\" and windows or posix
M.posix, M.windows = posix, windows

return M
