-- Rules of `pulse doctor` for cluster features that are not active yet.

local text <const> = require "mycorrizal.text"

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

local NAMES_MAX <const> = 8
local MINUTE_MS <const> = 60000

---@param names string[]
local function list(names)
  local shown <const> = table.concat(names, ", ", 1, math.min(#names, NAMES_MAX))
  return #names > NAMES_MAX and ("%s and %d more"):format(shown, #names - NAMES_MAX) or shown
end

local function about(ms) return "about " .. text.show_duration((ms + MINUTE_MS - 1) // MINUTE_MS * MINUTE_MS) end

local function has_held_feature(checkup)
  for _, feature in ipairs(checkup.features) do
    if feature.held then return true end
  end
  return false
end

-- Returns the checkup of a node whose features are delayed. It prefers the leader, which activates them.
local function best_checkup(facts)
  local best
  for _, node in ipairs(facts.nodes) do
    local checkup <const> = node.checkup
    local is_delayed <const> = checkup and checkup.feature_hold
      and (checkup.feature_hold.older[1] or has_held_feature(checkup))
    if is_delayed and (not best or checkup.status.leader == node.member.name) then best = checkup end
  end
  return best
end

function M.cluster.features_held(report, facts)
  local checkup <const> = best_checkup(facts)
  if not checkup then return end
  local hold <const>, inactive <const>, running <const>, stopped <const> = checkup.feature_hold, {}, {}, {}
  for _, feature in ipairs(checkup.features) do
    if not feature.active then inactive[#inactive + 1] = feature.feature end
  end
  if not inactive[1] then return end
  for _, member in ipairs(hold.older) do table.insert(member.running and running or stopped, member.name) end
  table.sort(running)
  table.sort(stopped)
  local subject <const> = ("the features %s are held"):format(list(inactive))
  local remaining_ms <const> = hold.length_ms - hold.elapsed_ms
  local absence <const> = stopped[1] and ("for %s, because these nodes were stopped with an older version: %s")
    :format(about(hold.absence_ms - hold.elapsed_ms), list(stopped))
  if running[1] then
    report("note", ("%s, because these nodes run an older version: %s"):format(subject, list(running)),
      "upgrade those nodes, or roll back the others")
  elseif has_held_feature(checkup) and not hold.ended and (hold.manual or remaining_ms > 1) then
    local duration <const> = hold.manual and "until you activate them" or "for " .. about(remaining_ms)
    report("note", ("%s %s, so that the upgrade can be undone%s")
      :format(subject, duration, absence and ". They are also held " .. absence or ""),
      "to use them now, and give up the rollback, run: pulse features activate" .. (absence and " --force" or ""))
  elseif absence then
    report("warning", ("%s %s"):format(subject, absence),
      "start those nodes with the new version, remove them, or run: pulse features activate --force")
  end
end

return M
