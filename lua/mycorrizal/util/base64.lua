-- Base64 encoding and decoding.

local core <const> = require "mycorrizal.core"

local M <const> = {}

---@param bytes string
---@return string
function M.encode(bytes) return core.to_base64(bytes) end

--- Returns the decoded bytes, or nil if the string is not valid Base64.
---@param text string
---@return string?
function M.decode(text) return core.from_base64(text) end

return M
