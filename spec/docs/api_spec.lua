-- Checks that the public headers follow the API's conventions, and that the manual uses only current names. Catches an
-- operation without both a blocking and an asynchronous form, a function that reports errors differently, and a
-- deprecated name in a page or an example.

local c_api <const> = require "scripts.manual.c_api"
local renamed <const> = require "scripts.manual.renamed"
local source <const> = require "scripts.manual.source"

-- Every function that returns a status needs an asynchronous form, unless it is listed here or its header is only for
-- modules.
local NOT_OPERATIONS <const> = {
  ["start or describe a node"] = "open open_uv close_status check_failure set_allocator push perror",
  ["only convert their arguments"] = "edits_pack query_pack elements_unpack reply_set",
  ["share the asynchronous form of a shorter name"] = "subscribe_with campaign_with",
  ["use only this node's state"] = "join cancel service_health try_get try_publish job_watch",
  ["are sent in the background"] = "ack nack extend_ack requeue post",
  ["run on the caller's thread"] = "callback_queue_open callback_queue_run",
  ["control a test cluster"] = [[test_open test_start test_settle test_advance test_step test_crash test_set_link
    test_set_store]],
}

-- These blocking functions were released without the standard error reporting, and cannot change.
local RELEASED_SIGNATURES <const> = [[ access_version channel_close close consumer_close expose job_progress
  loader_close lock_held resign septum_hypha service_unwatch stream_partitions unlock unobserve unsubscribe unwatch
  unwatch_events unwatch_failures withdraw worker_close write_behind_close ]]

local function read_functions()
  local functions <const> = {}
  for _, header in ipairs(c_api.headers()) do
    for _, declaration in ipairs(header.declarations) do
      local result, parameters = declaration.code:gsub("%s+", " "):match("^MYCO_API (.-) ?myco_[%w_]+%( ?(.*)%);$")
      functions[declaration.name] = result
        and { result = result, parameters = parameters, is_for_modules = c_api.FOR_MODULES[header.name] }
    end
  end
  return functions
end

describe("the C API", function()
  local functions <const>, is_listed <const> = read_functions(), {}
  for _, names in pairs(NOT_OPERATIONS) do
    for name in names:gmatch("%S+") do is_listed["myco_" .. name] = true end
  end

  local function problems_of(check)
    local problems <const> = {}
    for name, declared in source.sorted(functions) do
      local problem <const> = check(name, declared)
      problems[#problems + 1] = problem and name .. " " .. problem or nil
    end
    return problems
  end

  it("has a blocking and an asynchronous form of every operation", function()
    assert.truthy(functions.myco_put)
    assert.same({}, problems_of(function(name, declared)
      local blocking <const> = name:match("^(.*)_async$")
      if blocking then return not functions[blocking] and "has no blocking form" end
      local is_operation <const> = declared.result == "int" and not declared.is_for_modules and not is_listed[name]
      return is_operation and not functions[name .. "_async"] and "has no asynchronous form"
    end))
  end)

  it("declares every function that is listed as blocking-only, and has no _async form of it", function()
    for name in pairs(is_listed) do assert.truthy(functions[name] and not functions[name .. "_async"], name) end
  end)

  it("reports errors as a status code with a struct myco_err", function()
    assert.same({}, problems_of(function(name, declared)
      local is_async <const>, is_blocking <const> = name:find("_async$"), functions[name .. "_async"]
      local parameters <const> = declared.parameters:gsub("^const struct myco_err %*err$", "")
      if not (is_async or is_blocking or parameters:find("myco_err")) then return nil end
      if RELEASED_SIGNATURES:find("%s" .. name:sub(#"myco_" + 1) .. "%s") then return nil end
      if declared.result ~= "int" then return "does not return a status code" end
      if is_async and not parameters:find("_cb %w+, void %*") then return "has no callback for its result" end
      local needs_err <const> = is_blocking or parameters:find("myco_err")
      return needs_err and not parameters:find("struct myco_err %*err$") and "does not end with a struct myco_err"
    end))
  end)
end)

describe("the manual, the man pages and the examples", function()
  -- These are methods of other objects that happen to have a deprecated name.
  local UNRELATED <const> = { ["batch:drop"] = true, ["db0:keys"] = true }

  it("use no deprecated API name", function()
    local paths <const> = source.lines(source.run("find", "README.md", "docs", "pulse/pulse.1.in",
      "runtime/cli/mycorrizal.1.in", "scripts/examples", "runtime/bindings/go/examples", "-type", "f", "-not", "-name",
      "*.png", "-not", "-path", "docs/reference/renamed.md"))
    local is_old <const>, found <const> = {}, {}
    for _, name in ipairs(renamed.c()) do is_old[name.old] = true end
    for _, name in ipairs(renamed.lua()) do
      local separator <const> = name.owner:match("[.:]$")
      if separator then is_old[(separator == ":" and ":" or name.owner) .. name.old] = true end
    end
    for _, path in ipairs(paths) do
      local previous = ""
      for separator, word in source.read(path):gmatch("([.:]?)([%w_]+)") do
        local whole <const> = previous .. separator .. word
        if (is_old[word] or is_old[separator .. word] or is_old[whole]) and not UNRELATED[whole] then
          found[#found + 1] = ("%s: %s"):format(path, separator == "" and word or whole)
        end
        previous = word
      end
    end
    assert.equal("", table.concat(found, "\n"))
  end)
end)
