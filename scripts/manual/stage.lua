-- Prepares the input of MkDocs in the directory that the argument names:
--
--   source/          README.md and every page or file that it links to, directly or not, at its path in the repository
--   navigation.yml   the sections and pages of docs/README.md

local dialect <const> = require "scripts.manual.dialect"
local source <const> = require "scripts.manual.source"

local CONTENTS <const> = "docs/README.md"
local output <const> = assert(..., "usage: stage.lua DIRECTORY")
local problems, staged = {}, {}

local function is_directory(path) return source.exists(path .. "/.") end

local stage

-- Stages the target of a link, and returns the link for the site. A directory becomes a page that lists its files.
local function follow(page, link)
  if link:find("^%a+:") or link:find("^#") then return link end
  local file, anchor = link:match("^([^#]*)(.*)$")
  local target <const> = source.resolve(page, file)
  if not target or not source.exists(target) then
    problems[#problems + 1] = ("%s: the link to %s is broken"):format(page, link)
    return link
  end
  if not is_directory(target) then
    stage(target)
    return link
  end
  local listing <const> = { "# " .. target, "" }
  for _, path in ipairs(source.find(target, "*")) do
    listing[#listing + 1] = ("- [`%s`](%s)"):format(path:sub(#target + 2), path:sub(#target + 2))
  end
  stage(target .. "/README.md", not source.exists(target .. "/README.md") and table.concat(listing, "\n") or nil)
  return file:gsub("/$", "") .. "/README.md" .. anchor
end

---@param path string
---@param text string? replaces the content of the file
function stage(path, text)
  if staged[path] then return end
  staged[path], text = true, text or source.read(path)
  if path:find("%.md$") then text = dialect.convert(text, function(link) return follow(path, link) end) end
  source.write(("%s/source/%s"):format(output, path), text)
end

local function title_of(path) return (("\n" .. source.read(path)):match("\n# ([^\n]+)") or path):gsub("`", "") end

-- Each "## " heading is a section, and the first link of each table row is a page.
-- The pages in a directory NAME/ appear below NAME.md.
local function navigation()
  local lines, listed = { "nav:" }, {}
  local function add(depth, title, path)
    lines[#lines + 1] = ("%s- %q: %s"):format(("    "):rep(depth), title, path or "")
    listed[path or false] = true
  end
  add(0, "Overview", "README.md")
  add(0, "Contents", CONTENTS)
  for _, line in ipairs(source.lines(source.read(CONTENTS))) do
    local title, link = line:match("^| %[(.-)%]%(([^#)]+)")
    local path <const> = link and source.resolve(CONTENTS, link)
    if line:find("^## ") then
      add(0, line:sub(4))
    elseif path and not listed[path] and is_directory((path:gsub("%.md$", ""))) then
      add(1, title)
      add(2, "Overview", path)
      for _, child in ipairs(source.find((path:gsub("%.md$", "")), "*.md")) do add(2, title_of(child), child) end
    elseif path and not listed[path] then
      add(1, title, path)
    end
  end
  for _, path in ipairs(source.find("docs", "*.md")) do
    if not listed[path] then problems[#problems + 1] = ("%s: add this page to a table in %s"):format(path, CONTENTS) end
    stage(path)
  end
  return table.concat(lines, "\n") .. "\n"
end

stage("README.md")
source.write(output .. "/navigation.yml", navigation())
for _, problem in ipairs(problems) do io.stderr:write(problem, "\n") end
os.exit(#problems == 0)
