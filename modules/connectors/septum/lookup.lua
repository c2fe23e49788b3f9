-- The lookup side of the septum connector: fetches the values of keys from a septum.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"
local stored_records <const> = require "mycorrizal.connector.stored_records"

return {
  is_inside = true,
  reads = function(options) return "septa/" .. options.septum end,
  options = {
    septum = {
      type = "string", required = true, doc = "name of the septum (key-value bucket) in which to look up keys",
    },
    here = cluster_data.HERE,
    prefix = { type = "string", default = "", doc = "prefix to add to each key before the lookup" },
  },
  open = function(options, context)
    local septum, message, code = cluster_data.existing_septum(context.node, options.septum)
    if not septum then return nil, message, code end
    return { node = context.node, name = options.septum, prefix = options.prefix, engine = context.engine }
  end,
  find = function(handle, keys)
    local prefixed_keys, lines_by_key = {}, {}
    for i, key in ipairs(keys) do prefixed_keys[i] = handle.prefix .. key end
    local septum <const>, open_error, open_code = cluster_data.existing_septum(handle.node, handle.name)
    if not septum then return nil, open_error, open_code end
    local values, message, code = septum:get_many(prefixed_keys, { raw = true })
    if not values then return nil, message, code end
    for i, key in ipairs(keys) do
      local value = values[prefixed_keys[i]]
      lines_by_key[key] = value ~= nil and stored_records.line(handle.engine, value) or nil
    end
    return lines_by_key
  end,
  close = function() end,
}
