-- GET /changes/SEPTUM?prefix=u: committed changes of keys, each once, as they come (server-sent events). Who was cut
-- off goes on behind the last one, at any control node: by its id, in Last-Event-ID.
--
--     id: 5e.1:2a,,
--     event: put              or del, expire; ready: from now on nothing is missed; resync: some were, read anew
--     data: {"key": "u:7", "value": "three apples", "version": 42, "time_ms": 1798106580000}

local pass <const> = require "control.route_authorization"
local place <const> = require "control.watch_cursor"

local M <const> = {}

-- Changes that came together have one place, behind the last of them: who is cut off before that hears them again.
local function teller(feed, place_now)
  return function(event)
    local told <const> = event.message and { message = event.message, code = event.code }
      or { key = event.key, value = event.value, version = event.version, time_ms = event.time_ms }
    feed:put(event.kind, told, (event.rest or 0) == 0 and place_now() or nil)
    if event.kind == "end" then feed:finish() end
  end
end

---@param node myco.node
---@param feeds control.feeds
---@param who myco.who
---@param request myco.http.request
---@return myco.http.answer
function M.answer(node, feeds, who, request)
  local args <const> = { septum = request.params.septum, prefix = request.query.prefix }
  return pass.through(node, who, "watch", args, function()
    local last <const> = request.headers["last-event-id"] or request.query.after or ""
    local from <const> = place.read(last)
    if last ~= "" and not from then
      return nil, "Last-Event-ID (or `after`) is not a valid change ID: " .. last:sub(1, 64), "EINVAL"
    end
    local septum <const>, message, code = node.mycel:septum(args.septum)
    if not septum then return nil, message, code end
    local feed <const>, why, which = feeds:open()
    if not feed then return nil, why, which end
    local watch
    local function place_now()
      local token <const> = watch and watch:token()
      return token and place.write(token)
    end
    local wrong, number
    watch, wrong, number = septum:watch(args.prefix, teller(feed, place_now), { from = from })
    if not watch then
      feed:finish()
      return nil, wrong, number
    end
    feed:put("ready", { septum = args.septum }, place_now())
    return feed:answer(function() watch:close() end)
  end)
end

return M
