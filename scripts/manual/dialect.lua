-- Converts GitHub's Markdown, in which the pages are written, to the dialect that MkDocs reads. MkDocs needs a blank
-- line before a list or table, indents the content of a list item by four spaces, and does not unescape a pipe in a
-- table's code span. The markers of promises are removed, because only spec/docs/promises_spec.lua needs them.

local source <const> = require "scripts.manual.source"

local M <const> = {}

local function remove_marker(line) return (line:gsub("(%S)<!%-%-%S+%-%->([ |]*)$", "%1%2")) end

local function convert_links(line, follow)
  local spans <const> = {}
  local masked <const> = line:gsub("`.-`", function(span)
    spans[#spans + 1] = line:find("^%s*|") and span:gsub("\\|", "|") or span
    return "\1" .. #spans .. "\1"
  end)
  return (masked:gsub("%]%(([^)%s]+)%)", function(link) return "](" .. follow(link) .. ")" end)
    :gsub("\1(%d+)\1", function(index) return spans[tonumber(index)] end))
end

--- Converts a page.
---@param text string
---@param follow fun(link: string): string receives the target of each link, and returns the target to use
---@return string
function M.convert(text, follow)
  local lines, columns = {}, {} -- For each open list item, the column at which its content starts.
  local in_code, previous = false, "blank"
  for _, line in ipairs(source.lines(text)) do
    local indent <const> = #line:match("^ *")
    local marker <const> = not in_code and (line:match("^ *[-*] +") or line:match("^ *%d+%. +"))
    local is_fence <const> = line:find("^ *```") ~= nil
    local kind <const> = line == "" and "blank" or is_fence and "fence" or line:find("^ *|") and "table" or "text"
    local depth <const> = #columns
    if not in_code and kind ~= "blank" and (marker or kind ~= "text" or previous ~= "text") then
      while columns[1] and indent < columns[#columns] do columns[#columns] = nil end
    end
    local starts_list <const> = marker and #columns == depth
    local starts_block <const> = starts_list or kind ~= previous and kind ~= "blank"
    if not in_code and previous ~= "blank" and starts_block then lines[#lines + 1] = "" end
    line = ("    "):rep(line == "" and 0 or #columns) .. line:sub(math.min(indent, columns[#columns] or 0) + 1)
    lines[#lines + 1] = (in_code or is_fence) and line or convert_links(remove_marker(line), follow)
    columns[#columns + 1] = marker and #marker or nil
    in_code, previous = in_code ~= is_fence, kind
  end
  return table.concat(lines, "\n") .. "\n"
end

return M
