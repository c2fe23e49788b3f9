-- Chooses the proxy for a request from the environment variables HTTP_PROXY, HTTPS_PROXY and NO_PROXY.

local M <const> = {}

local function ipv4_bytes(address)
  local parts <const> = { address:match "^(%d%d?%d?)%.(%d%d?%d?)%.(%d%d?%d?)%.(%d%d?%d?)$" }
  for i, part in ipairs(parts) do
    if tonumber(part) > 255 then return nil end
    parts[i] = string.char(tonumber(part))
  end
  return parts[1] and table.concat(parts)
end

local function ipv6_groups(groups)
  local bytes = ""
  if groups == "" then return bytes end
  for group in (groups .. ":"):gmatch "([^:]*):" do
    local packed <const> = group:find "^%x%x?%x?%x?$" and (">I2"):pack(tonumber(group, 16)) or ipv4_bytes(group)
    if not packed then return nil end
    bytes = bytes .. packed
  end
  return bytes
end

-- Returns the 4 or 16 bytes of an IP address, or nil for any other string.
local function ip_bytes(address)
  if not address:find(":", 1, true) then return ipv4_bytes(address) end
  local before <const>, after <const> = address:match "^(.-)::(.*)$"
  local head <const>, tail <const> = ipv6_groups(before or address), ipv6_groups(after or "")
  if not head or not tail or #head + #tail > 16 or not before and #head < 16 then return nil end
  return head .. ("\0"):rep(16 - #head - #tail) .. tail
end

local function is_in_network(address, network, bits)
  if #address ~= #network or bits > 8 * #network then return false end
  local whole <const>, rest <const> = bits // 8, bits % 8
  return address:sub(1, whole) == network:sub(1, whole)
    and (rest == 0 or (address:byte(whole + 1) ~ network:byte(whole + 1)) >> (8 - rest) == 0)
end

local function matches(entry, host, port)
  local name, only_port = entry:match "^(%[.*%]):(%d+)$"
  if not name then name, only_port = entry:match "^([^:]*):(%d+)$" end
  if only_port and tonumber(only_port) ~= port then return false end
  name = (name or entry):gsub("[%[%]]", "")
  local prefix <const>, bits <const> = name:match "^(.*)/(%d+)$"
  local address <const>, network <const> = ip_bytes(host), ip_bytes(prefix or name)
  if address and network then return is_in_network(address, network, tonumber(bits) or (8 * #network)) end
  name = name:gsub("^%*?%.", "")
  return name == "*" or host == name or host:sub(-#name - 1) == "." .. name
end

--- Returns whether a NO_PROXY list covers a server. An entry is `*`, a domain, an IP address or a CIDR range. A domain
--- or an address can have a port.
---@param list string
---@param host string An IPv6 address has no brackets.
---@param port integer
---@return boolean
function M.is_excluded(list, host, port)
  for entry in list:lower():gmatch "[^,%s]+" do
    if matches(entry, host:lower(), port) then return true end
  end
  return false
end

local function variable(name) return os.getenv(name:lower()) or os.getenv(name) end

--- Returns the URL of the proxy for a server, or nil for a direct connection.
---@param address { host: string, port: integer, tls: boolean }
---@return string?
function M.from_environment(address)
  local url <const> = variable(address.tls and "HTTPS_PROXY" or "HTTP_PROXY")
  if not url or url == "" or M.is_excluded(variable "NO_PROXY" or "", address.host, address.port) then return nil end
  return url:find("://", 1, true) and url or "http://" .. url
end

return M
