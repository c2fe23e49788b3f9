-- Sends records to the bulk API of Elasticsearch or OpenSearch, and reads the result of each record.

local bulk_sender <const> = require "mycorrizal.connector.bulk_sender"
local field_template <const> = require "mycorrizal.connector.field_template"
local json <const> = require "mycorrizal.json"
local keyed_changes <const> = require "mycorrizal.connector.keyed_changes"

local OPTIONS <const> = {
  index = {
    type = "string", required = true,
    doc = 'index, alias or data stream to write to; it can contain fields, as in "logs-{app}-{time:%Y.%m.%d}"',
  },
  id_field = { type = "string", doc = "field that holds the document ID (default: the server generates IDs)" },
  action = {
    type = "string", choices = { "index", "create" },
    doc = "bulk action: index replaces a document that has the same ID, and create rejects the record "
      .. "(default: index with id_field, otherwise create)",
  },
  changes = keyed_changes.OPTION,
  zone = field_template.ZONE_OPTION,
  unit = field_template.UNIT_OPTION,
  api_key = {
    type = "string", secret = true, address = true, doc = "encoded Elasticsearch API key, for the Authorization header",
  },
}

-- Limits the response to what read_item() needs.
local RESPONSE_FILTER_QUERY <const> = "filter_path=errors,items.*.status,items.*.error.type,items.*.error.reason,"
  .. "items.*.error.caused_by.reason,items.*.failure_store,items.*._index"

local DELETE_ACTION <const> = '{"delete":{'
local CANNOT_DELETE <const> = "cannot delete the row's document, because %s: write to a single index with the action "
  .. "index, filter out such changes, or set changes = false to store them as documents"
local SEVERAL_INDEXES <const> = "200: " .. CANNOT_DELETE:format "the alias %s has several indexes"
local INDEX_ERRORS <const> = { index_closed_exception = true, cluster_block_exception = true }

-- Returns whether an error with a 4xx status is the fault of the index or the cluster, and not of the record. The shard
-- limit has no error type of its own.
local function is_server_fault(failure)
  if type(failure) ~= "table" then return false end
  return INDEX_ERRORS[failure.type] or tostring(failure.reason):find "^Validation Failed: .* maximum[%a ]* shards open"
end

local function change_key(options) return options.changes and options.id_field or nil end

local function open(options, context)
  local index <const>, message = field_template.compile(options.index, "text", context.engine, nil, options)
  if not index then return nil, "index: " .. message end
  return {
    index = index, id_field = options.id_field, action = options.action or options.id_field and "index" or "create",
    is_dated = options.index:find "{[^{}]*:[^{}]*%%" or options.index:find "^<",
    replaces_rows = change_key(options) and options.action ~= "create" and not options.index:find "^<",
  }
end

local function removal_check(state, batch)
  local index_names <const> = state.index:render(batch)
  return function(row)
    local obstacle <const> = state.action == "create" and "the action create only appends"
      or state.is_dated and "`index` contains a date, so the document may be in another index"
      or not index_names[row] and "the record lacks a field that `index` needs"
    return obstacle and CANNOT_DELETE:format(obstacle) or nil
  end
end

local function is_valid_id(id) return id and id ~= "" and utf8.len(id) end

local function new_encoder(state, batch, changes)
  local index_names <const>, failures <const> = state.index:render(batch)
  local reasons_by_row <const>, index_members <const> = {}, {}
  for _, failure in ipairs(failures) do reasons_by_row[failure.row] = "index: " .. failure.reason end
  local document_ids <const> = state.id_field and batch:column(state.id_field)
  local operations <const> = state.replaces_rows and batch:column "_op" or {}
  local function target_of(index, id) return index_members[index] .. ',"_id":' .. json.encode(id) .. "}}\n" end
  local action <const> = ('{"%s":{'):format(state.action)
  return function(row, line)
    local index <const> = index_names[row]
    if not index then return nil, reasons_by_row[row] end
    if not index_members[index] then
      -- Elasticsearch evaluates <name> as date math, which would let a record's field select any index.
      if not utf8.len(index) or index == "" or index:find "^<" and not state.index.prefix:find "^<" then
        return nil, "index: the fields of the record do not form a valid index name"
      end
      index_members[index] = '"_index":' .. json.encode(index)
    end
    if not document_ids then return action .. index_members[index] .. "}}\n" .. line .. "\n" end
    if not is_valid_id(document_ids[row]) then
      return nil, ("the field %s, which holds the document ID, is missing, empty or not UTF-8"):format(state.id_field)
    end
    local target <const> = target_of(index, document_ids[row])
    if changes.deletes[row] then return DELETE_ACTION .. target, target end
    local old_target <const> = is_valid_id(changes.old_keys[row]) and target_of(index, changes.old_keys[row])
    return action .. target .. line .. "\n", state.action == "index" and target or nil,
      operations[row] == "update" and index or nil, -- The group marks the entry for read_response().
      old_target and { data = DELETE_ACTION .. old_target, key = old_target } or nil
  end
end

local function build_body(entries)
  local body_parts <const> = {}
  for i, entry in ipairs(entries) do body_parts[i] = entry.data end
  return table.concat(body_parts)
end

