-- Applies the options `sheet`, `header`, `columns`, `types` and `decimal` to the workbooks that the file source reads.
-- Only `sheet` is passed on to the workbook reader, so all these settings are packed into it. The reader produces JSON
-- Lines, and the `cast` transform then converts the columns that `types` names.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

local function reader_settings(options, context)
  local last_messages <const> = {} -- Suppresses repeated messages: a workbook is opened several times.
  return {
    sheet = options.sheet, header = options.header, columns = options.columns, types = options.types,
    decimal = options.decimal, declared = options.declared,
    log = function(level, message, template)
      local kind <const> = template or level
      if last_messages[kind] ~= message then context.log(level, message) end
      last_messages[kind] = message
    end,
  }
end

--- Returns a source that behaves like the given one, and that also applies the options to workbooks.
---@param source table
---@return table
function M.wrap(source)
  local wrapped_source <const>, casts_by_handle <const> = merge_tables(source), setmetatable({}, { __mode = "k" })

  function wrapped_source.open(options, context)
    local cast_steps, message, code
    if options.types and next(options.types) then
      cast_steps, message, code = context.engine:steps { { "cast", fields = options.types } }
      if not cast_steps then return nil, "types: " .. message, code end
    end
    local source_options <const> = merge_tables(options, { sheet = reader_settings(options, context) })
    local handle <const>, reason, err_code = source.open(source_options, context)
    if handle then casts_by_handle[handle] = cast_steps end
    return handle, reason, err_code
  end

  for _, name in ipairs { "read", "at_hand" } do
    wrapped_source[name] = source[name] and function(handle)
      local batch <const>, part, position = source[name](handle)
      if batch and casts_by_handle[handle] and position.found and position.found.format == "jsonl" then
        casts_by_handle[handle]:run(batch)
      end
      return batch, part, position
    end
  end
  return wrapped_source
end

return M
