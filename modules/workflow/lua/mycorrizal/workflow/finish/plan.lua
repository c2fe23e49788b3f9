-- Compares the structure of a source with that of a destination. The result is the statements that remove the
-- differences, and notes on what they cannot translate. Nothing is stored, so an interrupted run needs no recovery.

local casts <const> = require "mycorrizal.connector.casts"
local expression <const> = require "mycorrizal.workflow.finish.expression"
local failure <const> = require "mycorrizal.workflow.verify.failure"
local find_named <const> = require "mycorrizal.connector.find_named"
local loader <const> = require "mycorrizal.modules.loader"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local objects <const> = require "mycorrizal.workflow.finish.objects"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"
local structure <const> = require "mycorrizal.workflow.finish.structure"

local M <const> = {}

local PHASES <const> = {
  "drop_foreign_key", "drop", "sequence", "column", "default", "index", "check", "foreign_key", "position",
}
local IS_TEXT <const> = { text = true, enum = true }

---@class myco.finish.pair A source table and its destination table.
---@field name string As in the field _table.
---@field source myco.finish.table
---@field target myco.finish.table
---@field description myco.table_schema The source's description, with the casts applied.
---@field is_created boolean The workflow has created the destination table.
---@field retyped table<string, string> The new type of each column whose type the plan changes.

---@class myco.finish.statement
---@field table string?
---@field action string
---@field sql string
---@field violation string? The statement is a query, and a result row means this failure.
---@field fallback string? If the statement fails, this is only noted.
---@field remedy string? The end of the error message.

--- What a column of the destination should be. The fields are in the destination's SQL.
---@class myco.finish.wanted_column
---@field source myco.finish.column
---@field target myco.finish.column
---@field described myco.table_schema.column
---@field type string? The new type, if it differs.
---@field default string|false|nil The new default, if it differs. False removes the default.

---@class myco.finish.plan
---@field source myco.finish.database
---@field destination myco.finish.database
---@field options table Those of the destination.
---@field dialect table The destination connector's finish.lua.
---@field is_same_engine boolean MySQL and MariaDB count as one engine.
---@field pairs myco.finish.pair[]
---@field by_source table<string, myco.finish.pair> By the ID of the source table.
---@field sequences myco.finish.sequence[] Those of the source.
---@field next_value table<string, string> By a source sequence's ID, the destination's SQL for its next value.
---@field target_schemas string[]
---@field notes myco.finish.note[]
---@field statements myco.finish.statement[]
---@field private phases table<string, myco.finish.statement[]>
local Plan <const> = {}
Plan.__index = Plan

---@param phase string
---@param pair myco.finish.pair?
---@param action string
---@param sql string
---@return myco.finish.statement
function Plan:add(phase, pair, action, sql)
  local statement <const> = { table = pair and pair.name, action = action, sql = sql }
  if self.dialect.escape then statement.sql = self.dialect.escape(self, sql) end
  table.insert(self.phases[phase], statement)
  return statement
end

---@param pair myco.finish.pair?
---@param kind string
---@param name string?
---@param message string
---@param summary myco.finish.note_summary?
function Plan:note(pair, kind, name, message, summary)
  table.insert(self.notes,
    { table = pair and pair.name, kind = kind, name = name, message = message, summary = summary })
end

-- Returns whether a column ignores case in the source, and is ordinary text in the destination. Nil if it is not text.
local function loses_case_folding(pair, name)
  local described <const> = find_named(pair.description.columns, name)
  local target <const> = find_named(pair.target.columns, name)
  if not (described and target and IS_TEXT[described.type]) then return nil end
  local is_plain_text <const> = not target.comparison or target.comparison == "sorts by language"
  return find_named(pair.source.columns, name).comparison == "ignores case" and is_plain_text
    and (target.type:find "^text" or target.type:find "^%a*char") ~= nil
end

local function new_translation(self, pair, from)
  return {
    from = from, to = self.destination.engine, sequence = function(id) return self.next_value[id] end,
    column = function(name)
      local described <const> = find_named(pair.description.columns, name)
      return described and find_named(pair.target.columns, name) and self.destination:quote_name(name), described
    end,
    ignores_case = function(name) return loses_case_folding(pair, name) end,
    is_number_as_boolean = function(name)
      local is_cast <const> = find_named(pair.description.columns, name).type == "boolean"
      return self.destination.engine == "postgres"
        and (is_cast or find_named(pair.target.columns, name).type == "boolean")
    end,
  }
end

--- Returns an expression of a source table in the destination's SQL, or nil and the reason.
---@param pair myco.finish.pair
---@param sql string
---@param is_condition boolean? Its comparisons ignore case where they do in the source.
---@return string?
---@return string? reason With a result, how it differs from the source's expression.
function Plan:translate(pair, sql, is_condition)
  if self.is_same_engine then return sql end
  local translate <const> = is_condition and expression.translate_condition or expression.translate
  return translate(sql, new_translation(self, pair, self.source.engine))
