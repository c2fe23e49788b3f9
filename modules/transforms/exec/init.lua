-- exec: sends records through a program. The program reads JSON Lines and replies to each line with one line. An object
-- replaces the record, an array of objects replaces it with several, null drops it, and a string says why it failed.

local json <const> = require "mycorrizal.json"
local python_path <const> = require "transforms.exec.python_path"
local subprocess <const> = require "mycorrizal.connector.subprocess"
local typed_json <const> = require "mycorrizal.connector.typed_json"

-- If the program replies with an array, the array is stored in this temporary field and then split into records.
local ARRAY_FIELD <const>, ARRAY_WRAPPER <const> = "\1records", '{"\\u0001records":%s}'
local LINE_FIELD <const> = "\1line" -- A temporary field with the number of the reply that a record comes from.
-- With this reply, the Python module asks for records with their types. Each such line begins with TYPED_PREFIX.
local TYPES_REQUEST <const>, TYPED_PREFIX <const> = '"\\u0001types"', "\1"

local function open_transform(options, context)
  local process = subprocess.new {
    command = options.command, folder = context.base, memory = options.memory, timeout = options.timeout,
    log = context.log, confirms = true,
    environment = { PYTHONPATH = python_path.search_path(), MYCORRIZAL_EXEC_TYPES = "1" },
  }
  local is_started, message, code = process:start()
  if not is_started then return nil, message, code end
  local engine <const> = context.engine
  return {
    process = process, options = options, parser = assert(engine:parser "jsonl"), replies = engine:batch(),
    split = assert(engine:steps { { "split", field = ARRAY_FIELD, spread = true }, { "tag", line = LINE_FIELD } }),
    untag = assert(engine:steps { { "drop", fields = { LINE_FIELD } } }),
    program = { is_typed = false, has_exact_integers = false },
  }
end

-- Replaces records with the replies in `records`. `rows` has the row of the batch that each reply belongs to.
local function replace_records(handle, batch, records, rows, has_arrays)
  local replies <const>, reply_rows <const>, errors <const> = handle.replies, {}, {}
  replies:turn()
  replies:seek(0, 0)
  assert(replies:fill(table.concat(records, "\n") .. "\n"))
  assert(handle.parser:parse(replies, true))
  for _, failure in ipairs(replies:failures()) do errors[rows[failure.row]] = failure.reason end
  local line_numbers
  if has_arrays then
    handle.split:run(replies)
    line_numbers = replies:column(LINE_FIELD)
    handle.untag:run(replies)
  end
  local texts, last_row = replies:sample(1, has_arrays and replies:count() or 0)
  for i = 1, last_row do
    local row <const> = rows[not line_numbers and i or tonumber(line_numbers[i] or 0)] -- nil for an invalid reply
    if row then
      reply_rows[row] = reply_rows[row] or {}
      table.insert(reply_rows[row], i)
    end
    if texts[i] and texts[i]:find '^{"\\u0001records":' then
      errors[row] = "the reply is an array with an element that is not a JSON object; the program must reply with "
        .. "records"
    end
  end
  for _, row in ipairs(rows) do
    if errors[row] then
      batch:fail(row, ("%s: %s"):format(handle.options.command[1], errors[row]))
      reply_rows[row] = nil
    elseif reply_rows[row] and reply_rows[row][2] then
      table.insert(handle.split_lines, batch:origin(row).line)
    end
  end
  if handle.program.is_typed then replies:restore_types() end
  handle.new_rows = batch:replace(replies, reply_rows, handle.program)
end

-- Drops, replaces or fails each record according to the program's reply.
local function apply_replies(handle, batch, row_numbers, replies)
  local records, rows, has_arrays = {}, {}, false
  for i, reply in ipairs(replies) do
    local row, first_char = row_numbers[i], reply:match "^%s*(.)"
    if reply:match "^%s*null%s*$" or reply:match "^%s*%[%s*%]%s*$" then
      batch:drop(row)
    elseif first_char == "{" or reply:find "^%s*%[%s*{" then
      records[#records + 1] = first_char == "{" and reply or ARRAY_WRAPPER:format(reply)
      rows[#records], has_arrays = row, has_arrays or first_char == "["
    elseif first_char == '"' then
      batch:fail(row, tostring(json.decode(reply) or reply))
    else
      batch:fail(row, ("%s replied '%s', which is not a JSON record")
        :format(handle.options.command[1], reply:sub(1, 100)))
    end
  end
  if records[1] then replace_records(handle, batch, records, rows, has_arrays) end
end

local function is_plain_number(text)
  return (text:find "^%-?%d+$" or text:find "^%-?%d+%.%d+$") and not text:find "^%-?0%d"
end

-- Returns the result of batch:types(), in which the numbers that the workflow's `schema` declares so are decimals.
local function types_with_decimals(batch, declared)
  local types <const> = batch:types()
  for field, column in pairs(declared or {}) do
    local member <const> = column.type == "decimal" and not field:find(".", 1, true) and json.encode(field)
    for row, text in pairs(member and batch:column(field) or {}) do
      if text and is_plain_number(text) then
        types[row] = ('{%s:"decimal"%s'):format(member, types[row] and "," .. types[row]:sub(2) or "}")
      end
    end
  end
  return types
end

local function process_batch(handle, batch)
  local lines, row_numbers = {}, {}
  handle.new_rows, handle.split_lines = nil, {}
  local is_typed <const> = handle.program.is_typed
  local records <const>, last_row <const> = batch:sample(1, batch:count())
  local types <const> = is_typed and types_with_decimals(batch, handle.options.declared)
  for row = 1, last_row do
    if records[row] then
      lines[#lines + 1] = types and TYPED_PREFIX .. typed_json.join(records[row], types[row]) or records[row]
      row_numbers[#row_numbers + 1] = row
    end
  end
  local replies, message, code = handle.process:request(lines)
  if not replies then return nil, message, code end
  if replies[1] == TYPES_REQUEST and not is_typed then
    handle.program.is_typed = true
    return process_batch(handle, batch)
  end
  apply_replies(handle, batch, row_numbers, replies)
  return true
end

return {
  name = "exec",
  doc = "Passes records through a program written in any language. The program reads one JSON line per record, and "
    .. "replies with one line. The reply is the new record, an array of records, null to drop the record, or a "
    .. "string that says why the record failed.",
  reaches = true,
  options = {
    command = {
      type = "list", required = true, address = true,
      doc = 'program to run and its arguments, such as { "python3", "geo.py" }',
    },
    timeout = {
      type = "duration", default = "10s",
      doc = "maximum time to wait for the program's reply; after that time, the program is restarted",
    },
    memory = { type = "size", default = "512MiB", min = 1 << 20, doc = "memory limit for the program" },
  },
  examples = {
    {
      files = {
        ["geo.py"] = "import json, sys\nfor line in sys.stdin:\n    order = json.loads(line)\n"
          .. "    order[\"region\"] = order[\"cust\"][:2].upper()\n    print(json.dumps(order))\n",
      },
      given = { { id = 1, cust = "mx-17" } },
      with = { command = { "python3", "geo.py" } },
      expect = { { id = 1, cust = "mx-17", region = "MX" } },
    },
  },
  open = open_transform,
  pass = process_batch,
  new_rows = function(handle) return handle.new_rows end,
  split_lines = function(handle) return handle.split_lines end,
  finish = function(handle) return handle.process:finish() end,
  close = function(handle) handle.process:stop() end,
}
