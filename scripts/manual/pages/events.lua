-- The kinds of cluster events, from MYCO_EVENT_KINDS and the comment above it.

local pages <const> = require "scripts.manual.page"
local source <const> = require "scripts.manual.source"

local HEADER <const> = "runtime/core/common/event_log.h"
local INTRODUCTION <const> = [[
Each node records the cluster events that it observes. It retains the most recent ones in memory (see `--events-max` in
[Node options](options.md)), and writes each one to its log. To read them, use [`pulse events`](pulse.md#pulse-events),
[`myco_watch_events()`](c-api.md#myco_watch_events) in C, or [`hypha:events()`](lua-api.md#hyphaevents) in Lua.
A *septum* is a key-value bucket, and *hyphae* are its shards.
]]

---@return manual.page
return function()
  local page <const> = pages.new("Events", HEADER, INTRODUCTION)
  local descriptions, rows = source.macro_descriptions(HEADER, "MYCO_EVENT_KINDS"), {}
  for i, entry in ipairs(source.macro_entries(HEADER, "MYCO_EVENT_KINDS")) do
    local kind, level = entry[2], entry[3]
    rows[i] = { pages.code(kind), level:lower(), page:entry(kind, descriptions[kind]) }
  end
  page:table({ "Kind", "Log level", "Description" }, rows)
  return page
end
