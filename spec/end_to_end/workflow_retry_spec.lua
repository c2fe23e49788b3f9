-- After `pulse failed retry`, each destination must contain the same data as if the records had never failed.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local FAILS <const> = "function(row) if row.bad then error 'a bad record' end end"
local BRANCHES <const> = [[{ "compute", name = "shared", fields = { s = "1 / s" } },
  { "compute", name = "to_a", after = "shared", fields = { a = "1 / a" } }, { "file", name = "a", path = "a.jsonl" },
  { "compute", name = "to_b", after = "shared", fields = { b = "1 / b" } }, { "file", name = "b", path = "b.jsonl" }]]
local OUTPUT <const> = '{ "file", name = "out", path = "out.jsonl" }'

describe("a failed workflow record that is retried", function()
  local folder, process

  before_each(function() folder = helper.new_folder() end)
  after_each(function()
    if not process.status then process:kill "sigkill" end
    process:wait_end()
    helper.remove(folder)
  end)

  local function pulse(...) return helper.pulse({ socket = folder .. "/flow.myco/pulse.sock" }, { "failed", ... }) end
  local function failed() return json.decode(pulse("list", "--json").out) or {} end

  local function start(lines, ...)
    helper.write(folder .. "/in.jsonl", lines)
    local steps <const> = table.concat({ '{ "file", path = "in.jsonl" }', ... }, ", ")
    local definition <const> = helper.write(folder .. "/flow.lua", ("return { %s }"):format(steps))
    process = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", definition }
    helper.wait_until("a failed record", 20, function() return process.err:find "a record failed" and failed()[1] end)
  end

  -- Edits all failed records with gsub(), retries them, and returns the records that fail again.
  local function retry(pattern, replacement)
    for _, record in ipairs(failed()) do
      assert.equal(0, pulse("edit", record.key, (record.record:gsub(pattern, replacement))).status)
    end
    assert.equal(0, pulse("retry", "--all", "flow").status)
    return helper.wait_until("the retry", 20, function()
      assert.is_nil(process.status, process.err)
      local records <const> = failed()
      for _, record in ipairs(records) do
        if record.again then return nil end
      end
      return records
    end)
  end

  -- Stops the workflow, and returns the lines of a file in sorted order.
  local function output(name)
    if not process.status then process:kill "sigint" end
    process:wait_end()
    local lines <const> = {}
    for line in io.lines(("%s/%s.jsonl"):format(folder, name or "out")) do lines[#lines + 1] = line end
    table.sort(lines)
    return lines
  end

  it("remains in the failed-record queue only if it fails again, even in a step after `split`", function()
    start('{"n":[1,2],"bad":"x"}\n{"n":[3],"bad":"y"}\n{"n":[4],"bad":"x"}\n',
      "function(row) if row.bad == 'x' or row.bad == 'y' then error 'early' end end",
      '{ "split", field = "n" }', "function(row) if row.bad == 'z' then error 'late' end end", OUTPUT)
    local remaining <const> = retry('"([xy])"', { x = "false", y = '"z"' })
    assert.same({ 1, '{"n":[3],"bad":"z"}' }, { #remaining, remaining[1].record })
  end)

  it("is delivered only by a second, confirming retry if `split` has already delivered some of its elements", function()
    start('{"n":[1,0]}\n', '{ "split", field = "n" }', '{ "compute", fields = { n = "2 / n" } }', OUTPUT)
    assert.matches("may repeat the other elements.*divided by zero", retry("0", "2")[1].reason)
    assert.same({}, retry("1,", ""))
    assert.same({ '{"n":1}', '{"n":2}' }, output())
  end)

  it("is delivered only by a second, confirming retry if an `exec` program split it into several records, "
    .. "and at once otherwise", function()
    helper.write(folder .. "/step.py",
      "import mycorrizal_exec\nmycorrizal_exec.run(lambda row: row.get('list', row))\n")
    start('{"list":[{"n":1},{"n":0}]}\n{"n":0,"is_single":true}\n', '{ "exec", command = { "python3", "step.py" } }',
      '{ "compute", fields = { n = "2 / n" } }', OUTPUT)
    local remaining <const> = retry("0", "2")
    assert.equal(1, #remaining)
    assert.matches("may repeat the other elements.*divided by zero", remaining[1].reason)
    assert.same({}, retry('{"n":1},', ""))
    assert.same({ '{"n":1,"is_single":true}', '{"n":1}', '{"n":2}' }, output())
  end)

  for kind, options in pairs {
    enrich = 'by = "n", from = { "file", path = "lookup.csv" }', exec = 'command = { "cat" }',
  } do
    it(("passes only once through the steps before `%s`"):format(kind), function()
      helper.write(folder .. "/lookup.csv", "n,name\n7,seven\n")
      start('{"n":1,"bad":true}\n', '{ "compute", fields = { n = "n + 1" } }', ("{ %q, %s }"):format(kind, options),
        FAILS, OUTPUT)
      assert.same({}, retry(',"bad":true', ""))
      assert.same({ '{"n":2}' }, output())
    end)
  end

  it("is not dropped by `deduplicate` as a duplicate of its own first attempt", function()
    start('{"n":1}\n{"n":2,"bad":true}\n', '{ "deduplicate", by = { "n" } }', FAILS, OUTPUT)
    assert.same({}, retry(',"bad":true', ""))
    assert.same({ '{"n":1}', '{"n":2}' }, output())
  end)

  it("is dropped by `deduplicate` if an equal record was delivered in the meantime", function()
    start('{"n":1,"bad":true}\n{"n":1}\n', FAILS, '{ "deduplicate", by = { "n" } }', OUTPUT)
    assert.same({}, retry(',"bad":true', ""))
    assert.same({ '{"n":1}' }, output())
  end)

  it("is not subject to the `sample` step a second time", function()
    start(('{"bad":true}\n'):rep(60), '{ "sample", one_in = 4 }', FAILS, OUTPUT)
    local count <const> = #failed()
    assert.same({}, retry("true", "false"))
    assert.equal(count, #output())
  end)

  it("gets its original line number and offset from the `tag` step", function()
    start('{}\n{"bad":true}\n{"bad":true}\n', '{ "tag", input = "i", line = "l", offset = "o" }', FAILS, OUTPUT)
    assert.same({}, retry('"bad":true', ""))
    local tags <const> = {}
    for i, line in ipairs(output()) do tags[i] = line:match "in%.jsonl\",(.*)}" or line end
    assert.same({ '"l":1,"o":0', '"l":2,"o":3', '"l":3,"o":16' }, tags)
  end)

  it("is delivered once to each of two branches if it had failed in both", function()
    start('{"s":1,"a":0,"b":0}\n', BRANCHES)
    helper.wait_until("the second failure", 20, function() return process.err:find "in step to_b" end)
    assert.same({}, retry("0", "1"))
    assert.same({ 1, 1 }, { #output "a", #output "b" })
  end)

  it("is delivered once to each of two branches after its first retry has failed in both", function()
    start('{"s":0,"a":0,"b":0}\n', BRANCHES)
    retry('"s":0', '"s":1')
    assert.same({}, retry("0", "1"))
    assert.same({ 1, 1 }, { #output "a", #output "b" })
  end)

  it("is not delivered twice to a branch if its first retry fails before the branches split", function()
    start('{"s":1,"a":1,"b":0}\n', BRANCHES)
    assert.equal("shared", retry('"s":1', '"s":0')[1].step)
    assert.same({}, retry("0", "1"))
    assert.same({ 1, 1 }, { #output "a", #output "b" })
  end)

  it("is delivered only by a second, confirming retry if a step computes its key, "
    .. "because it may overwrite a later record", function()
    start('{"n":1,"v":"old","bad":true}\n{"n":1,"v":"new"}\n', FAILS, '{ "format", fields = { id = "n{n}" } }',
      '{ "documents", path = "out", name = "id", content = "v" }')
    local remaining <const> = retry(',"bad":true', "")
    assert.equal("new", helper.read(folder .. "/out/n1"))
    assert.matches("may overwrite a later record.*a bad record", remaining[1].reason)
    assert.same({}, retry("old", "newest"))
    assert.equal("newest", helper.read(folder .. "/out/n1"))
  end)

  for reason, ids in pairs { ["may overwrite a later record"] = { "A-1", "A1" }, ["is outdated"] = { "A1", "A-1" } } do
    it(("is rejected with '%s' if a step rewrites its key to that of a later record"):format(reason), function()
      start(('{"id":"%s","v":"old","bad":true}\n{"id":"%s","v":"new"}\n{"id":"B","v":"other","bad":true}\n')
        :format(table.unpack(ids)), FAILS, "function(row) row.id = row.id:gsub('-', '') end",
        '{ "documents", path = "out", name = "id", content = "v" }')
      local remaining <const> = retry(',"bad":true', "")
      assert.same({ "new", "other" }, { helper.read(folder .. "/out/A1"), helper.read(folder .. "/out/B") })
      assert.matches(reason .. ".*a bad record", remaining[1].reason)
    end)
  end
end)
