-- Encodes and decodes the packets that a subscribing client needs, for MQTT 5 and 3.1.1 (OASIS, "MQTT Version 5.0",
-- chapters 2 and 3). All protocol constants are in this file.

local M <const> = {}

M.CONNACK, M.PUBLISH, M.PUBACK, M.PUBREC, M.PUBREL, M.PUBCOMP = 2, 3, 4, 5, 6, 7
M.SUBACK, M.UNSUBACK, M.PINGRESP, M.DISCONNECTED = 9, 11, 13, 14
M.PING, M.DISCONNECT = "\xC0\x00", "\xE0\x00"

---@class connectors.mqtt.message
---@field topic string
---@field payload string
---@field qos integer
---@field id integer? the packet ID to acknowledge; nil for QoS 0
---@field retained boolean
---@field properties table<string, string|integer|string[]>?

local function encode_varint(size)
  local bytes = {}
  repeat
    local high_bits <const> = size >> 7
    bytes[#bytes + 1] = string.char(size & 127 | (high_bits > 0 and 128 or 0))
    size = high_bits
  until size == 0
  return table.concat(bytes)
end

-- Reads a variable byte integer (at most 4 bytes). Returns it and the next offset, or nil if it is incomplete.
local function read_varint(bytes, offset)
  local decoded_size = 0
  for i = 0, 3 do
    local byte <const> = bytes:byte(offset + i)
    if not byte then return nil end
    decoded_size = decoded_size | (byte & 127) << 7 * i
    if byte < 128 then return decoded_size, offset + i + 1 end
  end
  return error("a length field in the MQTT packet is malformed", 0)
end

local PROPERTY_NAMES <const> = {
  [0x02] = "message-expiry", [0x03] = "content-type", [0x08] = "response-topic", [0x09] = "correlation-data",
  [0x1F] = "reason", [0x13] = "keep-alive",
}
local PROPERTY_FORMATS <const> = { -- string.unpack() formats of all properties that a broker may send
  [0x01] = "B", [0x02] = ">I4", [0x03] = ">s2", [0x08] = ">s2", [0x09] = ">s2", [0x11] = ">I4", [0x12] = ">s2",
  [0x13] = ">I2", [0x15] = ">s2", [0x16] = ">s2", [0x1A] = ">s2", [0x1C] = ">s2", [0x1F] = ">s2", [0x21] = ">I2",
  [0x22] = ">I2", [0x23] = ">I2", [0x24] = "B", [0x25] = "B", [0x27] = ">I4", [0x28] = "B", [0x29] = "B", [0x2A] = "B",
}
local USER_PROPERTY <const>, SUBSCRIPTION_ID_PROPERTY <const> = 0x26, 0x0B

local function add_user_property(properties, name, value)
  local earlier_value <const> = properties[name]
  if type(earlier_value) == "table" then
    earlier_value[#earlier_value + 1] = value
  else
    properties[name] = earlier_value and { earlier_value, value } or value
  end
end

-- Returns the user properties and those in PROPERTY_NAMES as one table (nil if empty), and the next offset.
local function read_properties(bytes, offset)
  local properties_size <const>, from = read_varint(bytes, offset)
  if not properties_size then error("malformed MQTT packet: the property length is missing", 0) end
  local end_offset <const>, properties, standard_properties = from + properties_size, nil, {}
  offset = from
  while offset < end_offset do
    local kind, name, value = bytes:byte(offset), nil, nil
    offset = offset + 1
    if kind == USER_PROPERTY then
      name, value, offset = string.unpack(">s2s2", bytes, offset)
    elseif kind == SUBSCRIPTION_ID_PROPERTY then
      offset = select(2, read_varint(bytes, offset))
    else
      value, offset = string.unpack(PROPERTY_FORMATS[kind] or error(("unknown property %d"):format(kind), 0), bytes,
        offset)
      if PROPERTY_NAMES[kind] then standard_properties[PROPERTY_NAMES[kind]] = value end
    end
    if name then
      properties = properties or {}
      add_user_property(properties, name, value)
    end
  end
  for name, value in pairs(standard_properties) do
    properties = properties or {}
    properties[name] = value
  end
  return properties, end_offset
end

local function encode_packet(first_byte, body) return string.char(first_byte) .. encode_varint(#body) .. body end

---@param options { client: string, user: string?, password: string?, alive: integer, session: integer,
---  window: integer, version: integer } `session` is how many seconds the broker retains the session after a
--- disconnect; 0 also discards any existing session.
---@return string
function M.encode_connect(options)
  local flags <const> = (options.user and 0x80 or 0) | (options.password and 0x40 or 0)
    | (options.session == 0 and 0x02 or 0)
  local parts = { string.pack(">s2BBI2", "MQTT", options.version, flags, options.alive) }
  if options.version == 5 then
    parts[2] = string.pack(">s1", string.pack(">BI4BI2", 0x11, options.session, 0x21, options.window))
  end
  for _, text in ipairs { options.client, options.user or false, options.password or false } do
    if text then parts[#parts + 1] = string.pack(">s2", text) end
  end
  return encode_packet(0x10, table.concat(parts))
end

--- Encodes a SUBSCRIBE. In version 5, it requests retained messages only for topics that are new to the session.
---@param id integer
---@param topics string[]
---@param qos integer
---@param version integer
---@return string
function M.encode_subscribe(id, topics, qos, version)
  local parts = { string.pack(">I2", id) .. (version == 5 and "\0" or "") }
  local options <const> = qos | (version == 5 and 0x10 or 0)
  for _, topic in ipairs(topics) do parts[#parts + 1] = string.pack(">s2B", topic, options) end
  return encode_packet(0x82, table.concat(parts))
end

---@param id integer
---@param topics string[]
---@param version integer
---@return string
function M.encode_unsubscribe(id, topics, version)
  local parts = { string.pack(">I2", id) .. (version == 5 and "\0" or "") }
  for _, topic in ipairs(topics) do parts[#parts + 1] = string.pack(">s2", topic) end
  return encode_packet(0xA2, table.concat(parts))
end

--- Encodes a successful PUBACK, PUBREC or PUBCOMP. The encoding is the same in both versions.
---@param kind integer
---@param id integer
---@return string
function M.encode_ack(kind, id) return string.pack(">BBI2", kind << 4, 2, id) end

--- Reads a packet's fixed header, without needing the body. Returns nil if it is incomplete, and raises if malformed.
---@param bytes string
---@param offset integer
---@return integer? kind
---@return integer flags
---@return integer body_offset
---@return integer next_offset where the next packet starts
function M.read_header(bytes, offset)
  local first_byte <const> = bytes:byte(offset)
  local body_size, from
  if first_byte then body_size, from = read_varint(bytes, offset + 1) end
  if not body_size then return nil, 0, 0, 0 end
  return first_byte >> 4, first_byte & 15, from, from + body_size
end

--- Decodes a CONNACK: whether the broker resumed a session, and the reason code (0 for success).
---@param bytes string
---@param from integer
---@param to integer
---@return boolean is_present
---@return integer code
---@return string? reason The broker's Reason String.
---@return integer? keep_alive The Server Keep Alive in seconds, which replaces the client's value.
function M.read_connack(bytes, from, to)
  local flags <const>, code <const> = bytes:byte(from, from + 1)
  local properties = to - from > 2 and read_properties(bytes, from + 2) or {}
  local reason <const>, keep_alive <const> = properties.reason, properties["keep-alive"]
  return flags & 1 == 1, code, reason --[[@as string?]], math.type(keep_alive) and keep_alive --[[@as integer]] or nil
end

--- Decodes a PUBLISH. The payload is truncated if `to` is before the end of the packet.
---@param bytes string
---@param flags integer
---@param from integer
---@param to integer
---@param version integer
---@return connectors.mqtt.message
function M.read_publish(bytes, flags, from, to, version)
  local message = { qos = flags >> 1 & 3, retained = flags & 1 == 1 }
  message.topic, from = string.unpack(">s2", bytes, from)
  if message.qos > 0 then message.id, from = string.unpack(">I2", bytes, from) end
  if version == 5 then message.properties, from = read_properties(bytes, from) end
  message.payload = bytes:sub(from, to - 1)
  return message
end

--- Decodes a SUBACK or UNSUBACK into its packet ID and one reason code per topic.
---@param bytes string
---@param from integer
---@param to integer
---@param version integer
---@return integer id
---@return integer[] codes
function M.read_suback(bytes, from, to, version)
  local id, offset = string.unpack(">I2", bytes, from)
  if version == 5 then offset = select(2, read_properties(bytes, offset)) end
  return id, { bytes:byte(offset, to - 1) }
end

local V5_CODE_BY_V3_CONNACK <const> = { 0x84, 0x85, 0x88, 0x86, 0x87 } -- the MQTT 5 equivalents of return codes 1 to 5
local REASON_CODE_ERRORS <const> = {
  [0x84] = { "the broker does not support this MQTT version", "ENOTSUP" },
  [0x85] = { "the client ID is not valid", "EINVAL" },
  [0x86] = { "wrong user name or password", "EDENIED" },
  [0x87] = { "the user is not authorized, or the password is wrong", "EDENIED" },
  [0x88] = { "the broker is unavailable", "ENOTCONN" },
  [0x89] = { "the broker is busy", "ENOTCONN" },
  [0x8A] = { "this client is banned", "EDENIED" },
  [0x8B] = { "the broker is shutting down", "ENOTCONN" },
  [0x8D] = { "the keep-alive timeout expired", "ENOTCONN" },
  [0x8E] = { "another client has connected with the same client ID", "EBUSY" },
  [0x8F] = { "the topic filter is not valid", "EINVAL" },
  [0x97] = { "a quota on the broker is exceeded", "EFULL" },
  [0x9E] = { "the broker does not support shared subscriptions", "ENOTSUP" },
  [0xA2] = { "the broker does not support wildcard subscriptions", "ENOTSUP" },
}

--- Returns the error message and error code for a non-zero MQTT reason code.
---@param code integer
---@param is_v3 boolean? The code is from a CONNACK of version 3.1.1.
---@return string message
---@return string code
function M.describe_reason_code(code, is_v3)
  local known_error <const> = REASON_CODE_ERRORS[is_v3 and V5_CODE_BY_V3_CONNACK[code] or code]
  if known_error then return known_error[1], known_error[2] end
  return ("MQTT reason code %d"):format(code), "EIO"
end

return M
