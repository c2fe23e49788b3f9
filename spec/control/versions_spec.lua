-- Checks that conditional requests (If-Match, If-None-Match) prevent lost updates, and that no condition is silently
-- ignored.

local control = require "spec.support.control"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("a conditional HTTP request", function()
  local node, api, stop
  setup(function()
    node, api, stop = control.start()
    api:sign_in()
    local _, ada = api:ask("PUT", "/users/ada", { role = "admin" })
    api.credential = ada.credential
    api:ask("POST", "/septa", { name = "carts" })
  end)
  teardown(function() stop() end)

  local MADE <const> = "made.lua\nreturn { doc = '%s', { 'generate' }, { 'stream', stream = 'made' } }"

  local function policy(word)
    local _, now = api:ask("GET", "/policies/eviction")
    return { file = "mine\n" .. now.source:gsub('doc = "', 'doc = "' .. word, 1) }
  end

  -- Each case has the path to read, and the method, path and body function of a request that changes the resource.
  local CASES <const> = {
    definitions = { "/definitions/made", "POST", "/definitions", function(word)
      return { path = MADE:format(word) }
    end },
    septa = { "/septa/carts", "PATCH", "/septa/carts", function(word) return { options = { "entries=" .. word } } end },
    users = { "/users/eve", "PUT", "/users/eve", function(word)
      return { role = word == "1" and "reader" or "writer" }
    end },
    roles = { "/roles/billing", "PUT", "/roles/billing", function(word)
      return { right = { "mycel:read:" .. word } }
    end },
    policies = { "/policies/eviction", "POST", "/policies/apply", policy },
    values = { "/septa/carts/keys/best?version=true", "PUT", "/septa/carts/keys/best", function(word)
      return { value = word }
    end },
  }

  -- Returns the responses to two requests that one program sends simultaneously.
  local function ask_twice(method, path, tag, bodies)
    local words = { "curl", "-sS", "-Z", "--parallel-immediate" }
    for i, body in ipairs(bodies) do
      local one = {
        "-X", method, api.api .. path, "-d", json.encode(body), "-H", "Content-Type: application/json", "-H",
        "If-Match: " .. tag, "-H", "Authorization: Bearer " .. api.credential, "-o", "/dev/null", "-w", "%{http_code} ",
        i < #bodies and "--next" or nil,
      }
      table.move(one, 1, #one, #words + 1, words)
    end
    return helper.run_program(words).out
  end

  for name, case in pairs(CASES) do
    it("fails with 412 if its ETag is outdated, for " .. name, function()
      local read, method, change, body = table.unpack(case)
      assert.equal(200, (api:ask(method, change, body "1")))
      local _, _, headers = api:ask("GET", read)
      local condition = "If-Match: " .. headers.etag
      local status, _, changed = api:ask(method, change, body "2", "-H", condition)
      assert.equal(200, status)
      local lost, problem = api:ask(method, change, body "3", "-H", condition)
      assert.same({ 412, "ECONFLICT" }, { lost, problem.code })
      assert.matches(name == "values" and "version does not match" or "read %l+ again and retry", problem.detail)
      if changed.etag then
        condition = "If-Match: " .. changed.etag
        assert.equal(200, (api:ask(method, change, body "4", "-H", condition)), "it says the new one")
      end
    end)

    it("succeeds if If-Match is * or lists the current ETag, but not with a weak ETag, for " .. name, function()
      local read, method, change, body = table.unpack(case)
      local function write(word, header) return (api:ask(method, change, body(word), "-H", "If-Match: " .. header)) end
      assert.equal(200, (api:ask(method, change, body "80")))
      assert.equal(200, write("81", "*"))
      local tag = select(3, api:ask("GET", read)).etag
      assert.equal(412, write("82", "W/" .. tag))
      assert.equal(412, write("82", '"other", "999999"'))
      assert.equal(200, write("82", '"999999", ' .. tag))
      assert.equal(412, write("83", '"999999", ' .. tag))
    end)

    it("succeeds for only one of two simultaneous writes to " .. name .. " with the same ETag", function()
      local read, method, change, body = table.unpack(case)
      assert.equal(200, (api:ask(method, change, body "5")))
      for round = 1, 3 do
        local _, _, headers = api:ask("GET", read)
        local answers = ask_twice(method, change, headers.etag, { body("6" .. round), body("7" .. round) })
        assert.is_true(answers == "200 412 " or answers == "412 200 ", answers)
      end
    end)
  end

  it("fails with 412 if its ETag is outdated, for a key that contains a slash", function()
    local path <const> = "/septa/carts/keys/u:7/items"
    local _, _, first = api:ask("PUT", path, { value = "3" })
    assert.equal(200, (api:ask("PUT", path, { value = "4" }, "-H", "If-Match: " .. first.etag)))
    assert.equal(412, (api:ask("PUT", path, { value = "5" }, "-H", "If-Match: " .. first.etag)))
    local _, found, headers = api:ask("GET", path .. "?version=true")
    assert.equal("4", found.value)
    assert.equal(200, (api:ask("DELETE", path, nil, "-H", "If-Match: " .. headers.etag)))
    assert.equal(404, (api:ask("GET", path)))
  end)

  it("with If-Match: * fails with 412 instead of creating a missing resource", function()
    for path, body in pairs {
      ["/users/absent"] = { role = "reader" }, ["/septa/carts/keys/absent"] = { value = "a" },
      ["/values/carts/absent"] = "a",
    } do
      assert.equal(412, (api:ask("PUT", path, body, "-H", "If-Match: *")), path)
      assert.equal(404, (api:ask("GET", path)), path)
    end
    local definition = { path = MADE:format "":gsub("^made", "absent") }
    assert.equal(412, (api:ask("POST", "/definitions", definition, "-H", "If-Match: *")))
  end)

  it("succeeds if If-Match is * or lists the current ETag, but not with a weak ETag, "
    .. "for a key under /values", function()
    local path <const> = "/values/carts/raw"
    api:ask("PUT", path, "1")
    local status, _, headers = api:ask("PUT", path, "2", "-H", "If-Match: *")
    assert.equal(200, status)
    assert.equal(412, (api:ask("DELETE", path, nil, "-H", "If-Match: W/" .. headers.etag)))
    assert.equal(200, (api:ask("DELETE", path, nil, "-H", 'If-Match: "1",' .. headers.etag)))
  end)

  it("accepts weak tags and lists in If-None-Match", function()
    local tag = select(3, api:ask("GET", "/roles/admin")).etag
    assert.equal(304, (api:ask("GET", "/roles/admin", nil, "-H", 'If-None-Match: "other", W/' .. tag)))
  end)

  it("can look up the resource's current version on every route that accepts If-Match", function()
    local readers = dofile("modules/control/current_version.lua").READERS
    for _, call in ipairs(dofile "modules/control/command_routes.lua") do
      local flags = require("mycorrizal.command").find(call[3]).flags or {}
      assert.is_true(not flags["if-version"] or readers[call[3]] ~= nil, call[3])
    end
  end)

  it("with If-None-Match: * creates a resource only if it does not exist", function()
    assert.equal(200, (api:ask("PUT", "/users/bob", { role = "reader" }, "-H", "If-None-Match: *")))
    assert.equal(412, (api:ask("PUT", "/users/bob", { role = "admin" }, "-H", "If-None-Match: *")))
    assert.equal("reader", select(2, api:ask("GET", "/users/bob")).roles)
    local path = "/septa/carts/keys/once"
    assert.equal(200, (api:ask("PUT", path, { value = "a" }, "-H", "If-None-Match: *")))
    assert.equal(412, (api:ask("PUT", path, { value = "b" }, "-H", "If-None-Match: *")))
    assert.equal(412, (api:ask("DELETE", path, nil, "-H", "If-None-Match: *")))
    assert.equal("a", (select(2, api:ask("GET", path))))
  end)

  it("does not delete a resource that has changed since the client read its ETag", function()
    api:ask("PUT", "/roles/gone", { right = { "mycel:read:a" } })
    local _, _, headers = api:ask("GET", "/roles/gone")
    api:ask("PUT", "/roles/gone", { right = { "mycel:read:b" } })
    assert.equal(412, (api:ask("DELETE", "/roles/gone", nil, "-H", "If-Match: " .. headers.etag)))
    assert.equal(200, (api:ask("GET", "/roles/gone")))
    assert.equal(404, (api:ask("GET", "/roles/none")))
  end)

  it("is rejected if the resource has no version, or the header is malformed", function()
    local status, problem = api:ask("POST", "/septa", { name = "more" }, "-H", 'If-Match: "1"')
    assert.equal(400, status)
    assert.matches("^this resource has no version, so it does not support If%-Match", problem.detail)
    assert.equal(400, (api:ask("PUT", "/users/eve", { role = "reader" }, "-H", "If-Match: 1")))
    assert.equal(404, (api:ask("GET", "/septa/more")))
  end)

  it("has an equivalent in pulse, where --if-version fails with ECONFLICT if the version differs", function()
    helper.pulse(node, { "role", "set", "watch", "--", "mycel:read:a" })
    local ran = helper.pulse(node, { "role", "set", "watch", "--if-version", "0", "--", "mycel:read:b" })
    assert.equal(2, ran.status)
    assert.matches("ECONFLICT", ran.err)
  end)
end)
