-- Handles the template for object keys, which is filled in when an object is started.

local M <const> = {}

M.DEFAULT = "{workflow}/{date}/{hour}-{part}.jsonl.gz"
M.DEFAULT_PARQUET = "{workflow}/{date}/{hour}-{part}.parquet"

-- The os.date() format of each time placeholder. Times are in UTC.
local TIME_FORMATS <const> = {
  date = "%Y-%m-%d", year = "%Y", month = "%m", day = "%d", hour = "%H", minute = "%M", time = "%Y%m%dT%H%M%S",
}

--- The placeholders that are not record fields.
M.RESERVED = setmetatable({ part = true, workflow = true }, { __index = TIME_FORMATS })

--- Checks that a template has only valid placeholders, and that it contains {part}.
---@param template string
---@param has_fields boolean?
---@return true?
---@return string? message
---@return string? code
function M.check_placeholders(template, has_fields)
  for placeholder in template:gmatch("{(.-)}") do
    if not has_fields and not M.RESERVED[placeholder] then
      return nil, ("path: unknown placeholder {%s}; valid placeholders: {date} {year} {month} {day} {hour} {minute} "
        .. "{time} {workflow} {part}. To use record fields, set `template = true`"):format(placeholder), "EINVAL"
    end
  end
  if (has_fields and template:gsub("{{", "") or template):find("{part}", 1, true) then return true end
  return nil, ("path: '%s' must contain {part}; otherwise each object would overwrite the previous one"):format(
    template), "EINVAL"
end

---@param template string
---@param values { workflow: string, part: string, began: integer } `began` is in seconds since 1970.
---@return string
function M.render(template, values)
  return (template:gsub("{(.-)}", function(placeholder)
    return TIME_FORMATS[placeholder] and os.date("!" .. TIME_FORMATS[placeholder], values.began) or values[placeholder]
  end))
end

--- Returns a Lua pattern for all keys that a template can give.
---@param template string
---@return string
function M.pattern(template)
  return "^" .. template:gsub("%p", "%%%0"):gsub("%%{(.-)%%}", function(placeholder)
    return placeholder == "part" and "%d+%-%x+" or "[^/]*" .. placeholder:gsub("[^/]", ""):gsub("/", "/[^/]*")
  end) .. "$"
end

--- Returns the compression and the format that a template's extension implies.
---@param template string
---@return "gzip"|"zstd"|nil compression
---@return "csv"|"jsonl"|"parquet" format
function M.detect_format(template)
  if template:lower():find "%.parquet$" then return nil, "parquet" end
  local compression = template:match("%.gz$") and "gzip" or template:match("%.zst$") and "zstd" or nil
  local base_template = compression and template:gsub("%.%w+$", "") or template
  return compression, base_template:match("%.csv$") and "csv" or "jsonl"
end

return M
