-- The script that other_lua.c runs in its node. It replies after a sleep, which uses a timer of luv.
local task = require "mycorrizal.task"

return {
  start = function(node)
    assert(node:ready())
    local sub = assert(node.cytoplasm:subscribe("probe", function()
      task.sleep("1ms")
      return _VERSION
    end))
    return { stop = function() sub:close() end }
  end,
}
