-- Tests http-poll with pages that are invalid, that declare their format and charset, or whose rows move during a poll.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local http <const> = require "mycorrizal.http"
local json <const> = require "mycorrizal.json"
local record <const> = require "mycorrizal.record"
local source <const> = require "connectors.http-poll"

local JSON <const> = "application/json"
local NEXT <const> = '</?page=2>; rel="next"'

describe("http-poll", function()
  local server, respond, position

  setup(function()
    server = assert(http.serve { listen = "127.0.0.1:0" })
    server:route("GET", "/", function(request) return respond(request.query) end)
  end)
  teardown(function() server:close() end)
  before_each(function() position = nil end)

  local function page(media_type, body, link)
    return { headers = { ["Content-Type"] = media_type, Link = link }, body = body }
  end

  -- Runs one poll from the stored position. Returns the records as JSON lines, and the error message.
  local function poll(options)
    options.url, options.headers, options.every = ("http://%s/"):format(server.address), {}, 1
    local handle <const> = assert(source.open(options,
      { positions = { answers = position }, engine = record.engine(), once = true, log = function() end }))
    local found = ""
    local batch, message, to = source.read(handle)
    while batch do
      found, position = found .. batch:json(), json.decode(json.encode(to))
      batch, message, to = source.read(handle)
    end
    source.close(handle)
    return found, message
  end

  local function ids(lines) return (lines:gsub('[^\n]-"id":"?(%d+)[^\n]*\n', "%1")) end

  it("fails on an invalid page instead of treating it as the last page, and later resumes at that page", function()
    for _, broken in ipairs {
      { "text/html", "<html>maintenance</html>" }, { JSON, "<!DOCTYPE html>" }, { "text/html", "<h1>Down</h1>" },
      { JSON, "" }, { "text/html", " \n" }, { JSON, "busy" }, { "text/plain", "busy" }, { JSON, '{"error":"busy"}' },
      { JSON, '[{"id":2}' }, { JSON, '[{"id":2},<b>Fatal error</b>' },
    } do
      for _, paging in ipairs { false, "number" } do
        local second = page(table.unpack(broken))
        local options <const> = { by = "id", paging = paging or nil, page = paging and "page" or nil }
        respond = function(query)
          return query.page == "3" and page(JSON, "[]") or query.page == "2" and second
            or page(JSON, '[{"id":4},{"id":3}]', NEXT)
        end
        position = nil
        local found <const>, message <const> = poll(options)
        assert.equal("43", ids(found), broken[2])
        assert.matches(": the response", message)
        second = page("text/html", '[{"id":2},{"id":1}]')
        assert.equal("21", ids(poll(options)))
      end
    end
  end)

  it("rejects an HTML page unless the format is lines, and accepts an empty last page", function()
    respond = function() return page("text/html", "<html>\n") end
    assert.matches("HTML page", select(2, poll {}))
    assert.same({ '{"line":"<html>"}\n' }, { poll { format = "lines" } })
    for last, media_type in pairs { [""] = "application/x-ndjson", null = JSON, ["[]"] = JSON } do
      respond = function(query)
        if query.page then return page(media_type, last) end
        return page(media_type, last == "" and '{"id":1}' or '[{"id":1}]', NEXT)
      end
      assert.same({ '{"id":1}\n' }, { poll {} })
    end
  end)

  it("reads CSV, and ends at a page that has only the header", function()
    respond = function() return page("text/csv", "name,city\nAl,Bonn\n") end
    assert.same({ '{"name":"Al","city":"Bonn"}\n' }, { poll {} })
    for _, media_type in ipairs { "text/csv", "text/plain" } do
      local last = "Service unavailable\n"
      respond = function(query) return page(media_type, query.p == "1" and "id,city\n1,Bonn\n2,Rome\n" or last) end
      local found <const>, message <const> = poll { paging = "number", page = "p" }
      assert.equal("12", ids(found))
      assert.matches("previous page", message)
      last = "id,city\n"
      assert.same({ "" }, { poll { paging = "number", page = "p" } })
    end
  end)

  it("uses the declared charset, unless `encoding` is set", function()
    local function city(charset, name, encoding)
      respond = function() return page("text/csv; charset=" .. charset, ("id,city\n1,%s\n"):format(name)) end
      local found <const>, message <const> = poll { encoding = encoding }
      return message or json.decode(found).city
    end
    assert.equal("Plzeň", city("windows-1250", "Plze\xf2"))
    assert.equal("Plzeň", city('"CP1250"', "Plze\xf2"))
    assert.equal("Plzeň", city("koi8-r", "Plze\xf2", "windows-1250"))
    assert.equal("Plzeň", city("ISO-8859-1", "Plzeň"))
    assert.equal("Tokyo", city("shift_jis", "Tokyo"))
    assert.matches("the charset shift_jis is not supported", city("shift_jis", "\x93\x8c\x8b\x9e"))
    respond = function(query)
      return page(JSON .. "; charset=windows-1250", query.c and '{"data":[]}' or '{"data":[{"a":"\xf2"}],"c":"\xf2"}')
    end
    assert.same({ '{"a":"ň"}\n' }, { poll { records = "data", next = "c", page = "c" } })
  end)

  describe("when rows move between pages during a poll", function()
    local rows, before_page

    -- Serves three rows per page, by page number or offset.
    local function list(query)
      local from <const> = tonumber(query.offset) or 3 * (tonumber(query.page or 1) - 1)
      local failure <const> = before_page(from)
      local matching <const>, lines <const> = {}, {}
      for _, row in ipairs(rows) do
        if row.t >= tonumber(query.since or 0) then matching[#matching + 1] = json.encode(row) end
      end
      table.move(matching, from + 1, math.min(#matching, from + 3), 1, lines)
      local link <const> = from + 3 < #matching
        and ('</?since=%s&page=%d>; rel="next"'):format(query.since or 0, from // 3 + 2) or nil
      return failure or page(JSON, "[" .. table.concat(lines, ",") .. "]", link)
    end

    local function reset(count, is_newest_first)
      rows, position, respond = {}, nil, list
      for id = 1, count do rows[is_newest_first and count + 1 - id or id] = { id = id, t = id } end
    end

    local function options_for(paging)
      local parameter <const> = ({ number = "page", offset = "offset" })[paging]
      return { by = "t", unique = "id", since = "since", paging = parameter and paging, page = parameter }
    end

    for _, paging in ipairs { "number", "offset", "link" } do
      it("delivers rows that moved to an earlier page during an outage, with pagination by " .. paging, function()
        for deleted = 1, 3 do
          reset(9)
          before_page = function(from) return from > 0 and { status = 500 } end
          assert.equal("123", ids(poll(options_for(paging))))
          for _ = 1, deleted do table.remove(rows, 1) end
          before_page = function() end
          assert.equal("456789", ids(poll(options_for(paging))))
          assert.equal("", ids(poll(options_for(paging))))
        end
      end)

      it("loses no record when rows are updated and deleted between pages: " .. paging, function()
        local seed = 1
        local function random(most)
          seed = seed * 48271 % 2147483647
          return seed % most + 1
        end
        for round = 1, tonumber(os.getenv "POLL_ROUNDS") or 20 do
          local is_newest_first <const>, clock, changes, last = round % 2 == 0, 12, 4, 0
          reset(clock, is_newest_first)
          before_page = function(from)
            local is_forward <const> = from > last
            last = from
            if not is_forward or changes == 0 or random(2) == 1 then return end
            local row <const> = table.remove(rows, random(#rows))
            changes, clock = changes - 1, clock + 1
            row.t = clock
            if random(2) == 1 then table.insert(rows, is_newest_first and 1 or #rows + 1, row) end
          end
          local found <const>, message <const> = poll(options_for(paging))
          assert.is_nil(message)
          changes = 0
          local delivered <const> = {}
          for line in (found .. poll(options_for(paging))):gmatch "[^\n]+" do delivered[json.decode(line).t] = true end
          for _, row in ipairs(rows) do assert(delivered[row.t], ("round %d lost record %d"):format(round, row.id)) end
        end
      end)
    end

    it("fails if the rows are still moving after several attempts", function()
      reset(90)
      before_page = function() table.move(rows, 4, #rows + 3, 1) end
      assert.matches("keep shifting", select(2, poll(options_for "number")))
    end)
  end)
end)
