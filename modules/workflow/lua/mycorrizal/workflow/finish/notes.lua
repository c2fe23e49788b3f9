-- Orders the notes of `workflow finish` by their effect on the application, and combines similar ones for people.

local M <const> = {}

---@class myco.finish.note
---@field table string?
---@field kind string
---@field name string?
---@field message string
---@field summary myco.finish.note_summary?

--- Lets notes with different messages be combined. Only the first few of them are then listed.
---@class myco.finish.note_summary
---@field message string What the notes have in common.
---@field detail string The rest of this note.

local LISTED_MAX <const> = 5

-- What changes results without an error is first. Missing objects, such as views, follow these, and new names are last.
local RANKS <const> = { name = math.maxinteger }
for rank, kind in ipairs {
  "search_path", "generated column", "trigger", "ON UPDATE", "default", "check constraint", "unsigned", "foreign key",
  "unique key", "primary key", "row-level security", "policy", "rule", "event", "column", "table", "sequence", "cast",
  "type", "upper case", "enum", "index", "collation",
} do
  RANKS[kind] = rank
end
local OTHER_RANK <const> = math.maxinteger - 1

local function sorted(notes)
  local result <const>, indexes <const> = {}, {}
  for i, note in ipairs(notes) do result[i], indexes[note] = note, i end
  table.sort(result, function(a, b)
    local rank <const>, other_rank <const> = RANKS[a.kind] or OTHER_RANK, RANKS[b.kind] or OTHER_RANK
    return rank < other_rank or rank == other_rank and indexes[a] < indexes[b]
  end)
  return result
end

local function combine(group)
  local first <const>, subjects <const> = group[1], {}
  if #group == 1 then return { table = first.table, kind = first.kind, name = first.name, message = first.message } end
  for i, note in ipairs(group) do
    if note.summary and i > LISTED_MAX then
      subjects[i] = ("and %d more, which --json lists"):format(#group - LISTED_MAX)
      break
    end
    local detail <const> = note.summary and ("(%s)"):format(note.summary.detail) or note.name
    subjects[i] = note.table and detail and ("%s %s"):format(note.table, detail) or note.table or detail
  end
  local message <const> = ("%s: %s"):format((first.summary or first).message, table.concat(subjects, ", "))
  return { kind = first.kind, message = message }
end

--- Returns the notes in the order in which they are reported.
---@param notes myco.finish.note[]
---@param must_combine boolean
---@return myco.finish.note[]
function M.arrange(notes, must_combine)
  local groups <const>, by_key <const> = {}, {}
  for _, note in ipairs(sorted(notes)) do
    local key <const> = must_combine and ("%s\0%s"):format(note.kind, (note.summary or note).message) or note
    if not by_key[key] then
      by_key[key] = {}
      groups[#groups + 1] = by_key[key]
    end
    table.insert(by_key[key], note)
  end
  for i, group in ipairs(groups) do groups[i] = combine(group) end
  return groups
end

return M
