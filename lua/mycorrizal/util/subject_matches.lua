--- Returns whether a subject matches a pattern, which may have the wildcards * and >.
---@param pattern string
---@param subject string
---@return boolean
return function(pattern, subject)
  local next_token <const> = subject:gmatch "[^.]+"
  for wanted in pattern:gmatch "[^.]+" do
    local token <const> = next_token()
    if wanted == ">" or not token then return token ~= nil end
    if wanted ~= "*" and wanted ~= token then return false end
  end
  return next_token() == nil
end
