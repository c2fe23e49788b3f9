-- Records to standard output. A program that reads them can't say that it has them: after a crash the last ones come
-- again.

local task <const> = require "mycorrizal.task"

local function open(options, context)
  local self = { descriptor = context.descriptor or 1 }
  if options.format == "jsonl" then return self end
  local message, code
  self.writer, message, code = context.engine:writer(options.format)
  if not self.writer then return nil, message, code end
  return self
end

local function write(self, batch)
  local size, message, code = task.await(batch.write_fd, batch, self.descriptor, self.writer)
  if not size then return nil, message, code end
  return true
end

return {
  name = "stdout", title = "Standard output", kind = "destination", batch = "1MiB",
  doc = "Writes records to standard output, one per line.",
  options = {
    format = { type = "string", default = "jsonl", choices = { "jsonl", "csv" }, doc = "output format" },
  },
  open = open,
  write = write,
  would = function() return {} end, -- standard output accepts every record
  close = function() end,
}