end

-- In a table that the user made, a column keeps its type across engines, and if it has a cast.
local function wanted_type(self, pair, wanted)
  if self.is_same_engine and not wanted.described.is_cast then return self.dialect.same_type(self, pair, wanted) end
  if not pair.is_created then return nil end
  local type <const> = self.dialect.type_of(wanted.described, pair.description)
  return type and not self.dialect.has_type(pair, wanted.target, type) and type or nil
end

local function translate_default(self, pair, wanted, sql, database)
  local described = wanted.described
  if wanted.target.type == "boolean" and not pair.is_created then
    described = merge_tables(described, { type = "boolean" })
  end
  return expression.translate_default(sql, described, new_translation(self, pair, database.engine))
end

local function wanted_default(self, pair, wanted)
  local source <const>, target <const> = wanted.source, wanted.target
  if source.generated or wanted.described.identity and not self.is_same_engine then return nil end
  if self.is_same_engine then return source.default or target.default and false end
  local sql <const>, default, reason = source.default or source.implicit_default, nil, nil
  if sql and not source.default and sql:find("?", 1, true) then
    reason = "it is the enum's first label, in which the server may have printed an emoji as ?"
  elseif sql then
    default, reason = translate_default(self, pair, wanted, sql, self.source)
  end
  local current <const> = target.default or not default and target.own_default
  if not current or default and wanted.type then
    if reason then self:note(pair, "default", source.name, reason) end
    return default
  end
  -- Both defaults are compared in the translator's spelling. One that it cannot read was set by the user.
  local existing <const> = translate_default(self, pair, wanted, current, self.destination)
  if default and sql_syntax.fingerprint(existing or current) == sql_syntax.fingerprint(default) then return nil end
  if default and existing and pair.is_created then return default end
  self:note(pair, "default", source.name,
    ("the destination has %s, but the source has %s"):format(current, sql or "none"))
  return nil
end

