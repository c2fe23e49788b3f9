-- Reads records from standard input. Each run has a different input, so a position includes the number of the run.

local format_detection <const> = require "mycorrizal.connector.format_detection"
local piped_text <const> = require "mycorrizal.connector.piped_text"
local stdin <const> = require "mycorrizal.io.stdin"
local unrepeatable_source <const> = require "mycorrizal.connector.unrepeatable_source"

local PARTITION_NAME <const> = "input"

local function is_position_before(a, b) return a.run < b.run or a.run == b.run and a.offset < b.offset end

local function open_source(options, context)
  local input_stream <const>, open_error = stdin.open(context.descriptor)
  if not input_stream then
    return nil, ("cannot read standard input (%s): redirect it from a file, or use the `file` source")
      :format(open_error), "EINVAL"
  end
  local reader, message, code = piped_text.open(context.engine, input_stream, {
    name = "standard input", format_options = format_detection.format_options(options), log = context.log,
    can_stop = true,
  })
  if not reader then
    input_stream:close()
    return nil, message, code
  end
  local furthest <const> = unrepeatable_source.furthest(context, PARTITION_NAME, is_position_before)
  local previous <const> = furthest or (context.positions or {})[PARTITION_NAME]
  return {
    input = input_stream, reader = reader, run = (previous and previous.run or 0) + 1, furthest = furthest,
    engine = context.engine,
  }
end

local function read_batch(self)
  local furthest_position <const> = self.furthest
  self.furthest = nil
  if furthest_position then return self.engine:batch(), PARTITION_NAME, furthest_position end
  local batch <const>, message = self.reader:read()
  if not batch then return nil, message, message and "EINVAL" end -- A retry would skip the input that has been read.
  return batch, PARTITION_NAME, { run = self.run, offset = batch:begin() + batch:used() }
end

return {
  name = "stdin", title = "Standard input", kind = "source", near = "program",
  doc = "Reads records from standard input, as in: cat data.jsonl | mycorrizal workflow run FILE.",
  options = format_detection.options,
  forgets = "standard input cannot be read again",
  open = open_source,
  read = read_batch,
  before = is_position_before,
  close = function(self) self.input:close() end,
}
