-- NAME: describe the external system here, and link to its documentation. This template reads and writes JSON lines
-- in a file; replace that with your own code. The connector interface is defined by
-- mycorrizal.workflow.catalog (the types) and mycorrizal.workflow.conformance (the tests that check.lua runs).

local file <const> = require "mycorrizal.io.file"
local relative_path <const> = require "mycorrizal.connector.relative_path"
local task <const> = require "mycorrizal.task"

local PARTITION_NAME <const> = "all" -- A source can have several partitions, each with its own position.

-- ── Source ──

local source <const> = {
  options = {
    path = { type = "string", required = true, address = true, doc = "path of the file to read" },
  },
}

-- Opens the source at the stored position. On failure, returns nil, a message and a code. EINVAL is not retried.
function source.open(options, context)
  local path <const> = assert(relative_path(options.path, context)) -- relative to the workflow file
  local descriptor <const>, message, code = file.open(path, "r")
  if not descriptor then return nil, message, code end
  local position <const> = context.positions[PARTITION_NAME]
  local batch <const> = context.engine:batch()
  batch:seek(position and position.offset or 0)
  return { file = descriptor, context = context, batch = batch, parser = assert(context.engine:parser "jsonl") }
end

-- Returns how many bytes to read. A batch must end at each position that a destination has already stored.
local function next_read_size(self, offset)
  local read_size = self.context.batch_size
  for _, stop in ipairs(self.context.stops[PARTITION_NAME] or {}) do
    if stop.offset > offset then read_size = math.min(read_size, stop.offset - offset) end
  end
  return read_size
end

-- Returns the next batch, its partition and the position after it, waiting if necessary. Returns only nil at the end.
function source.read(self)
  local batch <const>, context <const> = self.batch, self.context
  batch:turn()
  while true do
    local offset <const> = batch:begin() + batch:left()
    local bytes <const>, message, code = file.read(self.file, next_read_size(self, offset), offset)
    if not bytes then return nil, message, code end
    assert(batch:fill(bytes))
    assert(self.parser:parse(batch, bytes == "" and context.once))
    if batch:used() > 0 then return batch, PARTITION_NAME, { offset = batch:begin() + batch:used() } end
    if bytes == "" and context.once then return nil end
    if bytes == "" then task.sleep(0.2) end
  end
end

function source.close(self) file.close(self.file) end

-- ── Destination ──

local destination <const> = {
  options = {
    path = { type = "string", required = true, address = true, doc = "path of the file to write" },
  },
}

-- Opens the destination. context.place is the value that flush() last returned, or nil on the first run.
function destination.open(options, context)
  local path <const> = assert(relative_path(options.path, context)) -- relative to the workflow file
  local descriptor <const>, message, code = file.open(path, "a")
  if not descriptor then return nil, message, code end
  local file_size <const> = context.place and context.place.size or 0
  local ok
  ok, message, code = file.truncate(descriptor, file_size) -- Removes unflushed records, which are written again.
  if not ok then return nil, message, code end
  return { file = descriptor, size = file_size }
end

-- Returns true and, optionally, a list of rejected records as { row =, reason = }.
-- On failure, return nil, a message and a code; the same batch is then retried.
function destination.write(self, batch)
  local lines <const> = batch:json()
  local ok, message, code = file.append(self.file, lines)
  if not ok then return nil, message, code end
  self.size = self.size + #lines
  return true
end

-- Makes the written records durable. The return value is stored atomically with the workflow's positions.
function destination.flush(self)
  local ok, message = file.sync(self.file)
  if not ok then return nil, message, "EINVAL" end -- A retry would succeed although the records are lost.
  return { size = self.size }
end

function destination.close(self) file.close(self.file) end

return {
  name = "NAME", kind = "both",
  doc = "Reads or writes JSON lines in a file.",
  source = source,
  destination = destination,
}
