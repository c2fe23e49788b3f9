-- The policy kinds, and the built-in policies of each kind.

local option_table <const> = require "scripts.manual.option_table"
local pages <const> = require "scripts.manual.page"
local policies <const> = require "mycorrizal.policies"
local source <const> = require "scripts.manual.source"

local HEADER <const> = "runtime/consensus/state/policy.h"
local INTRODUCTION <const> = [[
A policy is a Lua function that makes one kind of decision for the cluster. This page lists each kind of policy with its
built-in policies and their options. [Policies](../policies.md) explains how to write and apply a policy, and gives the
[inputs and results](../policies.md#inputs-and-results) of each kind.
A *septum* (plural: *septa*) is a key-value bucket, and *hyphae* are its shards. The [glossary](../glossary.md) defines
the other terms.
]]

local function add_built_in(page, kind)
  local directory <const> = "lua/mycorrizal/policy/" .. kind
  if not source.exists(directory) then return page:add("There is no built-in policy of this kind.") end
  for _, path in ipairs(source.find(directory, "*.lua")) do
    local name <const> = path:match("([^/]+)%.lua$")
    local policy, title = assert(policies.describe(name, source.read(path))), kind .. "/" .. name
    page:heading(3, title)
    page:add(page:entry(title, policy.doc))
    option_table(page, title, policy.options)
  end
end

---@return manual.page
return function()
  local page <const> = pages.new(
    "Policy kinds and built-in policies", HEADER .. " and lua/mycorrizal/policy", INTRODUCTION)
  local descriptions <const> = source.macro_descriptions(HEADER, "MYCO_POLICY_KINDS")
  for _, kind in ipairs(policies.kinds()) do
    local default <const> = kind.default and (" The default is the built-in policy `%s`."):format(kind.default) or ""
    page:heading(2, kind.kind)
    page:add(("%s A policy of this kind must define the Lua function `%s`.%s"):format(
      page:entry(kind.kind, descriptions[kind.kind]), kind.asks, default))
    add_built_in(page, kind.kind)
  end
  return page
end
