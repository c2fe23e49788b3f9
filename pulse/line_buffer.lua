-- The text and cursor of the built-in line editor (line.lua), and the keys that change them. It does no I/O.

local M <const> = {}

---@class pulse.line_buffer
---@field before string the text before the cursor
---@field after string the text from the cursor on
---@field private history string[]
---@field private position integer the entry of `history` that is shown; one past its end for the new line
---@field private draft string the new line, while an entry is shown
local Buffer <const> = {}
Buffer.__index = Buffer

local FIRST_CHARACTER <const>, LAST_CHARACTER <const> = "^.[\x80-\xBF]*", "[^\x80-\xBF]?[\x80-\xBF]*$"
local FIRST_WORD <const>, LAST_WORD <const> = "^[^%w_\x80-\xFF]*[%w_\x80-\xFF]*", "[%w_\x80-\xFF]*[^%w_\x80-\xFF]*$"
local ALL <const> = "^.*"

local function cut_before(self, pattern)
  local start <const> = self.before:find(pattern)
  local cut <const> = self.before:sub(start)
  self.before = self.before:sub(1, start - 1)
  return cut
end

local function cut_after(self, pattern)
  local cut <const> = self.after:match(pattern) or ""
  self.after = self.after:sub(#cut + 1)
  return cut
end

local function move_left(self, pattern) self.after = cut_before(self, pattern) .. self.after end

local function move_right(self, pattern) self.before = self.before .. cut_after(self, pattern) end

local function recall(self, step)
  local position <const> = self.position + step
  if position < 1 or position > #self.history + 1 then return end
  if self.position > #self.history then self.draft = self:text() end
  self.position, self.before, self.after = position, self.history[position] or self.draft, ""
end

local function clear(self) self.before, self.after = "", "" end

-- Each row has a function, its argument, and the sequences that terminals and libuv send for its keys.
local BINDINGS <const> = {
  { move_left, LAST_CHARACTER, "\27[D", "\27OD", "\2" }, -- Left, Ctrl-B
  { move_right, FIRST_CHARACTER, "\27[C", "\27OC", "\6" }, -- Right, Ctrl-F
  { move_left, LAST_WORD, "\27[1;5D", "\27b" }, -- Ctrl-Left, Alt-B
  { move_right, FIRST_WORD, "\27[1;5C", "\27f" }, -- Ctrl-Right, Alt-F
  { move_left, ALL, "\27[1~", "\27[H", "\27OH", "\1" }, -- Home, Ctrl-A
  { move_right, ALL, "\27[4~", "\27[F", "\27OF", "\5" }, -- End, Ctrl-E
  { cut_before, LAST_CHARACTER, "\8", "\127" }, -- Backspace
  { cut_after, FIRST_CHARACTER, "\27[3~", "\4" }, -- Delete, Ctrl-D
  { cut_before, LAST_WORD, "\23" }, -- Ctrl-W
  { cut_before, ALL, "\21" }, -- Ctrl-U
  { cut_after, ALL, "\11" }, -- Ctrl-K
  { clear, false, "\27" }, -- Escape
  { recall, -1, "\27[A", "\27OA", "\16" }, -- Up, Ctrl-P
  { recall, 1, "\27[B", "\27OB", "\14" }, -- Down, Ctrl-N
}

local binding_of <const> = {}
for _, binding in ipairs(BINDINGS) do
  for i = 3, #binding do binding_of[binding[i]] = binding end
end

--- Creates an empty line.
---@param history string[] What the arrow keys recall, oldest first.
---@return pulse.line_buffer
function M.new(history)
  return setmetatable({ before = "", after = "", history = history, position = #history + 1, draft = "" }, Buffer)
end

--- Returns the bytes of the key at `index` of the terminal's input, or nil at its end.
---@param input string
---@param index integer
---@return string?
function M.key_at(input, index)
  return input:match("^\27%[%[?[%d;]*.", index) or input:match("^\27O?[%w]", index) or input:match("^\r\n", index)
    or input:match("^.", index)
end

---@return string
function Buffer:text() return self.before .. self.after end

--- Inserts text at the cursor.
---@param text string
function Buffer:insert(text) self.before = self.before .. text end

--- Applies a key. A control key without a binding does nothing.
---@param key string
function Buffer:press(key)
  local binding <const> = binding_of[key]
  if binding then
    binding[1](self, binding[2])
  elseif not key:find "^[\0-\8\10-\31]" then
    self:insert(key)
  end
end

-- ── Display ──

--- Returns the text with each control character as ^X.
---@param text string
---@return string
function M.printable(text)
  return (text:gsub("[\0-\31\127]", function(control) return "^" .. string.char(control:byte() ~ 0x40) end))
end

-- Removes characters from one end until the text fits. A character of three bytes or more may be two columns wide.
local function fit(text, columns, is_from_start)
  local characters <const> = {}
  local near_cursor <const> = is_from_start and text:sub(-4 * columns - 4) or text:sub(1, 4 * columns + 4)
  for character in M.printable(near_cursor):gmatch "[^\x80-\xBF][\x80-\xBF]*" do
    table.insert(characters, is_from_start and 1 or #characters + 1, character)
  end
  local kept = ""
  for _, character in ipairs(characters) do
    local width <const> = #character > 2 and 2 or 1
    if width > columns then break end
    kept, columns = is_from_start and character .. kept or kept .. character, columns - width
  end
  return kept, columns
end

--- Returns the parts before and after the cursor that fit into one row. A longer line scrolls sideways.
---@param columns integer
---@return string before
---@return string after
function Buffer:view(columns)
  local _, unused <const> = fit(self.after, columns // 4, false)
  local before <const>, rest <const> = fit(self.before, columns - columns // 4 + unused, true)
  return before, (fit(self.after, rest + columns // 4 - unused, false))
end

return M
