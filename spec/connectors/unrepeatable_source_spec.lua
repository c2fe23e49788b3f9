-- A workflow is killed after only one of its two destinations has stored a batch, and more input arrives before the
-- restart. If the source's batches then differ, the destination that is ahead must not skip the new records.

local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.http"
local myco <const> = require "mycorrizal"
local redis <const> = require "spec.support.redis"
local uv <const> = require "luv"

local DEFINITION <const> = [[return {
  { name = "it", %s }, { "file", path = "first.jsonl" }, { "file", path = "second.jsonl", after = "it" } }]]

describe("after a crash between the commits of two destinations, both receive the new records from", function()
  local folder
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function lines(first, last)
    local list <const> = {}
    for id = first, last do list[#list + 1] = ('{"id":%d}\n'):format(id) end
    return table.concat(list)
  end

  -- Runs the workflow to its end or, if `dies` is set, until one destination has stored its position.
  local function run(source, dies, input)
    local file <const> = helper.write(folder .. "/it.lua", DEFINITION:format(source))
    if dies then uv.os_setenv("MYCO_DIE_AT", "workflow.stored:1") end
    local process <const> = helper.spawn({ helper.build .. "/bin/mycorrizal", "workflow", "run", file, "--once" },
      { input = input })
    uv.os_unsetenv "MYCO_DIE_AT"
    assert.equal(dies and 137 or 0, process:wait_end(), process.err)
  end

  -- Runs the workflow with 2, 4 and 6 input records, and kills the second run. feed(count) provides the records, and
  -- may return the text for standard input.
  local function go_through(source, feed)
    for count = 2, 6, 2 do run(source, count == 4, feed(count)) end
  end

  -- Returns the matches of a pattern in each of the two files, with the shorter result first.
  local function found(pattern)
    local both <const> = {}
    for i, name in ipairs { "first", "second" } do
      local file <close>, list = assert(io.open(("%s/%s.jsonl"):format(folder, name))), {}
      for each in file:read("a"):gmatch(pattern or '"id":(%d+)') do list[#list + 1] = each end
      table.sort(list)
      both[i] = table.concat(list)
    end
    table.sort(both, function(a, b) return #a < #b end)
    return both
  end

  it("an external program that resumes at its last checkpoint", function()
    go_through('"process", command = { "sh", "-c", "tail -n +$((POSITION + 1)) in" }, position = "id"', function(count)
      helper.write(folder .. "/in", lines(1, count))
    end)
    assert.same({ "123456", "123456" }, found())
  end)

  for _, order in ipairs { "oldest", "newest" } do
    it(("a paginated HTTP API that lists the %s record first"):format(order), function()
      local server <const>, count = assert(http.serve { listen = "127.0.0.1:0" }), 0
      finally(function() server:close() end)
      server:route("GET", "/orders", function(request)
        local page <const> = tonumber(request.query.page or 1)
        local id <const> = order == "oldest" and page or count + 1 - page
        local link <const> = page < count and ('</orders?page=%d>; rel="next"'):format(page + 1) or nil
        return { headers = { Link = link }, body = lines(id, id) }
      end)
      local source <const> = ('"http-poll", url = "http://%s/orders", by = "id"'):format(server.address)
      go_through(source, function(now) count = now end)
      run(source) -- The previous run may only have finished the interrupted poll.
      -- A record is delivered again if newer records push it onto a later page.
      for _, ids in ipairs(found()) do assert.matches(order == "oldest" and "^123456$" or "^123+4+56$", ids) end
    end)
  end

  it("an HTTP response that has grown", function()
    local server <const>, count = assert(http.serve { listen = "127.0.0.1:0" }), 0
    finally(function() server:close() end)
    server:route("GET", "/orders", function() return { body = lines(1, count) } end)
    go_through(('"http-poll", url = "http://%s/orders", by = "id"'):format(server.address), function(now)
      count = now
    end)
    assert.same({ "123456", "123456" }, found())
  end)

  it("a document that has changed", function()
    go_through('"documents", path = "paper"', function(count)
      assert(uv.fs_utime(helper.write(folder .. "/paper", ("x"):rep(count)), count, count))
    end)
    assert.same({ "26", "246" }, found '"size":(%d+)')
  end)

  it("standard input", function()
    go_through('"stdin"', function(count) return lines(count - 1, count) end)
    assert.same({ "1256", "123456" }, found())
  end)

  it("the machine source", function()
    go_through('"machine"', function() end)
    assert.same({ "cc", "ccc" }, found '"(c)pu"')
  end)

  it("a septum", function()
    go_through('"septum", septum = "orders"', function(count)
      local node <const> = assert(myco.open { name = "workflow", data = folder .. "/it.myco" })
      assert(node:ready())
      assert(assert(node.mycel:septum("orders", { kind = "durable", hyphae = 1 })):put("last", { id = count }))
      node:close()
    end)
    assert.same({ "26", "246" }, found())
  end)

  it("Redis keys", function()
    local server <close> = redis.start()
    go_through(('"redis", url = %q, keys = "*"'):format(server.url), function(count)
      server:ask("set", "last", lines(count, count))
    end)
    assert.same({ "26", "246" }, found())
  end)
end)
