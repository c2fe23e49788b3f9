-- Builds a successful JSON response that must not be cached.

local json <const> = require "mycorrizal.json"

---@param value any
---@param etag string?
---@return myco.http.answer
return function(value, etag)
  local headers <const> = { ["Content-Type"] = "application/json", ["Cache-Control"] = "no-store", ETag = etag }
  return { headers = headers, body = json.encode_exact(value) .. "\n" }
end
