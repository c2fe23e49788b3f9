-- The commands of the program mycorrizal, from its help.

local help <const> = require "scripts.manual.help"
local pages <const> = require "scripts.manual.page"

local INTRODUCTION <const> = [[
The program `mycorrizal` runs nodes and workflows, creates certificates, and works on backups and data directories.
To operate a running cluster, use [`pulse`](pulse.md).
`mycorrizal COMMAND --help` prints that command's section of this page.
]]

-- Several commands accept the node options, which have their own page.
local function without_node_options(command, node_options)
  local own, is_node_option = {}, {}
  for _, row in ipairs(node_options) do is_node_option[row.name] = true end
  for _, row in ipairs(command.rows) do
    if not is_node_option[row.name] then own[#own + 1] = row end
  end
  if #command.rows - #own < #node_options then return false end
  command.rows = own
  return true
end

---@return manual.page
return function()
  local page <const> = pages.new("mycorrizal command-line reference", "the help of mycorrizal", INTRODUCTION)
  local commands, rows = help.read("mycorrizal").rows, {}
  local node_options <const> = help.read("mycorrizal run").rows
  for i, row in ipairs(commands) do
    rows[i] = { ("[`%s`](#mycorrizal-%s)"):format(row.name, pages.anchor(row.name)), pages.inline(row.doc) }
  end
  page:table({ "Command", "Summary" }, rows)
  for _, row in ipairs(commands) do
    local name <const> = "mycorrizal " .. row.name
    local command <const> = help.read(name)
    page:heading(2, name)
    page:listing(command.usage)
    page:entry(name, table.concat(command.text))
    page:comment(command.text)
    if without_node_options(command, node_options) then
      page:add("This command accepts all [node options](options.md#node-options).")
    end
    help.add_options(page, name, command)
  end
  return page
end
