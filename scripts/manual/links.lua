-- Checks the built site in the directory that the argument names. Every local link, anchor and image must exist, and no
-- page may load a script, style sheet or image from another host.

local source <const> = require "scripts.manual.source"

local site <const> = assert(..., "usage: links.lua DIRECTORY")
local anchors_by_page <const> = {}

local function anchors_of(path)
  if not anchors_by_page[path] then
    anchors_by_page[path] = {}
    for id in source.read(path):gmatch(' id="([^"]*)"') do anchors_by_page[path][id] = true end
  end
  return anchors_by_page[path]
end

---@return string? problem
local function check(page, tag, link)
  if link:find("^%a+:") or link:find("^//") then return tag ~= "a" and "is loaded from another host" or nil end
  local file, anchor = link:match("^([^#]*)#?(.*)$")
  local target <const> = file == "" and page or source.resolve(page, file)
  if not target or not source.exists(target) then return "does not exist" end
  if anchor ~= "" and not anchors_of(target)[anchor] then return "names a heading that does not exist" end
end

local pages, links, problems = 0, 0, 0
for _, page in ipairs(source.find(site, "*.html")) do
  if page ~= site .. "/404.html" then -- Its links are absolute, because it is served under any path.
    pages = pages + 1
    for tag, attributes in source.read(page):gmatch("<(%a+)(%s[^>]*)>") do
      local link <const> = attributes:match('%shref="([^"]*)"') or attributes:match('%ssrc="([^"]*)"')
      local problem <const> = link and check(page, tag, link)
      if link then links = links + 1 end
      if problem then
        problems = problems + 1
        io.stderr:write(("%s: %s %s\n"):format(page, link, problem))
      end
    end
  end
end
print(("docs: %d pages, %d links, %d problems; the site is in %s"):format(pages, links, problems, site))
os.exit(problems == 0 and pages > 0)
