-- enrich: what another table says of a record's key becomes a part of the record.

local json <const> = require "mycorrizal.json"
local lookups <const> = require "mycorrizal.workflow.lookup"

-- What is taken of a record that was found: of its key the record has the value already.
local function shape(engine, options)
  if options.fields then return assert(engine:steps { { "keep", fields = options.fields } }) end
  if options.into then return nil end
  return assert(engine:steps { { "drop", fields = { options.key or options.by } } })
end

local function open(options, context)
  local engine = context.engine
  local lookup, message, code = lookups.open(options.from, context, {
    key = options.key or options.by, fields = options.fields, fresh = options.fresh, memory = options.memory,
    shape = shape(engine, options),
  })
  if not lookup then return nil, message, code end
  return {
    lookup = lookup, options = options, parser = assert(engine:parser "jsonl"), found = engine:batch(),
    into = options.into and ("{%s:%%s}"):format(json.encode(options.into):gsub("%%", "%%%%")),
  }
end

local function miss(options, batch, row, key)
  if options.otherwise == "drop" then
    batch:drop(row)
  elseif options.otherwise == "fail" then
    batch:fail(row, key and ("%s: nothing is known of '%s'"):format(options.by, key) or "it has no " .. options.by)
  end
end

-- Reads what was found, each once, and says which of it belongs to which record.
local function gather(handle, batch, keys, found)
  local lines, rows, numbers = {}, {}, {}
  for row, key in pairs(keys) do
    local line = key and found[key]
    if line and not numbers[key] then
      lines[#lines + 1] = handle.into and handle.into:format(line) or line
      numbers[key] = #lines
    end
    if line then rows[row] = numbers[key] else miss(handle.options, batch, row, key) end
  end
  if not lines[1] then return nil end
  handle.found:turn()
  assert(handle.found:fill(table.concat(lines, "\n") .. "\n"))
  assert(handle.parser:parse(handle.found, true))
  return rows
end

local function pass(handle, batch)
  local keys, wanted = batch:column(handle.options.by), {}
  for _, key in pairs(keys) do
    if key then wanted[key] = true end
  end
  local found, message, code = handle.lookup:find(wanted)
  if not found then return nil, message, code end
  local rows = gather(handle, batch, keys, found)
  if rows then batch:take(handle.found, rows) end
  return true
end

return {
  name = "enrich",
  doc = "Adds what another table knows of a value: a file, a septum, a database. What was found is remembered.",
  options = {
    by = { type = "string", required = true, doc = "the field whose value is looked up" },
    from = {
      type = "table", is_source = true, required = true,
      doc = "where, as a source is written: { \"file\", path = \"users.csv\" }, { \"septum\", septum = \"users\" }",
    },
    key = { type = "string", doc = "the field there that has this value; without it, of the same name" },
    fields = { type = "list", doc = "which ones are added; without it, all" },
    into = { type = "string", doc = "one field for all of them; without it each becomes a field of the record" },
    otherwise = {
      type = "string", choices = { "keep", "fail", "drop" }, default = "keep",
      doc = "what becomes of a record of which nothing is known: it stays as it is, fails, or is dropped",
    },
    fresh = { type = "duration", default = "1m", doc = "how long what was found counts" },
    memory = { type = "size", default = "64MiB", min = 1 << 16, doc = "what may be remembered" },
  },
  examples = {
    {
      files = { ["customers.csv"] = "id,name,city\n,Nobody,\nde-4,Bo,Berlin\nmx-17,Ada,Puebla\n" },
      given = { { id = 1, cust = "mx-17" }, { id = 2, cust = "de-4" }, { id = 3, cust = "fr-1" } },
      with = { by = "cust", from = { "file", path = "customers.csv" }, key = "id", fields = { "name" } },
      expect = {
        { id = 1, cust = "mx-17", name = "Ada" }, { id = 2, cust = "de-4", name = "Bo" }, { id = 3, cust = "fr-1" },
      },
    },
  },
  open = open,
  pass = pass,
  close = function(handle) handle.lookup:close() end,
}
