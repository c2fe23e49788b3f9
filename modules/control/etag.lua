-- Lost updates: what was read bears its version in its ETag, and who changes it shows that in If-Match. Then it is
-- changed only when nobody else did meanwhile; if somebody did, the answer is 412.
--
--     ETag: "12-5e1f…"    version 12, and a digest of the answer, in which more may change than the version
--     If-Match: "12-5e1f…"    as --if-version 12 of pulse
--     If-None-Match: *        as --if-version 0: only if there is none

local core <const> = require "mycorrizal.core"

local M <const> = {}

local DIGITS <const> = 32

--- The tag of an answer.
---@param body string
---@param version integer? of what it shows
---@return string
function M.tag(body, version)
  local digest = core.digest(body):sub(1, DIGITS)
  return version and ('"%d-%s"'):format(version, digest) or ('"%s"'):format(digest)
end

--- The version that a change is only for; nil: for any.
---@param headers table<string, string>
---@return string?
---@return string? message what is wrong with the headers
function M.wanted(headers)
  if headers["if-none-match"] == "*" then return "0" end
  local match = headers["if-match"]
  if not match then return nil end
  local tag = match:match '^%s*W?/?"([%x-]+)"%s*$' or "" -- a proxy that compresses makes weak ones of them
  local version = tag:match "^(%d+)%-%x+$" or tag:match "^%d+$"
  if version then return version end
  return nil, "If-Match must be a single ETag from a GET response, but is: " .. match
end

return M
