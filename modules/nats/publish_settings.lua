-- Encodes, as header lines, the stream settings that jetstream_publish.c applies to each published message. The lines
-- are stored with the stream's subjects (as `relay_settings`), so every node learns both at the same time.

local api_errors <const> = require "nats.api_errors"
local core <const> = require "mycorrizal.core"
local task <const> = require "mycorrizal.task"
local wire <const> = require "nats.wire"

local must <const>, raise <const> = api_errors.must, api_errors.raise

local M <const> = {}

local SETTINGS_TEXT_BYTES_MAX <const> = 2047
local HEADER_BY_STREAM_FLAG <const> = {
  allow_msg_ttl = "TTL", allow_msg_schedules = "Schedules", no_ack = "No-Ack", sealed = "Sealed",
  allow_msg_counter = "Counter", allow_atomic = "Atomic", allow_batched = "Batched",
}

local function is_function_token(token) return token:find "^%$%d+$" or token:find "^{{.*}}$" end

-- The code in subject_transform.h for each function that extracts part of a subject token, such as {{left(1,3)}}.
local SUBSTRING_FUNCTIONS <const> = {
  left = "l", right = "r", splitfromleft = "L", splitfromright = "R", slicefromleft = "s", slicefromright = "S",
  split = "/",
}

local function parse_mapping_function(token)
  local name <const>, list <const> = token:gsub("^%$(%d+)$", "{{wildcard(%1)}}"):match "^{{ *(%a+) *%((.*)%) *}}$"
  local arguments <const> = {}
  for argument in ((list or "") .. ","):gmatch "([^,]*)," do arguments[#arguments + 1] = argument:gsub("^ +", "") end
  return (name or ""):lower(), arguments
end

local function parse_number(argument)
  local number <const> = tonumber(argument:match "^(%d+) *$")
  return number and number < 1 << 31 and number
end

local function compile_partition_function(arguments, positions)
  local partition_arguments <const> = {}
  for i, argument in ipairs(arguments) do
    partition_arguments[i] = i == 1 and parse_number(argument) or positions[parse_number(argument)]
    if not partition_arguments[i] then return nil end
  end
  return "%" .. table.concat(partition_arguments, ",")
end

-- Compiles one token of a subject mapping's destination. positions[n] is the position of the source's nth `*`.
local function compile_token(token, positions)
  if token == ">" then return positions[">"] and ">" .. positions[">"] end
  if not is_function_token(token) then return token ~= "*" and "=" .. token end
  local name <const>, arguments <const> = parse_mapping_function(token)
  local first_number <const> = parse_number(arguments[1])
  if name == "partition" then return compile_partition_function(arguments, positions) end
  if name == "random" then return #arguments == 1 and first_number and "?" .. first_number end
  if not positions[first_number] then return nil end
  if name == "wildcard" then return #arguments == 1 and "*" .. positions[first_number] end
  if not SUBSTRING_FUNCTIONS[name] or #arguments ~= 2 then return nil end
  local second_argument <const> = name == "split" and arguments[2]:match "^[^%s%c]+$" or parse_number(arguments[2])
  if second_argument == 0 then return "*" .. positions[first_number] end
  return second_argument and ("%s%d,%s"):format(SUBSTRING_FUNCTIONS[name], positions[first_number], second_argument)
end

local function without_functions(dest)
  return (dest:gsub("[^.]+", function(token) return is_function_token(token) and "*" end))
end

--- Returns a pattern that matches all subjects that a mapping produces.
---@param mapping { src: string?, dest: string }
---@return string
function M.destination_pattern(mapping)
  for start, token in mapping.dest:gmatch "()([^.]+)" do
    local name <const> = parse_mapping_function(token)
    if name:find "^split" or name:find "^slice" then return without_functions(mapping.dest:sub(1, start - 1)) .. ">" end
  end
  return without_functions(mapping.dest)
end

-- Compiles a subject mapping to the format of subject_transform.h.
local function compile_mapping(field, mapping)
  local tokens <const>, positions <const>, position = { mapping.src or ">" }, {}, 0
  for token in tokens[1]:gmatch "[^.]+" do
    position = position + 1
    if token == "*" or token == ">" then positions[token == ">" and ">" or #positions + 1] = position end
  end
  if not wire.is_subject(without_functions(mapping.dest), true) then
    raise("stream_config", "%s: dest must be a subject", field)
  end
  for token in mapping.dest:gmatch "[^.]+" do
    tokens[#tokens + 1] = compile_token(token, positions) or raise("stream_config",
      "%s: %s must be >, $1 or a function such as {{left(1,3)}}, and refer to a wildcard of src", field, token)
  end
  if positions[">"] and not tokens[#tokens]:find "^>" then raise("stream_config", "%s: dest must end in >", field) end
  return table.concat(tokens, " ")
end

--- Returns a stream's publish settings as header lines. Raises an API error if the configuration is invalid.
---@param config table
---@return string
function M.compile(config)
  local lines <const> = {}
  local function add_line(name, value) lines[#lines + 1] = ("%s: %s\r\n"):format(name, value) end
  for field, name in pairs(HEADER_BY_STREAM_FLAG) do
    if config[field] then add_line(name, "yes") end
  end
  for field, name in pairs { subject_transform = "Transform", republish = "Republish" } do
    if config[field] and config[field].dest ~= "" then add_line(name, compile_mapping(field, config[field])) end
  end
  if config.republish and config.republish.headers_only then add_line("Headers-Only", "yes") end
  if wire.stored_name(config.name) ~= config.name then add_line("Name", config.name) end
  table.sort(lines)
  local settings_text <const> = table.concat(lines)
  if #settings_text > SETTINGS_TEXT_BYTES_MAX then raise("stream_config", "the subject mappings are too long") end
  return settings_text
end

--- Applies `config` to its stream: replaces the subjects that the stream stores, and its publish settings.
---@param node myco.node
---@param config table
function M.apply_to_stream(node, config)
  local ok <const>, message <const>, code <const> = task.await(core.stream_relay_bind, node.handle,
    wire.stored_name(config.name), table.concat(config.subjects, " "), M.compile(config))
  if code == "EEXISTS" then raise "overlap" end
  must(ok, message, code)
end

return M
