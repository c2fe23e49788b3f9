-- Runs the specs by busted inside this program: mycorrizal lua spec/run.lua [BUSTED'S OPTIONS] [PATH…]
-- A path that ends in .md is a page, whose code blocks are run (spec/docs).
-- This file is a task, and so is every `it`: what waits may be called there as it is.

package.path = "./?.lua;" .. package.path

-- busted empties package.loaded between files: what is loaded by now stays one and the same.
local LASTING <const> = {
  "luv", "mycorrizal", "mycorrizal.json", "mycorrizal.util.pretty_print", "mycorrizal.policies",
  "mycorrizal.io.admin_frame", "mycorrizal.io.socket", "mycorrizal.command", "mycorrizal.io.process",
  "mycorrizal.modules.manifests", "spec.support.helper",
}
for _, name in ipairs(LASTING) do require(name) end
if require("mycorrizal.io.platform").is_windows then package.loaded.system = require "spec.support.system" end

-- Without credentials, the S3 client would contact the instance metadata service of the machine that runs the specs.
assert(require("luv").os_setenv("AWS_EC2_METADATA_DISABLED", "true"))

local FOLDERS <const> = {
  "spec/unit", "spec/lua_api", "spec/modules", "spec/connectors", "spec/control", "spec/pulse", "spec/end_to_end",
  "spec/doctor", "spec/released", "spec/docs", "spec/deploy",
}

local function has_specs(folder)
  local entries = require("luv").fs_scandir(folder)
  return entries and require("luv").fs_scandir_next(entries) ~= nil
end

local seed = os.getenv("SPEC_SEED") or tostring(math.random(1, 1 << 30))
local words = { "--shuffle", "--seed=" .. seed, "--output=spec/support/tap.lua", "--pattern=_spec%.lua$" }
local given, pages, without, has_path = {}, {}, {}, false
for _, word in ipairs { ... } do
  local left_out = word:match("^%-%-without=(.*)$")
  local into = word:match("^[^-].*%.md$") and pages or given
  if left_out then without[left_out] = true else into[#into + 1] = word end
  has_path = has_path or not word:match("^%-")
end
table.move(given, 1, #given, #words + 1, words)
if #pages > 0 then
  require("luv").os_setenv("SPEC_PAGES", table.concat(pages, " "))
  words[#words + 1] = "spec/docs/pages_spec.lua"
elseif not has_path then
  for _, folder in ipairs(FOLDERS) do
    if has_specs(folder) and not without[folder] then words[#words + 1] = folder end
  end
end

-- busted ends the program itself; here it must not, for what is open is closed first.
local ENDED <const> = {}
local status = 0
os.exit = function(code) -- luacheck: ignore 122
  status = code == true and 0 or code == false and 1 or code or 0
  error(ENDED, 0)
end

_G.arg = words
_G.arg[0] = "scripts/spec"
print("# seed " .. seed .. " (SPEC_SEED=" .. seed .. " repeats the order)")
local ok, raised = xpcall(require "busted.runner", function(raised)
  return raised == ENDED and raised or debug.traceback(tostring(raised), 2)
end, { standalone = false })
if not ok and raised ~= ENDED then
  print("not ok 0 - busted itself: " .. tostring(raised))
  return 2
end
return status
