-- The `http-send` destination sends records to an HTTP endpoint, one or many per request. Each request has an
-- Idempotency-Key that stays the same when it is retried, even after a crash, so the server can discard duplicates.
-- requests.lua interprets the responses.

local core <const> = require "mycorrizal.core"
local field_template <const> = require "mycorrizal.connector.field_template"
local http_endpoint <const> = require "mycorrizal.connector.http_endpoint"
local requests <const> = require "connectors.http-send.requests"
local targets <const> = require "connectors.http-send.targets"

local OPTIONS <const> = {
  url = {
    type = "string", required = true, address = true,
    doc = "URL to send the records to, starting with http:// or https://",
  },
  method = {
    type = "string", default = "POST", choices = { "POST", "PUT", "PATCH" }, doc = "HTTP method of the requests",
  },
  as = {
    type = "string", default = "record", choices = { "record", "list", "lines" },
    doc = "request body format: one record, a JSON array of records, or one record per line",
  },
  many = {
    type = "integer", default = 100, min = 1, max = 10000,
    doc = "maximum number of records per request, if the body is a JSON array or JSON lines",
  },
  template = field_template.OPTION,
  zone = field_template.ZONE_OPTION,
  unit = field_template.UNIT_OPTION,
}
for name, option in pairs(http_endpoint.options) do OPTIONS[name] = option end

local function open(options, context)
  local compiled_targets, message, code = targets.new(options, context.engine)
  if not compiled_targets then return nil, message, code end
  local sender
  sender, message, code = requests.new(options, context)
  if not sender then return nil, message, code end
  return {
    options = options, requests = sender, targets = compiled_targets,
    -- `home` is an ID stored with the positions. It distinguishes installations that run a workflow of the same name.
    name = ("%s/%s/%s"):format(context.home or "", context.name, context.edge or context.step),
  }
end

-- Returns how many rows before this one came from the same input record, as happens after a step such as `split`.
local function count_earlier_rows_of_same_record(batch, row, offset)
  if row == 1 or batch:origin(row - 1).offset ~= offset then return 0 end
  local low, high = 1, row - 1
  while low < high do
    local middle <const> = (low + high) // 2
    if batch:origin(middle).offset == offset then high = middle else low = middle + 1 end
  end
  return row - low
end

-- Returns a record's idempotency key, based on its place in the source, because batches may differ after a restart.
local function record_key(handle, batch, at, row)
  local origin <const>, from <const> = batch:origin(row), at.from or {}
  local record_location
  if origin.offset then
    local earlier_split_count <const> = count_earlier_rows_of_same_record(batch, row, origin.offset)
    record_location = ("%d"):format(origin.offset) .. (earlier_split_count > 0 and "#" .. earlier_split_count or "")
    -- In message sources, offsets restart with each batch, so the batch's position is needed for a unique key.
    if batch:begin() == 0 and (from.offset or 0) ~= 0 and from.turn == at.to.turn then
      record_location = ("%s+%s"):format(from.offset, record_location) .. (from.repeats and "_" .. from.repeats or "")
    end
  else
    record_location = ("%s %d"):format(from.offset or at.to.offset, row)
  end
  return core.hash(table.concat({ handle.name, at.part, at.to.turn or 0, record_location, origin.line }, "\n"))
end

-- Returns a request's idempotency key. It depends on every record, as a restart may group the records differently.
local function request_key(handle, batch, batch_position, rows)
  local keys <const> = {}
  for i, row in ipairs(rows) do keys[i] = record_key(handle, batch, batch_position, row) end
  return #keys == 1 and keys[1] or core.hash(table.concat(keys))
end

local function encode_body(body_format, lines, rows)
  if body_format == "record" then return lines[rows[1]] end
  local selected_lines <const> = {}
  for i, row in ipairs(rows) do selected_lines[i] = lines[row] end
  return body_format == "lines" and table.concat(selected_lines, "\n") .. "\n"
    or ("[%s]"):format(table.concat(selected_lines, ","))
end

-- Divides a batch into requests, each with one URL and set of headers. `pending` lists them in reverse order.
local function plan_requests(handle, batch, batch_position)
  local lines <const>, last <const> = batch:sample(1, batch:count())
  local targets_by_row <const>, failures <const> = handle.targets:resolve_rows(batch)
  local records_per_request <const> = handle.options.as == "record" and 1 or handle.options.many
  local row_groups <const>, group_by_target <const>, pending <const> = {}, {}, {}
  for row = 1, last do
    local target <const> = lines[row] and (handle.targets.fixed or targets_by_row[row])
    if target then
      if not group_by_target[target] or #group_by_target[target].rows == records_per_request then
        group_by_target[target] = { target = target, rows = {} }
        row_groups[#row_groups + 1] = group_by_target[target]
      end
      table.insert(group_by_target[target].rows, row)
    end
  end
  for i = #row_groups, 1, -1 do pending[#pending + 1] = row_groups[i] end
  return { at = batch_position, lines = lines, pending = pending, failures = failures }
end

-- Sends the next request. A rejected request is sent again in halves, to find the records that the endpoint rejects.
local function send_next_request(handle, batch, plan)
  local pending_groups <const> = plan.pending
  local target <const>, rows <const> = pending_groups[#pending_groups].target, pending_groups[#pending_groups].rows
  local key <const> = request_key(handle, batch, plan.at, rows)
  local ok <const>, message, code = handle.requests:send(target, encode_body(handle.options.as, plan.lines, rows), key)
  if ok == nil then return nil, message, code end
  pending_groups[#pending_groups] = nil
  if not ok and #rows == 1 then
    plan.failures[#plan.failures + 1] = { row = rows[1], reason = message }
  elseif not ok then
    local half_count <const> = (#rows + 1) // 2
    pending_groups[#pending_groups + 1] = { target = target, rows = table.move(rows, half_count + 1, #rows, 1, {}) }
    pending_groups[#pending_groups + 1] = { target = target, rows = table.move(rows, 1, half_count, 1, {}) }
  end
  return true
end

local function send_batch(handle, batch, at)
  -- A retry of the same batch continues with the request that failed.
  if not handle.job or handle.job.at ~= at then handle.job = plan_requests(handle, batch, at) end
  local request_plan <const> = handle.job
  while request_plan.pending[1] do
    local ok <const>, message, code = send_next_request(handle, batch, request_plan)
    if not ok then return nil, message, code end
    if at.progress then at.progress() end
  end
  handle.job = nil
  table.sort(request_plan.failures, function(a, b) return a.row < b.row end)
  return true, request_plan.failures
end

local function dry_run(options, context, batch)
  local handle <const>, message = open(options, context)
  if not handle then return nil, message end
  local sender <close> = handle.requests
  local targets_by_row, failures = {}, {}
  if batch then targets_by_row, failures = handle.targets:resolve_rows(batch) end
  local target <const> = handle.targets.fixed or select(2, next(targets_by_row))
  if not target then return failures end
  local is_usable <const>, reason = sender:probe(target)
  return is_usable and failures, reason
end

return {
  name = "http-send", title = "HTTP requests (outgoing)", kind = "destination", native = "curl",
  doc = "Sends records to an HTTP endpoint, one per request or in batches.",
  options = OPTIONS,
  open = open,
  write = send_batch,
  would = dry_run,
  unchecked = "whether the endpoint accepts the records, because a dry run sends none",
  close = function(handle) handle.requests:close() end,
}
