-- Runs a program through the Lua API, and prints its history.
--
--   mycorrizal lua spec/model/lua/driver.lua PROGRAM [VERBS.lua…]
--
-- Each further file returns a table of verbs, which add to the built-in ones or replace them.

local interpreter <const> = require "spec.model.lua.interpreter"
local programs <const> = require "spec.model.program"

local file <const> = assert(io.open(arg[1] or error "usage: driver.lua PROGRAM [VERBS.lua…]"))
local program <const> = programs.parse(file:read "a")
file:close()

local verbs <const> = {}
for i = 2, #arg do
  for name, verb in pairs(dofile(arg[i])) do
    verbs[name] = verb
  end
end

io.stdout:setvbuf "line"
local driver <const> = interpreter.new(verbs, function(row) io.stdout:write(row, "\n") end)
driver:run(program)
driver:close()
