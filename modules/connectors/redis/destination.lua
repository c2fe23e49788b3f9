-- Writes records to a Redis stream or list, or each under its own key. One transaction writes the records and the
-- position, which is stored in a hash. EXEC returns null if another client changed the hash:
--
--     WATCH hash │ HMGET hash │ MULTI │ XADD … XADD │ HSET hash PARTITION POSITION │ EXEC

local connection <const> = require "connectors.redis.connection"
local connector_positions <const> = require "mycorrizal.connector.positions"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local keyed_changes <const> = require "mycorrizal.connector.keyed_changes"
local redis <const> = require "mycorrizal.io.redis"

local M <const> = {}

local EPOCH_HASH_FIELD <const> = "" -- the hash field that holds the writer's epoch; all other fields hold positions
local WATCH_WARNING <const> = "records may be duplicated after a timeout, because the Redis user may not run WATCH"

M.batch = "256KiB"
M.options = {
  stream = {
    type = "string",
    doc = "Redis stream to append each record to; set exactly one of `stream`, `list` and `key`",
  },
  list = { type = "string", doc = "Redis list to append each record to" },
  key = { type = "string", doc = "field that contains the Redis key under which each record is stored" },
  prefix = { type = "string", default = "", doc = "prefix to add to each key" },
  as = {
    type = "string", choices = { "json", "fields" },
    doc = "how to store each record: as one JSON string, or as separate fields of a hash or stream entry (default: "
      .. "fields for a stream, otherwise JSON)",
  },
  changes = keyed_changes.OPTION,
  ttl = { type = "duration", default = 0, doc = "TTL of each stored key; 0 means no expiry" },
  length = {
    type = "integer", default = 0, min = 0,
    doc = "approximate maximum number of entries to retain in the stream; 0 retains all",
  },
  home = connector_positions.OPTION,
}
for name, option in pairs(connection.options) do M.options[name] = option end

---@class connectors.redis.destination
---@field private options table
---@field private context table
---@field private server connectors.redis.server
---@field private owner myco.workflow.position_owner
---@field private positions_key string the key of the hash that stores the positions
---@field private has_position table<string, true?> the partitions whose position the server must have
---@field private is_watch_denied boolean?

function M.open(options, context)
  local target_count = (options.stream and 1 or 0) + (options.list and 1 or 0) + (options.key and 1 or 0)
  if target_count ~= 1 then return nil, "set exactly one of the options `stream`, `list` and `key`", "EINVAL" end
  local server <const>, message, code = connection.new(options, context)
  if not server then return nil, message, code end
  return {
    options = options, context = context, server = server, owner = connector_positions.owner(context, options.home),
    as = options.as or (options.stream and "fields" or "json"), ttl_ms = math.floor(options.ttl * 1000),
    positions_key = table.concat({ "mycorrizal:positions", options.home or context.home or "", context.name,
      context.edge or context.step }, ":"), has_position = {},
  }
end