local function describe_error(failure)
  if type(failure) ~= "table" then return failure and tostring(failure) or nil end
  local cause <const> = type(failure.caused_by) == "table" and failure.caused_by.reason
  return ("%s: %s%s"):format(failure.type or "error", failure.reason or "no reason", cause and ": " .. cause or "")
end

---@return myco.bulk_sender.result|false|nil result False if the record is stored, and nil if the item is malformed.
local function parse_item_result(item)
  local result <const> = type(item) == "table" and select(2, next(item))
  if type(result) ~= "table" or math.type(result.status) ~= "integer" then return nil end
  if result.failure_store == "used" then
    return { reason = "the data stream rejected the document: its failure store has the reason" }
  end
  if result.status >= 200 and result.status < 300 and not result.error then return false end
  if result.status == 404 and item.delete then return false end -- The document or its index is already gone.
  local code <const> = bulk_sender.retry_code(result.status) or is_server_fault(result.error) and "EDENIED" or nil
  local reason <const> = describe_error(result.error) or "no reason"
  if item.delete and not code then -- A data stream, for example, rejects deletes.
    return { reason = ("%d: %s"):format(result.status, CANNOT_DELETE:format("of " .. reason)), code = "EDENIED" }
  end
  return { reason = ("%d: %s"):format(result.status, reason), code = code }
end

local function escape_byte(byte) return ("%%%02X"):format(byte:byte()) end

-- Returns the decoded response of an alias's API. After a failure, it returns nil, the status and a retry code.
local function ask_alias(sender, alias, api, query)
  local response <const>, message = sender:get(("/%s/%s"):format(alias:gsub("[^%w._-]", escape_byte), api), query)
  local decoded <const> = response and response.status == 200 and json.decode(response.body)
  if type(decoded) == "table" then return decoded end
  if not response then return nil, message, "EBUSY" end
  return nil, response.status, bulk_sender.retry_code(response.status) or "EDENIED"
end

-- Returns why a delete through an alias may have missed the document, or false. It reaches only the write index.
local function check_deletes(sender, alias)
  local indexes <const>, status, code = ask_alias(sender, alias, "_alias")
  if not indexes then
    return { code = code, reason = ("%s: cannot list the indexes of the alias %s to verify a delete: grant the "
      .. "privilege to read its aliases, or name the index itself"):format(status, alias) }
  end
  return next(indexes, (next(indexes))) ~= nil and { reason = SEVERAL_INDEXES:format(alias), code = "EDENIED" }
end

-- Returns a result if an updated row has an old document in another index of the alias, or false.
local function check_updates(sender, alias, write_index, entries)
  local ids <const> = {}
  for _, entry in ipairs(entries) do
    if entry.group == alias then ids[#ids + 1] = json.decode(entry.data:match "[^\n]*").index._id end
  end
  local others <const> = { filter = { ids = { values = ids } }, must_not = { term = { _index = write_index } } }
  local found <const>, status, code = ask_alias(sender, alias, "_count", json.encode { query = { bool = others } })
  if found then return (found.count or 0) > 0 and { reason = SEVERAL_INDEXES:format(alias), code = "EDENIED" } end
  local reason <const> = ("%s: cannot verify updates through the alias %s"):format(status, alias)
  if code == "EBUSY" then return { reason = reason, code = code } end
  if not sender.state.has_warned then
    sender.log("warn", reason .. ", so old documents may remain after a rollover: grant the privilege to read it")
  end
  sender.state.has_warned = true
  return false
end

local function read_response(response, count, entries, sender)
  local decoded <const> = json.decode(response.body)
  if type(decoded) ~= "table" or type(decoded.items) ~= "table" or #decoded.items ~= count then return nil end
  local item_results <const>, alias_results <const>, has_error = {}, {}, false
  for i, item in ipairs(decoded.items) do
    local result = parse_item_result(item)
    if result == nil then return nil end
    local index <const> = not result and select(2, next(item))._index
    local name <const> = index and (item.delete and json.decode(entries[i].data).delete._index or entries[i].group)
    if name and name ~= index then
      local key <const> = next(item) .. name
      if alias_results[key] == nil and item.delete then
        alias_results[key] = check_deletes(sender, name)
      elseif alias_results[key] == nil then
        alias_results[key] = check_updates(sender, name, index, entries)
      end
      result = alias_results[key]
    end
    item_results[i] = result or nil
    if result or item.delete and item.delete.error then has_error = true end
  end
  if decoded.errors == true and not has_error then return nil end
  return item_results
end

local function error_of(response)
  local decoded <const> = json.decode(response.body)
  return type(decoded) == "table" and decoded.error or nil
end

local function error_code(response)
  return bulk_sender.retry_code(response.status) or is_server_fault(error_of(response)) and "EDENIED" or nil
end

return bulk_sender.destination {
  name = "elasticsearch", title = "Elasticsearch and OpenSearch",
  doc = "Writes records as documents to Elasticsearch or OpenSearch.",
  options = OPTIONS, api = "the bulk API", path = "/_bulk", query = RESPONSE_FILTER_QUERY,
  content_type = "application/x-ndjson",
  authorization = function(options) return options.api_key and "ApiKey " .. options.api_key end,
  open = open, encoder = new_encoder, body = build_body, read = read_response,
  explain = function(response) return describe_error(error_of(response)) end,
  change_key = change_key, removal_check = removal_check, error_code = error_code,
}
