-- A drain lasts across restarts, so a new pod cancels the drain that the preStop hook of its predecessor started.

local task <const> = require "mycorrizal.task"

return {
  start = function(node)
    local undoing <const> = task.start(function()
      -- The call fails until the node has joined a cluster that has a leader.
      while not node.nodosum:drain(node.id, { undo = true }) do task.sleep "200ms" end
    end)
    return { stop = function() undoing:cancel() end }
  end,
}
