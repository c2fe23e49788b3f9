-- Commands that consist of subcommands, and their arguments.

local reply <const> = require "redis.reply"

local M <const> = {}

---@alias redis.subcommands table<string, { min: integer?, max: integer?, doc: string, answer: function }>

--- A command of subcommands, with HELP. min, max: arguments behind the name of one.
---@param command string
---@param subcommands redis.subcommands
---@return function
function M.command(command, subcommands)
  local lines = {}
  for name, subcommand in pairs(subcommands) do lines[#lines + 1] = reply.text(name:upper() .. subcommand.doc) end
  table.sort(lines)
  table.insert(lines, 1, reply.text(command:upper() .. " <subcommand> [<arg> ...]. Subcommands are:"))
  local help <const> = { max = 0, answer = function() return reply.array(lines) end }
  return function(self, client, name, ...)
    local subcommand <const>, count = name:lower() == "help" and help or subcommands[name:lower()], select("#", ...)
    if not subcommand then
      return reply.error(("ERR unknown subcommand '%s'. Try %s HELP."):format(name:sub(1, 128), command:upper()))
    end
    if count < (subcommand.min or 0) or count > (subcommand.max or count) then
      return reply.error(("ERR wrong number of arguments for '%s|%s' command"):format(command, name:lower()))
    end
    return subcommand.answer(self, client, ...)
  end
end

--- Parses an integer as Redis does: in decimal, without spaces or a plus sign.
---@param text string
---@return integer?
function M.integer(text)
  local number <const> = text:find "^%-?%d+$" and tonumber(text)
  return math.type(number) == "integer" and number or nil
end

return M
