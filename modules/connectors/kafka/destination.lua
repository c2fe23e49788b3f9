-- Writes records to Kafka topics exactly once: each batch is committed in one transaction with its source position.
--
--     begin │ message … message │ position │ commit ──→ a read_committed consumer sees all of it or nothing
--
-- A transaction whose outcome is unknown is not retried on the same client. A new client with the same transactional ID
-- makes the brokers commit or abort it, and the stored position then shows which happened.

local connection_options <const> = require "connectors.kafka.connection_options"
local connector_positions <const> = require "mycorrizal.connector.positions"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local kafka_client <const> = require "connectors.kafka.client"
local keyed_changes <const> = require "mycorrizal.connector.keyed_changes"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local positions <const> = require "connectors.kafka.positions"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local table_topics <const> = require "connectors.kafka.table_topics"

local M <const> = {}

local MESSAGE_OVERHEAD_BYTES <const> = 4096 -- Bytes allowed for the headers of a message and of its batch.
local PRODUCER_BATCH_BYTES <const> = 1000000 -- librdkafka's default batch.size.

M.batch = "512KiB"
M.options = {
  topic = {
    type = "string", required = true,
    doc = 'topic to write the records to; {_table} stands for the table of a change record, as in "shop.{_table}"',
  },
  key = {
    type = "list",
    doc = "field to use as the message key; messages with the same key stay in order. With as = 'debezium', a list of "
      .. "fields is allowed (default: the table's primary key)",
  },
  as = {
    type = "string", choices = { "json", "debezium" }, default = "json",
    doc = "message format. 'json' writes each record as it is. 'debezium' writes changes in Debezium's JSON envelope",
  },
  schema = {
    type = "boolean", default = true,
    doc = "with as = 'debezium', wrap each key and value with its schema, which names the types of the columns",
  },
  value = { type = "string", doc = "field to use as the message value (default: the whole record, as JSON)" },
  headers = { type = "string", doc = "field that contains a map of message headers" },
  create = { type = "boolean", default = false, doc = "create the topic if it does not exist" },
  compression = {
    type = "string", default = "none", choices = { "none", "lz4", "zstd", "gzip", "snappy" },
    doc = "compression codec for messages",
  },
  largest = { type = "size", default = 1000000, min = 1024, doc = "maximum message size" },
  positions = positions.OPTION,
  home = connector_positions.OPTION,
}
for name, option in pairs(connection_options.OPTIONS) do M.options[name] = option end

---@class connectors.kafka.destination
---@field private options table
---@field private context table
---@field private server connectors.kafka.server
---@field private owner myco.workflow.position_owner
---@field private writer_id string[] Identifies this writer's positions: installation ID, workflow and destination.
---@field private client connectors.kafka.client?
---@field private parts table<string, table> The position of each source partition or file, as last read or written.
---@field private routes table<string, connectors.kafka.route> the topic and key to use, by the record's `_table`
---@field private schemas table<string, myco.table_schema>? the source's table schemas from which `routes` was built
---@field private existing_topics table<string, true> the topics that this client has found
---@field private has_claimed boolean? This instance has written its epoch to the positions topic.

local function close_client(self)
  if self.client then self.client:close() end
  self.client = nil
end

local function read_options(options, context)
  if options.as == "debezium" and options.value then
    return nil, 'the option `value` does not apply with as = "debezium"', "EINVAL"
  elseif options.as ~= "debezium" and options.key and #options.key > 1 then
    return nil, 'a key of several fields requires as = "debezium"', "EINVAL"
  end
  return connection_options.read(options, context)
end

