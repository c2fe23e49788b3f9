-- Tests the lock that keeps a delete which a step has made apart from the first write of another branch.

local replica_write_lock <const> = require "mycorrizal.workflow.engine.replica_write_lock"
local task <const> = require "mycorrizal.task"

describe("the writes of several branches to one database", function()
  local run, step, events
  before_each(function()
    run, events = { edges = {} }, {}
    step = { side = { options = { tables = true } }, options = { tables = { ["shop.goods"] = "public.Items" } } }
  end)

  local function new_edge(name, makes_deletes, database)
    local replica <const> = { path = { "source", "filter" }, written_tables = {} }
    function replica.findings() return { { makes_deletes = makes_deletes } } end
    table.insert(run.edges, {
      name = name, run = run, replica = replica, handle = { address = { database = database or "shop" } },
      step = database and { side = step.side, options = {} } or step,
    })
    return run.edges[#run.edges]
  end

  local function start_write(edge, operation, table_name)
    local record <const> = { _op = operation, _table = table_name or "items" }
    local batch <const> = { column = function(_, field) return { record[field] } end }
    return task.spawn(function()
      local lock <close> = assert(replica_write_lock.request(edge, batch, {}))
      lock:wait()
      events[#events + 1] = "+" .. edge.name
      for _ = 1, 5 do task.yield() end -- Let every other write start, unless it must wait.
      events[#events + 1] = "-" .. edge.name
      lock:mark_written()
    end)
  end

  local function events_of(...)
    for _, write in ipairs { ... } do write:join() end
    local text <const> = table.concat(events)
    events = {}
    return text
  end

  it("overlap, except a step's deletes and a first write to a table", function()
    local a <const>, b <const>, c <const> = new_edge("a", true), new_edge "b", new_edge "c"
    assert.equal("+a-a+b-b", events_of(start_write(a, "delete"), start_write(b, "update")))
    assert.equal("+c-c+a-a", events_of(start_write(c, "update"), start_write(a, "delete")))
    assert.matches("^%+a%+b%+c",
      events_of(start_write(a, "delete"), start_write(b, "update"), start_write(c, "insert")))
  end)

  it("wait for a step's deletes only if they go to the same destination table", function()
    local a <const>, b <const> = new_edge("a", true), new_edge "b"
    assert.matches("^%+a%+b", events_of(start_write(a, "delete"), start_write(b, "update", "orders")))
    assert.equal("+a-a+b-b", events_of(start_write(a, "delete"), start_write(b, "update", "shop.goods")))
  end)

  it("wait for the deletes of another destination step only if it has the same database", function()
    local a <const>, b <const>, c <const> = new_edge("a", true), new_edge("b", false, "shop"), new_edge("c", false, "x")
    assert.equal("+a-a+b-b", events_of(start_write(a, "delete"), start_write(b, "update")))
    assert.matches("^%+a%+c", events_of(start_write(a, "delete"), start_write(c, "update")))
  end)

  it("continue after a waiting write is cancelled", function()
    local first <const> = start_write(new_edge("a", true), "delete")
    local cancelled <const> = start_write(new_edge "b", "update")
    local last <const> = start_write(new_edge("c", true), "delete")
    task.yield()
    cancelled:cancel()
    assert.matches("^%+a%+c%-[ac]%-[ac]$", events_of(first, cancelled, last))
  end)
end)
