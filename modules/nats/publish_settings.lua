-- Compiles the fields of a stream's configuration that jetstream_publish.c applies to each message. The result is a
-- list of header lines. It is stored as the stream's relay settings, so every node learns it with the subjects.

local core <const> = require "mycorrizal.core"
local refusal <const> = require "nats.api_errors"
local task <const> = require "mycorrizal.task"
local wire <const> = require "nats.wire"

local must <const>, raise <const> = refusal.must, refusal.raise

local M <const> = {}

local SIZE_MAX <const> = 2047
local FLAGS <const> = {
  allow_msg_ttl = "TTL", allow_msg_schedules = "Schedules", no_ack = "No-Ack", sealed = "Sealed",
  allow_msg_counter = "Counter", allow_atomic = "Atomic",
}

local function is_function(token) return token:find "^%$%d+$" or token:find "^{{.*}}$" end

-- `positions` has the position of each * of the source, and under ">" that of its last token.
local function compile_token(token, positions)
  if token == ">" then return positions[">"] and ">" .. positions[">"] end
  if not is_function(token) then return token ~= "*" and "=" .. token end
  local call <const> = token:gsub(" ", ""):lower()
  local index <const> = tonumber(call:match "^%$(%d+)$" or call:match "^{{wildcard%((%d+)%)}}$")
  if index then return positions[index] and "*" .. positions[index] end
  local compiled, indexes = call:match "^{{partition%(([1-9]%d*)([,%d]*)%)}}$"
  if not compiled or #compiled > 9 then return nil end
  for number in indexes:gmatch "%d+" do
    if not positions[tonumber(number)] then return nil end
    compiled = compiled .. "," .. positions[tonumber(number)]
  end
  return "%" .. compiled
end

--- The pattern of the subjects that a mapping produces.
---@param mapping { src: string?, dest: string }
---@return string
function M.destinations(mapping)
  return (mapping.dest:gsub("[^.]+", function(token) return is_function(token) and "*" end))
end

-- Returns the format of subject_mapping.h.
local function compile_mapping(field, mapping)
  local words <const>, positions <const>, position = { mapping.src or ">" }, {}, 0
  for token in words[1]:gmatch "[^.]+" do
    position = position + 1
    if token == "*" or token == ">" then positions[token == ">" and ">" or #positions + 1] = position end
  end
  if not mapping.dest or not wire.is_subject(M.destinations(mapping), true) then
    raise("stream_config", "%s: dest must be a subject", field)
  end
  for token in mapping.dest:gmatch "[^.]+" do
    words[#words + 1] = compile_token(token, positions) or raise("stream_config",
      "%s: %s must refer to a wildcard of src, as >, $1, {{wildcard(1)}} or {{partition(COUNT,1)}}", field, token)
  end
  if positions[">"] and not words[#words]:find "^>" then raise("stream_config", "%s: dest must end in >", field) end
  return table.concat(words, " ")
end

--- Raises an error if the configuration is invalid.
---@param config table
---@return string
function M.compile(config)
  local lines <const> = {}
  local function add(name, value) lines[#lines + 1] = ("%s: %s\r\n"):format(name, value) end
  for field, name in pairs(FLAGS) do
    if config[field] then add(name, "yes") end
  end
  if config.subject_transform then add("Transform", compile_mapping("subject_transform", config.subject_transform)) end
  if config.republish then add("Republish", compile_mapping("republish", config.republish)) end
  if config.republish and config.republish.headers_only then add("Headers-Only", "yes") end
  table.sort(lines)
  local settings <const> = table.concat(lines)
  if #settings > SIZE_MAX then raise("stream_config", "the subject mappings are too long") end
  return settings
end

--- Replaces the subjects and the settings of a stream.
---@param node myco.node
---@param config table
function M.bind(node, config)
  local done <const>, message <const>, code <const> =
    task.await(core.stream_relay_bind, node.handle, config.name, table.concat(config.subjects, " "), M.compile(config))
  if code == "EEXISTS" then raise "overlap" end
  must(done, message, code)
end

return M
