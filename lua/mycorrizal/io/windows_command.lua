-- Builds the command line of a batch file or of `cmd /c`. libuv quotes arguments for the C library, but cmd.exe has
-- other rules, under which it would run part of an argument such as "a&b" as a command.

local uv <const> = require "luv"

local M <const> = {}

-- Returns a command whose words cmd.exe treats as text. No quoting protects a quote, a percent sign or a line break
-- both there and in the batch file, which parses its arguments again.
local function join(words)
  local quoted <const> = {}
  for i, word in ipairs(words) do
    if word:find '["%%\r\n]' then
      return nil, ("cmd.exe cannot safely take %q, because it contains a quote, a percent sign or a line break; "
        .. "pass the text in a file, or run an .exe file"):format(word)
    end
    local text <const> = i == 1 and word:gsub("/", "\\") or word
    -- A program to which the batch file passes the word would read \" as a literal quote.
    quoted[i] = text:find "^[%w_./:\\-]+$" and text or '"' .. text:gsub("\\+$", "%0%0") .. '"'
  end
  return table.concat(quoted, " ")
end

-- Returns the position of /c, if the program is cmd.exe and only options precede it.
local function find_command_option(name, argv)
  if name ~= "cmd" and name ~= "cmd.exe" then return nil end
  for i = 2, #argv - 1 do
    if argv[i]:find "^/[cCkK]$" then return i end
    if not argv[i]:find "^/[%w:]+$" then return nil end
  end
end

--- Returns the arguments to give to libuv, which are `argv` itself unless cmd.exe will parse them. A single word after
--- `cmd /c` is a command line, as after `sh -c`. Several words are a program and its arguments.
---@param argv { [integer]: string, verbatim: boolean? }
---@return { [integer]: string, verbatim: boolean? }? argv
---@return string? message
function M.prepare(argv)
  if argv.verbatim then return argv end
  local name <const> = argv[1]:lower():gsub("[. ]+$", ""):match "[^/\\]*$" -- Windows ignores final dots and spaces.
  local is_batch_file <const> = name:find "%.bat$" or name:find "%.cmd$"
  local words <const> = is_batch_file and { "cmd", "/c", table.unpack(argv) } or argv
  local option <const> = is_batch_file and 2 or find_command_option(name, argv)
  if not option then return argv end

  local prepared <const> = { uv.os_getenv "ComSpec" or "cmd.exe", "/d", verbatim = true }
  table.move(words, 2, option - 1, 3, prepared)
  if not is_batch_file and #words == option + 1 then
    table.insert(prepared, ('%s "%s"'):format(words[option], words[#words]))
    return prepared
  end
  local command <const>, message <const> = join { table.unpack(words, option + 1) }
  if not command then return nil, message end
  table.insert(prepared, ('/v:off /s %s "%s"'):format(words[option], command)) -- /v:off makes "!" ordinary.
  return prepared
end

return M
