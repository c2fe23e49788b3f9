-- exec: records go through a program. It reads lines of JSON, and answers each with a line: a record comes in its
-- place, null drops it, and a text says why it fails.

local json <const> = require "mycorrizal.json"
local partners <const> = require "mycorrizal.connector.subprocess"

local function open(options, context)
  local partner = partners.new {
    command = options.command, folder = context.base, memory = options.memory, timeout = options.timeout,
    log = context.log,
  }
  local started, message, code = partner:start()
  if not started then return nil, message, code end
  local engine <const> = context.engine
  return { partner = partner, options = options, parser = assert(engine:parser "jsonl"), came = engine:batch() }
end

-- Does what the answers say.
local function obey(handle, batch, numbers, answers)
  local records, rows = {}, {}
  for i, answer in ipairs(answers) do
    local number, first = numbers[i], answer:match "^%s*(.)"
    if first == "{" then
      records[#records + 1] = answer
      rows[number] = #records
    elseif first == '"' then
      batch:fail(number, tostring(json.decode(answer) or answer))
    elseif answer:match "^%s*null%s*$" then
      batch:drop(number)
    else
      batch:fail(number, ("%s replied '%s', which is not a JSON record")
        :format(handle.options.command[1], answer:sub(1, 100)))
    end
  end
  if not records[1] then return end
  handle.came:turn()
  assert(handle.came:fill(table.concat(records, "\n") .. "\n"))
  assert(handle.parser:parse(handle.came, true))
  local wrong = {}
  for _, failure in ipairs(handle.came:failures()) do wrong[failure.row] = failure.reason end
  for number, row in pairs(rows) do
    if wrong[row] then
      batch:fail(number, ("%s: %s"):format(handle.options.command[1], wrong[row]))
      rows[number] = nil
    end
  end
  batch:take(handle.came, rows, true)
end

local function pass(handle, batch)
  local lines, numbers = {}, {}
  local found <const>, last <const> = batch:sample(1, batch:count())
  for number = 1, last do
    if found[number] then lines[#lines + 1], numbers[#numbers + 1] = found[number], number end
  end
  local answers, message, code = handle.partner:ask(lines)
  if not answers then return nil, message, code end
  obey(handle, batch, numbers, answers)
  return true
end

return {
  name = "exec",
  doc = "Passes records through a program written in any language. The program reads one JSON line per record, and "
    .. "replies with one line. The reply is the new record, null to drop the record, or a string that says why the "
    .. "record failed.",
  reaches = true,
  options = {
    command = {
      type = "list", required = true, address = true,
      doc = 'program to run and its arguments, such as { "python3", "geo.py" }',
    },
    timeout = {
      type = "duration", default = "10s",
      doc = "maximum time to wait for a reply; after that, the program is restarted",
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
  open = open,
  pass = pass,
  close = function(handle) handle.partner:stop() end,
}
