-- Finds the public functions and options that no program has used, and that unused.txt does not list.
--
-- The names come from the sources of truth of each language, so a new function or option fails the long group until a
-- driver uses it. A public name is `{ name, header }`, where `header` is the C header that declares it.

local M <const> = {}

local function read_file(path)
  local file <close> = assert(io.open(path))
  return file:read "a"
end

local function output_of(command)
  local pipe <const> = assert(io.popen(command))
  local output <const> = pipe:read "a"
  assert(pipe:close(), "the command failed: " .. command)
  return output
end

-- These structs hold the arguments of a call, although their names do not end with "options".
local C_ARGUMENTS <const> =
  " myco_change myco_outbox_item myco_schedule myco_queue_limits myco_query myco_stream_query "
local C_RESULT_ENUMS <const> = " myco_error myco_watch_kind myco_type "

local function add_c_declarations(names, header, source)
  for struct, body in source:gmatch "struct ([%w_]+) (%b{})" do
    local holds_options <const> = struct:find "options$" or C_ARGUMENTS:find(" " .. struct .. " ")
    for field in body:gmatch "([%w_]+);" do
      if holds_options and field ~= "size" then names[#names + 1] = { struct .. "." .. field, header } end
    end
  end
  for enum, body in source:gmatch "enum ([%w_]+) (%b{})" do
    if not C_RESULT_ENUMS:find(" " .. enum .. " ") then
      for constant in body:gmatch "MYCO_[%u_]+" do
        names[#names + 1] = { constant, header }
      end
    end
  end
end

local PUBLIC <const> = {}

function PUBLIC.c()
  local names <const>, headers <const> = {}, {}
  for path, header in output_of("ls runtime/include/*.h"):gmatch "(%S+/(%S+))" do
    local source <const> = read_file(path):gsub("/%*.-%*/", "")
    for name in source:gmatch "MYCO_API[^;(]-([%w_]+)%(" do
      headers[name] = header
    end
    add_c_declarations(names, header, source)
  end
  for name in read_file("runtime/test/symbols.txt"):gmatch "\n([%w_]+)" do
    names[#names + 1] = { name, headers[name] }
  end
  return names
end

local LUA_OPTION_PARAMETERS <const> = { options = true, query = true, limits = true }

-- An option counts once for each class whose methods take it, as `CLASS.OPTION`.
function PUBLIC.lua()
  local reference <const>, names <const>, options <const> = read_file "docs/reference/lua-api.md" .. "\n#", {}, {}
  for class, method, section in reference:gmatch "# ([%w_.]+):([%w_]+)\n(.-)\n#" do
    names[#names + 1] = { class .. ":" .. method }
    for parameter, types in section:gmatch "\n| `(%l+)` | (.-) | " do
      types = LUA_OPTION_PARAMETERS[parameter] and types:gsub("fun%b()", "") or ""
      for option in types:gmatch "([%l_]+):" do
        options[class .. "." .. option] = true
      end
      for table_name in types:gmatch "%l+%.%l+" do
        local fields <const> = reference:match("\n## " .. table_name .. "\n(.-)\n#") or ""
        for option in fields:gmatch "\n| `([%l_]+)` |" do
          options[class .. "." .. option] = true
        end
      end
    end
  end
  -- The reference describes the options of stream:consume() in prose.
  for option in
    read_file("lua/mycorrizal/stream/consumer.lua"):match 'unknown_options%("consume", (.-)%)':gmatch '"(.-)"'
  do
    options["stream." .. option] = true
  end
  for option in pairs(options) do
    names[#names + 1] = { option }
  end
  return names
end

-- The driver is built with coverage counters, which spec/model/run collects in $GOCOVERDIR.
function PUBLIC.go(used)
  local names <const> = {}
  for name, percent in
    output_of('go tool covdata func -i "$GOCOVERDIR"'):gmatch "%f[%w]mycorrizal/%S+%s+%*?(%u%S+)%s+([%d.]+)"
  do
    name = name:gsub("%b[]", "")
    if not name:find "%.%l" then
      names[#names + 1], used[name] = { name }, tonumber(percent) > 0 or nil
    end
  end
  local source <const> = output_of("cat runtime/bindings/go/*.go"):gsub("//[^\n]*", "")
  for struct, body in source:gmatch "\ntype (%u%w*) struct (%b{})" do
    for field in body:gmatch "\n\t(%u%w*)" do
      if struct:find "Options$" or struct == "QueueLimits" then names[#names + 1] = { struct .. "." .. field } end
    end
  end
  return names
end

-- Returns the patterns of a language in unused.txt. An indented line lists patterns, below the line with their reason.
local function exemptions(language)
  local patterns <const> = {}
  for words in read_file("spec/model/unused.txt"):gmatch("\n  " .. language .. ": ([^\n]+)") do
    for word in words:gmatch "%S+" do
      patterns[#patterns + 1] = { text = word, expression = "^" .. word:gsub("%.", "%%."):gsub("%*", ".*") .. "$" }
    end
  end
  return patterns
end

--- Returns a description of each unused name that is not listed, and of each entry of the list that is not needed.
---@param used table<string, true> The names in the histories.
function M.check(language, used)
  local unused <const>, stale <const>, patterns <const> = {}, {}, exemptions(language)
  for _, public in ipairs(PUBLIC[language](used)) do
    local is_accounted = used[public[1]]
    for _, pattern in ipairs(not is_accounted and patterns or {}) do
      if public[1]:find(pattern.expression) or public[2] == pattern.text then
        pattern.is_needed, is_accounted = true, true
      end
    end
    if not is_accounted then unused[#unused + 1] = "no program used " .. public[1] end
  end
  for _, pattern in ipairs(patterns) do
    if not pattern.is_needed then
      stale[#stale + 1] = ("unused.txt lists %s, which is used or does not exist"):format(pattern.text)
    end
  end
  table.sort(unused)
  return unused, stale
end

return M
