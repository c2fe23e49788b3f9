-- The text form of programs. Each line is one call: `ID ACTOR VERB key=value…`, in which `+` stands for a space.

local M <const> = {}

--- Appends a line, and returns it. The arguments are converted to strings, and `true` to "1".
function M.add(program, actor, verb, args)
  local last <const> = program[#program]
  local line <const> = { id = last and last.id + 1 or 1, actor = actor, verb = verb, args = {} }
  for name, value in pairs(args or {}) do
    line.args[name] = value == true and "1" or value and tostring(value) or nil
  end
  program[#program + 1] = line
  return line
end

function M.format_line(line)
  local words <const> = {}
  for name, value in pairs(line.args) do
    words[#words + 1] = name .. "=" .. value:gsub(" ", "+")
  end
  table.sort(words)
  table.insert(words, 1, ("%d %d %s"):format(line.id, line.actor, line.verb))
  return table.concat(words, " ")
end

function M.format(program)
  local lines <const> = {}
  for i, line in ipairs(program) do
    lines[i] = M.format_line(line) .. "\n"
  end
  return table.concat(lines)
end

function M.parse(text)
  local program <const> = {}
  for row in text:gsub("#[^\n]*", ""):gmatch "%S[^\n]*" do
    local id <const>, actor <const>, verb <const>, rest <const> = row:match "^(%d+) (%d+) (%S+)(.*)$"
    if not id then error("expected `ID ACTOR VERB key=value…`, but found: " .. row, 0) end
    local args <const> = {}
    for name, value in rest:gmatch "([%w_]+)=(%S*)" do
      args[name] = value:gsub("%+", " ")
    end
    program[#program + 1] = { id = tonumber(id), actor = tonumber(actor), verb = verb, args = args }
  end
  return program
end

--- Splits a list at a separator, and keeps empty elements. Returns an empty list for nil or "".
function M.split(text, separator)
  local parts <const> = {}
  if not text or text == "" then return parts end
  for part in (text .. separator):gmatch("(.-)" .. separator) do
    parts[#parts + 1] = part
  end
  return parts
end

--- Returns the options in the spec of a septum or stream, such as "kind=durable shards=2".
function M.spec_options(spec)
  local options <const> = {}
  for name, value in (spec or ""):gmatch "([%w_]+)=(%S+)" do
    options[name] = tonumber(value) or value
  end
  return options
end

--- Returns the changes in the argument `changes`, which is a list of `VERB:KEY:VALUE:CONDITION`. The value of `incr` is
--- its delta.
function M.changes(text)
  local changes <const> = {}
  for i, change in ipairs(M.split(text, ",")) do
    local verb <const>, key <const>, value <const>, condition <const> = table.unpack(M.split(change, ":"))
    changes[i] = { verb = verb, key = key, [verb == "incr" and "delta" or "value"] = value ~= "" and value or nil }
    if condition and condition ~= "" then changes[i][condition] = "1" end
  end
  return changes
end

return M
