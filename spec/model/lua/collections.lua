-- The verbs on hashes, lists, sets and sorted sets. An element is reported as its field, value and score.

local convert <const> = require "spec.model.lua.convert"

local M <const> = {}

local function options_of(args) return { timeout = args.timeout, fence = args.fence or nil } end

local function collection(args, driver, call)
  return driver:api(args.type, call.septum[args.type](call.septum, args.key))
end

local function done(value, message, code)
  if value == nil and type(message) == "string" then return nil, message, code end
  return {}
end

-- Converts the result of a call that returns one element, or nil if there is none.
local function one(shape, value, second, code)
  if value == nil and type(second) == "string" then return nil, second, code end
  return { items = { value and shape(value, second) or nil } }
end

local function list_element(value) return { "", value } end

local function scored_element(member, score) return { member, "", score } end

local function many(shape, values, second, code)
  if not values then return nil, second, code end
  local items <const> = {}
  for key, value in pairs(values) do
    items[#items + 1] = shape(value, type(second) == "table" and second[key], key)
  end
  return { items = items }
end

local function hash_element(value, _, field) return { field, value } end

local function set_element(member) return { member } end

local function position(args) return args.place == "-1" and -1 or tonumber(args.place) + 1 end

local EDITS <const> = { hash = {}, list = {}, set = {}, sorted = {} }

function EDITS.hash.put(hash, args, options)
  if args.form % 2 == 0 then return done(hash:put(args.field, args.value, options)) end
  return done(hash:put_all({ [args.field] = args.value }, options))
end

function EDITS.set.put(set, args, options) return done(set:add(args.field, options)) end

function EDITS.sorted.put(sorted, args, options)
  if args.form % 2 == 0 then return done(sorted:put(args.field, tonumber(args.score), options)) end
  return done(sorted:put_all({ [args.field] = tonumber(args.score) }, options))
end

function EDITS.hash.drop(container, args, options) return done(container:del(args.field, options)) end

EDITS.set.drop, EDITS.sorted.drop = EDITS.hash.drop, EDITS.hash.drop

function EDITS.list.insert(list, args, options)
  if args.place == "1" then return done(list:insert(position(args), args.value, options)) end
  if args.place == "0" then return done(list:push_first(args.value, options)) end
  if args.form % 2 == 0 then return done(list:push(args.value, options)) end
  return done(list:push_all({ args.value }, options))
end

function EDITS.list.set(list, args, options) return done(list:set(position(args), args.value, options)) end

function EDITS.list.remove(list, args, options)
  if args.place == "1" then return many(list_element, list:remove(position(args), 1, options)) end
  return one(list_element, list[args.place == "0" and "pop_first" or "pop"](list, options))
end

function EDITS.sorted.remove(sorted, args, options)
  return one(scored_element, sorted[args.place == "0" and "pop_first" or "pop"](sorted, options))
end

function M.edit(args, driver, call)
  if args.edit ~= "replace" then
    return EDITS[args.type][args.edit](collection(args, driver, call), args, options_of(args))
  end
  local contents <const> = args.type == "hash" and { [args.field] = args.value } or { args.field or args.value }
  return done(call.septum:put_collection(args.key, args.type, contents, options_of(args)))
end

function M.hash_incr(args, driver, call)
  return convert.result("count", collection(args, driver, call):incr(args.field, tonumber(args.delta)))
end

local READS <const> = {}

function READS.hash(hash, args, options)
  if not args.field then return many(hash_element, hash:all(options)) end
  if args.form % 2 == 0 then return many(hash_element, hash:get_many({ args.field }, options)) end
  return one(function(value) return { args.field, value } end, hash:get(args.field, options))
end

function READS.list(list, args, options)
  if not args.from then return many(list_element, list:all(options)) end
  if args.max == "1" then return one(list_element, list:get(args.from + 1, options)) end
  return many(list_element, list:range(args.from + 1, args.from + args.max, options))
end

function READS.set(set, args, options)
  if not args.field then return many(set_element, set:all(options)) end
  return one(function() return { args.field } end, set:has(args.field, options))
end

function READS.sorted(sorted, args, options)
  if args.low then
    return many(scored_element, sorted:between(tonumber(args.low), tonumber(args.high), nil, options))
  end
  if args.field then
    return one(function(score) return { args.field, "", score } end, sorted:score(args.field, options))
  end
  if args.form % 2 == 0 then return many(scored_element, sorted:all(options)) end
  return many(scored_element, sorted:range(1, -1, options))
end

function M.elements(args, driver, call)
  local container <const>, options <const> = collection(args, driver, call), options_of(args)
  local is_whole <const> = not (args.field or args.from or args.low)
  if is_whole and args.form == 5 then
    driver:note_use "container:count"
    return convert.result("count", container:count(options))
  elseif is_whole and args.form == 4 and args.type == "list" then
    local values <const>, message <const>, code <const> = call.septum:get_collection(args.key, options)
    return many(list_element, values or not message and {} or nil, message, code)
  end
  return READS[args.type](container, args, options)
end

return M
