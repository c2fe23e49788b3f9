-- The file and s3 connectors pass the conformance suite with Parquet, and large objects arrive unchanged.
-- The suite runs against S3 only with PARQUET_FULL=1, because it is slow there.

require "spec.support.connector" -- Makes the modules of connectors available to require().

local clients <const> = require "connectors.s3.client"
local conformance <const> = require "mycorrizal.workflow.conformance"
local helper <const> = require "spec.support.helper"
local once <const> = require "spec.support.workflow_once"
local output <const> = require "connectors.file.parquet_output"
local parquet <const> = require "spec.support.parquet"
local record <const> = require "mycorrizal.record"
local s3 <const> = require "spec.support.s3"
local spools <const> = require "mycorrizal.connector.parquet_spool"
local uv <const> = require "luv"

local HAS <const> = { '"large":7300000000000000123', '"price":1.10' }
local SCHEMAS <const> = { [""] = { columns = { { name = "price", type = "decimal", precision = 5, scale = 2 } } } }
local EXPECTED <const> = { price = "1.1" } -- Without a schema, the column is a double, so 1.10 becomes 1.1.

local function check(found)
  local wrong <const> = {}
  for _, each in ipairs(found) do wrong[#wrong + 1] = each.message and each.name .. ": " .. each.message end
  assert.same({}, wrong)
end

-- Writes a Parquet file with the project's own encoder, because starting Python for each small input is too slow.
local function write_input(path, first, last)
  local engine <const>, lines <const> = record.engine(), {}
  for id = first, last do
    lines[#lines + 1] = ('{"id":%d,%s,"text":"%s"}\n'):format(id, table.concat(HAS, ","), ("x"):rep(60))
  end
  local batch <const> = engine:batch()
  assert(batch:fill(table.concat(lines)))
  assert(assert(engine:parser "jsonl"):parse(batch, true))
  local encoder <const> = spools.series({ path = path }, { log = error }):encoder()
  helper.write(path, encoder:encode(batch, SCHEMAS, true) .. encoder:finish())
  assert(output.convert_spool(path, path, error))
  return path
end

describe("Parquet", function()
  if parquet.why_not() then return pending(parquet.why_not()) end
  local root, count = nil, 0
  setup(function() root = helper.new_folder() end)
  teardown(function() helper.remove(root) end)

  local function new_folder()
    count = count + 1
    assert(uv.fs_mkdir(root .. "/" .. count, 493))
    return root .. "/" .. count
  end

  it("files pass the source conformance suite", function()
    check(conformance.source(function()
      local folder <const> = new_folder()
      return {
        side = require("connectors.file").source, options = { path = { folder .. "/*/in.parquet" } }, has = HAS,
        folder = folder,
        feed = function(first, last)
          local directory <const> = ("%s/%09d"):format(folder, first)
          assert(uv.fs_mkdir(directory, 493))
          assert(uv.fs_utime(write_input(folder .. "/new", first, last), 1e9 + first, 1e9 + first))
          assert(uv.fs_rename(folder .. "/new", directory .. "/in.parquet"))
        end,
      }
    end))
  end)

  it("files pass the destination conformance suite", function()
    check(conformance.destination(function()
      local folder <const> = new_folder()
      return {
        side = require("connectors.file").destination, options = { path = folder .. "/out.parquet", size = 1 },
        folder = folder, context = { folder = new_folder() }, expected = EXPECTED,
        read = function() return parquet.rows(folder, "*") end,
      }
    end))
  end)

  describe("objects on S3", function()
    if s3.why_not() then return pending(s3.why_not()) end
    local server, client
    local function url(prefix)
      return ("s3://spec/%s?endpoint=http://%s&path_style=yes"):format(prefix, server.upstream)
    end
    setup(function() server = s3.start() end)
    teardown(function() server:stop() end)
    before_each(function() client = assert(clients.open({ bucket = "spec", url = url "" }, {}, function() end)) end)
    after_each(function() client:close() end)

    local function put(key, path)
      local content <close> = assert(io.open(path, "rb"))
      assert(client:request { method = "PUT", key = key, body = content:read "a" })
    end

    local it_in_full <const> = os.getenv "PARQUET_FULL" and it
      or function(name) pending(name .. " (only in scripts/interop databases)") end

    it_in_full("pass the source conformance suite", function()
      check(conformance.source(function()
        local folder <const> = new_folder()
        local prefix <const> = count .. "/"
        return {
          side = require("connectors.s3").source, options = { url = url(prefix), every = 0.05, late = 86400 },
          has = HAS,
          feed = function(first, last)
            put(("%s%09d"):format(prefix, first), write_input(folder .. "/new", first, last))
          end,
        }
      end))
    end)

    it_in_full("pass the destination conformance suite", function()
      check(conformance.destination(function()
        local folder <const> = new_folder()
        local prefix <const> = count .. "/"
        return {
          side = require("connectors.s3").destination, expected = EXPECTED,
          options = { url = url(prefix), path = "{part}.parquet", size = 200, every = 300 },
          read = function()
            parquet.download(client, prefix, folder)
            return parquet.rows(folder, "*")
          end,
        }
      end))
    end)

    it("retain their column types in a multipart upload, and a truncated object is reported", function()
      local folder <const> = new_folder()
      parquet.python(folder, [[
        write(every_type().append_column("noise", pa.array([os.urandom(2 << 20) for _ in range(3)])), "in.parquet")
        open("cut", "wb").write(open("in.parquet", "rb").read(1000))]])
      put("from/a", folder .. "/in.parquet")
      put("from/b", folder .. "/cut")
      local ran <const> = once.run(folder, ('{ "s3", name = "from", url = %q }, { "s3", url = %q, format = "parquet" }')
        :format(url "from/", url "to"))
      assert.matches("from/b: the file has no Parquet footer", ran.err)
      parquet.download(client, "to/", folder .. "/to")
      parquet.python(folder, 'expect(pq.read_table("in.parquet"), *glob.glob("to/*.parquet"))')
    end)
  end)
end)
