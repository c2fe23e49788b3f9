-- The position of a source that joins lines. It extends the position of the underlying file source.
--
-- The streams of a container are interleaved, so one offset cannot separate delivered lines from pending lines:
--
--     line      7       8       9       10      11
--               stdout  stderr  stdout  stderr  stdout
--               done    PENDING done    PENDING PENDING
--            ^ from                                     ^ offset        held = { stderr = 8, stdout = 11 }
--
-- After a restart, the file is read again at `from`, and the lines that were delivered are skipped. A position contains
-- no log text, because destinations store it where transforms such as `mask` do not apply.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

---@class myco.multiline.position
---@field offset integer
---@field turn integer the file's sequence number within the source
---@field path string?
---@field held table<string, integer>? the number of the first pending line of each stream
---@field from table? a position of the underlying source before all pending lines; nil for the start of the file
---@field continued myco.multiline.marker? the lines of the next file that were joined to the last line of this one
---@field repeats integer? how many earlier batches ended at the same offset; it keeps the keys of records distinct
---@field text_found table? The file's detected format. As `found`, it would also be used to parse failed JSON records.

---@param input table the position of the underlying source
---@param previous myco.multiline.position? the position of the previous batch
---@param first_pending table<string, integer>?
---@param from table?
---@return myco.multiline.position
function M.new(input, previous, first_pending, from)
  local position <const> = merge_tables(input)
  position.found, position.text_found, position.held = nil, input.found, first_pending
  -- Omit `from` at offset 0: no content precedes it by which to recognise the file after a log rotation.
  position.from = from and from.offset > 0 and from.turn == input.turn and from or nil
  position.continued = previous and previous.turn == input.turn and previous.continued or nil
  if previous and previous.turn == input.turn and previous.offset == input.offset then
    position.repeats = (previous.repeats or 0) + 1
  end
  return position
end

--- Returns the position of the underlying source after the last line that was read.
---@param position table a multiline position, or a position of the underlying source
---@return table
function M.input(position)
  local input_position <const> = merge_tables(position)
  input_position.found = position.found or position.text_found
  input_position.text_found, input_position.held, input_position.from, input_position.repeats = nil, nil, nil, nil
  input_position.continued = nil
  return input_position
end

--- Returns the position of the underlying source at which reading resumes.
---@param position table a multiline position, or a position of the underlying source
---@return table?
function M.resume_position(position)
  if position.held then return position.from end
  return M.input(position)
end

--- Returns whether two positions are equivalent, so that an empty batch need not be delivered to store the second.
---@param a table
---@param b table
---@return boolean
function M.is_same(a, b) return deep_equal(a.held or {}, b.held or {}) and deep_equal(M.input(a), M.input(b)) end

--- Returns whether fewer lines had been delivered at position `a` than at position `b`.
---@param precedes fun(a: table, b: table): boolean orders the positions of the underlying source
---@param a table
---@param b table
---@return boolean
function M.is_before(precedes, a, b)
  if precedes(a, b) then return true end
  if not a.held or precedes(b, a) then return false end
  for stream, number in pairs(a.held) do
    if number < (b.held and b.held[stream] or math.huge) then return true end
  end
  return false
end

return M
