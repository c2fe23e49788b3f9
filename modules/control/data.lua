-- The cluster's data over HTTP, as it is: rows of routes.lua. docs/http.md is the page for those who use them.

local changes <const> = require "control.changes"
local feeds <const> = require "control.feed"
local follow <const> = require "control.follow"
local subjects <const> = require "control.subjects"
local values <const> = require "control.values"

local M <const> = {}

local BYTES <const>, EVENTS <const> = "application/octet-stream", "text/event-stream"
local READING <const> = { body = "4KiB", patience = "70s" } -- it may wait for a change
local WRITING <const> = { body = "8MiB", patience = "70s" }

local WAIT <const> = "at most for so long, until it is something else than If-None-Match says: 30s"
local KNOWN <const> = "the ETag of what was read: 304 while it is the same"
local ONLY <const> = "the ETag of what was read: 412 if it is another one now"
local LAST <const> = "the id of the last event that was heard: goes on behind it"

local function for_values(node)
  local kept <const> = values.new(node)
  return {
    {
      "GET", "/values/:septum/*key", "The value of a key, as it is.", function(who, request)
        return kept:get(who, request)
      end,
      who = "user", limits = READING, gives = BYTES, query = { wait = WAIT }, headers = { ["If-None-Match"] = KNOWN },
    },
    {
      "PUT", "/values/:septum/*key", "Stores the body as the value of a key.", function(who, request)
        return kept:put(who, request)
      end,
      who = "user", limits = WRITING, body = "bytes",
      query = { ttl = "how long it lives: seconds, or 10m, 30d; 0: for ever" },
      headers = { ["If-Match"] = ONLY, ["If-None-Match"] = "*: only if there is none" },
    },
    {
      "DELETE", "/values/:septum/*key", "Deletes a key.", function(who, request) return kept:del(who, request) end,
      who = "user", limits = READING, headers = { ["If-Match"] = ONLY },
    },
    {
      "GET", "/values/:septum", "The keys that begin with a prefix, and their values.", function(who, request)
        return kept:list(who, request)
      end,
      who = "user", limits = READING, headers = { ["If-None-Match"] = KNOWN }, query = {
        prefix = "of the keys; default: all", limit = "how many: 100 unless you say, 1000 at most",
        after = "`next` of the page before", keys = "true: without the values", wait = WAIT,
      },
    },
  }
end

--- All of them.
---@param node myco.node
---@return control.route[]
function M.routes(node)
  local listeners <const>, routes = feeds.new(), for_values(node)
  local others <const> = {
    {
      "GET", "/changes/:septum", "Changes of keys, each once, as they come.", function(who, request)
        return changes.answer(node, listeners, who, request)
      end,
      who = "user", gives = EVENTS, headers = { ["Last-Event-ID"] = LAST },
      query = { prefix = "of the keys; default: all", after = "as Last-Event-ID" },
    },
    {
      "POST", "/subjects/*subject", "Publishes the body as a message.", function(who, request)
        return subjects.take(node, who, request)
      end,
      who = "user", limits = WRITING, body = "bytes", gives = BYTES, query = {
        wait = "for the first answer of who listens there, which is given back: 5s",
        id = "who had a message with it does not hear it again",
      },
    },
    {
      "GET", "/subjects/*subject", "Messages as they come.", function(who, request)
        return subjects.listen(node, listeners, who, request)
      end,
      who = "user", gives = EVENTS, query = { queue = "shares the messages with the others of this group" },
    },
    {
      "GET", "/streams/:stream/follow", "What a stream keeps, and what is to come.", function(who, request)
        return follow.answer(node, listeners, who, request)
      end,
      who = "user", gives = EVENTS, headers = { ["Last-Event-ID"] = LAST },
      query = { from = "start, end (unless you say), or an offset" },
    },
  }
  return table.move(others, 1, #others, #routes + 1, routes)
end

return M
