-- Checks that every promise in the manual's pages on embedding names the tests that verify it, and that one of those
-- tests catches a mutant for each guarantee. CONTRIBUTING.md describes the markers.

local source <const> = require "scripts.manual.source"

local GUARANTEES <const> = "docs/guarantees.md"
-- These pages are checked in addition to the pages on embedding.
local SUPPLEMENTS <const> = { "docs/building.md", "docs/host-process.md", "docs/streams.md" }
local MUTANTS <const> = "runtime/test/mutants.txt"
local REASONS <const> = { advice = true, definition = true, introduction = true, limitation = true, link = true }

---@class spec.statement
---@field place string the page and the line
---@field text string without its marker
---@field paragraph integer the first line of its paragraph, list item or table row
---@field marker string?

-- Returns the lines of a page, except code, headings and table headers. A wrapped sentence counts as one line.
---@return spec.statement[]
local function read_statements(path, text)
  local lines <const>, statements <const> = source.lines(text), {}
  local in_code, paragraph, wrapped = false, nil, ""
  for number, line in ipairs(lines) do
    local is_fence <const>, next_line <const> = line:find "^%s*```" ~= nil, lines[number + 1] or ""
    in_code = in_code ~= is_fence
    if in_code or is_fence or line == "" or line:find "^#" or line:find "^|%-" or next_line:find "^|%-" then
      paragraph, wrapped = nil, ""
    else
      paragraph = not line:find "^[|-] " and paragraph or number
      local before, marker = line:match "^(.*%S)<!%-%-(%S+)%-%->[ |]*$"
      if not marker and line:find "[%w,]$" and next_line:find "^%l" then
        wrapped = wrapped .. line .. " "
      else
        statements[#statements + 1] =
          { place = path .. ":" .. number, text = wrapped .. (before or line), paragraph = paragraph, marker = marker }
        wrapped = ""
      end
    end
  end
  return statements
end

local function is_absolute(text)
  local prose <const> = text:gsub("`.-`", ""):gsub("%]%b()", "]"):lower()
  return prose:find "%f[%a]never%f[%A]" or prose:find "%f[%a]always%f[%A]" or prose:find "%f[%a]exactly%f[%A]"
end

-- Returns the set of valid check names. Specs are not included, because they are named by path.
local function read_checks()
  local checks <const> = {}
  local function add(prefix, text, pattern)
    for name in text:gmatch(pattern) do checks[prefix .. name] = true end
  end
  add("c/", table.concat(source.find("runtime/test", "test_*.c"), " "), "/test_([%w_]+)%.c")
  add("sim:", source.read "spec/seeds.txt":gsub("#[^\n]*", ""), "%-%-([%l-]+)")
  add("sim:", source.read "runtime/sim/features.h", 'X%([%u_]+, "([%l-]+)"')
  add("consistency:", source.read "spec/consistency/scenario.go", '{Name: "(%l+)"')
  return checks
end

-- Returns { guarantee, checks } for each mutant that names a guarantee. `checks` is a set.
local function read_mutants(text)
  local mutants <const> = {}
  for entry in (text .. "\n"):gmatch "(.-\n)\n" do
    local mutant <const> = { guarantee = entry:match "\n  #(%S+)\n", checks = {} }
    for line in entry:gmatch "\n  ([^#\n]+)" do
      local options <const> = line:gsub("%-%-without %S+", ""):match "^sim (.*)"
      for name in (options or line):gmatch(options and "%l[%l-]*" or "%S+") do
        mutant.checks[options and "sim:" .. name or name] = true
      end
    end
    if mutant.guarantee then mutants[#mutants + 1] = mutant end
  end
  return mutants
end

local CHECKS <const> = read_checks()

-- Returns the guarantee and the checks of a marker, or nil and a problem. Text that promises nothing has no checks.
local function parse_marker(marker)
  if REASONS[marker:match "^no%-promise:(.*)"] then return "", {} end
  local names <const>, guarantee <const> = marker:match "^check:([^#]+)#?([%l%d-]*)$"
  if not names or marker:find "%-%-" then return nil, "the marker is malformed" end
  local checks <const> = {}
  for name in names:gmatch "[^,]+" do
    if not CHECKS[name] and not (name:find "^spec/.*_spec%.lua$" and source.exists(name)) then
      return nil, "there is no check " .. name
    end
    checks[#checks + 1] = name
  end
  return guarantee, checks
end

local function is_caught(mutant, checks)
  for _, name in ipairs(checks) do
    if mutant.checks[name] then return true end
  end
  return false
end

-- Returns what is wrong with a statement, or nil. `paragraphs` records where each guarantee was first named.
local function judge(statement, is_guarantee, mutants, paragraphs)
  if statement.text:find "<!%-%-check" or statement.text:find "<!%-%-no%-promise" then
    return "a marker must directly follow the last word of its line"
  elseif not statement.marker then
    return (is_guarantee or is_absolute(statement.text)) and "the promise names no check" or nil
  end
  local guarantee <const>, checks <const> = parse_marker(statement.marker)
  if not guarantee then return checks end
  if not is_guarantee or not checks[1] then return nil end
  if guarantee == "" then return "the guarantee has no name" end
  paragraphs[guarantee] = paragraphs[guarantee] or statement.paragraph
  if paragraphs[guarantee] ~= statement.paragraph then return "another paragraph has the name #" .. guarantee end
  for _, mutant in ipairs(mutants) do
    if mutant.guarantee == guarantee and is_caught(mutant, checks) then return nil end
  end
  return ("no mutant of #%s names one of its checks"):format(guarantee)
end

local function find_problems(path, text, mutants)
  local problems <const>, paragraphs <const> = {}, {}
  for _, statement in ipairs(read_statements(path, text)) do
    local problem <const> = judge(statement, path == GUARANTEES, mutants, paragraphs)
    if problem then problems[#problems + 1] = statement.place .. ": " .. problem end
  end
  for _, mutant in ipairs(path == GUARANTEES and mutants or {}) do
    if not paragraphs[mutant.guarantee] then
      problems[#problems + 1] = ("%s: there is no guarantee #%s"):format(MUTANTS, mutant.guarantee)
    end
  end
  return table.concat(problems, "\n")
end

describe("the guarantees in the manual", function()
  local contents <const> = source.read "docs/README.md":match "\n## Embedding the library\n(.-)\n## "
  local mutants <const>, pages <const> = read_mutants(source.read(MUTANTS)), {}
  for name in contents:gmatch "\n| %b[]%((.-)%)" do pages[#pages + 1] = "docs/" .. name end

  it("are collected from eleven pages, the last of which is docs/guarantees.md", function()
    assert.same({ 11, GUARANTEES }, { #pages, pages[#pages] })
  end)

  for _, paths in ipairs { pages, SUPPLEMENTS } do
    for _, path in ipairs(paths) do
      it(("in %s name the tests that verify them"):format(path), function()
        assert.equal("", find_problems(path, source.read(path), mutants))
      end)
    end
  end

  it("fail the check if their test marker is missing, malformed, or names an unknown test or mutation", function()
    local planted <const> = read_mutants "a.c: b\n  sim --swarm --with crash --without pause\n  #one\n- c\n+ d\n"
    local GOOD <const> = "- It holds.<!--check:sim:crash#one-->\n"
    assert.equal("", find_problems(GUARANTEES, GOOD .. "- See.<!--no-promise:link-->\n", planted))
    for line, problem in pairs {
      ["| It | holds. |"] = "names no check",
      ["  It holds.<!--check:c/absent#one-->"] = "no check c/absent",
      ["  It holds.<!--check:sim:pause#one-->"] = "no mutant of #one",
      ["  It holds.<!--check:sim:crash#two-->"] = "no mutant of #two",
      ["  It holds.<!--check:sim:crash-->"] = "has no name",
      ["- It holds.<!--check:sim:crash#one-->"] = "another paragraph",
      ["- It holds.<!--no-promise:-->"] = "malformed",
      ["- It<!--no-promise:link--> holds."] = "last word",
    } do
      assert.matches(problem, find_problems(GUARANTEES, GOOD .. line, planted), 1, true)
    end
    assert.matches("no guarantee #one", find_problems(GUARANTEES, "", planted), 1, true)
    assert.equal("a.md:5: the promise names no check",
      find_problems("a.md", "```\nnever\n```\n`never` [a](#always)\nIt is Always so.\n", {}))
  end)
end)

describe("the build", function()
  it("exports no Go function that the C event loop could call", function()
    local paths <const> = source.find("runtime/bindings/go", "*.go")
    assert.is_not_nil(paths[1])
    for _, path in ipairs(paths) do assert.is_nil(source.read(path):find "\n//export ", path) end
  end)

  it("has no tests among the targets of the release preset", function()
    assert.matches('"configurePreset": "release", "targets": ["installed"]', source.read "CMakePresets.json", 1, true)
  end)
end)
