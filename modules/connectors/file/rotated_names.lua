-- What rotation makes of a file's name.

local M <const> = {}

local PACKED <const> = { gz = "gzip", zst = "zstd", xz = "xz", bz2 = "bzip2", xlsx = "xlsx", xlsm = "xlsx" }

--- How a file is packed, by its name: "gzip", "zstd", "xz", "bzip2", or as a workbook, "xlsx"; nil: it is not.
---@param name string
---@return string?
function M.packing(name)
  return PACKED[name:match("%.(%w+)$")]
end

--- The last part of a path.
---@param path string
---@return string
function M.base(path)
  return (path:match("[^/]+$"))
end

--- All before that.
---@param path string
---@return string
function M.folder(path)
  return path:match("^(.*)/[^/]*$")
end

--- What tells files apart that are there at the same time.
---@param device integer
---@param inode integer
---@return string
function M.key(device, inode)
  return ("%d:%d"):format(device, inode)
end

--- Whether a file of this name may hold what another one held: app.log.1, app.log-20261224.gz, app-20261224.log of
--- app.log.
---@param name string
---@param original string
---@return boolean
function M.is_rotated(name, original)
  if M.packing(original) then return false end
  if name == original then return false end
  if name:sub(1, #original) == original then return name:find("^[-._~]", #original + 1) ~= nil end
  local stem, extension = original:match("^(.+)(%.%w+)$")
  if not stem or name:sub(1, #stem) ~= stem then return false end
  if M.packing(name) then name = name:match("^(.*)%.%w+$") end
  if name:sub(-#extension) ~= extension then return false end
  return name:sub(#stem + 1, -#extension - 1):find("^[-._]?%d[%dTZ:._-]*$") ~= nil
end

--- The names that a file may have had before it was rotated, its own included. Few, so that thousands of files can be
--- compared.
---@param name string
---@return string[]
function M.originals(name)
  local found, seen = { name }, { [name] = true }
  local function add(original)
    if seen[original] or not M.is_rotated(name, original) then return end
    seen[original] = true
    found[#found + 1] = original
  end
  for at in name:gmatch("()[-._~]") do add(name:sub(1, at - 1)) end
  local plain = M.packing(name) and name:match("^(.*)%.%w+$") or name
  local extension = plain:match("%.%w+$")
  for at in (extension and plain:sub(1, -#extension - 1) or ""):gmatch("()[-._]?%d") do
    add(plain:sub(1, at - 1) .. extension)
  end
  return found
end

--- The same, for a name that nothing but rotation makes: a number or a date.
---@param name string
---@param original string
---@return boolean
function M.is_generation(name, original)
  if not M.is_rotated(name, original) then return false end
  if M.packing(name) then name = name:match("^(.*)%.%w+$") end
  return name:sub(1, #original) ~= original or name:find("^[-._]%d[%dTZ:._-]*$", #original + 1) ~= nil
end

return M