function M.open(options, context)
  local server <const>, message, code = read_options(options, context)
  if not server then return nil, message, code end
  local self <const> = {
    options = options, context = context, server = server, owner = connector_positions.owner(context, options.home),
    parts = {},
    writer_id = { options.home or context.home or "", context.name, context.edge or context.step }, routes = {},
  }
  self.settings = {
    ["transactional.id"] = "mycorrizal" .. positions.message_key(self.writer_id), ["partitioner"] = "murmur2_random",
    ["compression.codec"] = options.compression, ["message.max.bytes"] = options.largest + MESSAGE_OVERHEAD_BYTES,
    ["batch.size"] = math.min(PRODUCER_BATCH_BYTES, options.largest + MESSAGE_OVERHEAD_BYTES),
    ["queue.buffering.max.messages"] = 1000000,
  }
  local ok
  ok, message, code = M.connect(self)
  if not ok then return nil, message, code end
  return self
end

local NO_TOPIC_MESSAGE <const> = "the topic %s does not exist: create it, or set create = true"

local function ensure_topic(self, client, name)
  if self.existing_topics[name] then return true end
  local partitions, message, code = client:call("list_partitions", name)
  if code == "ENOTFOUND" then
    if not self.options.create then return nil, NO_TOPIC_MESSAGE:format(name), code end
    -- A Debezium topic gets one partition, so that a truncate stays in order with the changes of all keys.
    partitions, message, code = client:call("create_topic", name, self.options.as == "debezium" and 1 or -1, {})
    if partitions then partitions, message, code = client:await_topic(name) end
  end
  if not partitions then return nil, message, code end
  self.existing_topics[name] = true
  return true
end

M.unchecked = "the permission to write or create topics, or the size limit for messages"

--- For a dry run: logs in and looks for the topic. It uses no transactional ID, which would fence a running workflow.
function M.would(options, context)
  local server <const>, options_error = read_options(options, context)
  if not server then return nil, options_error end
  local client <const>, open_error = kafka_client.open(server, true, {})
  if not client then return nil, open_error end
  local _ <close> = setmetatable({}, { __close = function() client:close() end })
  if table_topics.is_template(options.topic) then
    local topic_names <const>, message = client:call "topics"
    return topic_names and {}, message
  end
  local partitions <const>, message, code = client:call("list_partitions", options.topic)
  if partitions or code == "ENOTFOUND" and options.create then return {} end
  return nil, code == "ENOTFOUND" and NO_TOPIC_MESSAGE:format(options.topic) or message
end

-- Fences any earlier producer with this transactional ID, which ends its open transaction. Then writes a marker message
-- to the positions topic, and returns the broker's response, which has the marker's offset.
local function fence_previous_producer(self, client)
  local ok, message, code = true, nil, nil
  self.existing_topics = {}
  if not table_topics.is_template(self.options.topic) then
    ok, message, code = ensure_topic(self, client, self.options.topic)
  end
  self.routes = {} -- Cleared, so that each table's topic is looked up again.
  if ok then ok, message, code = positions.ensure_topic(client, self.options.positions) end
  if ok then ok, message, code = client:call "begin" end
  if not ok then return nil, message, code end
  core.fault "kafka.begun"
  client.handle:add(self.options.positions,
    positions.message_key { self.writer_id[1], self.writer_id[2], self.writer_id[3] .. "?" })
  return client:call "send"
end

--- Opens a producer unless one is usable, and loads the stored positions.
---@private
function M.connect(self)
  if self.client and self.client:is_idle() then return true end
  close_client(self)
  local client, message, code = kafka_client.open(self.server, true, self.settings)
  if not client then return nil, message, code end
  local _ <close> = setmetatable({}, { __close = function()
    if self.client ~= client then client:close() end
  end })
  local send_result, stored
  send_result, message, code = fence_previous_producer(self, client)
  if send_result then
    stored, message, code = positions.read_saved(self.server, self.options.positions, self.writer_id, send_result[1][1])
  end
  if not stored then return nil, message, code end
  if self.has_claimed and not stored.epoch then
    return nil, ("the topic %s no longer contains this workflow's saved positions: restart the workflow")
      :format(self.options.positions), "EIO"
  end
  self.epoch, self.parts = stored.epoch or 0, stored.parts
  message, code = connector_positions.fenced(self.owner, self.epoch, not self.has_claimed)
  if message then return nil, message, code end
  self.client = client
  return true
