-- Colours of what pulse writes to a terminal. To a pipe or a file the same text goes as it is.

local texts <const> = require "mycorrizal.text"
local tty <const> = require "mycorrizal.io.tty"

local M <const> = {}

local PLAIN <const>, BOLD <const>, RED <const>, GREEN <const> = "\27[0m", "\27[1m", "\27[31m", "\27[32m"
local YELLOW <const>, BLUE <const>, DIM <const> = "\27[33m", "\27[34m", "\27[2m"

local WHEN <const> = { auto = true, always = true, never = true }
local when = "auto"

--- What the command line says: "auto", "always" or "never".
---@param color string
---@return true?
---@return string? message
function M.choose(color)
  if not WHEN[color] then return nil, ("invalid --color %s: expected always, never or auto"):format(color) end
  when = color
  return true
end

--- Whether what goes to this descriptor is coloured. A --color that is given wins over $NO_COLOR.
---@param descriptor integer
---@return boolean
function M.is_colored(descriptor)
  if when ~= "auto" then return when == "always" end
  local refused = os.getenv("NO_COLOR")
  return not (refused and refused ~= "") and os.getenv("TERM") ~= "dumb" and tty.is_terminal(descriptor)
end

local function paint(color, text)
  return color .. text .. PLAIN
end

-- ── Kinds of text ──

local WORDS <const> = { ["true"] = BLUE, ["false"] = BLUE, ["nil"] = BLUE, null = BLUE }

--- Values as Lua or JSON writes them.
---@param text string
---@return string
function M.value(text)
  if not M.is_colored(1) then return text end
  local out, at = {}, 1
  while at <= #text do
    local token = text:match('^"[^"\\]*"', at) or text:match('^"', at)
    if token == '"' then -- one with escapes
      local last = at + 1
      while last <= #text and text:sub(last, last) ~= '"' do
        last = last + (text:sub(last, last) == "\\" and 2 or 1)
      end
      token = text:sub(at, last)
    end
    local color = token and GREEN
    if not token then
      token = text:match("^%a[%w_]*", at) or text:match("^-?%d[%w.]*", at) or text:match('^[^%w"-]+', at)
        or text:sub(at, at)
      color = WORDS[token] or token:match("^-?%d") and YELLOW
    end
    out[#out + 1] = color and paint(color, token) or token
    at = at + #token
  end
  return table.concat(out)
end

local BAD <const> = { dead = true, suspect = true, slow = true, refused = true, failed = true, away = true }

--- A table under its titles.
---@param text string
---@return string
function M.columns(text)
  if not M.is_colored(1) then return text end
  local out = {}
  for line in text:gmatch("[^\n]*\n") do
    local title = line:match("^ *%u[%u%d_ /]*\n$")
    out[#out + 1] = title and paint(BOLD, line:sub(1, -2)) .. "\n"
      or line:gsub("%f[%w]%l+%f[%W]", function(word) return BAD[word] and paint(RED, word) end)
  end
  return table.concat(out)
end

--- A page of help: its names stand out.
---@param text string
---@return string
function M.help(text)
  if not M.is_colored(1) then return text end
  return (("\n" .. text):gsub("\n([%a_][%w_.]*[:.][%w_]+%b())", "\n" .. BOLD .. "%1" .. PLAIN)
    :gsub("\n  ([:.][%w_]+)(%b())", "\n  " .. BOLD .. "%1" .. PLAIN .. "%2"):sub(2))
end

--- What went wrong, for stderr: the message, the line of the code that it speaks of, and the traceback.
---@param message string
---@param code string? that was evaluated
---@param traceback string?
---@param name string? of the chunk (default: pulse)
---@return string
function M.failure(message, code, traceback, name)
  message, traceback = texts.printable(message), traceback and texts.printable(traceback)
  local colored, lines = M.is_colored(2), {}
  lines[1] = colored and message:gsub("^[^\n]*", RED .. "%0" .. PLAIN) or message
  local place = "%s" .. (name or "pulse"):gsub("%p", "%%%0") .. ":(%d+):"
  local number = tonumber(("\n" .. message .. "\n" .. (traceback or "")):match(place))
  if code and number and code:find("\n", 1, true) then
    local at = 0
    for line in (code .. "\n"):gmatch("([^\n]*)\n") do
      at = at + 1
      if at == number then lines[2] = ("%5d | %s"):format(number, (line:gsub("\r$", ""))) end
    end
  end
  if traceback then lines[#lines + 1] = colored and paint(DIM, traceback) or traceback end
  return table.concat(lines, "\n") .. "\n"
end

return M
