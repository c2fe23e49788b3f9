-- Runs the workflows of workflows.lua with a release's program, and saves their state and their output as a fixture.
--
--     mycorrizal lua spec/released/make_workflows.lua PROGRAM DIRECTORY

package.path = "./?.lua;" .. package.path

local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"
local workflows <const> = require "spec.released.workflows"

local program <const>, directory <const> = ...
assert(directory, "pass a program and a directory")
uv.os_setenv("MYCORRIZAL_DUCKDB", assert(uv.fs_realpath "build/duckdb/lib/libduckdb.so"))

local folder <const> = helper.new_folder()
assert(uv.fs_mkdir(folder .. "/lake", 493))
workflows.query(folder, "app.db", workflows.BEFORE)
for name, steps in pairs(workflows.STEPS) do
  helper.write(("%s/%s.lua"):format(folder, name), ("return { %s }\n"):format(table.concat(steps, ", ")))
  workflows.run(program, folder, name)
end
local packed <const> = helper.run_program {
  "tar", "--owner=0", "--group=0", "--numeric-owner", "-cJf", directory .. "/workflows.tar.xz", "-C", folder, ".",
}
helper.remove(folder)
assert(packed.status == 0, packed.err)
