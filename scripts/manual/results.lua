-- Describes the results of a Lua function in sentences, from its `@return TYPE NAME DESCRIPTION` annotations.
--
-- The description of an ordinary result is a noun phrase, such as "the new length". If that result holds an error after
-- a failure, the phrase ends in ", or the error message" or ", or the error code". The results named `message` and
-- `code` need no description. A description that starts with a capital letter is printed as a separate sentence.

local pages <const> = require "scripts.manual.page"

local FAILURE <const> = "On failure, the call returns `nil`, an error message and an error code."

-- One annotation can list a value, a message and a code. Returns the annotations with one result each.
local function separate(returns)
  local first <const> = returns[1]
  local kind, name, note = (first.type .. " " .. first.doc):match("^(%S+) ?(%S*), string%? message, string%? code(.*)$")
  if not kind then return returns end
  return { { type = kind, doc = name }, { doc = "message" }, { doc = "code" .. note } }
end

-- Returns the results of a successful call, the additional sentences, and whether the function can fail.
local function classify(returns)
  local values, notes, can_fail = {}, {}, false
  for _, result in ipairs(separate(returns)) do
    local name, doc = result.doc:match("^(%S*) ?(.*)$")
    local phrase <const> = doc:match("^(.*), or the error %a+$")
    can_fail = can_fail or name == "message" or phrase ~= nil
    if doc:find("^%u") then
      notes[#notes + 1] = pages.inline(doc)
    elseif phrase then
      local kind <const> = result.type:gsub("|nil$", ""):gsub("|string%??$", ""):gsub("^string|", "")
      values[#values + 1] = { type = kind, doc = phrase }
    elseif name ~= "message" and name ~= "code" then
      values[#values + 1] = { type = result.type, doc = doc }
    end
  end
  return values, notes, can_fail
end

local function join(phrases)
  if #phrases == 1 then return phrases[1] end
  return table.concat(phrases, ", ", 1, #phrases - 1) .. " and " .. phrases[#phrases]
end

---@param page manual.page
---@param entry myco.reference.entry
---@param classes table<string, string> the names of the classes that have a section on the page
---@return string markdown
return function(page, entry, classes)
  if not entry.returns[1] then return "" end
  local values, sentences, can_fail = classify(entry.returns)
  local phrases <const> = {}
  for i, value in ipairs(values) do
    local kind <const> = can_fail and value.type:gsub("%?$", "") or value.type
    local class, suffix = kind:match("^myco%.([%w_.]+)(.*)$")
    local link <const> = classes[class] and ("[`%s`](%s#%s)"):format(class, classes[class], pages.anchor(class))
    if value.doc ~= "" then
      phrases[i] = ("%s (%s)"):format(pages.inline(value.doc), pages.code(kind))
    elseif kind == "true" then
      phrases[i] = "`true`"
    elseif link and suffix == "[]" then
      phrases[i] = ("a list of %s objects"):format(link)
    elseif link then
      phrases[i] = ("an object of the class %s%s"):format(link, suffix == "?" and ", or `nil`" or "")
    else
      phrases[i] = "a value of the type " .. pages.code(kind)
    end
    if value.doc == "" and #values > 1 then page:problem("result %d of %s has no description", i, entry.name) end
  end
  local subject <const> = can_fail and "On success, the call" or "The call"
  table.insert(sentences, 1, ("%s returns %s."):format(subject, join(phrases)))
  if can_fail then table.insert(sentences, 2, FAILURE) end
  return table.concat(sentences, " ")
end
