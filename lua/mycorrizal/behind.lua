-- Write-behind: batches of committed changes for a function that tells another system, at least once each, by one node
-- at a time.

local belongings <const> = require "mycorrizal.belongings"
local core <const> = require "mycorrizal.core"
local known <const> = require "mycorrizal.known"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local value <const> = require "mycorrizal.value"

local check <const> = known("write_behind", { "prefix" }, { "size", "every" })

--- A write-behind writer, as `septum:write_behind()` returns it.
---@class myco.behind
---@field name string Name of the writer.
---@field private held userdata
local Behind <const> = {}
Behind.__index = Behind
Behind.__tostring = function(self) return ("write-behind %s"):format(self.name) end

-- One that raised gets the same batch again.
local function write(node, owed, handler, batch)
  local ok, raised = pcall(function()
    for _, event in ipairs(batch) do
      if event.value then event.value = value.decode(event.value) end
    end
    handler(batch)
  end)
  core.written(node, owed, not ok and tostring(raised) or nil)
end

local function begin(node, owed, handler, batch)
  local ok, raised = pcall(task.start, write, node, owed, handler, batch)
  if not ok then core.written(node, owed, tostring(raised)) end
end

--- Ends it here; another node that has it goes on.
function Behind:close()
  belongings.remove(self)
  core.release(self.held)
end

Behind.__close = Behind.close

--- Gives septa the method below.
---@param methods table of septa
return function(methods)
  ---@class myco.septum
  local Septum <const> = methods

  --- Calls handler(batch) with committed changes of this septum, on one node of all that call this with the same name:
  --- a list of { kind = "put" | "del" | "expire" | "edit", key =, value =, version = }, only the newest of each key, in
  --- order. Each comes at least once: when the handler raises, the same batch comes again; when its node dies, another
  --- goes on where the last whole batch ended. The first ever begins within a second, with what is written from then
  --- on.
  --- batch.resync: changes were missed (the handler was away for longer than the log goes back): what follows is all
  --- that is there.
  ---@param name string
  ---@param handler fun(batch: table)
  ---@param options { prefix: string?, size: integer?, every: number|string? }? size: at most about so many changes
  --- (1000); every: waits so long for more ("1s")
  ---@return myco.behind?
  ---@return string? message
  ---@return string? code
  function Septum:write_behind(name, handler, options)
    check(options)
    local node = self.node.handle
    local held, message, code = core.write_behind(node, self.handle, name, options and options.prefix or "",
      options and options.size or 0, text.optional_ms(options, "every"),
      function(owed, batch) begin(node, owed, handler, batch) end)
    if not held then return nil, message, code end
    return belongings.add(setmetatable({ name = self.name .. "." .. name, held = held }, Behind))
  end
end
