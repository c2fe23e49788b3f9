-- Detects the format of a file that the source follows. The beginning of a log can mislead the detection: a crash may
-- have left the first line incomplete, and a truncated log has no header and may start within a line.

local format_detection <const> = require "mycorrizal.connector.format_detection"
local identity <const> = require "connectors.file.identity"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local rotated_names <const> = require "connectors.file.rotated_names"

local M <const> = {}

local FIRST_LINES_SEARCH_BYTES <const> = 1 << 20 -- the number of bytes that are searched for the first lines
local DETECTION_SAMPLE_LINES <const> = 3

local was_complete <const> = setmetatable({}, { __mode = "k" }) -- By tail. A file without records is examined often.

-- Returns whether the lines after the first are JSON objects, which indicates JSON Lines with a broken first line.
local function has_broken_first_line(tail)
  local head_bytes <const>, object_lines = tail:read_bytes(FIRST_LINES_SEARCH_BYTES, 0) or "", 0
  local first_line_end <const> = head_bytes:find("\n", 1, true)
  if not first_line_end then return false end
  for line in head_bytes:match "^.*\n":gmatch("([^\n]*)\n", first_line_end + 1) do
    if not line:find '^{".*}\r?$' then return false end
    object_lines = object_lines + 1
    if object_lines == DETECTION_SAMPLE_LINES then break end
  end
  local expects_value <const> = head_bytes:sub(1, first_line_end):find "[:[]%s*$"
  return object_lines >= (expects_value and 2 or 1)
end

-- Returns whether `list` looks like the log's header: it has at least half of the column names from before truncation.
local function has_old_columns(list, old_format)
  local is_old_column <const>, shared_count = {}, 0
  for _, name in ipairs(old_format.options.columns or {}) do is_old_column[name] = true end
  for _, name in ipairs(list) do shared_count = shared_count + (is_old_column[name] and 1 or 0) end
  return 2 * shared_count >= #(old_format.options.columns or {})
end

-- Returns whether a truncated CSV log restarts with a data row instead of its header. Works with only one row.
local function starts_with_data_row(tail, old_format, is_last)
  local head_bytes <const>, cells <const> = tail:read_bytes(FIRST_LINES_SEARCH_BYTES, 0) or "", {}
  local line <const> = head_bytes:match "^[^\n]*\n" or is_last and head_bytes or ""
  local separator_pattern <const> = (old_format.options.separator or ","):gsub("%p", "%%%0")
  for cell in line:gsub("^\u{FEFF}", ""):gmatch("[^" .. separator_pattern .. "\r\n]+") do
    cells[#cells + 1] = cell:match '^ *"?(.-)"? *$'
  end
  return cells[1] ~= nil and not has_old_columns(cells, old_format)
end

local function continue_former_format(old_format)
  return merge_tables(old_format, {
    begin = 0, lines = 0, says = ("continues as %s, as before it was truncated"):format(old_format.format),
  })
end

--- Returns whether the detected format may still change. That applies to "json", because a JSON Lines file with a
--- broken first line looks like the start of a JSON document until more lines arrive.
---@param tail connectors.file.tail
---@return boolean
function M.is_format_provisional(tail)
  return tail.found ~= nil and tail.found.format == "json" and tail.offset == 0 and not tail.is_compressed
end

--- Detects the format of a file. The other parameters and the results are those of format_detection.detect().
---@param tail connectors.file.tail|connectors.file.compressed_tail
---@param format_options table
---@param is_last boolean
---@param waits_for_newline boolean
---@param log fun(level: string, text: string)
---@return myco.record.found?
---@return string? message
---@return string? code
function M.detect(tail, format_options, is_last, waits_for_newline, log)
  local function read_bytes(size, offset)
    local bytes <const>, message, code = tail:read_bytes(size, offset)
    local is_cut <const> = bytes and tail.is_compressed and tail:is_damaged() -- Half a value is misleading evidence.
    return is_cut and bytes:match "^.*\n" or bytes, message, code
  end
  local detection <const>, message, code = format_detection.detect(tail.path, read_bytes, format_options, nil, is_last,
    waits_for_newline, not was_complete[tail] and log or nil)
  was_complete[tail] = is_last
  local former <const> = tail.former
  if tail.kind == "parquet" or tail.kind == "xlsx" and detection then
    if detection then detection.says = tail.kind end
    return detection, message, code
  end
  if not detection and not message then
    return former and former.format == "csv" and starts_with_data_row(tail, former, is_last)
      and continue_former_format(former) or nil
  end
  if former and former.format ~= "json" and tail.kind ~= "xlsx" and (detection or not format_options.format) then
    local is_same_format <const> = detection and detection.format == former.format
    local has_header <const> = detection and detection.lines > 0
      and has_old_columns(detection.options.columns or {}, former)
    if not is_same_format or former.format == "csv" and not has_header then return continue_former_format(former) end
  end
  if detection and detection.format == "json" and not format_options.format and not format_options.path
      and has_broken_first_line(tail) then
    detection.format, detection.says = "jsonl", "jsonl with an incomplete first line"
  end
  return detection, message, code
end

-- Returns whether the file `current` was read before, and `tail` has been written since.
local function is_written_after_truncated_log(family, tail, current)
  for _, slot in ipairs(family.slots) do
    local position <const> = slot.position
    local was_current <const> = position.inode == current.inode and slot.file == current.file
    if was_current and not identity.is_earlier(tail.changed, position.changed) then return true end
  end
  return false
end

-- Returns whether `tail` is a copy that log rotation made of `current`. Unlike a renamed file, a copy is newer.
local function is_rotated_copy(family, tail, current)
  local name <const> = rotated_names.basename(tail.file)
  local is_rotated <const> = (tail.is_unmatched or name:sub(1, #family.name) == family.name)
    and rotated_names.relation(name, family.name) ~= "renamed" -- A backup (export.csv.bak) is not a rotated copy.
  if tail == current or not is_rotated then return false end
  if not tail.born or not current.born then return is_written_after_truncated_log(family, tail, current) end
  return tail.born > current.born and tail.changed >= current.born
end

--- After a copytruncate rotation, makes the log's unread files use its earlier format, as they may lack a header.
---@param family connectors.file.family
---@param current connectors.file.tail? the current file of the log
function M.inherit_format(family, current)
  if not current or current.found then return end
  local former_format, latest_sequence, is_copied = current.former, 0, current.former ~= nil
  for _, list in ipairs { family.tails, family.unidentified } do
    for _, tail in ipairs(list) do
      is_copied = is_copied or is_rotated_copy(family, tail, current)
      if tail.found and tail.turn > latest_sequence then former_format, latest_sequence = tail.found, tail.turn end
    end
  end
  for _, slot in ipairs(family.slots) do
    local position <const> = slot.position
    if position.found and position.turn > latest_sequence then
      former_format, latest_sequence = position.found, position.turn
    end
  end
  for _, tail in ipairs(is_copied and family.tails or {}) do
    if not tail.found and (tail == current or tail.turn > latest_sequence) then tail.former = former_format end
  end
end

return M
