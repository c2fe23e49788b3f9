-- Maps JetStream's stream names to streams and septa, including those that were not created through JetStream. The
-- bucket KV_NAME is the stream of that name or, if there is none, the septum NAME. Both use that septum's permissions.
-- A stream whose name exceeds 63 bytes is stored under wire.stored_name(), with its full name in its publish settings.
--
-- JetStream settings that have no equivalent option, and consumers, are stored as metadata in the septum _nats:
--
--     ID/          { config, version, created_ms } of the stream or septum with that ID
--     ID/NAME      one of its consumers (consumer_api.lua)

local api_errors <const> = require "nats.api_errors"
local kv_septum_bucket <const> = require "nats.kv_septum_bucket"
local request_fields <const> = require "nats.request_fields"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local stream <const> = require "nats.stream"
local text <const> = require "mycorrizal.text"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local must <const>, options_of <const> = api_errors.must, shard_listing.options_of

-- `eviction` has no effect on a durable septum. It is set only to mark that _nats was created by a version after 0.1.0.
-- The marker is an option instead of a key, because an option is created atomically with its septum.
local METADATA_SEPTUM_OPTIONS <const> = { kind = "durable", hyphae = 1, replicas = 2, eviction = "none" }

---@class nats.source A stream or a key-value bucket, as JetStream sees it.
---@field name string Its JetStream name.
---@field internal_name string The name under which its permissions are checked.
---@field system "cytoplasm"|"mycel" The subsystem whose permissions apply to it.
---@field record table Its entry in mycel:septa(), without `options`.
---@field options table<string, string>
---@field key string The key of its metadata, and the prefix of its consumers' keys.
---@field metadata table?
---@field metadata_version integer?
---@field config table Its configuration in JetStream's format.
---@field node myco.node

---@class nats.catalog
---@field node myco.node
---@field private opened table<string, nats.stream|nats.bucket> The cached streams and buckets, by JetStream name.
---@field private names table<string, string> The names of the cached streams and buckets, by metadata key.
---@field on_change fun(name: string, source: nats.stream|nats.bucket|nil)
---@field private septum myco.septum?
---@field private cluster_name string?
local Catalog <const> = {}
Catalog.__index = Catalog

local function set_cached(self, name, source)
  local previous_source <const> = self.opened[name]
  if previous_source then self.names[previous_source.key] = nil end
  if source then self.names[source.key] = name end
  self.opened[name] = source
  self.on_change(name, source)
  return source
end

--- Returns the resource name and the subsystem under which permissions for a JetStream name are checked.
---@param name string
---@return string internal_name
---@return "cytoplasm"|"mycel" system
function Catalog.internal_name(name)
  local bucket_name <const> = name:match "^KV_(.+)"
  return bucket_name or wire.stored_name(name), bucket_name and "mycel" or "cytoplasm"
end

--- Returns the septum _nats, which stores the metadata. It is created on first use.
---@return myco.septum
function Catalog:metadata()
  self.septum = self.septum or must(self.node.mycel:septum("_nats", METADATA_SEPTUM_OPTIONS))
  return self.septum
end

--- Returns whether a new key-value bucket is created as a septum instead of a stream. With "auto", it is a septum if
--- the cluster ever ran version 0.1.0 of this module, because existing programs may rely on that.
---@param bucket string
---@param setting "auto"|"septum"|"stream" the module's option `buckets`
---@return boolean
function Catalog:should_create_septum(bucket, setting)
  self:metadata()
  if setting == "septum" or unindexed.lacks_subject_index(self.node) then return true end
  if setting == "stream" or shard_listing.is_stream(self.node, bucket) then return false end
  return options_of(must(self.node:inspect "septa/_nats")).eviction ~= METADATA_SEPTUM_OPTIONS.eviction
end

--- Returns the `cluster` field of JetStream's stream and consumer info: the shard's primary and its other replicas.
---@param source nats.source
---@return table
function Catalog:cluster_info(source)
  local shard <const> = must(self.node:inspect("hyphae/" .. source.record.name))[1]
  local member_states <const>, replicas <const> = {}, {}
  for _, member in ipairs(must(self.node:inspect "members")) do member_states[member.name] = member.state end
  for _, names in ipairs { shard.in_sync, shard.joining } do
    for _, name in ipairs(names) do
      local is_online <const> = member_states[name] == "alive" or member_states[name] == "suspect"
      if name ~= shard.primary then
        local is_current <const> = is_online and names == shard.in_sync
        table.insert(replicas, { name = name, current = is_current, offline = not is_online, active = 0 })
      end
    end
  end
  self.cluster_name = self.cluster_name or must(self.node:inspect "status").cluster
  return { name = self.cluster_name, leader = shard.primary, replicas = replicas[1] and replicas }
end

