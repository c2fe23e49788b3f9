-- Checks which forms of ALTER TABLE the mysql-changes source accepts without copying the table again.

require "spec.support.mysql_changes"
local statements <const> = require "connectors.mysql-changes.ddl_parser"
local table_definition <const> = require "connectors.mysql-changes.table_definition"

local TABLE <const> = table_definition.parse([[CREATE TABLE `t` (`a` int(11) NOT NULL, `b` varchar(9) DEFAULT 'x',
  `e` enum('a','b'), `g` int GENERATED ALWAYS AS (`a`) VIRTUAL, `m` decimal(5,2), `s` timestamp NULL)]], "shop")

local function parse(clauses, settings)
  return statements.parse("alter table t " .. clauses, "shop", settings or { is_strict = true },
    function() return TABLE end)
end

local function needs_copy(clauses, settings)
  local alter <const> = parse(clauses, settings)[1]
  return (alter.replaces_rows or alter.fills_column or alter.changed[1]) and true or false
end

describe("an ALTER TABLE that the mysql-changes source reads from the binary log", function()
  it("does not trigger a new copy of the table if no clause can change existing values", function()
    for _, clauses in ipairs {
      "add c int", "add column if not exists c decimal(5, 2) unsigned null default null comment 'x' after `b`",
      "add c enum('a', 'b') character set latin1 collate latin1_bin first, add d text, algorithm = instant",
      "add c int, drop b", "add index (a), drop index b, rename index c to d, lock none", "alter a set default 4",
      "engine = InnoDB auto_increment 5 default charset = utf8mb4 comment 'x'", "force", "disable keys",
      "modify a bigint not null comment 'x'", "change `b` `b` text not null", "modify e enum('a', 'b', 'c')",
      "modify m numeric(5, 2) default 1", "add column if not exists a int default 4", "drop foreign key f",
      "drop constraint c", "convert to character set utf8mb4", "partition by hash (a) partitions 2",
    } do
      assert.is_false(needs_copy(clauses), clauses)
    end
  end)

  it("triggers a new copy of the table if a clause is unknown or can change existing values", function()
    for _, clauses in ipairs {
      "drop a, add a int", "add `A` int, drop column a", "add c int, alter c set default 4",
      "alter column c set default 4, add c int", "add c int default 4", "add c int not null", "add c serial",
      "add c timestamp", "add (c int)", "add c int as (1)", "add c int future_attribute", "add c future_type",
      "comment 'x' engine = blackhole", "auto_increment = 5 future_option = 1", "future_clause",
      "modify a smallint", "modify a int unsigned", "modify a int not null auto_increment", "modify b varchar(8)",
      "modify b char(9)", "modify b varchar(9) character set binary", "modify e enum('b', 'a')", "change a A int",
      "modify g int as (a + 1)", "modify m decimal(5, 1)", "modify s timestamp not null", "modify unknown int",
      "convert to character set binary", "drop constraint `PRIMARY`", "modify a int primary key",
    } do
      assert.is_true(needs_copy(clauses), clauses)
    end
  end)

  it("triggers a new copy of the table if it can silently change values because strict SQL mode is off", function()
    for _, clauses in ipairs { "modify m decimal(5, 2) not null", "modify b text", "convert to charset ascii" } do
      assert.is_true(needs_copy(clauses, {}), clauses)
    end
    assert.is_false(needs_copy("modify a int not null auto_increment", { no_auto_value_on_zero = true }))
  end)

  it("is parsed correctly if it has a WAIT or NOWAIT clause", function()
    for _, prefix in ipairs { "wait 5", "nowait" } do
      assert.same({ op = "arrive", database = "shop", table = "u" }, parse(prefix .. " rename to u")[3])
    end
  end)
end)
