-- Reads the text files that users write, such as definitions, policies and tokens. Notepad and PowerShell may begin
-- such a file with a byte order mark, end its lines with CRLF, or save it as UTF-16.

local M <const> = {}

--- Returns the content of a file without its byte order mark. Fails if it is UTF-16.
---@param content string
---@param name string The file's name, for the message.
---@return string? text
---@return string? message
---@return string? code
function M.decode(content, name)
  if content:find "^\xff\xfe" or content:find "^\xfe\xff" then
    return nil, name .. ": the file is encoded as UTF-16: save it as UTF-8", "EINVAL"
  end
  return content:find "^\xef\xbb\xbf" and content:sub(4) or content
end

--- Returns the text of a file. Every error message begins with the path.
---@param path string
---@param size_max integer? The number of bytes to read at most.
---@return string? text
---@return string? message
---@return string? code
function M.read(path, size_max)
  local file <close>, open_error <const> = io.open(path, "rb")
  if not file then return nil, open_error, "ENOTFOUND" end
  local content <const>, read_error <const> = file:read(size_max or "a")
  if read_error then return nil, ("%s: the file cannot be read: %s"):format(path, read_error), "EINVAL" end
  return M.decode(content or "", path)
end

--- Returns the first line of a file without its line break. Returns nil without a message if the file is empty.
---@param path string
---@return string? line
---@return string? message
---@return string? code
function M.first_line(path)
  local text <const>, message, code = M.read(path)
  if not text or text == "" then return nil, message, code end
  return (text:match "^[^\r\n]*")
end

--- Returns the token in a file. An error does not repeat $PULSE_TOKEN, which may be the token itself by mistake.
---@param path string? The default is $PULSE_TOKEN, which must then be set.
---@return string? token
---@return string? message
function M.read_token(path)
  local token <const>, message <const>, code <const> = M.first_line(path or os.getenv "PULSE_TOKEN" or "")
  if token then return token end
  if path then return nil, message or path .. ": the token file is empty" end
  return nil, ("$PULSE_TOKEN must name a file that contains a token: %s"):format(code or "the file is empty")
end

return M
