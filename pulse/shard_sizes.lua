-- The hyphae of a cluster: each node knows where all are, but only those with a copy know how large it is.

local M <const> = {}

-- What only nodes with a copy know, and the primary best.
local OF_COPY <const> = { "keys", "bytes", "moving", "offset", "serving" }

local function name_of(hypha) return ("%s/%d"):format(hypha.septum, hypha.hypha) end

local function merge(replies)
  local list, by_name = {}, {}
  for _, said in ipairs(replies) do list = said.member.self and said.reply.result.value or list end
  for _, hypha in ipairs(list) do by_name[name_of(hypha)] = hypha end
  for _, said in ipairs(replies) do
    for _, copy in ipairs(said.reply.result.value) do
      local hypha = copy.keys and by_name[name_of(copy)]
      if hypha and (copy.primary_here or not hypha.keys) then
        for _, field in ipairs(OF_COPY) do hypha[field] = copy[field] end
      end
    end
  end
  return list
end

--- The hyphae as the node of the connection knows them, with what the others say of their copies; and the names of the
--- nodes that did not answer.
---@param targets pulse.targets
---@return table[]? hyphae
---@return string[]|string silent or a message
---@return string? code
function M.ask(targets)
  local replies, silent, code = targets:ask_all { op = "command", name = "hyphae", args = {}, flags = {} }
  if not replies then return nil, silent, code end
  return merge(replies), silent
end

return M
