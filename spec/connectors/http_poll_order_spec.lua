-- Checks that http-poll either delivers a new record or reports why it cannot. The tests cover the sort order of the
-- field that identifies new records (`by`), and the path of the next-page link (`next`).

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local http <const> = require "mycorrizal.http"
local record <const> = require "mycorrizal.record"
local source <const> = require "connectors.http-poll"

describe("the http-poll source, which detects new records by a sort field (`by`),", function()
  local server, body, position

  setup(function()
    server = assert(http.serve { listen = "127.0.0.1:0" })
    server:route("GET", "/", function() return { headers = { ["Content-Type"] = "application/json" }, body = body } end)
  end)
  teardown(function() server:close() end)

  -- Runs one poll from the stored position. Returns the records as JSON lines, and the warnings and the error.
  local function poll(options)
    options.url, options.headers, options.every = ("http://%s/"):format(server.address), {}, 1
    local found, reported = "", ""
    local handle <const> = assert(source.open(options, {
      positions = { answers = position }, engine = record.engine(), once = true,
      log = function(level, message) reported = ("%s%s: %s\n"):format(reported, level, message) end,
    }))
    local batch, message, to = source.read(handle)
    while batch do
      found, position = found .. batch:json(), to
      batch, message, to = source.read(handle)
    end
    source.close(handle)
    return found, message and reported .. "error: " .. message or reported
  end

  local function line(value)
    return type(value) == "table" and ('{"id":%s}'):format(value[1]) or ('{"id":"%s"}'):format(value)
  end

  -- Polls a list that has the first value, and then a list that has both. A value wrapped in a Lua table is sent as a
  -- JSON number.
  local function add(first, second, dates)
    position, body = nil, ("[%s]"):format(line(first))
    poll { by = "id", dates = dates }
    body = ("[%s,%s]"):format(line(first), line(second))
    return poll { by = "id", dates = dates }
  end

  it("delivers a record with a higher sort value exactly once, for many number, ID and date formats", function()
    for _, case in ipairs {
      { "01e9", "0200" }, { "1e99", "2e01" }, { "0199", "019a" }, { "0a10", "0a9f" }, { "1999", "1a00" },
      { "0x7fffffffffffffff", "0x8000000000000000" }, { "0xff", "0x100" }, { "9.5", "10.25" }, { "-2", "-1" },
      { { "200" }, { "1e9" } }, { { "2e9" }, { "1e10" } }, { "9.0E8", "1.0E9" },
      { "INV-9", "INV-10" }, { "INV-099", "INV-100" }, { "2024-9-30", "2024-10-1" }, { "17000-9", "17000-10" },
      { "12:00:00.25", "12:00:00.5" }, { "24-12-31", "25-01-01" },
      { "12/31/2024", "01/02/2025" }, { "31.01.2025", "1.2.2025" }, { "01/02/2025", "02/01/2025", "mdy" },
      { "02/01/2025", "01/02/2025", "dmy" }, { "1/2/2025 12:30 AM", "1/2/2025 9:05 AM" },
      { "1/2/2025 11:00:00 AM", "1/2/2025 1:00:00 PM" }, { "12/31/24", "01/02/25", "mdy" },
    } do
      assert.same({ line(case[2]) .. "\n", "" }, { add(case[1], case[2], case[3]) })
      assert.equal("", (poll { by = "id", dates = case[3] }), line(case[2]))
    end
  end)

  it("fails if the order of two dates depends on whether the day or the month is written first", function()
    local found <const>, reported <const> = add("02/01/2025", "01/02/2025")
    assert.equal("", found)
    assert.matches('^error: .*01/02/2025.*dates = "dmy"', reported)
    assert.same({ line "01/02/2025" .. "\n", "" }, { poll { by = "id", dates = "dmy" } })
  end)

  it("warns if it skips a record because its sort value is lower when compared as a string", function()
    for _, case in ipairs {
      { "ff", "100" }, { "v1.9", "v1.10" }, { "Jan 31, 2025", "Feb 01, 2025" }, { "12/31/24", "01/02/25" },
      { "11:00 AM", "01:00 PM" }, { "f47ac10b-58cc-4372-a567-0e02b2c3d479", "16fd2706-8baf-433b-82eb-8c7fada847da" },
    } do
      assert.matches("^warn: [^\n]*compared as strings[^\n]*\n$", select(2, add(case[1], case[2])))
    end
  end)

  it("fails if the JSON path of the next-page link (`next`) does not match the response's structure", function()
    for _, case in ipairs {
      { "links.0.href", '"links":[{"href":"?p=2"}]', "^error: .*links is a list" },
      { "links[0].href", '"links":[{"href":"?p=2"}]', "^error: .*links is a list" },
      { "meta.next.href", '"meta":{"next":"?p=2"}', "^error: .*meta.next is not an object" },
      { "next", '"meta":{"next_url":"?p=2"}', "^error: .*next_url" },
      { "meta.next.href", '"meta":{"next":null}', "^$" }, { "meta.next", '"meta":[]', "^$" },
      { "next", '"next_payment":"soon"', "^$" },
    } do
      position, body = nil, ('{"d":[{"id":1}],%s}'):format(case[2])
      assert.matches(case[3], select(2, poll { records = "d", next = case[1] }))
    end
  end)
end)
