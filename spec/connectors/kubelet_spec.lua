-- Tests the kubelet source on a directory that imitates the kubelet's log layout and rotation.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local driver <const> = require "spec.support.source_driver"
local helper <const> = require "spec.support.helper"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local pod_logs <const> = require "spec.support.pod_logs"
local side <const> = require "connectors.kubelet"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local cri <const> = pod_logs.cri

local function fragment(stream, text) return ("%s %s P %s\n"):format(pod_logs.TIME, stream, text) end

describe("the kubelet source", function()
  local pods, reader

  local function sorted(field)
    local values <const> = reader:field(field)
    table.sort(values)
    return values
  end

  before_each(function()
    pods = pod_logs.new()
    reader = driver.new(side, { path = pods.directory, multiline_timeout = 3600 }, pods.directory)
  end)
  after_each(function()
    reader:close()
    pods:close()
  end)

  it("adds the namespace, the pod and the container, and joins partial lines", function()
    local long <const> = "x" .. ("é"):rep(20000)
    pods:container("shop", "web-7d4.a", "app"):write(cri("stderr", long) .. cri("stdout", ""))
    assert.same({
      time = pod_logs.TIME, namespace = "shop", pod = "web-7d4.a", pod_uid = "5f0c-11ee", container = "app",
      stream = "stderr", message = long,
    }, reader:once().rows[1])
    assert.equal("", reader.rows[2].message)
  end)

  it("reads Docker's files through symbolic links", function()
    local log <const> = pods:container("shop", "web", "app")
    local target <const> = helper.write(pods.directory .. "/abc-json.log", pod_logs.docker("stdout", "hello", 2))
    assert(uv.fs_unlink(log.path) and uv.fs_symlink(target, log.path))
    reader:once()
    local file <close> = assert(io.open(target, "ab"))
    assert(file:write(pod_logs.docker("stdout", "late")):flush())
    assert(uv.fs_rename(target, target .. ".1"))
    helper.write(target, pod_logs.docker("stdout", "new"))
    assert.same({ "hello", "late", "new" }, reader:once():field "message")
    assert.same({ "web", "web", "web" }, reader:field "pod")
  end)

  it("reports binary output and lines in an unknown format as failed records, and continues", function()
    pods:container("shop", "web", "app"):write(cri("stdout", "\0\0\1\255") .. "foreign\n" .. cri("stdout", "text"))
    assert.same({ "text" }, reader:once():field "message")
    assert.equal(2, #reader.failures)
  end)

  it("finds new pods and restarted containers, and leaves out excluded pods", function()
    reader.options.exclude = { "kube-*", "shop/shipper-*" }
    pods:container("shop", "web", "app"):write(cri("stdout", "first"))
    reader:open():until_count(1)
    pods:container("kube-system", "dns", "dns"):write(cri("stdout", "excluded"))
    pods:container("shop", "shipper-1", "app"):write(cri("stdout", "excluded"))
    pods:container("shop", "web", "app", 1):write(cri("stdout", "restarted"))
    pods:container("mail", "shipper-1", "app"):write(cri("stdout", "other"))
    reader:until_count(3):close():once()
    assert.same({ "first", "other", "restarted" }, sorted "message")
    assert.equal("exclude", (side.check { options = { exclude = { "a/b/c" } } }))
  end)

  local function assert_joined_from_any_batch(files, expected)
    local log <const> = pods:container("shop", "web", "app")
    for i, text in ipairs(files) do
      if i > 1 then log:rotate() end
      log:write(text)
    end
    for behind = 0, 2 * #files do
      for ahead = behind, 2 * #files do
        reader.positions, reader.rows = {}, {}
        reader:open():at_hand(behind)
        local positions <const>, rows <const> = merge_tables(reader.positions), merge_tables(reader.rows)
        reader:at_hand(ahead - behind):close()
        local stops <const> = {}
        for part, position in pairs(reader.positions) do
          stops[part] = position ~= positions[part] and { position } or nil
        end
        reader.positions, reader.rows = positions, rows
        reader:open({ once = true, stops = stops }):to_end():close()
        assert.same(expected, reader:field "message", ("%d and %d batches"):format(behind, ahead))
      end
    end
  end

  it("delivers a line that spans a rotation once, wherever the source is restarted", function()
    assert_joined_from_any_batch({
      cri("stdout", "first") .. fragment("stdout", "order 7"), cri("stdout", " paid") .. cri("stdout", "last"),
    }, { "first", "order 7 paid", "last" })
  end)

  it("delivers a line that spans several rotations once, wherever the source is restarted", function()
    assert_joined_from_any_batch({
      cri("stdout", "first") .. fragment("stdout", "order 7"), fragment("stdout", " was"),
      cri("stderr", "slow") .. fragment("stderr", "very"),
      cri("stdout", " paid") .. cri("stderr", " slow") .. cri("stdout", "last"),
    }, { "first", "order 7 was paid", "slow", "very slow", "last" })
  end)

  it("delivers a line as partial if the next file does not complete it", function()
    local log <const> = pods:container("shop", "web", "app")
    log:write(fragment("stdout", "cut"))
    log:rotate()
    log:write(cri("stderr", "other"))
    reader.options.multiline_timeout = 0.05
    assert.same({ "cut", "other" }, reader:open():until_count(2):field "message")
    assert.is_true(reader.rows[1].partial)
  end)

  for name, pause in pairs {
    ["before the source's first start"] = function() end,
    ["while the source is running"] = function()
      if not reader.handle then reader:open() end
      task.sleep "20ms" -- Any timing must pass. The sleep makes it likely that the source sees each step of a rotation.
      reader:at_hand(99)
    end,
    ["with a restart at each step"] = function() reader:open():at_hand(99):close() end,
    ["while the source is stopped"] = function()
      if not next(reader.positions) then reader:open():at_hand(99):close() end
    end,
  } do
    it("joins a line that is split by a rotation " .. name, function()
      local log <const>, expected <const> = pods:container("shop", "web", "app"), {}
      for id = 1, 4 do
        log:write(fragment("stdout", "order " .. id))
        pause()
        log:rotate(pause)
        log:write(cri("stderr", "warning " .. id) .. fragment("stdout", " was"))
        pause()
        if id % 2 == 0 then log:rotate(pause) end
        log:write(cri("stdout", " paid " .. id))
        table.move({ ("order %d was paid %d"):format(id, id), "warning " .. id }, 1, 2, #expected + 1, expected)
      end
      assert.same(expected, reader:close():once():field "message")
      assert.same({}, reader:field "partial")
    end)

    it("reads each multi-line event once and in order if the log is rotated " .. name, function()
      local log <const>, expected <const> = pods:container("shop", "web", "app"), {}
      reader.options.multiline_start = "^\\d"
      for id = 1, 12 do
        log:write(cri("stdout", id .. " first", 4))
        pause()
        log:write(cri("stdout", " second"))
        expected[id] = id .. " first\n second"
        if id % 3 == 0 then log:rotate(pause) end
      end
      assert.same(expected, reader:close():once():field "message")
      assert.same({}, reader.failures)
      for _, row in ipairs(reader.rows) do assert.equal("web", row.pod) end
    end)
  end
end)
