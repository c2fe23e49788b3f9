-- NAME: what it connects to, and the page of its documentation that says so. As it stands it reads and writes lines of
-- JSON in a file; put your own in the place of that. What a connector may have and has to hold to:
-- mycorrizal.workflow.catalog (its types) and mycorrizal.workflow.conformance (its checks, which check.lua runs).

local file <const> = require "mycorrizal.io.file"
local task <const> = require "mycorrizal.task"

local PART <const> = "all" -- a source may have several parts, each with positions of its own

-- ── As a source ──

local source <const> = {
  options = {
    path = { type = "string", required = true, address = true, doc = "path of the file to read" },
  },
}

-- Opens it where the workflow was. What goes wrong is nil, a sentence, and a code: EINVAL if waiting does not mend it.
function source.open(options, context)
  local opened <const>, message, code = file.open(options.path, "r")
  if not opened then return nil, message, code end
  local position <const> = context.positions[PART]
  local batch <const> = context.engine:batch()
  batch:seek(position and position.offset or 0)
  return { file = opened, context = context, batch = batch, parser = assert(context.engine:parser "jsonl") }
end

-- How much may be read: a batch ends where some destination is already.
local function room(self, at)
  local most = self.context.batch_size
  for _, stop in ipairs(self.context.stops[PART] or {}) do
    if stop.offset > at then most = math.min(most, stop.offset - at) end
  end
  return most
end

-- The next records, their part, and the position behind them. It may wait. nil alone: the input has ended.
function source.read(self)
  local batch <const>, context <const> = self.batch, self.context
  batch:turn()
  while true do
    local at <const> = batch:begin() + batch:left()
    local bytes <const>, message, code = file.read(self.file, room(self, at), at)
    if not bytes then return nil, message, code end
    assert(batch:fill(bytes))
    assert(self.parser:parse(batch, bytes == "" and context.once))
    if batch:used() > 0 then return batch, PART, { offset = batch:begin() + batch:used() } end
    if bytes == "" and context.once then return nil end
    if bytes == "" then task.sleep(0.2) end
  end
end

function source.close(self) file.close(self.file) end

-- ── As a destination ──

local destination <const> = {
  options = {
    path = { type = "string", required = true, address = true, doc = "path of the file to write" },
  },
}

-- context.place is what flush() gave last.
function destination.open(options, context)
  local opened <const>, message, code = file.open(options.path, "a")
  if not opened then return nil, message, code end
  local size <const> = context.place and context.place.size or 0
  local done
  done, message, code = file.cut(opened, size) -- what came after the last position comes again
  if not done then return nil, message, code end
  return { file = opened, size = size }
end

-- true, and perhaps a list of { row =, reason = } that it refuses. nil, message, code: the same batch comes again soon.
function destination.write(self, batch)
  local lines <const> = batch:json()
  local done, message, code = file.append(self.file, lines)
  if not done then return nil, message, code end
  self.size = self.size + #lines
  return true
end

-- Makes safe what was written. What it gives is stored with the workflow's positions, in one record.
function destination.flush(self)
  local done, message, code = file.sync(self.file)
  if not done then return nil, message, code end
  return { size = self.size }
end

function destination.close(self) file.close(self.file) end

return {
  name = "NAME", kind = "both",
  doc = "Reads or writes JSON lines in a file.",
  source = source,
  destination = destination,
}
