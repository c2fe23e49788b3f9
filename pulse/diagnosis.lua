-- What is wrong with a cluster, or soon will be, and what to do about it: from what its nodes say (see doctor.lua).

local text <const> = require "mycorrizal.text"

local M <const> = {}

local SKEW_MAX_MS <const> = 500
local CERTIFICATE_DAYS <const> = 21
local LIST_DAYS <const> = 3
local MEMORY_SHARE_MAX <const> = 0.65
local DISK_FREE_MIN <const>, DISK_SHARE_MIN <const> = 1 << 30, 0.1
local FILES_SHARE_MAX <const> = 0.8
local FILES_MIN <const> = 4096
local BEHIND_MAX_MS <const> = 60000
local NAMES_MAX <const> = 4
local NEW_CERTIFICATE <const> = "put a new certificate and its key into its folder (--tls): it takes them while it runs"
local NEW_LIST <const> = "have its CA write a new one (openssl ca -gencrl), and put it into the node's folder (--tls)"

---@class pulse.finding
---@field level "problem"|"warning" a problem harms now
---@field node string?
---@field finding string
---@field advice string
---@field workflow string? that it is about
---@field daemon string? likewise

local function add(findings, level, node, finding, advice, more)
  local found = { level = level, node = node, finding = finding, advice = advice }
  for name, value in pairs(more or {}) do found[name] = value end
  findings[#findings + 1] = found
end

-- ── Of one node ──

local node_checks <const> = {}

function node_checks.silent(add_here, node)
  if node.member.state ~= "alive" and node.member.state ~= "suspect" then return end
  if node.said then return end
  add_here("problem", "it does not answer pulse: " .. node.failed, "see whether it is overloaded, or runs without Lua")
end

function node_checks.state(add_here, node, facts)
  local state = node.member.state
  if state == "dead" and facts.living[node.member.name] then
    add_here("warning", "a former node of this name is still a member", "pulse remove " .. node.member.id)
  elseif state == "dead" then
    add_here("problem", "it is dead", "start it again; if it never comes back: pulse remove " .. node.member.name)
  elseif state == "suspect" then
    add_here("warning", "it is suspected to be dead", "look at its machine and the network to it")
  end
end

function node_checks.clock(add_here, node, facts)
  local skew_ms = node.clock_ms and node.clock_ms - facts.clock_ms
  if not skew_ms or math.abs(skew_ms) - node.doubt_ms < SKEW_MAX_MS then return end
  add_here("warning", ("its clock is %s %s the others'"):format(
    text.show_duration(math.abs(skew_ms)), skew_ms > 0 and "ahead of" or "behind"),
    "synchronise clocks (chrony): times to live, cron and the object store's signatures go by them")
end

function node_checks.loop(add_here, node)
  local said = node.said
  if not said then return end
  if said.status.slow then
    add_here("problem", ("its loop is late, by %d ms at p99; others lead instead"):format(said.status.lag_p99_ms),
      "it lacks processor time, or a callback of the host takes long: look at pulse top")
  end
  local lost = said.metrics.mycorrizal_lease_lost_total
  if lost > 0 then
    local times = lost == 1 and "once" or lost .. " times"
    add_here("warning", ("it lost its lease %s since it started"):format(times),
      "see pulse events --all --kind lease,node for when, and what the machine did then")
  end
end

function node_checks.disk(add_here, node)
  local free, total = node.said and node.said.disk_free, node.said and node.said.disk_total
  if not free or free >= DISK_FREE_MIN or free >= total * DISK_SHARE_MIN then return end
  add_here(free < DISK_FREE_MIN // 10 and "problem" or "warning",
    ("its disk has %sB left of %sB"):format(text.show_count(free, 1024), text.show_count(total, 1024)),
    "make room: a node without any refuses writes")
end

function node_checks.memory(add_here, node)
  local metrics = node.said and node.said.metrics or {}
  local used, limit = metrics.mycorrizal_memory_used_bytes, metrics.mycorrizal_memory_limit_bytes
  if not limit or limit == 0 then return end
  local is_full = metrics.mycorrizal_memory_full == 1
  if not is_full and used < limit * MEMORY_SHARE_MAX then return end
  local usage = ("it uses %sB of its memory limit of %sB"):format(
    text.show_count(used, 1024), text.show_count(limit, 1024))
  add_here(is_full and "problem" or "warning", is_full and usage .. ", and rejects writes" or usage,
    "delete data, add nodes or raise --memory: caches evict from 70 %, and other writes fail from 75 %")
end

function node_checks.files(add_here, node)
  local open, most = node.said and node.said.files_open, node.said and node.said.files_max
  if not most then return end
  if open > most * FILES_SHARE_MAX then
    add_here("problem", ("%d of %d files and connections are open"):format(open, most), "raise the limit (ulimit -n)")
  elseif most < FILES_MIN then
    add_here("warning", ("it may open only %d files and connections"):format(most),
      "raise the limit (ulimit -n, LimitNOFILE=) to 65536")
  end
end

function node_checks.certificate(add_here, node, facts)
  local ends_s = node.said and node.said.metrics.mycorrizal_certificate_expires_seconds or 0
  if ends_s == 0 then return end
  local days = (ends_s - facts.clock_ms / 1000) / 86400
  if days < 0 then
    add_here("problem", "its certificate has expired: new connections fail", NEW_CERTIFICATE)
  elseif days < CERTIFICATE_DAYS then
    add_here("warning", ("its certificate ends in %d days"):format(days // 1), NEW_CERTIFICATE)
  end
end

function node_checks.revoked(add_here, node, facts)
  local ends_s = node.said and node.said.metrics.mycorrizal_crl_expires_seconds or 0 -- older nodes don't say
  if ends_s == 0 then return end
  local days = (ends_s - facts.clock_ms / 1000) / 86400
  if days < 0 then
    add_here("warning", "its list of revoked certificates (crl.pem) is old: what was revoked since gets in", NEW_LIST)
  elseif days < LIST_DAYS then
    add_here("warning", ("its list of revoked certificates (crl.pem) ends in %d days"):format(days // 1), NEW_LIST)
  end
end

function node_checks.open_to_all(add_here, node)
  local said = node.said
  local host = said and said.listen:match("^%[?(.-)%]?:%d+$")
  if not host or host:match("^127%.") or host == "::1" then return end
  if said.metrics.mycorrizal_certificate_expires_seconds > 0 then return end
  add_here("warning", ("it listens on %s without TLS"):format(host),
    "whoever reaches that address can read and change everything: give the nodes certificates (option tls)")
end

function node_checks.store(add_here, node)
  local behind_ms = node.said and node.said.metrics.mycorrizal_store_behind_ms or 0
  if behind_ms < BEHIND_MAX_MS then return end
  add_here("warning", ("the object store lacks what it wrote for %s"):format(text.show_duration(behind_ms)),
    "see whether the store can be reached: pulse events --all --kind store")
end

-- ── Of the cluster ──

local cluster_checks <const> = {}

function cluster_checks.versions(findings, facts)
  local seen, list = {}, {}
  for _, node in ipairs(facts.nodes) do
    local version = node.said and node.said.status.version
    if version and not seen[version] then
      seen[version] = true
      list[#list + 1] = version
    end
  end
  table.sort(list)
  if #list < 2 then return end
  add(findings, "warning", nil, "versions differ: " .. table.concat(list, ", "),
    "finish the upgrade: some features wait for it (pulse features)")
end

function cluster_checks.access(findings, facts)
  for _, node in ipairs(facts.nodes) do
    if node.said and node.said.access_unsaid then
      return add(findings, "problem", nil, "it came from a store that does not say who may do what: only owners may",
        "make the users again (pulse user set), or say that there are none (pulse user open)")
    end
  end
end

-- Those that are away, by name and address, and how many there are.
local function missing_voters(facts)
  local names, voters = {}, 0
  for _, server in ipairs(facts.voters and facts.voters.servers or {}) do
    if server.role == "voter" then
      voters = voters + 1
      if not facts.alive[server.id] then
        local name = server.name == "?" and server.id or server.name
        names[#names + 1] = server.addr and ("%s (%s)"):format(name, server.addr) or name
      end
    end
  end
  return names, voters
end

function cluster_checks.voters(findings, facts)
  if not facts.voters or not facts.voters.leader then
    local names, voters = missing_voters(facts)
    local finding = "the consensus group has no leader: nothing can be decided"
    if not names[1] then
      return add(findings, "problem", nil, finding, "see whether its voters reach each other: pulse voters")
    end
    return add(findings, "problem", nil, ("%s; away are %d of %d voters"):format(finding, #names, voters),
      "start " .. table.concat(names, ", "))
  end
  local voters, present = 0, 0
  for _, server in ipairs(facts.voters.servers) do
    if server.role == "voter" then
      voters = voters + 1
      if facts.alive[server.id] then present = present + 1 end
    end
  end
  if present < voters and present * 2 <= voters + 1 then
    add(findings, "problem", nil, ("%d of %d voters live: one more loss, and nothing can be decided"):format(
      present, voters), "bring the others back soon")
  elseif voters == 2 or voters == 1 and #facts.nodes > 2 then
    add(findings, "warning", nil, ("there are %d voters: the loss of one stops all decisions"):format(voters),
      "run three nodes or more")
  end
end

-- One node that is away is missed in all septa: that is one finding.
local function sum_up(counts, all)
  local names, count, of = {}, 0, 0
  for name, some in pairs(counts) do names[#names + 1], count, of = name, count + some, of + all[name] end
  table.sort(names)
  if #names > NAMES_MAX then names = { ("%d septa"):format(#names) } end
  return table.concat(names, ", "), count, of
end

function cluster_checks.hyphae(findings, facts)
  local copies, all, unserved, thin = {}, {}, {}, {}
  for _, septum in ipairs(facts.septa) do copies[septum.name] = septum.replicas + 1 end
  for _, hypha in ipairs(facts.hyphae) do
    local count = hypha.primary and #hypha.in_sync or 0
    all[hypha.septum] = (all[hypha.septum] or 0) + 1
    if count == 0 then
      unserved[hypha.septum] = (unserved[hypha.septum] or 0) + 1
    elseif count < (copies[hypha.septum] or 1) then
      thin[hypha.septum] = (thin[hypha.septum] or 0) + 1
    end
  end
  for name, count in pairs(unserved) do
    add(findings, "problem", nil, ("%s: %d of %d hyphae are not served"):format(name, count, all[name]),
      "start the nodes that have them (pulse hyphae); if they are lost for ever: pulse hypha accept-loss " .. name)
  end
  if next(thin) then
    local names, count, of = sum_up(thin, all)
    add(findings, "warning", nil, ("%s: %d of %d hyphae lack copies"):format(names, count, of),
      "wait until they are copied; with too few nodes they can't be")
  end
end

function cluster_checks.rollouts(findings, facts)
  for _, rollout in ipairs(facts.rollouts or {}) do
    if rollout.state == "back" then
      add(findings, "problem", nil, ("%s went back from %d to %d: %s"):format(
        rollout.name, rollout.version, rollout.before, rollout.reason),
        "publish a better one, or have it tried again: pulse workflow rollout " .. rollout.name)
    end
  end
end

local function judge_workflow(findings, item, where, daemon)
  if item.state ~= "failed" and item.state ~= "wrong" then return end
  add(findings, "problem", where, ("the workflow %s does not run: %s"):format(item.name, item.message or item.state),
    "see pulse workflow log " .. item.name, { workflow = item.name, daemon = daemon })
end

function cluster_checks.workflows(findings, facts)
  for _, item in ipairs(facts.workflows or {}) do
    judge_workflow(findings, item, item.node ~= "" and item.node or nil)
  end
end

-- One that is away is one finding, whatever it runs.
function cluster_checks.daemons(findings, facts)
  for _, daemon in ipairs(facts.daemons or {}) do
    if daemon.state == "away" then
      add(findings, "warning", daemon.name, "this daemon is away",
        "look at its machine, and the network to here; if it never comes back: pulse daemon revoke " .. daemon.name,
        { daemon = daemon.name })
    elseif daemon.state == "connected" then
      for _, item in ipairs(daemon.workflows) do judge_workflow(findings, item, daemon.name, daemon.name) end
    end
  end
end

--- The findings, problems first, then by node. facts: {nodes = {{member, said?, failed?, clock_ms?, doubt_ms?}},
--- clock_ms = what most clocks say, voters, hyphae, septa, workflows?, daemons?, rollouts?}.
---@param facts table
---@return pulse.finding[]
function M.findings(facts)
  local findings = {}
  facts.alive, facts.living = {}, {} -- by id; by name, which a former node may have, too
  for _, node in ipairs(facts.nodes) do
    local alive = node.member.state == "alive"
    facts.alive[node.member.id] = alive
    facts.living[node.member.name] = facts.living[node.member.name] or alive
  end
  for _, check in pairs(cluster_checks) do check(findings, facts) end
  for _, node in ipairs(facts.nodes) do
    local function add_here(level, finding, advice) add(findings, level, node.member.name, finding, advice) end
    if node.member.state ~= "left" then
      for _, check in pairs(node_checks) do check(add_here, node, facts) end
    end
  end
  table.sort(findings, function(a, b)
    if a.level ~= b.level then return a.level == "problem" end
    if (a.node or "") ~= (b.node or "") then return (a.node or "") < (b.node or "") end
    return a.finding < b.finding
  end)
  return findings
end

return M
