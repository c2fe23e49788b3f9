-- The REPL's history. The arrow keys recall every input of the session, but an input that may contain a secret is
-- never written to the history file.

local line <const> = require "pulse.line"
local platform <const> = require "mycorrizal.io.platform"

local M <const> = {}

local HISTORY_ENTRIES_MAX <const> = 1000

-- Lua patterns, matched against the input in lower case.
local SECRET_PATTERNS <const> = {
  "^ ", -- The user marks an input as private with a leading space, as in a shell.
  "passw", "passphrase", "%f[%a]pwd%f[%A]", "secret", "token", "credential", "authorization", "bearer%s",
  "api[_-]?key", "access[_-]?key", "private[ _-]?key",
  "://[^/%s]*:[^/%s]*@", -- a URL with a password
  "^%s*:keys%s+install", "[:.]login%f[%W]", "access:set%f[%W]",
  ("[%w+/]"):rep(43) .. "=", -- a key from `mycorrizal keygen`
}

--- Returns whether an input may contain a secret.
---@param input string
---@return boolean
function M.may_contain_secret(input)
  local lower_input = input:lower()
  for _, pattern in ipairs(SECRET_PATTERNS) do
    if lower_input:find(pattern) then return true end
  end
  return false
end

---@class pulse.history
---@field private path string?
---@field private entries string[] What the arrow keys recall.
---@field private saved string[] What the file contains.
local InputHistory <const> = {}
InputHistory.__index = InputHistory

local function append_entry(list, input)
  list[#list + 1] = input
  if #list > HISTORY_ENTRIES_MAX then table.remove(list, 1) end
end

local function history_path()
  local configured_path = os.getenv("PULSE_HISTORY")
  if configured_path then return configured_path ~= "" and configured_path or nil end
  local home_dir = platform.home_directory()
  return home_dir and home_dir .. "/.pulse_history"
end

--- Reads the history file into the line editor. Secrets that an older version saved are dropped.
---@return pulse.history
function M.open()
  local self = setmetatable({ path = history_path(), entries = {}, saved = {} }, InputHistory)
  for _, input in ipairs(self.path and line.read_history(self.path) or {}) do
    if not M.may_contain_secret(input) then
      append_entry(self.entries, input)
      append_entry(self.saved, input)
    end
  end
  line.set_history(self.entries)
  return self
end

--- Adds an input, and saves it unless it may contain a secret.
---@param input string
function InputHistory:add(input)
  append_entry(self.entries, input)
  if self.path and not M.may_contain_secret(input) then
    append_entry(self.saved, input)
    line.set_history(self.saved) -- libedit saves its whole list, so load only the entries without secrets.
    line.write_history(self.path)
  end
  line.set_history(self.entries)
end

return M
