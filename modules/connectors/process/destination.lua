-- Records for a program, as lines of JSON. Each batch has a program of its own, which has to end well; or one stays,
-- and answers each line with a line.

local json <const> = require "mycorrizal.json"
local partners <const> = require "mycorrizal.connector.subprocess"

local M <const> = {}

function M.open(options, context)
  return {
    answers = options.answers,
    partner = partners.new {
      command = options.command, folder = context.base, memory = options.memory, timeout = options.timeout,
      log = context.log,
    },
  }
end

-- Each line by its row, and what was answered to it: a text refuses the record.
local function ask(partner, batch)
  local lines, rows, failures = {}, {}, {}
  local found <const>, last <const> = batch:sample(1, batch:count())
  for row = 1, last do
    if found[row] then lines[#lines + 1], rows[#rows + 1] = found[row], row end
  end
  local answers, message, code = partner:ask(lines)
  if not answers then return nil, message, code end
  for i, answer in ipairs(answers) do
    local reason = answer:find '^%s*"' and json.decode(answer)
    if reason then failures[#failures + 1] = { row = rows[i], reason = reason } end
  end
  return true, failures
end

function M.write(handle, batch)
  if batch:count() == 0 then return true end
  if handle.answers then return ask(handle.partner, batch) end
  return handle.partner:give(batch:json())
end

function M.close(handle) handle.partner:stop() end

return M
