-- The description of the API (OpenAPI 3.1), made of its calls and of the commands behind them.

local answer <const> = require "control.handle_call"
local command <const> = require "mycorrizal.command"
local list <const> = require "control.pagination"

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
  if call[1] == "POST" then
    add("Idempotency-Key", "A unique key for the request. A retry with the same key is not executed again.")
  end
  if (definition.flags or {})["if-version"] then
    add("If-Match", "The ETag of an earlier response. The request fails with 412 if the resource has changed.")
    add("If-None-Match", "Set to * to write only if the resource does not exist.")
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
    result = { description = "The result of the request.", content = { ["application/json"] = { schema = found } } }
  end
  return {
    ["200"] = result,
    default = {
      description = "An error, in the problem details format.",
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
  if route.talks then
    found["200"], found["101"] = nil, { description = "The connection is upgraded to a WebSocket." }
  end
  if route.redirects then
    found["200"], found["303"] = nil, { description = "A redirect to the URL in the Location header." }
  end
  if route.gives == BYTES then
    found["200"].content = { [BYTES] = ANYTHING, ["application/json"] = ANYTHING }
  elseif route.gives then
    found["200"] = { description = "A stream of events, sent as they occur.", content = { [route.gives] = ANYTHING } }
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
      description = "The pulse commands, over HTTP. Each request runs with the permissions of the authenticated user.",
    },
    servers = { { url = "/api/v1" } },
    security = { { token = {} }, { session = {} } },
    paths = paths,
    components = {
      securitySchemes = {
        token = { type = "http", scheme = "bearer", description = "A user's credential, from `pulse user set`." },
        ticket = {
          type = "http", scheme = "bearer", description = "A daemon's credential, which is replaced each time the "
            .. "daemon connects.",
        },
        session = {
          type = "apiKey", ["in"] = "cookie", name = "mycorrizal",
          description = "The session cookie from POST /session.",
        },
      },
      schemas = {
        Page = {
          type = "object", required = { "items" },
          properties = {
            items = { type = "array" },
            next = {
              type = "string", description = "The cursor to pass as `after` for the next page. The last page has none.",
            },
            found = { type = "integer", description = "The total number of matching rows, if `skip` was given." },
            counts = { type = "object", description = "The number of rows for each value of the field named in the "
              .. "`count` parameter." },
            sums = { type = "object", description = "The total of each field named in the `sum` parameter." },
          },
        },
        Problem = {
          type = "object", required = { "title", "status", "code" },
          properties = {
            type = { type = "string" }, title = { type = "string" }, status = { type = "integer" },
            detail = {
              type = "string" }, code = { type = "string", description = "The error code, such as EINVAL or ENOTFOUND.",
            },
          },
        },
      },
    },
  }
end

return M
