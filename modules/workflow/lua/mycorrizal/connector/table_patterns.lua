-- Matches table names with the options `tables` and `exclude` of a source that reads several tables.
--
--     orders          the table in the default schema          public.*        every table in the schema
--     shop.orders     the table in the schema `shop`           *.log_*         in any schema
--
-- `*` matches any characters within the schema's name or within the table's name. Matching is case-sensitive.

local M <const> = {}

M.EXCLUDE_OPTION = {
  type = "list",
  doc = 'names and patterns of tables that the patterns in `tables` do not include, such as { "public.log_*" }',
}

--- Returns whether an entry of `tables` is a pattern rather than the name of one table.
---@param entry string
---@return boolean
function M.is_pattern(entry) return entry:find("*", 1, true) ~= nil end

--- Returns what each `*` of a pattern matches in a name, or nil. Taking each literal piece's first occurrence avoids
--- backtracking.
---@param pattern string
---@param name string
---@return string[]?
function M.capture(pattern, name)
  local prefix, middle, suffix = pattern:match "^([^*]*)%*(.-)([^*]*)$"
  if not prefix then return pattern == name and {} or nil end
  if name:sub(1, #prefix) ~= prefix then return nil end
  local captures <const>, search_from = {}, #prefix + 1
  for piece in middle:gmatch "([^*]*)%*" do
    local piece_start, piece_end = name:find(piece, search_from, true)
    if not piece_end then return nil end
    captures[#captures + 1], search_from = name:sub(search_from, piece_start - 1), piece_end + 1
  end
  if #name - #suffix + 1 < search_from or name:sub(#name - #suffix + 1) ~= suffix then return nil end
  captures[#captures + 1] = name:sub(search_from, #name - #suffix)
  return captures
end

local function matches_name(pattern, name) return M.capture(pattern, name) ~= nil end

---@class myco.connector.table_name
---@field schema string In MySQL, the database.
---@field table string
---@field is_default boolean? The table can be named without its schema.

--- Returns whether a name or a pattern matches a table. Names can contain dots, so each dot is tried as the separator.
---@param entry string
---@param name myco.connector.table_name
---@return boolean
function M.matches(entry, name)
  for dot in entry:gmatch "()%." do
    if matches_name(entry:sub(1, dot - 1), name.schema) and matches_name(entry:sub(dot + 1), name.table) then
      return true
    end
  end
  return name.is_default == true and matches_name(entry, name.table)
end

--- Returns the first of the entries that matches a table.
---@param entries string[]?
---@param name myco.connector.table_name
---@return string?
function M.find(entries, name)
  for _, entry in ipairs(entries or {}) do
    if M.matches(entry, name) then return entry end
  end
end

--- Returns whether `tables` contains a pattern.
---@param options { tables: string[]? }
---@return boolean
function M.has_pattern(options)
  for _, entry in ipairs(options.tables or {}) do
    if M.is_pattern(entry) then return true end
  end
  return false
end

--- Returns the first pattern in `tables` that matches the table `name`, or nil if `exclude` matches it. Plain names in
--- `tables` are ignored here: the caller resolves them, and `exclude` does not apply to them.
---@param options { tables: string[]?, exclude: string[]? }
---@param name myco.connector.table_name
---@return string? pattern
function M.selects(options, name)
  if M.find(options.exclude, name) then return nil end
  for _, entry in ipairs(options.tables or {}) do
    if M.is_pattern(entry) and M.matches(entry, name) then return entry end
  end
end

--- Checks that `tables` and `exclude` list names or patterns, and that `exclude` is used only with a pattern.
---@param options { tables: any[]?, exclude: any[]? }
---@return true?
---@return string? message
---@return string? code
function M.check(options)
  for _, option in ipairs { "tables", "exclude" } do
    for _, entry in ipairs(options[option] or {}) do
      if type(entry) ~= "string" or entry == "" then
        return nil, ('%s must contain names or patterns of tables, such as "shop.*"'):format(option), "EINVAL"
      end
    end
  end
  if not (options.exclude and options.exclude[1]) or M.has_pattern(options) then return true end
  return nil, 'exclude has no effect, because `tables` contains no pattern such as "shop.*"', "EINVAL"
end

return M
