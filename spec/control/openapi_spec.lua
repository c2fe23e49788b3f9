-- Would catch: a description of the API that says something else than the API does.

local calls = require "spec.support.openapi_check"
local control = require "spec.support.control"
local helper = require "spec.support.helper"

describe("the API's document", function()
  local api, stop, document, store
  setup(function()
    local _
    store = helper.new_folder()
    _, api, stop = control.start(('store = "file:%s"'):format(store), "rate = 0")
    api:sign_in()
    _, document = api:ask("GET", "/openapi.json")
  end)
  teardown(function()
    stop()
    helper.remove(store)
  end)

  -- { where, method, path with names in it, operation }
  local function operations()
    local list = {}
    for path, methods in pairs(document.paths) do
      for method, operation in pairs(methods) do
        local here = path:gsub("{[%w_]+}", "none")
        list[#list + 1] = { where = method .. " " .. path, method = method:upper(), path = here, about = operation }
      end
    end
    table.sort(list, function(a, b) return a.where < b.where end)
    return list
  end

  local function is_described(operation, status, headers)
    local response = operation.responses[tostring(status)] or operation.responses.default
    local kind = (headers["content-type"] or ""):match "^[^;]*"
    return response ~= nil and (response.content == nil or response.content[kind] ~= nil)
  end

  it("is one that tools can read", function()
    assert.same({}, calls.wrong_with(document))
  end)

  it("says what each call that reads answers", function()
    local seen = 0
    for _, one in ipairs(operations()) do
      local found = one.about.responses["200"]
      local is_stream = not found or (found.content or {})["text/event-stream"]
      if one.method == "GET" and not is_stream then
        local query = {}
        for _, parameter in ipairs(one.about.parameters) do
          if parameter["in"] == "query" and parameter.required then query[#query + 1] = parameter.name .. "=x" end
        end
        local status, body, headers = api:ask("GET", one.path .. (query[1] and "?" .. table.concat(query, "&") or ""))
        assert.is_true(status < 500, ("%s: %d %s"):format(one.where, status, type(body) == "table" and body.detail))
        assert.is_true(is_described(one.about, status, headers), ("%s: %d"):format(one.where, status))
        local schema = status == 200 and one.about.responses["200"].content["application/json"].schema
        if type(schema) == "table" and schema["$ref"] then assert.is_table(body.items, one.where) end
        if not one.path:find("none", 1, true) and not query[1] then assert.equal(200, status, one.where) end
        seen = seen + 1
      end
    end
    assert.is_true(seen > 30)
  end)

  it("has the fields of each call that changes something, and no others", function()
    local seen = 0
    for _, one in ipairs(operations()) do
      local is_command = one.about.security == nil
      if one.method ~= "GET" and is_command then
        local status, problem, headers = api:ask(one.method, one.path, { ["no-such-field"] = "x" })
        assert.equal(400, status, one.where)
        assert.matches("unknown field 'no-such-field'", problem.detail, 1, true)
        assert.is_true(is_described(one.about, status, headers), one.where)
        seen = seen + 1
      end
    end
    assert.is_true(seen > 30)
  end)

  it("says who may ask without a credential", function()
    local stranger = setmetatable({ jar = api.jar .. "-none" }, { __index = api })
    for _, one in ipairs(operations()) do
      local needs = one.about.security or document.security
      if next(needs) then
        local status, problem = stranger:ask(one.method, one.path, one.method ~= "GET" and "{}" or nil)
        assert.is_true(status == 401 or status == 403, ("%s: %d %s"):format(one.where, status, problem.detail))
      end
    end
  end)
end)
