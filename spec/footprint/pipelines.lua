-- Random pipelines of Redis commands, and a client that sends them.

local resp <const> = require "spec.support.resp"

local M <const> = {}

local KEYS_PER_TYPE <const>, COMMANDS_MAX <const> = 6, 8

-- The kind is "r" for a read, and "w" for a write whose change is no larger than the command and its reply. With "W",
-- the write may store the whole value again. Lowercase letters stand for a key of one type, and `v` for a value.
local COMMANDS <const> = {
  "w SET s v", "w SET s v", "w SET s v NX", "w SET s v GET", "w SET s v EX 86400", "w MSET s v s v", "w GETDEL s",
  "w DEL s", "W APPEND s v", "W EXPIRE s 86400", "W RENAME s s", "r GET s", "r GET s", "r GET s", "r MGET s s",
  "r STRLEN s", "r GETRANGE s 0 999", "r EXISTS s", "w INCR c", "w INCR c", "r GET c",
  "w HSET h f v", "w HDEL h f", "r HGET h f", "r HMGET h f f", "w LPUSH l v", "w RPOP l", "w RPOP l", "r LRANGE l 0 1",
  "w ZADD z 1 v", "w ZPOPMIN z", "r ZRANGE z 0 0", "r GET l", "r DBSIZE",
}

--- Expands a value of the form NAME~SIZE, as the programs of spec/model/ have them.
local function expand(word)
  local name <const>, size <const> = word:match "^(%w+~)(%d+)$"
  return name and name:rep(size // #name + 1):sub(1, tonumber(size)) or word
end

--- Returns the commands of a pipeline, each as its kind and its words.
---@param random fun(count: integer): integer
---@param id integer Makes the values unique.
---@param value_size integer
---@return string[]
function M.generate(random, id, value_size)
  local commands <const>, values = {}, 0
  local function fill(letter)
    if letter ~= "v" then return " " .. letter .. random(KEYS_PER_TYPE) end
    values = values + 1
    return (" r%d%02d~%d"):format(id, values, random(2) == 1 and value_size or 40)
  end
  for i = 1, random(COMMANDS_MAX) do commands[i] = COMMANDS[random(#COMMANDS)]:gsub(" (%l)%f[ \0]", fill) end
  return commands
end

--- Sends the commands at once. Returns their replies, and an upper bound for the bytes that they have changed.
---@param client spec.resp
---@param commands string[]
---@return string[]
---@return integer
function M.send(client, commands)
  local requests <const>, replies <const>, changed = {}, {}, 0
  for i, command in ipairs(commands) do
    local words <const> = resp.words(command:sub(3))
    for j, word in ipairs(words) do words[j] = expand(word) end
    requests[i] = resp.command(words)
  end
  client:send(table.concat(requests))
  for i in ipairs(commands) do replies[i] = client:read() end
  for i, command in ipairs(commands) do
    if command:find "^[wW]" then changed = changed + #requests[i] + #replies[i] end
    if command:find "^W" then changed = math.huge end
  end
  return replies, changed
end

--- Returns the replies as one word, in which a long one is cut, and an error is reduced to its code.
---@param replies string[]
---@return string
function M.abbreviate(replies)
  local words <const> = {}
  for i, reply in ipairs(replies) do
    local short <const> = #reply > 24 and ("%s..%s(%d)"):format(reply:sub(1, 10), reply:sub(-10), #reply)
    words[i] = reply:match "^%-%u+" or short or reply
  end
  return (table.concat(words, ";"):gsub("[ :]", "_"))
end

return M
