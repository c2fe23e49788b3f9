-- Handles the JetStream API requests for streams ($JS.API.STREAM.*), which include key-value buckets.

local Catalog <const> = require "nats.catalog"
local advisories <const> = require "nats.advisories"
local api_errors <const> = require "nats.api_errors"
local base64 <const> = require "mycorrizal.util.base64"
local consumer_api <const> = require "nats.consumer_api"
local consumer_info <const> = require "nats.consumer_info"
local kv_septum_bucket <const> = require "nats.kv_septum_bucket"
local loop <const> = require "mycorrizal.io.loop"
local publish_settings <const> = require "nats.publish_settings"
local request_fields <const> = require "nats.request_fields"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local stream <const> = require "nats.stream"
local stream_config <const> = require "nats.stream_config"
local unindexed <const> = require "nats.unindexed"
local version <const> = require "nats.version"
local wire <const> = require "nats.wire"

local must <const>, raise <const> = api_errors.must, api_errors.raise

local M <const> = {}

local PAGE_SIZE <const> = 256
local RESPONSE_SUBJECTS_MAX <const> = 100000 -- the maximum number of subjects in one response

local function stream_info(request, source, params)
  local state <const>, metadata <const> = source:state(params or {}), source.metadata or {}
  state.consumer_count = #consumer_info.names_of(request.jetstream.catalog, source)
  return {
    config = stream_config.client_view(source.config), created = wire.format_time(metadata.created_ms or 0),
    state = state, cluster = request.jetstream.catalog:cluster_info(source),
  }
end

