-- Finds the URL and the headers for each record of http-send. With `template = true`, both can contain fields.

local field_template <const> = require "mycorrizal.connector.field_template"

local M <const> = {}

---@class connectors.http_send.target
---@field url string
---@field headers table<string, string> The headers, with the record's fields filled in. Empty without `template`.
---@field has_fields_in_url boolean
---@field has_own_key boolean The user's template for Idempotency-Key contains a field, so no key is generated.

---@class connectors.http_send.targets
---@field fixed connectors.http_send.target? The target of all records, if there are no templates.
---@field private url myco.field_template
---@field private headers { name: string, template: myco.field_template }[]
---@field private has_own_key boolean
local RequestTargets <const> = {}
RequestTargets.__index = RequestTargets

---@param options table
---@param engine myco.record.engine
---@return connectors.http_send.targets?
---@return string? message
---@return string? code
function M.new(options, engine)
  local self <const> = setmetatable({ headers = {}, has_own_key = false }, RequestTargets)
  if not options.template then
    self.fixed = { url = options.url, headers = {}, has_fields_in_url = false, has_own_key = false }
    return self
  end
  local url <const>, message, code = field_template.compile(options.url, "url", engine, nil, options)
  if not url then return nil, "url: " .. message, code end
  self.url = url
  for name, value in pairs(options.headers) do
    local template <const>, reason = field_template.compile(tostring(value), "header", engine, nil, options)
    if not template then return nil, ("the header %s: %s"):format(name, reason), "EINVAL" end
    local is_idempotency_key <const> = tostring(name):lower() == "idempotency-key"
    if not is_idempotency_key or not template.is_constant then
      self.headers[#self.headers + 1] = { name = name, template = template }
      self.has_own_key = self.has_own_key or is_idempotency_key
    end
  end
  return self
end

local function render_rows(template, batch, reasons)
  local texts_by_row <const>, failures <const> = template:render(batch)
  for _, failure in ipairs(failures) do reasons[failure.row] = reasons[failure.row] or failure.reason end
  return texts_by_row
end

--- Returns the target of each row. Rows with the same URL and headers share one target.
---@param batch myco.record.batch
---@return table<integer, connectors.http_send.target> targets Empty if the target is `fixed`.
---@return { row: integer, reason: string }[] failures The rows that have no target.
function RequestTargets:resolve_rows(batch)
  if self.fixed then return {}, {} end
  local reasons_by_row <const>, values <const>, by_identity <const>, targets <const>, failures <const> = {}, {}, {}, {},
    {}
  local urls_by_row <const> = render_rows(self.url, batch, reasons_by_row)
  for i, header in ipairs(self.headers) do values[i] = render_rows(header.template, batch, reasons_by_row) end
  for row, url in pairs(urls_by_row) do
    if not reasons_by_row[row] then
      local headers <const>, parts <const> = {}, { url }
      for i, header in ipairs(self.headers) do headers[header.name], parts[i + 1] = values[i][row], values[i][row] end
      local target_key <const> = table.concat(parts, "\n")
      by_identity[target_key] = by_identity[target_key] or {
        url = url, headers = headers, has_fields_in_url = not self.url.is_constant, has_own_key = self.has_own_key,
      }
      targets[row] = by_identity[target_key]
    end
  end
  for row, reason in pairs(reasons_by_row) do failures[#failures + 1] = { row = row, reason = reason } end
  table.sort(failures, function(a, b) return a.row < b.row end)
  return targets, failures
end

return M
