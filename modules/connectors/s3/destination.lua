-- The S3 destination writes each record to exactly one object, even if the process is killed.
--
--     write … write → full: a plan is stored, with the object's name and the positions at which its records end
--                   → the object is uploaded → the positions are stored, and the plan is dropped
--
-- After a crash before the plan, all records are delivered again. After a later crash, the destination checks whether
-- the object exists. If not, the records are delivered again, and the source ends a batch where the plan ends. The same
-- object is therefore built again, so it does not matter if a request that was in flight still arrives.
--
-- With fields in the key, a plan covers a set of objects, and a crash can leave only some of them in the bucket. The
-- checkpoint lists such an interrupted plan. When its records are read again, those of existing objects are skipped.

local address <const> = require "connectors.s3.address"
local core <const> = require "mycorrizal.core"
local existing_object <const> = require "connectors.s3.existing_object"
local field_template <const> = require "mycorrizal.connector.field_template"
local key_template <const> = require "connectors.s3.key_template"
local loop <const> = require "mycorrizal.io.loop"
local object_format <const> = require "connectors.s3.object_format"
local object_set <const> = require "connectors.s3.object_set"
local s3_client <const> = require "connectors.s3.client"
local upload <const> = require "connectors.s3.upload"

local M <const> = {}

-- The checkpoint that is stored with the positions. `series` distinguishes this destination's objects from all others.
---@class connectors.s3.checkpoint
---@field series string A random ID that the keys of all its objects contain.
---@field number integer The number of the latest planned object.
---@field plan connectors.s3.plan? The name and end positions of the object that is being completed.
---@field interrupted connectors.s3.plan[]? Sets of objects of which a crash may have left only some in the bucket.
---@field parquet myco.parquet_series.state? The column types of its Parquet objects.

---@class connectors.s3.plan Describes an object before its upload, so that it can be built again after a crash.
---@field number integer The object's sequence number, which its key contains.
---@field began integer The time in the object's key, in seconds since 1970.
---@field mark string The marker in the object's metadata, which identifies this upload.
---@field to table<string, table> The position at which the object's records end, by source partition.
---@field is_empty boolean? The key contains record fields, but no record was written, so there are no objects.
---@field last string? If the key contains record fields: the key template of the object that is uploaded last.

---@class connectors.s3.output An object, or a set of objects, that is being written.
---@field upload connectors.s3.upload|connectors.s3.object_set
---@field encoder connectors.s3.encoder
---@field number integer The object's sequence number, which its key contains.
---@field began integer The time in the object's key, in seconds since 1970.
---@field opened_ms number
---@field planned_end table<string, table>? The positions at which its records must end, according to a stored plan.
---@field from table<string, table>
---@field to table<string, table>
---@field state "open"|"planned"|"there" "there" means that the upload is complete.

---@class connectors.s3.destination
---@field private options table
---@field private context table
---@field private client connectors.s3.client
---@field private format connectors.s3.format
---@field private template string The template of the whole key, including the prefix.
---@field private key_fields myco.field_template? The template, if it contains record fields.
---@field private interrupted connectors.s3.plan[]
---@field private existing table<string, boolean> Whether an object of an interrupted plan exists, by mark and key.
---@field private checkpoint connectors.s3.checkpoint
---@field private reached table<string, table> The end of the uploaded records that no stored position covers yet.
---@field private outputs connectors.s3.output[] In order. Only the first one is completed.

local function object_key(self, number, start_time, template)
  local part_label = ("%06d-%s"):format(number, self.checkpoint.series)
  return key_template.render(template
    or self.template, { workflow = self.context.name, part = part_label, began = start_time })
end