local function page_subjects(info, offset)
  local all_subjects <const>, names <const>, page <const> = info.state.subjects, {}, {}
  for name in pairs(all_subjects) do names[#names + 1] = name end
  if offset > 0 or #names > RESPONSE_SUBJECTS_MAX then table.sort(names) end
  for i = math.min(offset, #names) + 1, math.min(offset + RESPONSE_SUBJECTS_MAX, #names) do
    page[names[i]] = all_subjects[names[i]]
  end
  info.total, info.offset, info.limit, info.state.subjects = #names, offset, RESPONSE_SUBJECTS_MAX, next(page) and page
end

function M.info(request)
  local params <const> = request_fields.parse(request_fields.INFO, request.data)
  local info <const> = stream_info(request, request.source, params)
  if info.state.subjects then page_subjects(info, params.offset or 0) end
  return info
end

-- Returns the streams and buckets that the client may read, sorted by name.
local function list_readable(request, subject)
  local node <const>, found <const> = request.jetstream.node, {}
  must(node.nodosum:sync())
  local records <const> = {}
  for _, record in ipairs(must(shard_listing.inspect(node, "septa"))) do
    local name <const> = record.hyphae == 1 and Catalog.name_of(record)
    if name and (name == record.name or not records[name]) then records[name] = record end
  end
  for name, record in pairs(records) do
    if request:is_permitted("read", name)
        and (not subject or wire.overlaps_any(Catalog.subjects_of(record), subject)) then
      found[#found + 1] = { name = name, record = record }
    end
  end
  table.sort(found, function(a, b) return a.name < b.name end)
  return found
end

local function list_page(request, limit, format_item)
  local params <const>, items <const> = request_fields.parse(request_fields.LIST, request.data), {}
  local found <const> = list_readable(request, params.subject)
  for i = params.offset + 1, math.min(params.offset + limit, #found) do items[#items + 1] = format_item(found[i]) end
  return { total = #found, offset = params.offset, limit = limit, streams = items }
end

--- Like nats-server, returns null instead of an empty list. The Ruby client relies on that to notice a missing stream.
function M.names(request)
  local page <const> = list_page(request, 4 * PAGE_SIZE, function(found) return found.name end)
  if page.total == 0 then page.streams = 0 / 0 end -- JSON encodes NaN as null.
  return page
end

function M.list(request)
  local catalog <const> = request.jetstream.catalog
  return list_page(request, PAGE_SIZE, function(found) return stream_info(request, catalog:open(found.record)) end)
end

--- Handles $JS.API.INFO, which clients use to detect JetStream. `storage` counts only the primaries on this node.
function M.account_info(request)
  local readable_streams <const>, bytes, count = list_readable(request), 0, 0
  for _, entry in ipairs(readable_streams) do
    bytes, count = bytes + entry.record.here.bytes, count + request.jetstream.registry:count_consumers(entry.record.id)
  end
  local counts <const> = request.jetstream:api_counts()
  return {
    memory = 0, storage = bytes, streams = #readable_streams, consumers = count,
    api = { level = version.API_LEVEL, total = counts.total, errors = counts.errors },
    limits = {
      max_memory = -1, max_storage = -1, max_streams = -1, max_consumers = -1, max_ack_pending = -1,
      memory_max_stream_bytes = -1, storage_max_stream_bytes = -1, max_bytes_required = false,
    },
  }
end

-- Converts a configuration to options. num_replicas = 1 still gets a second replica, to survive the loss of a node.
local function config_to_options(request, config)
  local options <const> = stream_config.is_backed_by_septum(request, config)
    and kv_septum_bucket.config_to_options(config)
    or stream.config_to_options(config, request.jetstream.node, request.source)
  options.ttl, options.replicas = wire.format_ms(wire.ns_to_ms(config.max_age)), math.max(config.num_replicas - 1, 1)
  options.size, options.entries = math.max(config.max_bytes, 0), math.max(config.max_msgs, 0)
  return options
end

-- Rejects subjects that another stream already stores, and new subjects that the client has no permission to read.
local function check_subjects(request, config)
  local is_existing <const> = {}
  for _, subject in ipairs(request.source and request.source.config.subjects or {}) do is_existing[subject] = true end
  for _, subject in ipairs(config.subjects) do
    if not is_existing[subject] then request:authorize("read", subject, "cytoplasm") end
  end
  for _, subject in ipairs(config.subjects) do
    for _, name in ipairs(must(request.jetstream.node:inspect("streams_of/" .. subject))) do
      if name ~= wire.stored_name(config.name) then raise "overlap" end
    end
  end
end

-- Fails if the name KV_NAME belongs to a stream that is not a bucket. A partly created bucket may be reused.
local function check_name_free(request)
  local record <const> = not request.source and shard_listing.inspect_septum(request.jetstream.node, request.name)
  if record and shard_listing.options_of(record).bucket ~= "yes" then raise "name_in_use" end
end

local function create_storage(request, config, options)
  local node <const> = request.jetstream.node
  local created, message, code
  if stream_config.is_backed_by_septum(request, config) then
    options.kind, options.hyphae = "durable", 1
    created, message, code = node.mycel:septum(config.name:sub(4), options)
  else
    options.bucket = request.system == "mycel" and "yes" or nil
    -- Subjects take effect at once, so if there are publish settings, omit them here: bind() sets both together.
    local has_settings <const> = publish_settings.compile(config) ~= ""
    options.subjects = not request.source and not has_settings and config.subjects or nil
    created, message, code = node.cytoplasm:stream(wire.stored_name(config.name), options)
  end
  if code == "EEXISTS" and options.subjects then check_subjects(request, config) end
  if code == "EEXISTS" then raise("name_in_use", "%s", message) end
  if code == "ETOOBIG" then raise("streams", "%s; delete a stream or bucket first", message) end
  must(created, message, code)
  local is_created <const> = request.source and request.source.metadata
  if not stream_config.is_backed_by_septum(request, config) and not is_created then
    publish_settings.apply_to_stream(node, config)
  end
end

local function write_metadata(request, config, is_update)
  local catalog <const> = request.jetstream.catalog
  local record <const> = catalog:find_septum_info(config.name) or raise "no_stream"
  must(catalog:metadata():update(Catalog.metadata_key(record), function(metadata)
    if metadata and metadata.config and not is_update then return nil end
    metadata = metadata or {}
    metadata.config, metadata.version = config, record.version
    metadata.created_ms = metadata.created_ms or math.floor(loop.wall_ms())
    return metadata
  end))
  stream_config.log_ignored_placement(request, config)
  return catalog:open(record)
end

function M.create(request)
  local config <const> = stream_config.parse_config(request)
  local options <const> = config_to_options(request, config)
  if request.source and not stream_config.matches_config(request.source, config) then raise "name_in_use" end
  if request.system == "mycel" then check_name_free(request) end
  if not stream_config.is_bucket(request, config) then
    request:authorize("manage", wire.stored_name(config.name), "cytoplasm")
    check_subjects(request, config)
  end
  create_storage(request, config, options)
  local source <const> = write_metadata(request, config, false)
  if not stream_config.matches_config(source, config) then -- Another client has just created it differently.
    if source.stream then publish_settings.apply_to_stream(source.node, source.metadata.config) end
    raise "name_in_use"
  end
  if not request.source then advisories.publish(request.jetstream, "STREAM.CREATED", { stream = config.name }) end
  return stream_info(request, source)
end

function M.update(request)
  local config <const>, source <const> = stream_config.parse_config(request), request.source
  local node <const>, options <const> = source.node, config_to_options(request, config)
  local immutable_field <const> = stream_config.find_forbidden_change(source.config, config)
    or source.has_history and config.max_msgs_per_subject == 1 and "max_msgs_per_subject (from a higher value to 1)"
  if immutable_field then raise("stream_config", "the field %s cannot be updated", immutable_field) end
  if source.stream then check_subjects(request, config) end
  local gains_interest <const> = config.retention == "interest" and source.config.retention ~= "interest"
  if gains_interest and unindexed.lacks_subject_index(node) then
    raise("stream_config", "retention: upgrade all nodes first")
  end
  if gains_interest then consumer_api.ensure_groups(request) end
  must(node.mycel:alter(source.record.name, options))
  if gains_interest then consumer_api.ensure_groups(request) end -- Consumers may have been added in the meantime.
  if source.stream then publish_settings.apply_to_stream(node, config) end
  advisories.publish(request.jetstream, "STREAM.UPDATED", { stream = config.name })
  local updated_source <const> = write_metadata(request, config, true)
  if updated_source.stream then updated_source:wait_for_trimming() end
  return stream_info(request, updated_source)
end

function M.delete(request)
  local catalog <const>, source <const> = request.jetstream.catalog, request.source
  source:delete()
  catalog:evict(source.key)
  for _, name in ipairs(consumer_info.names_of(catalog, source)) do must(catalog:metadata():del(source.key .. name)) end
  must(catalog:metadata():del(source.key))
  advisories.publish(request.jetstream, "STREAM.DELETED", { stream = source.name })
  return { success = true }
end

--- Returns a purge request's filter if it selects only the chunks of one object in a NATS object store, or else nil.
---@param request nats.request
---@return string?
function M.chunk_purge_filter(request)
  local store_name <const> = request.name:match "^OBJ_(.+)"
  local filter <const> = store_name and request_fields.parse(request_fields.PURGE, request.data).filter
  return filter and filter:match "^%$O%.([^.*>]+)%.C%.[^.*>]+$" == store_name and filter or nil
end

function M.purge(request)
  local params <const> = request_fields.parse(request_fields.PURGE, request.data)
  if request.source.config.sealed then raise "sealed" end
  if request.source.config.deny_purge then raise "not_purged" end
  if params.seq and params.keep then raise("bad_request", "seq and keep cannot be used together") end
  return { success = true, purged = request.source:purge(params) }
end

function M.delete_message(request)
  local params <const> = request_fields.parse(request_fields.DELETE, request.data)
  local offset <const> = params.seq or raise("bad_request", "seq is missing")
  if request.source.config.sealed then raise "sealed" end
  if request.source.config.deny_delete then raise "not_deleted" end
  request.source:delete_message(offset, not params.no_erase)
  return { success = true }
end

local function select_entry(request, query)
  if query.start_time then
    if query.seq or query.last_by_subj then raise("bad_request", "start_time excludes seq and last_by_subj") end
    if not request.source.stream then
      raise("bad_request", "start_time is not supported in a bucket that is a septum")
    end
    query.seq = request.source:offset_at(query.start_time) or raise "no_message"
  end
  if (query.last_by_subj ~= nil) == ((query.seq or query.next_by_subj) ~= nil) then
    raise("bad_request",
      "the request must select a message either with last_by_subj, or with seq, start_time or next_by_subj")
  end
  if query.last_by_subj and not wire.is_subject(query.last_by_subj, true) then raise "no_message" end
  return request.source:get(query) or raise "no_message"
end

function M.get(request)
  local entry <const> = select_entry(request, request_fields.parse(request_fields.GET, request.data))
  return {
    message = {
      subject = entry.subject, seq = entry.offset, time = wire.format_time(entry.time_ms),
      hdrs = entry.headers and base64.encode(entry.headers),
      data = entry.data ~= "" and base64.encode(entry.data) or nil,
    },
  }
end

-- Hands a put back to the C server. It came through Lua only so that it cannot overtake the client's earlier request.
local function put_in_stream(request)
  if not wire.is_subject(request.subject) then
    raise("bad_request", "a key must be a valid subject without wildcards")
  end
  local is_accepted <const> = request.jetstream.server:put(
    request.client, request.internal_name, request.subject, request.reply, request.headers, request.data)
  if not is_accepted then api_errors.raise_for_code("the bucket was deleted", "ECLOSED") end
end

--- Handles a publish on $KV.BUCKET.KEY.
function M.put(request)
  if request.source.stream then return put_in_stream(request) end
  local revision <const> = request.source:write(request.subject, request.headers, request.data)
  request:respond(('{"stream":"%s","seq":%d}'):format(request.name, revision))
end

return M
