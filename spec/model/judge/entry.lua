-- The sequential specification of one key (docs/data.md, mycorrizal_changes.h and mycorrizal_types.h).
--
-- An entry is immutable. It has a `value` or `elements`, unless the key is missing. `version` is nil until a result has
-- shown it, and `floor` is the key's highest known version. The entry expires between `earliest` and `latest`.

local M <const> = {}

local NEVER <const> = math.huge

M.MISSING = { floor = 0 }

function M.exists(entry) return entry.value ~= nil or entry.elements ~= nil end

local function format_elements(elements, is_sorted)
  local rows <const> = {}
  for i, element in ipairs(elements) do
    rows[i] = ("%s:%s:%g"):format(element[1] or "", element[2] or "", tonumber(element[3]) or 0)
  end
  if is_sorted then table.sort(rows) end
  return table.concat(rows, ",")
end

function M.describe(entry)
  entry.description = entry.description
    or ("%s (version %s, floor %d, expiry %s to %s, written %s)"):format(
      entry.value or entry.elements and format_elements(entry.elements) or "missing",
      entry.version,
      entry.floor,
      entry.earliest,
      entry.latest,
      entry.written
    )
  return entry.description
end

local function copy(entry)
  local result <const> = {}
  for name, value in pairs(entry) do
    result[name] = value
  end
  result.description = nil
  return result
end

function M.without_value(entry) return { floor = entry.floor, written = entry.written } end

local function deleted(change, entry)
  return { floor = entry.floor, written = change.septum.has_loads and change.call.start }
end

local function written(change, entry, contents, keeps_ttl)
  local result <const>, septum <const>, call <const> = deleted(change, entry), change.septum, change.call
  result[type(contents) == "table" and "elements" or "value"] = contents
  local ttl <const> = change.ttl == "never" and NEVER or tonumber(change.ttl) or septum.ttl_ms
  if keeps_ttl and M.exists(entry) then
    result.earliest, result.latest = entry.earliest, entry.latest
  else
    result.earliest, result.latest = call.start_ms + ttl, (change.seen and call.finish_ms or NEVER) + ttl
  end
  result.earliest = math.min(result.earliest, call.start_ms + septum.idle_ms)
  return result
end

-- Each verb returns what the caller sees, and the new entry if it writes.
local VERBS <const> = {}

local NOT_FOUND <const>, INVALID <const> = { status = "ENOTFOUND" }, { status = "EINVAL" }

function VERBS.get(_, entry)
  if entry.elements then return INVALID end
  return entry.value and { value = entry.value, shows_ttl = true } or NOT_FOUND
end

function VERBS.scanned(change, entry)
  return not M.exists(entry) and NOT_FOUND or { value = not change.keys_only and (entry.value or "") or nil }
end

function VERBS.check() return {} end

function VERBS.put(change, entry) return {}, written(change, entry, change.value, change.keep_ttl) end

function VERBS.swap(change, entry) return { value = entry.value or "" }, written(change, entry, change.value) end

function VERBS.update(change, entry)
  return { value = entry.value or "" }, written(change, entry, change.value, true)
end

function VERBS.process(change, entry)
  return { value = entry.value or "" }, written(change, entry, (entry.value or "") .. change.value, true)
end