--- Takes ownership of the positions by storing this run's epoch, and returns the stored positions.
function M.positions(self)
  local client, message, code = self.server:ensure_connected()
  if not client then return nil, message, code end
  local reply
  reply, message, code = client:call("HGETALL", self.positions_key)
  if not reply then return nil, message, code end
  local positions, epoch = {}, 0
  for i = 1, #reply, 2 do
    if reply[i] == EPOCH_HASH_FIELD then epoch = math.tointeger(tonumber(reply[i + 1])) or 0
    elseif self.context.start == nil then positions[reply[i]] = json.decode(reply[i + 1]) end
  end
  message, code = connector_positions.fenced(self.owner, epoch, true)
  if message then return nil, message, code end
  local commands = { { "MULTI" }, { "HSET", self.positions_key, EPOCH_HASH_FIELD, self.owner.epoch }, { "EXEC" } }
  if self.context.start ~= nil then table.insert(commands, 2, { "DEL", self.positions_key }) end
  reply, message, code = connection.checked(client:pipeline(commands))
  if reply then reply, message, code = connection.checked(reply[#reply]) end
  if code == "EBUSY" then self.server:close() end
  if not reply then return nil, message, code end
  for partition in pairs(positions) do self.has_position[partition] = true end
  return positions
end

function M.forget(self, partitions)
  for _, partition in ipairs(partitions) do self.has_position[partition] = nil end
  local client, message, code = self.server:ensure_connected()
  if client then client, message, code = client:call("HDEL", self.positions_key, table.unpack(partitions)) end
  if code == "EBUSY" then self.server:close() end
  if not client then return nil, message, code end
  return true
end

local function check_key_type(options, key_type)
  local key <const> = options.stream or options.list
  if not key or key_type == "none" or key_type == (options.stream and "stream" or "list") then return nil end
  return ("the Redis key %s already exists with a different type (%s)"):format(key, tostring(key_type))
end

-- Compares the stored position with the batch's, and WATCHes it so that a change aborts the transaction.
local function watch_position(self, client, batch_position)
  local key <const> = self.options.stream or self.options.list
  local replies, message, code = client:pipeline {
    { "WATCH", self.positions_key }, { "HMGET", self.positions_key, EPOCH_HASH_FIELD, batch_position.part },
    key and { "TYPE", key },
  }
  if replies and connection.is_unavailable(select(2, redis.reply_error(replies[1]))) then
    if not self.is_watch_denied then self.context.log("warn", WATCH_WARNING) end
    replies[1], self.is_watch_denied = "OK", true
  end
  replies, message, code = connection.checked(replies, message, code)
  if not replies then return nil, message, code end
  local reply <const>, type_error <const> = replies[2], check_key_type(self.options, replies[3])
  if type_error then return nil, type_error, "EEXISTS" end
  if not reply[1] then
    return nil, ("the Redis key %s, which stored this workflow's positions, no longer exists: restart the workflow")
      :format(self.positions_key), "EIO"
  end
  message, code = connector_positions.fenced(self.owner, math.tointeger(tonumber(reply[1])) or 0)
  if message then return nil, message, code end
  if not reply[2] and self.has_position[batch_position.part] then return "elsewhere" end
  self.has_position[batch_position.part] = reply[2] and true or nil
  return connector_positions.classify_batch(reply[2] and json.decode(reply[2]) or nil, batch_position)
end

local function add_fields(command, fields)
  for name, value in pairs(fields) do
    command[#command + 1] = name
    command[#command + 1] = type(value) == "table" and json.encode(value) or tostring(value)
  end
  return command
end

-- Appends the commands for one record to `commands`. Returns a reason if the record cannot be written.
local function add_record_commands(self, commands, fields, line, changes, row)
  local options <const>, as_json = self.options, self.as == "json"
  if options.list then
    commands[#commands + 1] = { "RPUSH", options.list, line }
  elseif options.stream then
    local command = { "XADD", options.stream }
    if options.length > 0 then table.move({ "MAXLEN", "~", options.length }, 1, 3, 3, command) end
    command[#command + 1] = "*"
    if next(fields) == nil and not as_json then
      return "the record has no fields, but a Redis stream entry requires at least one"
    end
    commands[#commands + 1] = as_json and table.move({ "json", line }, 1, 2, #command + 1, command)
      or add_fields(command, fields)
  else
    local value <const> = fields[options.key]
    if value == nil or type(value) == "table" then
      return ("the key field %s is missing, or is a list or map"):format(options.key)
    end
    local key <const> = options.prefix .. tostring(value)
    if changes.deletes[row] then
      commands[#commands + 1] = { "DEL", key }
      return nil
    end
    if changes.old_keys[row] then
      commands[#commands + 1] = { "DEL", options.prefix .. tostring(fields._old[options.key]) }
    end
    if as_json then
      commands[#commands + 1] = { "SET", key, line }
    else
      commands[#commands + 1] = { "DEL", key } -- The key may hold another type or old fields.
      commands[#commands + 1] = add_fields({ "HSET", key }, fields)
    end
    if self.ttl_ms > 0 then commands[#commands + 1] = { "PEXPIRE", key, self.ttl_ms } end
  end
end

-- Returns the commands of the transaction, and the failures of the records that it omits. The field `row` of
-- a record's last command identifies the record.
local function build_transaction(self, batch, batch_position, changes)
  local commands, failures = { { "MULTI" } }, {}
  local lines <const> = batch:sample(1, batch:count())
  for fields, row in batch:rows() do
    local reason = add_record_commands(self, commands, fields, lines[row], changes, row)
    if reason then failures[#failures + 1] = { row = row, reason = reason } else commands[#commands].row = row end
  end
  commands[#commands + 1] = { "HSET", self.positions_key, batch_position.part, json.encode(batch_position.to) }
  commands[#commands + 1] = { "EXEC" }
  return commands, failures
end

-- Redis commits a transaction even if some commands fail, for example because a key's type has changed. The position
-- is then past their records, so this stores those as failed, and then passes the error on.
local function keep_failed_commands(commands, results, batch_position, message, code)
  local failures <const>, reason = {}, nil
  for i, result in ipairs(results) do
    reason = reason or redis.reply_error(result)
    local row <const> = commands[i + 1].row
    if row and reason then failures[#failures + 1], reason = { row = row, reason = reason }, nil end
  end
  local _, keep_error <const> = batch_position.keep(failures)
  return nil, keep_error or message, keep_error and "EINVAL" or code
end

---@param self table The handle from open(), whose `options` are values and not declarations.
function M.write(self, batch, batch_position)
  local changes <const>, problem, problem_code =
    keyed_changes.read_or_stop(batch, self.options.changes and self.options.key, batch_position)
  if not changes then return nil, problem, problem_code end
  local client, message, code = self.server:ensure_connected()
  if not client then return nil, message, code end
  local position_status
  position_status, message, code = watch_position(self, client, batch_position)
  if position_status ~= "go" then client:pipeline { { "UNWATCH" } } end
  if code == "EBUSY" then self.server:close() end
  if position_status == "done" then return true end
  if position_status == "elsewhere" then
    return false, "the workflow's position in Redis has changed unexpectedly: another writer changed it, or the server "
      .. "lost data"
  end
  if not position_status then return nil, message, code end
  core.fault "redis.watched"
  local commands <const>, failures = build_transaction(self, batch, batch_position, changes)
  if failures[1] then
    local is_stored
    is_stored, message, code = batch_position.keep(failures)
    if not is_stored then return nil, message, code end
  end
  local replies
  replies, message, code = connection.checked(client:pipeline(commands))
  core.fault "redis.done"
  if code == "EBUSY" then self.server:close() end
  if not replies then return nil, message, code end
  local exec_reply <const> = replies[#replies]
  if not exec_reply then
    return nil, "another writer changed the position stored in Redis during this write", "EBUSY"
  end
  self.has_position[batch_position.part] = true
  replies, message, code = connection.checked(exec_reply)
  if not replies then return keep_failed_commands(commands, exec_reply, batch_position, message, code) end
  return true, failures
end

M.unchecked = "the permission to write, or whether the server is a replica or out of memory"

--- For a dry run: logs in and checks the key's type, without writing.
function M.would(options, context, batch)
  local self <const>, open_error = M.open(options, context)
  if not self then return nil, open_error end
  local _ <close> = setmetatable({}, { __close = function() M.close(self) end })
  local client, message = self.server:ensure_connected()
  local key_type
  if client then key_type, message = client:call("TYPE", options.stream or options.list or self.positions_key) end
  if key_type then message = check_key_type(options, key_type) end
  if not key_type or message then return nil, message end
  local changes <const> = keyed_changes.read(batch, options.changes and options.key)
  local rejected_rows <const>, lines <const> = { changes.problem }, batch:sample(1, batch:count())
  for fields, row in batch:rows() do
    local reason <const> = add_record_commands(self, {}, fields, lines[row], changes, row)
    if reason then rejected_rows[#rejected_rows + 1] = { row = row, reason = reason } end
  end
  return rejected_rows
end

function M.close(self) self.server:close() end

return M
