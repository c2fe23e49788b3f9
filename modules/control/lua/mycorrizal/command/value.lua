-- The `pulse value` commands, which show and change values of every type in parts. The page's key browser uses them.

local read <const> = require "mycorrizal.browse.read"
local write <const> = require "mycorrizal.browse.write"

local JSON <const> = require("mycorrizal.command.flags").json

local function with_septum(operation, is_write)
  return function(context, args, flags)
    local septum, message, code = context.node.mycel:septum(args.septum)
    if not septum then return nil, message, code end
    if (flags.index or 0) < 0 then return nil, "--index must not be negative", "EINVAL" end
    local result
    result, message, code = operation(context.node, septum, args, flags)
    if result == nil then return nil, message, code end
    if not result then return { missing = ("the key does not exist in %s"):format(septum.name) } end
    return is_write and { value = { done = true }, text = "" } or { value = result }
  end
end

local function show(node, septum, args, flags) return read.describe(node, septum, args.key, flags) end

local ELEMENT <const> = { "NAME", "Select this hash field, member of a set or sorted set, or stream entry ID." }
local INDEX <const> = { "N", "Select the element at this position. The first element has position 0.", integer = true }
local IF_TAG <const> = {
  "TAG", "Make the change only if the selected element, or else the key, still has this `tag` from `pulse value show`. "
    .. "Equal elements of a list have the same tag, so also pass --if-version for a list.",
}
local IF_VERSION <const> = {
  "V", "Make the change only if the key has this version. 0 means that the key must not exist.", integer = true,
}

---@type myco.command[]
return {
  {
    name = "value show", summary = "Prints a key's type, version and TTL, and a page of its contents, as JSON.",
    doc = "Long values are truncated, and marked with `is_partial`. To print a whole value, use --whole.",
    args = { { "septum" }, { "key" } },
    flags = {
      json = JSON, element = ELEMENT, index = INDEX,
      from = { "N", "Position of the first element to print. (default: 0)", integer = true },
      limit = { "N", "Maximum number of elements to print, up to 1000. (default: 50)", integer = true },
      whole = { false, "Do not truncate a string, or a single element of a hash, list or set." },
    },
    missing = "the key does not exist", run = with_septum(show),
  },
  {
    name = "value set", summary = "Stores a string, or one element of a hash, list, set, sorted set or Redis stream.",
    doc = [[
The key keeps its TTL, unless you pass --ttl. Examples:
  pulse value set boxes u:7 2 --type hash --element tea
  pulse value set boxes todo wash --type list
  pulse value set boxes best 9.5 --type sorted --element ann]],
    args = {
      { "septum" }, { "key" },
      { "value", "The value, member or score. For a stream, pairs of a field and a value.", rest = true },
    },
    flags = {
      json = JSON, index = INDEX, ["if-tag"] = IF_TAG, ["if-version"] = IF_VERSION,
      element = { "NAME", "The field of a hash, the member of a sorted set, or the ID of a stream's new entry." },
      type = { "string|hash|list|set|sorted|stream", "The type of the key. (default: string)" },
      lua = { false, "Parse the value as JSON, and store it as a Lua table, number or boolean." },
      first = { false, "Add the element at the start of the list, instead of at its end." },
      ttl = { "TIME", "Expire the key after this duration.", duration = true },
      ["element-ttl"] = { "TIME", "Expire the hash field after this duration. 0 means no expiry.", duration = true },
      ["if-absent"] = { false, "Fail if the element already exists." },
    },
    run = with_septum(write.set, true),
  },
  {
    name = "value delete", summary = "Deletes one element of a collection, or a whole key.",
    args = { { "septum" }, { "key" } },
    flags = { json = JSON, element = ELEMENT, index = INDEX, ["if-tag"] = IF_TAG, ["if-version"] = IF_VERSION },
    missing = "the key does not exist", run = with_septum(write.delete, true),
  },
}
