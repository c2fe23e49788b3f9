-- The mysql-changes source passes the conformance suite (mycorrizal.workflow.conformance).

local changes <const> = require "spec.support.mysql_changes"
local conformance <const> = require "mycorrizal.workflow.conformance"

local FEED <const> = [[insert into t with recursive n(i) as (select 0 union all select i + 1 from n where i < 699),
  ids(id) as (select %d + a.i * 700 + b.i from n a, n b where a.i <= %d)
  select id, 7300000000000000123, 1.10, concat('Zoë "🍄"', repeat('x', 40)) from ids where id <= %d order by id]]

local BUSTED <const> = { describe = describe, pending = pending, setup = setup, teardown = teardown }

changes.each_engine(BUSTED, "mysql-changes", function(server)
  local function new_place()
    server():fresh():ask "create table t (id bigint primary key, large bigint, price decimal(5, 2), text text)"
    local context <const> = {}
    context.remember = function(place)
      context.place = changes.stored(place)
      return true
    end
    return {
      side = require "connectors.mysql-changes", context = context, many = 250000,
      options = { url = server().url, tables = { "t" }, patience = 20 },
      has = { '"_op":"copy","_table":"mycorrizal.t","id":1,"large":7300000000000000123,"price":1.10,"text":"Zoë' },
      feed = function(first, last) server():ask(FEED:format(first, (last - first) // 700, last)) end,
      away = function() server():kill() end, back = function() server():start() end,
    }
  end

  it("passes the conformance suite", function()
    local results <const>, failed <const> = conformance.source(new_place), {}
    for _, result in ipairs(results) do
      if result.message then failed[#failed + 1] = ("%s: %s"):format(result.name, result.message) end
    end
    assert.same({}, failed)
    assert.is_true(#results >= 10)
  end)
end, changes.CHOSEN_ENGINES)
