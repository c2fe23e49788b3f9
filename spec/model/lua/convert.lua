-- Converts between the strings of programs and histories, and the values of the Lua API.

local M <const> = {}

local function pad(name, size) return name:rep(size // #name + 1):sub(1, size) end

--- Expands `NAME~SIZE` to that many bytes.
function M.value(text)
  local name <const>, size <const> = (text or ""):match "^(.*~)(%d+)$"
  return name and pad(name, tonumber(size)) or text
end

--- Reverses value(), and escapes the special bytes.
function M.text(value)
  local text = value == true and "1" or value == false and "0" or tostring(value)
  local name <const> = text:match "^%a[%w!]*~"
  if name then text = name .. (text == pad(name, #text) and #text or "corrupt") end
  return (text:gsub("[%c%s%%,:\127-\255]", function(char) return ("%%%02X"):format(char:byte()) end))
end

--- Formats a list of lists. An inner list may have nil elements if it has the field `n`.
function M.items(items)
  local rows <const> = {}
  for i, item in ipairs(items) do
    local fields <const> = {}
    for j = 1, item.n or #item do
      fields[j] = item[j] == nil and "" or M.text(item[j])
    end
    rows[i] = table.concat(fields, ":")
  end
  return table.concat(rows, ",")
end

function M.number(text) return text and tonumber(text) end

function M.flag(text) return text and text ~= "0" end

function M.duration(ms) return ms and ms .. "ms" end

function M.headers(args) return args.header and { Trace = "h" } end

function M.header_of(message) return message.headers and message.headers.Trace end

--- Converts the results of a call whose first result is a failure, or belongs in the field `name`.
function M.result(name, value, message, code)
  if value == nil and message then return nil, message, code end
  return { [name or "done"] = value }
end

--- Like result(), for a call that reports a missing key as nil or false. The second result is the version.
function M.found(value, version, ttl)
  if value then return { value = value ~= true and value or nil, version = version, ttl = ttl } end
  if type(version) == "string" then return nil, version, ttl end
  return nil, "", "ENOTFOUND"
end

return M
