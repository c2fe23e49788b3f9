-- The description of the API (OpenAPI 3.1), made of its calls and of the commands behind them.

local answer <const> = require "control.answer"
local command <const> = require "mycorrizal.command"
local list <const> = require "control.list"

local M <const> = {}

local SAFE <const> = { GET = true }
local BYTES <const> = "application/octet-stream"
local ANYTHING <const> = { schema = true }

-- "/failed/records/*key" as OpenAPI writes it, and the names in it.
local function template(path)
  local names = {}
  local written = path:gsub("[:*]([%w_]+)", function(name)
    names[#names + 1] = name
    return "{" .. name .. "}"
  end)
  return written, names
end

local function schema(field)
  if field.switch then return { type = "boolean", description = field.doc } end
  if field.lines then return { type = "array", items = { type = "object" }, description = field.doc } end
  if field.list then return { type = "array", items = { type = "string" }, description = field.doc } end
  return { type = "string", description = field.doc, enum = field.choices }
end

local function sorted(map)
  local names = {}
  for name in pairs(map) do names[#names + 1] = name end
  table.sort(names)
  return names
end

-- What its headers may say beside.
local function add_headers(call, definition, out)
  local function add(name, description)
    out[#out + 1] = { name = name, ["in"] = "header", schema = { type = "string" }, description = description }
  end
  if call[1] == "POST" then add("Idempotency-Key", "sent again with the same one, it is done once") end
  if (definition.flags or {})["if-version"] then
    add("If-Match", "the ETag of what was read: 412 if somebody changed it meanwhile")
    add("If-None-Match", "*: only if there is none")
  end
  return out
end

local function parameters(call, names, fields)
  local out = {}
  for i, name in ipairs(names) do
    out[i] = { name = name, ["in"] = "path", required = true, schema = { type = "string" } }
  end
  if not SAFE[call[1]] then return add_headers(call, assert(command.find(call[3])), out) end
  for _, name in ipairs(sorted(fields)) do
    out[#out + 1] = { name = name, ["in"] = "query", required = fields[name].needed, schema = schema(fields[name]) }
  end
  if call.by then
    for _, name in ipairs(sorted(list.WORDS)) do
      local kind = (name == "limit" or name == "skip") and "integer" or "string"
      out[#out + 1] = { name = name, ["in"] = "query", schema = { type = kind, description = list.WORDS[name] } }
    end
  end
  return out
end

local function body(fields)
  local properties, required = {}, {}
  for _, name in ipairs(sorted(fields)) do
    properties[name] = schema(fields[name])
    if fields[name].needed then required[#required + 1] = name end
  end
  if not next(properties) then return nil end
  return {
    required = #required > 0,
    content = { ["application/json"] = {
      schema = { type = "object", properties = properties, required = required[1] and required or nil },
    } },
  }
end

local function responses(call)
  local result = { description = "Done" }
  if SAFE[call[1]] then
    local found = call.by and not call.whole and { ["$ref"] = "#/components/schemas/Page" } or true
    result = { description = "What there is", content = { ["application/json"] = { schema = found } } }
  end
  return {
    ["200"] = result,
    default = {
      description = "What is wrong",
      content = { ["application/problem+json"] = { schema = { ["$ref"] = "#/components/schemas/Problem" } } },
    },
  }
end

local function id_of(call)
  return (call[1]:lower() .. call[2]:gsub("[/:*]+(%w)", string.upper)):gsub("[^%w]", "")
end

local function operation(call, names)
  local definition, fields = assert(command.find(call[3])), answer.fields(call)
  return {
    operationId = id_of(call),
    summary = definition.summary, description = definition.doc, tags = { call[2]:match("^/(%w+)") },
    parameters = parameters(call, names, fields), requestBody = not SAFE[call[1]] and body(fields) or nil,
    responses = responses(call),
  }
end

-- ── What is no command ──

local WHO <const> = { user = { { token = {} }, { session = {} } }, daemon = { { ticket = {} } } }

local function texts(docs)
  local properties = {}
  for name, doc in pairs(docs) do properties[name] = { type = "string", description = doc } end
  return properties
end

local function content_of(given)
  if given == "bytes" then return { [BYTES] = ANYTHING } end
  return { ["application/json"] = { schema = {
    type = "object", properties = texts(given), required = sorted(given),
  } } }
end

---@param route control.route
local function described(route, names)
  local fields = {}
  for i, name in ipairs(names) do
    fields[i] = { name = name, ["in"] = "path", required = true, schema = { type = "string" } }
  end
  for _, name in ipairs(sorted(route.query or {})) do
    local doc = (route.query or {})[name]
    fields[#fields + 1] = { name = name, ["in"] = "query", schema = { type = "string", description = doc } }
  end
  for _, name in ipairs(sorted(route.headers or {})) do
    local doc = (route.headers or {})[name]
    fields[#fields + 1] = { name = name, ["in"] = "header", schema = { type = "string" }, description = doc }
  end
  local found = responses(route)
  if route.talks then found["200"], found["101"] = nil, { description = "A WebSocket" } end
  if route.gives == BYTES then
    found["200"].content = { [BYTES] = ANYTHING, ["application/json"] = ANYTHING }
  elseif route.gives then
    found["200"] = { description = "As it happens", content = { [route.gives] = ANYTHING } }
  end
  return {
    operationId = id_of(route), summary = route[3], tags = { route[2]:match "^/(%w+)" }, parameters = fields,
    security = route.who and WHO[route.who] or {}, responses = found,
    requestBody = route.body and { required = true, content = content_of(route.body) } or nil,
  }
end

--- The document.
---@param calls control.call[]
---@param routes control.route[]
---@param version string of the library
---@return table
function M.document(calls, routes, version)
  local paths = {}
  local function add(call, describe)
    local path, names = template(call[2])
    paths[path] = paths[path] or {}
    paths[path][call[1]:lower()] = describe(call, names)
  end
  for _, call in ipairs(calls) do add(call, operation) end
  for _, route in ipairs(routes) do add(route, described) end
  return {
    openapi = "3.1.0",
    info = {
      title = "Mycorrizal", version = version,
      description = "What pulse can do with a cluster, over HTTP. Rights are those of the user who asks.",
    },
    servers = { { url = "/api/v1" } },
    security = { { token = {} }, { session = {} } },
    paths = paths,
    components = {
      securitySchemes = {
        token = { type = "http", scheme = "bearer", description = "a credential of `pulse user set`" },
        ticket = { type = "http", scheme = "bearer", description = "a daemon's: it changes with each connection" },
        session = { type = "apiKey", ["in"] = "cookie", name = "mycorrizal", description = "of POST /session" },
      },
      schemas = {
        Page = {
          type = "object", required = { "items" },
          properties = {
            items = { type = "array" },
            next = { type = "string", description = "`after` of the next page; the last one has none" },
            found = { type = "integer", description = "with `skip`: how many rows there are" },
            counts = { type = "object", description = "of `count`: how many rows have each value" },
            sums = { type = "object", description = "of `sum`" },
          },
        },
        Problem = {
          type = "object", required = { "title", "status", "code" },
          properties = {
            type = { type = "string" }, title = { type = "string" }, status = { type = "integer" },
            detail = { type = "string" }, code = { type = "string", description = "EINVAL, ENOTFOUND, …" },
          },
        },
      },
    },
  }
end

return M