function VERBS.append(change, entry)
  local value <const> = (entry.value or "") .. change.value
  return { count = #value }, written(change, entry, value, not change.ttl)
end

function VERBS.incr(change, entry)
  if entry.value and not entry.value:find "^%-?%d+$" then return INVALID end
  local sum <const> = tonumber(entry.value or change.initial or 0) + tonumber(change.delta)
  return { count = sum }, written(change, entry, tostring(sum), not change.ttl)
end

function VERBS.del(change, entry) return M.exists(entry) and {} or NOT_FOUND, deleted(change, entry) end

VERBS.invalidate = VERBS.del

function VERBS.take(change, entry)
  return entry.value and { value = entry.value } or NOT_FOUND, deleted(change, entry)
end

function VERBS.touch(change, entry)
  if not entry.value then return NOT_FOUND end
  return { value = change.verb == "touch" and entry.value or nil }, written(change, entry, entry.value)
end

VERBS.expire = VERBS.touch

-- A loader stores its value only if nothing has written the key since the load began. Its TTL is only a lower bound.
function VERBS.store_loaded(change, entry)
  if M.exists(entry) or (entry.written or 0) > change.loaded_at then return { status = "impossible" } end
  local result <const> = written(change, entry, change.value)
  result.earliest, result.latest, result.written =
    math.min(result.earliest, change.call.start_ms + change.septum.ttl_ms), NEVER, entry.written
  return {}, result
end

local function find_field(elements, field)
  for index, element in ipairs(elements) do
    if element[1] == field then return index end
  end
end

local function edit_elements(change, elements)
  local element <const> = { change.field or "", change.value or "", change.score }
  local place <const> = change.place == "-1" and #elements or (tonumber(change.place) or 0) + 1
  local index <const> = change.field and find_field(elements, change.field)
  if change.edit == "put" or change.edit == "replace" then
    elements[index or #elements + 1] = element
  elseif change.edit == "drop" then
    if index then table.remove(elements, index) end
  elseif change.edit == "insert" then
    table.insert(elements, change.place == "-1" and #elements + 1 or math.min(place, #elements + 1), element)
  elseif change.edit == "set" then
    if elements[place] then elements[place] = element end
  else
    return { elements[place] and table.remove(elements, place) }
  end
end

local function by_score(a, b) return a[3] < b[3] or a[3] == b[3] and a[1] < b[1] end

function VERBS.edit(change, entry)
  local elements <const> = change.edit == "replace" and {} or { table.unpack(entry.elements or {}) }
  local removed <const> = edit_elements(change, elements)
  if change.type == "sorted" then table.sort(elements, by_score) end
  local result <const> = #elements > 0 and written(change, entry, elements, true) or deleted(change, entry)
  if change.edit == "replace" and entry.earliest then -- The manual does not say whether this keeps the TTL.
    result.earliest, result.latest = math.min(result.earliest, change.call.start_ms + change.septum.ttl_ms), NEVER
  end
  return { items = removed, may_be_missing = not entry.elements, may_keep_version = true }, result
end

function VERBS.hash_incr(change, entry)
  local elements <const> = { table.unpack(entry.elements or {}) }
  local index <const> = find_field(elements, change.field)
  local sum <const> = tonumber(index and elements[index][2] or 0) + tonumber(change.delta)
  elements[index or #elements + 1] = { change.field, tostring(sum) }
  return { count = sum }, written(change, entry, elements, true)
end

function VERBS.elements(change, entry)
  local selected <const>, from <const> = {}, tonumber(change.from or 0)
  for index, element in ipairs(entry.elements or {}) do
    if
      (not change.field or element[1] == change.field)
      and index > from
      and index <= from + (tonumber(change.max) or NEVER)
      and (not change.low or element[3] >= change.low and element[3] <= change.high)
    then
      selected[#selected + 1] = element
    end
  end
  return { items = selected, count = #(entry.elements or {}), may_be_missing = not entry.elements }
end

local function failed_condition(change, entry)
  local exists <const> = M.exists(entry)
  if change.if_absent and exists then return { status = "ECONFLICT" } end
  if (change.if_present or change.if_version) and not exists then
    return { status = "ECONFLICT", may_be_missing = true }
  end
  if not change.if_version then return nil end
  local differs <const> = entry.version ~= tonumber(change.if_version)
  if entry.version and differs or not entry.version and change.seen and change.seen.status == "ECONFLICT" then
    return { status = "ECONFLICT" }
  end
end

--- Returns what the caller of a change sees, and the new entry if the change writes.
function M.apply(change, entry)
  local failure <const> = failed_condition(change, entry)
  if failure then return failure end
  return VERBS[change.verb](change, entry)
end

local function fits_result(change, expected, entry)
  local seen <const>, is_unordered <const> = change.seen, change.type == "hash" or change.type == "set"
  if expected.value and expected.value ~= (seen.value or "") then return false end
  if expected.count and seen.count and expected.count ~= seen.count then return false end
  if
    expected.items
    and seen.items
    and format_elements(expected.items, is_unordered) ~= format_elements(seen.items, is_unordered)
  then
    return false
  end
  if not (expected.shows_ttl and seen.ttl) or change.septum.idle_ms < NEVER or change.septum.has_loads then
    return true
  end
  return seen.ttl == 0 and entry.latest == NEVER or seen.ttl > 0 and entry.earliest < NEVER
end

--- Returns the entry after a change, or nil if the result that the caller saw is impossible for this entry.
function M.step(change, entry)
  local expected <const>, result <const> = M.apply(change, entry)
  local seen <const>, status <const> = change.seen, expected.status or "OK"
  if not seen then return status ~= "impossible" and (result or entry) or nil end
  local is_missing <const> = seen.status == "ENOTFOUND" and expected.may_be_missing
  if seen.status ~= status and not is_missing and not (seen.status == "DONE" and status ~= "ECONFLICT") then
    return nil
  end
  if seen.status ~= "OK" then return result or entry end
  if not fits_result(change, expected, entry) then return nil end
  local version <const> = seen.version ~= 0 and seen.version
  if not version or not M.exists(result or entry) then return result or entry end
  if not result and entry.version then return entry.version == version and entry or nil end
  if version < entry.floor or result and version == entry.floor and not expected.may_keep_version then return nil end
  local learned <const> = copy(result or entry)
  learned.version, learned.floor = version, version
  return learned
end

return M