local function start_output(self, number, start_time, planned_end)
  local function new_object(template)
    return self.format.new_object(self.client, object_key(self, number, start_time, template))
  end
  local output = {
    upload = self.key_fields and object_set.new(new_object) or new_object(), encoder = self.format.new_encoder(),
    number = number, began = start_time, opened_ms = loop.now_ms(), planned_end = planned_end, from = {}, to = {},
    state = "open",
  }
  self.outputs[#self.outputs + 1] = output
  return output
end

local function is_offset_before(a, b) return (a.offset or 0) < (b.offset or 0) end

local function has_reached_planned_end(self, position, planned_end)
  if not position or not next(position) then return false end
  return not (self.context.before or is_offset_before)(position, planned_end)
end

-- Returns whether a batch lies beyond the source position at which this S3 object is planned to end.
local function starts_after_planned_end(self, output, batch_span)
  if not output.planned_end then return false end
  local planned_end = output.planned_end[batch_span.part]
  return not planned_end or has_reached_planned_end(self, batch_span.from, planned_end)
end

local function output_for_batch(self, batch_span)
  for _, output in ipairs(self.outputs) do
    if output.state == "open" and not starts_after_planned_end(self, output, batch_span) then return output end
  end
  local last_output = self.outputs[#self.outputs]
  return start_output(self, (last_output and last_output.number or self.checkpoint.number) + 1, loop.wall_ms() // 1000)
end

local function reached_planned_end(self, output)
  for part, planned_end in pairs(output.planned_end or {}) do
    if not has_reached_planned_end(self, output.to[part], planned_end) then return false end
  end
  return output.planned_end ~= nil
end

local function has_too_many_open_objects(self)
  local open_objects = 0
  for _, output in ipairs(self.key_fields and self.outputs or {}) do
    if output.state == "open" then open_objects = open_objects + #output.upload.members end
  end
  return self.key_fields ~= nil and open_objects > self.options.max_open
end

local function should_complete_object(self, output)
  return reached_planned_end(self, output) or has_too_many_open_objects(self)
    or output.upload.size >= math.min(self.options.size, upload.OBJECT_BYTES_MAX)
    or loop.now_ms() - output.opened_ms >= self.options.every * 1000
end

local function abort_old_uploads(self)
  local ok, message = upload.abort_unfinished(self.client, self.template:match "^[^{]*", self.checkpoint.series)
  if ok then return end
  self.context.log("warn", ("%s. Parts of unfinished uploads may remain in the bucket and incur charges until a "
    .. "lifecycle rule (AbortIncompleteMultipartUpload) removes them"):format(message))
end

-- Returns the positions without the partition @again, which holds retried failed records and has no order.
local function without_retry_partition(positions)
  local ordered_positions = {}
  for part, position in pairs(positions) do ordered_positions[part] = part:sub(1, 1) ~= "@" and position or nil end
  return ordered_positions
end

-- Forgets an interrupted upload's range for each source partition whose records have now all reached the bucket.
local function forget_interrupted_uploads(self, reached)
  local remaining <const> = {}
  for _, plan in ipairs(self.interrupted) do
    local to <const> = {}
    for part, planned_end in pairs(plan.to) do
      to[part] = not has_reached_planned_end(self, reached[part], planned_end) and planned_end or nil
    end
    remaining[#remaining + 1] = next(to) and { number = plan.number, began = plan.began, mark = plan.mark, to = to }
  end
  self.interrupted, self.existing = remaining, {}
end

-- After a restart, checks whether the interrupted upload produced its object. If not, prepares to build it again.
local function resume_planned_upload(self)
  local plan = self.checkpoint.plan
  if not plan then return true end
  local is_uploaded, message, code = true, nil, nil -- If all records were skipped or rejected, no object is expected.
  if plan.last or not self.key_fields then
    is_uploaded, message, code =
      upload.object_exists(self.client, object_key(self, plan.number, plan.began, plan.last), plan.mark)
  elseif not plan.is_empty then
    is_uploaded = false -- The plan predates a change of the key template, so upload its records again.
  end
  if is_uploaded == nil then return nil, message, code end
  if is_uploaded then
    self.reached = plan.to
    forget_interrupted_uploads(self, plan.to)
    return true
  end
  start_output(self, plan.number, plan.began, without_retry_partition(plan.to))
  local latest_plan <const> = self.interrupted[#self.interrupted]
  if plan.last and not (latest_plan and latest_plan.mark == plan.mark) then
    local end_positions <const> = without_retry_partition(plan.to)
    table.insert(self.interrupted, { number = plan.number, began = plan.began, mark = plan.mark, to = end_positions })
  end
  return true
end

function M.open(options, context)
  local bucket_address, message, code = address.from_options(options, context.base)
  if not bucket_address then return nil, message, code end
  local ok, fields_template
  ok, message, code = key_template.check_placeholders(options.path, options.template)
  if not ok then return nil, message, code end
  local format <const>, problem, err_code = object_format.from_options(options, context)
  if not format then return nil, problem, err_code end
  if options.template then
    fields_template, message, code =
      field_template.compile((format.path:gsub("^/+", "")), "key", context.engine, key_template.RESERVED, options)
    if not fields_template then return nil, "path: " .. message, code end
  end
  local client
  client, message, code = s3_client.open(bucket_address, options, context.log)
  if not client then return nil, message, code end
  local is_first_run = context.place == nil
  local prefix = bucket_address.prefix ~= "" and bucket_address.prefix:gsub("/*$", "/") or ""
  local self = {
    options = options, context = context, client = client, template = prefix .. format.path:gsub("^/+", ""),
    outputs = {}, reached = {}, key_fields = fields_template, prefix = prefix, existing = {}, format = format,
    interrupted = { table.unpack(fields_template and context.place and context.place.interrupted or {}) },
    checkpoint = context.place or { series = ("%08x"):format(math.random(0) & 0xffffffff), number = 0 },
  }
  if not is_first_run then abort_old_uploads(self) end
  ok, message, code = resume_planned_upload(self)
  if ok then return self, is_first_run and self.checkpoint or nil end
  client:close()
  return nil, message, code
end

M.unchecked = "the bucket's quota, or whether the store accepts a complete object"

--- For a dry run: sends an empty part of an upload that does not exist. The store checks the credentials, the bucket
--- and the permission to write, and stores nothing.
function M.would(options, context, batch)
  local self <const>, open_error = M.open(options, context)
  if not self then return nil, open_error end
  local client <close> = self.client
  local key_groups, failures = {}, {}
  if self.key_fields then key_groups, failures = self.key_fields:group(batch) end
  local template <const> = self.key_fields
    and self.prefix .. (key_groups[1] and key_groups[1].text or self.key_fields.prefix .. "x")
  local _, message, code, store_code = client:request {
    method = "PUT", key = object_key(self, 1, loop.wall_ms() // 1000, template), body = "",
    query = { "partNumber", "1", "uploadId", "mycorrizal-dry-run" },
  }
  -- The upload ID is fake, so these errors mean success: NoSuchUpload, NoSuchKey (ECONFLICT), invalid argument (EIO).
  if not message or store_code == "NoSuchUpload" or code == "ECONFLICT" or code == "EIO" then return failures end
  return nil, message
end

function M.stops(self)
  local planned_end <const> = self.outputs[1] and self.outputs[1].planned_end or {}
  if not self.interrupted[1] then return planned_end end
  local planned_ends <const> = { planned_end }
  for _, plan in ipairs(self.interrupted) do
    if not (self.outputs[1] and plan.mark == self.checkpoint.plan.mark) then
      planned_ends[#planned_ends + 1] = plan.to
    end
  end
  return planned_ends
end

function M.reached(self) return self.reached end

local function adopt_types(self, series_group, template)
  template = template:gsub("{workflow}", { ["{workflow}"] = self.context.name })
  return self.format.series:adopt_group_types(series_group, existing_object.find_types, self.client, template)
end

-- Like adopt_types(), for a key with fields, which select the Parquet objects that have the same columns.
local function adopt_data_set_types(self, output, batch, group)
  local series <const> = self.format.series
  if not series or output.upload.by_template[self.prefix .. group.text] then return true end
  local name <const>, pattern <const> = self.key_fields:data_set_of(group)
  group.series_group = series:group_name(self.key_fields:select(batch, group.rows), name)
  return adopt_types(self, group.series_group, self.prefix .. pattern)
end

-- Adds a batch to an object, and returns the records that the format rejected.
local function add_records(output, batch, batch_span)
  local prior_failures = #batch:failures()
  local text, message, code = output.encoder:encode(batch, batch_span.types, next(output.to) == nil)
  if not text then return nil, message, code end
  output.upload:add(text)
  local failures = batch:failures()
  return table.move(failures, prior_failures + 1, #failures, 1, {})
end

-- Returns whether this batch's records for one object key were already uploaded before a crash.
local function is_already_uploaded(self, template, batch_span)
  for _, plan in ipairs(self.interrupted) do
    if plan.to[batch_span.part] and not has_reached_planned_end(self, batch_span.from, plan.to[batch_span.part]) then
      local key <const> = object_key(self, plan.number, plan.began, template)
      if self.existing[plan.mark .. key] == nil then
        local exists <const>, message, code = upload.object_exists(self.client, key, plan.mark)
        if exists == nil then return nil, message, code end
        self.existing[plan.mark .. key] = exists
      end
      if self.existing[plan.mark .. key] then return true end
    end
  end
  return false
end

-- Adds each record to the S3 object that its fields name. Returns the rejected records. A retry adds nothing twice.
local function add_records_by_key(self, output, batch, batch_span)
  local key_groups <const>, rejected_rows <const> = self.key_fields:group(batch)
  local unstored_groups <const> = {}
  for _, group in ipairs(key_groups) do
    local is_ready <const>, problem, err_code = adopt_data_set_types(self, output, batch, group)
    if not is_ready then return nil, problem, err_code end
    local exists <const>, message, code = is_already_uploaded(self, self.prefix .. group.text, batch_span)
    if exists == nil then return nil, message, code end
    if not exists then unstored_groups[#unstored_groups + 1] = group end
  end
  for _, group in ipairs(unstored_groups) do
    local group_batch <const> = self.key_fields:select(batch, group.rows)
    local ok <const>, message, code = output.upload:add(self.prefix .. group.text, group_batch, batch_span.types,
      function() return self.format.new_encoder(group.series_group) end)
    if not ok then return nil, message, code end
    for _, failure in ipairs(group_batch:failures()) do
      rejected_rows[#rejected_rows + 1] = { row = group.rows[failure.row], reason = failure.reason }
    end
  end
  return rejected_rows
end

function M.write(self, batch, batch_span)
  local output = output_for_batch(self, batch_span)
  local ok, message, code = output.upload:flush_buffered()
  local has_one_group <const> = self.format.series and not self.key_fields
  if ok and has_one_group then ok, message, code = adopt_types(self, "", self.template) end
  if not ok then return nil, message, code end
  local rejected_rows
  if self.key_fields then
    rejected_rows, message, code = add_records_by_key(self, output, batch, batch_span)
  else
    rejected_rows, message, code = add_records(output, batch, batch_span)
  end
  if not rejected_rows then return nil, message, code end
  output.from[batch_span.part] = output.from[batch_span.part] or batch_span.from or {}
  output.to[batch_span.part] = batch_span.to
  return true, rejected_rows
end

-- Maps each source partition to the position of its first record that is not yet in a completely uploaded object.
local function first_unsaved_positions(self)
  local positions = {}
  for _, output in ipairs(self.outputs) do
    for part, from in pairs(output.from) do positions[part] = positions[part] or from end
  end
  return positions
end

function M.flush(self, is_end)
  local checkpoint, first = self.checkpoint, self.outputs[1]
  if first and first.state == "there" then
    forget_interrupted_uploads(self, table.remove(self.outputs, 1).to)
    first = self.outputs[1]
  end
  local upload_plan = first and (first.state == "planned" or first.planned_end) and checkpoint.plan or nil
  if first and first.state == "open" and (is_end or should_complete_object(self, first)) then
    if next(first.to) then
      first.state = "planned"
      upload_plan = { number = first.number, began = first.began, mark = first.upload.mark, to = first.to }
      if self.key_fields then
        first.upload:end_records()
        local last_member <const> = first.upload.members[#first.upload.members]
        upload_plan.last, upload_plan.is_empty = last_member and last_member.template, not last_member or nil
      elseif first.encoder.finish then
        first.upload:add(first.encoder:finish())
      end
    else -- A crash interrupted this object, and no records have been redelivered to rebuild it.
      table.remove(self.outputs, 1)
      upload_plan = nil
    end
  end
  self.checkpoint = {
    series = checkpoint.series, number = upload_plan and upload_plan.number or checkpoint.number, plan = upload_plan,
    interrupted = self.interrupted[1] and self.interrupted, parquet = self.format.series and self.format.series:state(),
  }
  return self.checkpoint, first_unsaved_positions(self)
end

-- Returns whether to flush: a full object's name and end position must be stored, or a finished upload reported.
function M.due(self)
  local first_output = self.outputs[1]
  return first_output ~= nil and (first_output.state == "there" or should_complete_object(self, first_output))
end

M.urgent = has_too_many_open_objects

function M.stored(self)
  local first_output = self.outputs[1]
  if not first_output or first_output.state ~= "planned" then return true end
  core.fault "s3.planned"
  local ok, message, code = first_output.upload:finish(function() core.fault "s3.object" end)
  if not ok then return nil, message, code end
  core.fault "s3.there"
  first_output.state = "there"
  return true
end

function M.close(self)
  for _, output in ipairs(self.outputs) do output.upload:close() end
  self.client:close()
end

return M