--- Returns the JetStream name of a septum or stream, or nil if JetStream clients cannot see it.
---@param record table
---@return string?
function Catalog.name_of(record)
  local options <const> = options_of(record)
  local is_stream <const> = options.stream == "yes"
  local bucket_name <const> = is_stream and record.name:match "^KV_(.*)"
  if record.name:find "^_" then return nil end
  if bucket_name and (options.bucket ~= "yes" or not record.subjects) then return nil end
  local long_name <const> = ("\n" .. (record.relay_settings or "")):match "\nName: (%S+)"
  if long_name and wire.stored_name(long_name) == record.name then return long_name end
  return request_fields.is_name(record.name) and (is_stream and "" or "KV_") .. record.name or nil
end

--- Returns the JetStream name of the stream that is stored under this name.
---@param stored_name string
---@return string
function Catalog:stream_name(stored_name)
  local record <const> = shard_listing.inspect_septum(self.node, stored_name)
  return record and Catalog.name_of(record) or stored_name
end

--- Returns the subjects that a stream or bucket stores.
---@param record table
---@return string[]
function Catalog.subjects_of(record)
  if options_of(record).stream ~= "yes" then return { ("$KV.%s.>"):format(record.name) } end
  local subjects <const> = {}
  for subject in (record.subjects or ""):gmatch "%S+" do subjects[#subjects + 1] = subject end
  return subjects
end

-- Returns the configuration that the client requested, updated with any options changed outside JetStream since.
local function build_config(source, class)
  local record <const>, metadata <const> = source.record, source.metadata
  local requested_config <const> = metadata and metadata.config or class.DEFAULT_CONFIG
  local config <const> = request_fields.validate(request_fields.STREAM, requested_config, "stream_config")
  config.name, config.subjects = source.name, Catalog.subjects_of(record)
  if metadata and metadata.version == record.version then return config end
  config.max_age = wire.ms_to_ns(record.ttl_ms)
  config.max_msgs = wire.to_jetstream_limit(math.tointeger(source.options.entries))
  config.max_bytes = wire.to_jetstream_limit(text.size_bytes(source.options.size))
  if record.replicas ~= 1 then config.num_replicas = math.min(record.replicas + 1, 5) end
  class.update_config(source.options, config)
  return config
end

--- Returns the metadata key for an entry of mycel:septa().
---@param record table
---@return string
function Catalog.metadata_key(record) return ("%d/"):format(record.id) end

--- Opens and caches the stream or bucket for an entry of mycel:septa(). Takes ownership of the entry.
---@param record table
---@return nats.stream|nats.bucket
function Catalog:open(record)
  local name <const> = assert(Catalog.name_of(record))
  local internal_name <const>, subsystem <const> = Catalog.internal_name(name)
  local source <const> = {
    node = self.node, name = name, internal_name = internal_name, system = subsystem, record = record,
    options = options_of(record), key = Catalog.metadata_key(record),
  }
  source.metadata, source.metadata_version = must(self:metadata():get(source.key))
  local source_class <const> = source.options.stream == "yes" and stream or kv_septum_bucket
  source.config = build_config(source, source_class)
  record.options = nil -- Dropped, because the option list would take most of the cached entry's memory.
  return set_cached(self, name, source_class.open(source))
end

local function find_record(self, septum, name)
  local record <const> = shard_listing.inspect_septum(self.node, septum)
  return record and Catalog.name_of(record) == name and record
end

--- Returns the mycel:septa() entry of a stream or bucket, from this node's possibly stale copy of the cluster state.
---@param name string
---@return table?
function Catalog:find_septum_info(name)
  local internal_name <const> = Catalog.internal_name(name)
  return find_record(self, name, name) or internal_name ~= name and find_record(self, internal_name, name) or nil
end

--- Returns a stream or bucket, or nil. It first catches up with the Raft log, so it sees changes made on any node.
---@param name string
---@return nats.stream|nats.bucket?
function Catalog:find(name)
  set_cached(self, name, nil)
  must(self.node.nodosum:sync())
  local record <const> = self:find_septum_info(name)
  if not record then return nil end
  if record.hyphae == 1 then return self:open(record) end
  api_errors.raise("bad_request",
    "%s has %d shards or partitions, but JetStream clients can use it only if it has exactly one",
    record.name, record.hyphae)
end

--- Like find(), but returns the cached stream or bucket if there is one.
---@param name string
---@return nats.stream|nats.bucket?
function Catalog:find_cached(name) return self.opened[name] or self:find(name) end

--- Evicts the cached streams and buckets that were changed or deleted.
function Catalog:evict_stale()
  if not next(self.opened) then return end
  local versions <const> = {}
  for _, record in ipairs(must(self.node:inspect "septum_names")) do versions[record.id] = record.version end
  for name, source in pairs(self.opened) do
    if versions[source.record.id] ~= source.record.version then set_cached(self, name, nil) end
  end
end

--- Evicts the cached stream or bucket with this metadata key.
---@param key string
function Catalog:evict(key)
  if self.names[key] then set_cached(self, self.names[key], nil) end
end

---@param node myco.node
---@param on_change fun(name: string, source: nats.stream|nats.bucket|nil) Called when a source is cached or evicted.
---@return nats.catalog
function Catalog.new(node, on_change)
  return setmetatable({ node = node, opened = {}, names = {}, on_change = on_change }, Catalog)
end

return Catalog
