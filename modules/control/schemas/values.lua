-- Response schemas: the parts of values that the key browser shows and changes.

local VALUE <const> = "Text?: The string, the JSON of a Lua value, the member of a set, or a sorted set's score."
local IS_LUA <const> = "boolean?: The value is a Lua table, number or boolean, written as JSON."
local IS_PARTIAL <const> = "boolean?: The value is truncated or cannot be expressed in JSON. Do not write it back."

return {
  types = {
    Element = {
      "An element of a collection.",
      index = "integer", tag = "string: A digest of the element, for the parameter `if-tag`.", size = "integer",
      name = "Text?: The field of a hash, the member of a sorted set, or the ID of a stream's entry.",
      is_name_partial = "boolean?: The name is truncated.", value = VALUE, is_lua = IS_LUA, is_partial = IS_PARTIAL,
      fields = "Text[]?: The fields of a stream's entry, each followed by its value.",
      expires_ms = "integer?: The remaining TTL of a hash field, in milliseconds.",
    },
  },
  responses = {
    ["GET /septa/:septum/value"] = {
      "A key's type, version and TTL, with its value or a page of its elements.",
      type = "string", version = "integer", expires_ms = "integer?: The key's remaining TTL, in milliseconds.",
      tag = "string: Identifies the version and the septum, for the parameter `if-tag`.",
      value = VALUE, is_lua = IS_LUA, is_partial = IS_PARTIAL, size = "integer?: The size of a string, in bytes.",
      count = "integer?: The number of elements in a collection.", elements = "Element[]?",
    },
    ["PUT /septa/:septum/value"] = "Done",
    ["DELETE /septa/:septum/value"] = "Done",
    ["POST /septa/:septum/expire"] = "Done",
  },
}
