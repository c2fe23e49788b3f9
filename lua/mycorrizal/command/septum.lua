-- Commands about septa: list, show, create and alter.

local flags_of_many <const> = require "mycorrizal.command.flags"
local listing <const> = require "mycorrizal.listing"
local text <const> = require "mycorrizal.text"
local there <const> = require "mycorrizal.command.there"

local JSON <const> = flags_of_many.json

-- Those that the runtime made for itself begin with _, and are shown when asked for.
local function list(context, _, flags)
  local all, message, code = listing.inspect(context.node, "septa")
  if not all then return nil, message, code end
  local septa = {}
  for _, septum in ipairs(all) do
    if flags.all or septum.name:sub(1, 1) ~= "_" then septa[#septa + 1] = septum end
  end
  return { value = septa, columns = { "name", "kind", "hyphae", "replicas", "ttl_ms", "level" } }
end

-- How much of its limits a septum has used, up to 1; nil: it has none.
local function part_used(septum)
  local limits <const> = {}
  for _, option in ipairs(septum.options) do limits[option.option] = option.value end
  local size <const>, entries <const> = text.size_bytes(limits.size), tonumber(limits.entries)
  local used <const> = math.max(size > 0 and septum.bytes / size or 0, entries > 0 and septum.keys / entries or 0)
  return size + entries > 0 and math.floor(used * 100 + 0.5) / 100 or nil
end

-- With how much each holds, as the primaries of its hyphae say.
local function list_sizes(context, args, flags)
  local result, message, code = there.ask(context.client, { name = "septa", args = args, flags = { all = flags.all } })
  if not result or not flags.sizes then return result, message, code end
  local to <close> = require("pulse.targets").new(context.client)
  local hyphae, silent
  hyphae, silent, code = require("pulse.copies").ask(to)
  if not hyphae then return nil, silent --[[@as string]], code end
  local by_name <const> = {}
  for _, septum in ipairs(result.value) do by_name[septum.name], septum.keys, septum.bytes = septum, 0, 0 end
  for _, hypha in ipairs(hyphae) do
    local septum <const> = by_name[hypha.septum]
    if septum then septum.keys, septum.bytes = septum.keys + (hypha.keys or 0), septum.bytes + (hypha.bytes or 0) end
  end
  for _, septum in ipairs(result.value) do septum.used = part_used(septum) end
  result.columns = { "name", "kind", "keys", "bytes", "hyphae", "replicas", "ttl_ms", "level" }
  result.head = silent[1] and "no answer: " .. table.concat(silent --[[@as string[] ]], ", ") or nil
  return result
end

-- ── One ──

-- How many of its hyphae each node is primary of: "n1 22, n2 21, n3 21".
local function where(hyphae, name)
  local counts, names, words = {}, {}, {}
  for _, hypha in ipairs(hyphae) do
    if hypha.septum == name then
      local primary = hypha.primary or "nobody"
      if not counts[primary] then names[#names + 1] = primary end
      counts[primary] = (counts[primary] or 0) + 1
    end
  end
  table.sort(names)
  for i, node in ipairs(names) do words[i] = ("%s %d"):format(node, counts[node]) end
  return table.concat(words, ", "), counts
end

local USE <const> = { "entries", "bytes", "hits", "misses", "evictions", "expirations", "refused" }

local function use(here)
  local words = {}
  for i, name in ipairs(USE) do words[i] = ("%s %d"):format(name, here[name]) end
  if here.compression_out > 0 then
    words[#words + 1] = ("compressed %.1f times"):format(here.compression_in / here.compression_out)
  end
  return "primaries on this node: " .. table.concat(words, ", ")
end

local function show(context, args)
  local septum, message, code = context.node:inspect("septa/" .. args.name)
  if code == "ENOTFOUND" then return { missing = ("there is no septum %s"):format(args.name) } end
  if not septum then return nil, message, code end
  local hyphae
  hyphae, message, code = context.node:inspect("hyphae/" .. args.name)
  if not hyphae then return nil, message, code end
  local line, counts = where(hyphae, args.name)
  local rows = {}
  for i, option in ipairs(septum.options) do
    rows[i] = {
      option = option.option, value = option.value, default = option.default,
      changes = option.fixed == "" and "yes" or "no: " .. option.fixed,
    }
  end
  septum.primaries = counts
  return {
    value = septum, rows = rows, columns = { "option", "value", "default", "changes" },
    head = ("%s, %d hyphae, primaries on %s\n%s"):format(septum.kind, septum.hyphae, line, use(septum.here)),
  }
end

-- ── Made, and changed ──

-- Flags whose values go as they are into the options of that name.
local FLAGS <const> = {
  kind = { "cache|durable", "default: durable" },
  replicas = { "N", "copies besides the primary", integer = true },
  ttl = { "TIME", "how long values live: 30s, 10m, 30d; default: for ever", duration = true },
  hyphae = { "N", "shards", integer = true },
  level = { "memory|replicated|disk|object", "what an acknowledgement means" },
  idle = { "TIME", "what nobody reads or writes for so long expires; default: never", duration = true },
  size = { "BYTES", "of all entries together: 64MiB, 2GiB; default: no limit" },
  entries = { "N", "of all together; default: no limit", integer = true },
  ["min-in-sync"] = { "N", "in-sync copies that a write needs, with the primary; default: 1", integer = true },
  ["value-size"] = { "BYTES", "of one value; default: what the nodes allow" },
  spread = { "LABEL", "copies differ in that label of their nodes while they can: region, zone, rack or host" },
  eviction = { "lfu|lru|none", "what a full cache does (none: it refuses); default: lfu" },
  read = { "primary|local|near", "who answers a get: primary, or also local copies (local), and a near cache (near)" },
  near = { "BYTES", "with --read near: what each node keeps at most; default: 16MiB" },
  compression = { "none|zstd", "how values are kept, on disks and in the object store, too; default: none" },
  ["compression-min"] = { "BYTES", "with --compression zstd: shorter values stay as they are; default: 1KiB" },
  types = { "no|yes", "yes: values may also be hashes, lists, sets and sorted sets; default: no" },
}

local function create(context, args, flags)
  local options = { kind = "durable" }
  for name in pairs(FLAGS) do
    if flags[name] ~= nil then options[(name:gsub("-", "_"))] = flags[name] end
  end
  local septum, message, code = context.node.mycel:septum(args.name, options)
  if not septum then return nil, message, code end
  return { value = { name = args.name }, text = "" }
end

local function alter(context, args, flags)
  local version, message, code = context.node.mycel:alter(
    args.name, table.concat(args.options, " "), flags["if-version"])
  if not version then return nil, message, code end
  return { value = { name = args.name, version = version }, text = "" }
end

local function delete(context, args, flags)
  local septum = context.node.mycel:septum(args.name)
  if septum and not flags.yes then
    local count = septum:count()
    return nil, ("that deletes %s on all nodes, for good%s. If so: --yes"):format(
      args.name, count and (", with its %d key%s"):format(count, count == 1 and "" or "s") or ""), "EBUSY"
  end
  local done, message, code = context.node.mycel:delete_septum(args.name)
  if code == "ENOTFOUND" then return { missing = message } end
  if not done then return nil, message, code end
  return { value = { deleted = args.name }, text = "" }
end

local function with_json(flags)
  local all = { json = JSON }
  for name, flag in pairs(flags) do all[name] = flag end
  return all
end

---@type myco.command[]
return {
  {
    name = "septa", summary = "The septa (buckets) of the cluster.", args = {},
    flags = {
      json = JSON, all = { false, "also those of the runtime itself" },
      sizes = { false, "with their keys and bytes: all nodes are asked" },
    },
    client = list_sizes, run = list,
  },
  {
    name = "septum",
    summary = "A septum: its options, and which nodes are its primaries.",
    args = { { "name", names = "septa" } }, flags = { json = JSON }, missing = "no such septum", run = show,
  },
  {
    name = "septum create",
    summary = "Creates a septum.", doc = "One that is there already, of the same kind, is left as it is.",
    args = { { "name" } }, flags = with_json(FLAGS), run = create,
  },
  {
    name = "septum alter",
    summary = "Changes options of a septum.",
    doc = "Such as: pulse septum alter carts ttl=1d size=2GiB\n"
      .. "pulse septum NAME shows all options, and why some can't change.",
    args = { { "name", names = "septa" }, { "options", rest = true } },
    flags = { json = JSON, ["if-version"] = flags_of_many["if-version"] }, run = alter,
  },
  {
    name = "septum delete",
    summary = "Deletes a septum on all nodes, with all that is in it.",
    args = { { "name", names = "septa" } },
    flags = { json = JSON, yes = { false, "it is meant" } }, missing = "there is no such septum", run = delete,
  },
}
