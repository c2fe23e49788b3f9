-- The assertion in runtime/env/completion.h detects a callback that runs too early only if the call uses that header's
-- macros. These tests check that the core always uses the macros.

local helper <const> = require "spec.support.helper"

local COMPLETION_TYPES <const> = { "myco_result_cb", "myco_results_cb", "myco_page_cb" }

-- These functions need no MYCO_STARTS(): they defer or run a completion callback, or are a fast path that may complete
-- a successful call inline.
local WITHOUT_MARKER <const> = {
  core_call_back_with_error = true,
  core_complete_later = true,
  myco_core_run_redis = true,
}

--- Returns the names of the variables, parameters and fields that hold a completion.
local function completion_names(source)
  local names <const> = {}
  for _, type_name in ipairs(COMPLETION_TYPES) do
    for name in source:gmatch(type_name .. " ([%w_]+)") do
      names[name] = true
    end
  end
  return names
end

local function find_direct_calls(source, problems)
  local names <const> = completion_names(source)
  local previous_line = ""
  for line in source:gmatch "[^\n]+" do
    local is_fast_path <const> = (previous_line .. line):find "%f[%w_]inline%f[^%w_]"
    for name in line:gmatch "([%w_]+)%(" do
      if names[name] and not is_fast_path then problems[#problems + 1] = "needs MYCO_COMPLETE(): " .. line end
    end
    previous_line = line
  end
end

--- Reports functions that take a completion callback but lack MYCO_STARTS(). Functions that only forward the callback
--- in one statement, or only build an operation, are exempt.
local function find_unmarked_functions(source, problems)
  for signature, body in source:gmatch "\n(%a[^;{}=]-%))\n{\n(.-)\n}" do
    local name <const> = signature:match "([%w_]+)%("
    local is_exempt <const> = WITHOUT_MARKER[name]
      or signature:find "^static "
      or signature:find "^struct core_op %*"
      or select(2, body:gsub(";", "")) == 1
    if next(completion_names(signature)) and not is_exempt and not body:find "MYCO_STARTS%(" then
      problems[#problems + 1] = "needs MYCO_STARTS(): " .. name
    end
  end
end

local function find_problems(source)
  local problems <const> = {}
  find_direct_calls(source, problems)
  find_unmarked_functions(source, problems)
  return problems
end

describe("the lint check for asynchronous C functions", function()
  it("reports a callback call without MYCO_COMPLETE(), and a function without MYCO_STARTS()", function()
    local source <const> = "\nvoid f(myco_result_cb done, void *data)\n{\n    g();\n    done(NULL, data);\n}\n"
    assert.same({ "needs MYCO_COMPLETE():     done(NULL, data);", "needs MYCO_STARTS(): f" }, find_problems(source))
  end)

  it("finds no missing macro in runtime/core", function()
    local listing <const> = helper.run_program { "find", "runtime/core", "-name", "*.c" }
    assert.matches("election/submit.c", listing.out, 1, true)
    local problems <const> = {}
    for path in listing.out:gmatch "[^\n]+" do
      local file <close> = assert(io.open(path))
      for _, problem in ipairs(find_problems(file:read "a")) do
        problems[#problems + 1] = path .. ": " .. problem
      end
    end
    assert.equal("", table.concat(problems, "\n"))
  end)
end)