local function note_column_differences(self, pair, wanted, comparisons)
  local source <const>, target <const> = wanted.source, wanted.target
  if source.generated and not target.generated then
    self:note(pair, "generated column", source.name, ("the destination stores its values, but does not compute %s")
      :format(source.generated))
  end
  if self.is_same_engine then return end
  if source.on_update then
    self:note(pair, "ON UPDATE", source.name, ("the destination does not set the column to %s when a row is updated")
      :format(source.on_update))
  end
  if source.is_unsigned and not source.is_counter and target.type ~= "boolean" then
    local message <const> = "the destination accepts negative values"
    self:note(pair, "unsigned", source.name, message, { message = message, detail = source.name })
  end
  if IS_TEXT[wanted.described.type] and source.comparison and source.comparison ~= target.comparison then
    local key <const> = source.collation or "default"
    comparisons[#comparisons + 1] = not comparisons[key] and key or nil
    comparisons[key] = comparisons[key] or { comparison = source.comparison }
    table.insert(comparisons[key], source.name)
  end
end

local function note_unique_keys(self, pair)
  for _, index in ipairs(pair.source.index) do
    local is_weaker = false
    for _, part in ipairs(index.parts) do is_weaker = is_weaker or loses_case_folding(pair, part.column) end
    if index.is_unique and is_weaker then
      self:note(pair, "unique key", index.name, "the destination accepts values that differ only in case")
    end
  end
end

local function plan_columns(self, pair)
  local columns <const>, comparisons <const> = {}, {}
  for _, source in ipairs(pair.source.columns) do
    local wanted <const> = {
      source = source, target = find_named(pair.target.columns, source.name),
      described = find_named(pair.description.columns, source.name),
    }
    if wanted.target and wanted.described then
      wanted.type = wanted_type(self, pair, wanted)
      wanted.default, pair.retyped[source.name] = wanted_default(self, pair, wanted), wanted.type
      columns[#columns + 1] = wanted
      note_column_differences(self, pair, wanted, comparisons)
    else
      self:note(pair, source.generated and "generated column" or "column", source.name, "the destination lacks it")
    end
  end
  for _, collation in ipairs(comparisons) do
    local names <const> = table.concat(comparisons[collation], ", ")
    local difference <const> = comparisons[collation].comparison .. ", but the destination compares differently"
    self:note(pair, "collation", collation, ("in the source, it %s: %s"):format(difference, names),
      { message = ("in the source, %s %s"):format(collation, difference), detail = names })
  end
  if not self.is_same_engine then note_unique_keys(self, pair) end
  for _, target in ipairs(pair.target.columns) do
    if not find_named(pair.source.columns, target.name) and not target.name:find "^mycorrizal_" then
      local has_value <const> = target.default or target.generated or target.identity or target.is_counter
      self:note(pair, "column", target.name,
        ("only the destination has it%s. To remove it: alter table %s drop column %s"):format(
          target.not_null and not has_value and ", and it is NOT NULL, so the application's inserts fail" or "",
          pair.target.id, self.destination:quote_name(target.name)))
    end
  end
  self.dialect.plan_columns(self, pair, columns)
end

local function read_pairs(self, source, destination)
  local rules <const>, used_rules <const>, by_target <const> = destination.step.options.casts, {}, {}
  for _, source_table in ipairs(source.tables) do
    local found <const> = failure.check(destination:find_target(source_table.name))
    local pair <const> = { name = source_table.name, is_created = found and found.origin ~= nil, retyped = {} }
    pair.source = self.source.reader.read_table(self.source, source_table.from, true)
    pair.description = casts.apply(rules, pair.name, pair.source.description)
    pair.description.key = destination.step.options.key or pair.description.key
    for _, column in ipairs(rules and pair.source.description.columns or {}) do
      used_rules[casts.find_rule(rules, pair.name, column) or ""] = true
    end
    if found then
      pair.target = self.destination.reader.read_table(self.destination, destination.reader.from(found))
      local other <const> = by_target[pair.target.id]
      if other then failure.check(nil, ("%s and %s are written to the same table"):format(other.name, pair.name)) end
      self.pairs[#self.pairs + 1], self.by_source[pair.source.id], by_target[pair.target.id] = pair, pair, pair
    else
      self:note(pair, "table", nil, "the destination lacks it")
    end
  end
  for key in pairs(rules or {}) do
    if key:find(".", 1, true) and not used_rules[key] then self:note(nil, "cast", key, "there is no such column") end
  end
end

local function note_other_objects(self, schemas)
  local existing <const>, is_target <const>, is_uncopied <const> = {}, {}, {}
  local destination_objects <const> = self.destination.reader.list_other_objects(self.destination, self.target_schemas)
  for _, row in ipairs(destination_objects) do existing[row[1] .. " " .. row[3]] = true end
  for _, row in ipairs(self.source.reader.list_other_objects(self.source, schemas)) do
    local kind <const>, id <const> = row[1], row[4]
    local is_missing <const> = not existing[kind .. " " .. row[3]] and (kind ~= "extension" or self.is_same_engine)
    if is_missing and not (kind == "table" and self.by_source[id]) then
      self:note(nil, kind, row[2] .. "." .. row[3],
        kind == "table" and "the workflow does not copy it" or "create it in the destination if it is needed")
    end
    if kind == "table" and not self.by_source[id] then is_uncopied[row[3]] = true end
  end
  for _, pair in ipairs(self.pairs) do is_target[pair.target.id:lower()] = true end -- SQLite ignores case.
  for _, row in ipairs(destination_objects) do
    if row[1] == "table" and not is_target[row[4]:lower()] and not is_uncopied[row[3]] then
      self:note(nil, "table", row[2] .. "." .. row[3],
        "only the destination has it. If it is not needed: drop table " .. row[4])
    end
  end
end

local function list_schemas(self, side)
  local schemas <const>, is_listed <const> = {}, {}
  for _, pair in ipairs(self.pairs) do
    local schema <const> = pair[side].schema
    schemas[#schemas + 1], is_listed[schema] = not is_listed[schema] and schema or nil, true
  end
  return schemas
end

--- Builds the plan for one destination. It must run inside failure.catch().
---@param source myco.verify.source
---@param destination myco.verify.destination
---@return myco.finish.plan
function M.build(source, destination)
  local kind <const> = destination.step.kind
  local self <const> = setmetatable({
    source = structure.new(source.engine, source.session), destination = structure.new(kind, destination.session),
    dialect = loader.load_file("connectors." .. kind, "finish"), is_same_engine = source.engine == kind,
    pairs = {}, by_source = {}, next_value = {}, notes = {}, statements = {}, phases = {},
    options = destination.step.options,
  }, Plan)
  for _, phase in ipairs(PHASES) do self.phases[phase] = {} end
  read_pairs(self, source, destination)
  if not self.pairs[1] then return self end
  local schemas <const> = list_schemas(self, "source")
  self.target_schemas = list_schemas(self, "target")
  self.sequences = self.source.reader.read_sequences(self.source, schemas, self.by_source)
  self.dialect.plan_sequences(self)
  for _, pair in ipairs(self.pairs) do
    plan_columns(self, pair)
    for _, property in ipairs(pair.source.special) do
      if not table.concat(pair.target.special, " "):find(property, 1, true) then
        self:note(pair, property, nil, "the destination table lacks it")
      end
    end
  end
  objects.plan(self)
  if self.dialect.plan_search_path then self.dialect.plan_search_path(self) end
  note_other_objects(self, schemas)
  for _, phase in ipairs(PHASES) do
    table.move(self.phases[phase], 1, #self.phases[phase], #self.statements + 1, self.statements)
  end
  return self
end

return M
