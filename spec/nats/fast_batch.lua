-- Sends fast batches through a client of requests.lua.

local json <const> = require "mycorrizal.json"

local M <const> = {}

local OPERATIONS <const> = { start = 0, add = 1, last = 2, commit = 3, ping = 4, invalid = 5 }
local VARIANTS <const> = {
  conflict = { "Nats-Expected-Last-Sequence: 999999" }, id = { "Nats-Msg-Id: 1" }, ttl = { "Nats-TTL: 1h" },
  incr = { "Nats-Incr: 2", data = "" }, large = { data = ("x"):rep(200) }, rollup = { "Nats-Rollup: sub" },
  empty = { data = "" }, elsewhere = { suffix = ".other" },
}

-- `batch` is ID.INTERVAL.GAP_MODE. Each word of `script` is an operation, a sequence and an optional variant, as in
-- "add2ttl". A message's payload is its sequence.
function M.send(client, subject, batch, script)
  local commands <const> = {}
  if not client.has_fast_inbox then client:subscribe(client.inbox .. ".>") end
  client.has_fast_inbox = true
  for operation, sequence, name in script:gmatch "(%a+)(%d+)(%a*)" do
    local variant <const> = VARIANTS[name] or {}
    commands[#commands + 1] = client:command(subject .. (variant.suffix or ""), variant.data or sequence, variant)
      :gsub(" _INBOX%S+", ("%%0.%s.%d.%d.$FI"):format(batch, sequence, OPERATIONS[operation]), 1)
  end
  client.talk:send(table.concat(commands))
end

-- The field `step` of the response is the SEQUENCE.OPERATION of its subject.
function M.receive(client)
  local msg <const> = client:receive()
  local response <const> = assert(json.decode(msg.data))
  response.step, response.error = msg.subject:match "(%d+%.%d)%.%$FI$", response.error and response.error.err_code
  return response
end

-- Returns all responses to a script that ends its batch. The response to a further ping marks their end.
function M.run(client, subject, batch, script)
  local responses <const> = {}
  M.send(client, subject, batch, script .. " ping999999")
  for response in M.receive, client do
    if response.step == "999999.4" then return responses end
    responses[#responses + 1] = response
  end
end

function M.script(count)
  local words <const> = { "start1" }
  for i = 2, count do words[i] = (i == count and "last" or "add") .. i end
  return table.concat(words, " ")
end

M.SCRIPTS = {
  "start1 add2 add3 ping3 add4 ping1 add5 last6 ping6", "start1 commit2", "last1", "start1 add2 add5 add6 commit7",
  "start1 ping4 last5", "start1 last4", "start1 commit4", "start1 add2 add2 last3", "start1 add2 start1 last3",
  "start1 add2conflict add3 last4", "start1conflict add2", "start1 last2conflict", "start1 add2ttl add3 commit4",
  "start1 add2rollup last3", "start1 add2id add3id add4id commit5", "last1id", "commit1", "add1", "ping1", "start2",
  "add2", "last2", "start0", "invalid1", M.script(3001),
}

return M
