-- Tests http-poll with responses that were compressed by gzip, zstd, xz, bzip2 and Python's zlib.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local http <const> = require "mycorrizal.http"
local record <const> = require "mycorrizal.record"
local source <const> = require "connectors.http-poll"

local LINES <const> = '{"a":1}\n{"a":2}\n'
local ZLIB <const> = "python3 -c 'import sys, zlib; "
  .. "sys.stdout.buffer.write(zlib.compress(sys.stdin.buffer.read())[%s])'"
local ENCODERS <const> = {
  { "gzip", "gzip" }, { "zstd", "zstd" }, { "deflate", ZLIB:format ":" }, { "Deflate", ZLIB:format "2:-4" },
  { "zstd, gzip", "zstd | gzip" },
}

local function compress(command, content)
  local pipe <close> = assert(io.popen(("printf %%s '%s' | %s"):format(content, command)))
  return pipe:read "a"
end

describe("http-poll", function()
  local server, respond

  setup(function()
    server = assert(http.serve { listen = "127.0.0.1:0" })
    server:route("GET", "/", function(request) return respond(request.query) end)
  end)
  teardown(function() server:close() end)

  -- Returns the records of one poll as JSON lines, and the error message.
  local function poll(options)
    options.url, options.headers, options.every = ("http://%s/"):format(server.address), {}, 1
    options.page_max = options.page_max or 1 << 20
    local handle <const> = assert(source.open(options, { positions = {}, engine = record.engine(), once = true }))
    local found = ""
    local batch, message = source.read(handle)
    while batch do
      found = found .. batch:json()
      batch, message = source.read(handle)
    end
    source.close(handle)
    return found, message
  end

  local function download(body, encoding, page_max)
    local headers <const> = { ["Content-Type"] = "application/octet-stream", ["Content-Encoding"] = encoding }
    respond = function() return { headers = headers, body = body } end
    return poll { page_max = page_max }
  end

  it("rejects a compressed response (Content-Encoding) that is truncated at any byte", function()
    for _, encoder in ipairs(ENCODERS) do
      local body <const> = compress(encoder[2], LINES)
      assert.same({ LINES }, { download(body, encoder[1]) })
      for size = 0, #body - 1 do
        local found <const>, message <const> = download(body:sub(1, size), encoder[1])
        assert.equal("", found)
        assert.matches("cannot decompress the response", message or "no error")
      end
    end
  end)

  it("reads compressed files, and rejects truncated ones", function()
    for _, program in ipairs { "gzip", "zstd", "xz", "bzip2" } do
      local body <const> = compress(program, LINES)
      assert.same({ LINES .. LINES }, { download(body .. body) })
      assert.matches("truncated", select(2, download(body:sub(1, -2))))
    end
    assert.same({ LINES }, { download(compress("gzip | gzip", LINES), "gzip") })
    respond = function(query)
      return { body = compress("gzip", query.c and '{"d":[{"a":2}]}' or '{"d":[{"a":1}],"c":"x"}') }
    end
    assert.same({ LINES }, { poll { records = "d", next = "c", page = "c" } })
  end)

  it("reads concatenated gzip members, and fails if their decompressed size exceeds `page_max`", function()
    local body <const> = compress("gzip", LINES:rep(100)):rep(2)
    for _, encoding in ipairs { "gzip", false } do
      assert.same({ LINES:rep(200) }, { download(body, encoding or nil, #LINES * 200) })
      assert.matches("raise `page_max`", select(2, download(body, encoding or nil, #LINES * 200 - 1)))
    end
  end)

  it("fails with an error that names an unsupported Content-Encoding", function()
    assert.matches("Content%-Encoding br", select(2, download("?", "br")))
    assert.same({ LINES }, { download(LINES, "identity") })
  end)
end)