end

-- Commits the buffered messages in one transaction. Closes the client if that fails.
local function commit_messages(self)
  local send_result, message, code = self.client:call "send"
  if not send_result then close_client(self) end
  return send_result, message, code
end

--- Stores this instance's epoch, which fences out earlier instances of the workflow. Returns the stored positions.
function M.positions(self)
  local ok, message, code = M.connect(self)
  if not ok then return nil, message, code end
  local topic <const>, must_reset = self.options.positions, self.context.start ~= nil and not self.has_claimed
  self.client.handle:add(topic, positions.message_key(self.writer_id), json.encode { epoch = self.owner.epoch })
  for part in pairs(must_reset and self.parts or {}) do
    self.client.handle:add(topic, positions.message_key(self.writer_id, part))
  end
  ok, message, code = commit_messages(self)
  if not ok then return nil, message, code end
  self.has_claimed, self.parts = true, must_reset and {} or self.parts
  return merge_tables(self.parts)
end

function M.forget(self, parts)
  local ok, message, code = M.connect(self)
  if not ok then return nil, message, code end
  for _, part in ipairs(parts) do
    self.client.handle:add(self.options.positions, positions.message_key(self.writer_id, part))
    self.parts[part] = nil
  end
  ok, message, code = commit_messages(self)
  return ok and true, message, code
end

-- Encodes the messages of a batch, and returns the records that cannot be sent.
local function encode_batch(self, batch, schemas)
  if schemas ~= self.schemas then self.routes, self.schemas = {}, schemas end
  local failures <const>, unrouted_tables = self.client.handle:draft(batch, self.options, self.routes)
  if not next(unrouted_tables) then return failures end
  for name in pairs(unrouted_tables) do
    local route, message, code =
      table_topics.new(self.options, self.context.name, name, table_schema.types_of(schemas, name))
    local ok
    if route then ok, message, code = ensure_topic(self, self.client, route.topic) end
    if not ok then return nil, message, code end
    self.routes[name] = route
  end
  return (self.client.handle:draft(batch, self.options, self.routes))
end

---@param self table The handle from open(), whose `options` are values and not declarations.
function M.write(self, batch, batch_position)
  -- A message with only the field `value` cannot describe a truncate or an unchanged value.
  local key <const>, value <const> = self.options.key, self.options.value
  local ok, message, code = keyed_changes.read_or_stop(batch, value and key and key[1], batch_position, value)
  if ok then ok, message, code = M.connect(self) end
  if not ok then return nil, message, code end
  local batch_status <const> = connector_positions.classify_batch(self.parts[batch_position.part], batch_position)
  if batch_status == "done" then return true end
  if batch_status == "elsewhere" then
    return false, "the workflow's saved position in Kafka has changed unexpectedly: another writer changed it, or the "
      .. "brokers lost data"
  end
  local failures
  failures, message, code = encode_batch(self, batch, batch_position.types)
  if not failures then
    close_client(self) -- Discards the partial batch in the client's buffer.
    return nil, message, code
  end
  if failures[1] and self.options.as == "debezium" then -- Later changes depend on the failed one, so stop.
    close_client(self)
    return nil, "cannot write a change: " .. failures[1].reason, "EINVAL"
  end
  if failures[1] then
    ok, message, code = batch_position.keep(failures, self.options.key)
    if not ok then return nil, message, code end
  end
  self.client.handle:add(self.options.positions, positions.message_key(self.writer_id, batch_position.part),
    json.encode { epoch = self.owner.epoch, position = batch_position.to })
  core.fault "kafka.drafted"
  ok, message, code = commit_messages(self)
  core.fault "kafka.sent"
  if not ok then return nil, message, code end
  self.parts[batch_position.part] = batch_position.to
  return true, failures
end

M.close = close_client

return M
