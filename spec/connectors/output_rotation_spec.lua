-- Checks that no record is lost or repeated when logrotate or a user moves, deletes or truncates an output file.

local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local outputs <const> = require "connectors.file.output"

describe("an output file that another program rotates or deletes", function()
  local folder
  before_each(function()
    folder = helper.new_folder()
    assert(require("luv").fs_mkdir(folder .. "/own", 493))
  end)
  after_each(function() helper.remove(folder) end)

  local function shell(command)
    local ran <const> = helper.run_program { "sh", "-c", 'PATH=$PATH:/usr/sbin; cd "$1" && ' .. command, "sh", folder }
    assert(ran.status == 0, ran.err)
    return ran.out
  end

  local function open(options, place)
    return assert(connector.destination("file", options, { folder = folder .. "/own", base = folder, place = place }))
  end

  local function flush(output, is_end)
    return json.decode(json.encode(assert(output.side.flush(output.handle, is_end))))
  end

  local function commit(output, is_end)
    local place <const> = flush(output, is_end)
    assert(output.side.stored(output.handle, place))
    return place
  end

  local function rotate(name, mode)
    if mode == "delete" then return shell(("mkdir -p old && cp %s old/ && rm %s"):format(name, name)) end
    helper.write(folder .. "/conf", ("%s/%s {\nrotate 9\nolddir %s\n%s\n}\n"):format(folder, name, folder,
      (mode:gsub(" ", "\n"))))
    shell "chmod 644 conf && logrotate -f -s state conf"
  end

  -- Returns the text of the rotated file, and the text of the current file.
  local function texts(name)
    local unpack <const> = " 2>/dev/null | gzip -dcf | gzip -dcf"
    return { shell(("cat %s.1* old/*"):format(name) .. unpack), shell("cat " .. name .. unpack) }
  end

  local function text_of(name, ...)
    local is_csv <const>, lines <const> = name:find "csv", {}
    for i, n in ipairs { ... } do lines[i] = (is_csv and "%d\n" or '{"n":%d}\n'):format(n) end
    return (is_csv and "n\n" or "") .. table.concat(lines)
  end

  for _, mode in ipairs { "create", "nocreate", "create compress", "copytruncate", "delete" } do
    for _, name in ipairs { "out.jsonl", "out.csv", "out.csv.gz" } do
      for _, when in ipairs { "running", "running, and then killed", "stopped" } do
        it(("receives each record once (%s, rotation: %s, while %s)"):format(name, mode, when), function()
          local output = open { path = name }
          assert(output:write { { n = 1 } })
          local place <const> = commit(output)
          if when == "stopped" then output:close() end
          rotate(name, mode)
          if when == "stopped" then output = open({ path = name }, place) end
          assert(output:write { { n = 2 } })
          if when ~= "running" then
            flush(output)
            output:close()
            output = open({ path = name }, place)
            assert(output:write { { n = 2 } })
          end
          local last <const> = commit(output)
          output:close()
          open({ path = name }, last):close()
          assert.same({ text_of(name, 1), text_of(name, 2) }, texts(name))
        end)
      end
    end

    it("passes records that are buffered for compression on to the new file: " .. mode, function()
      local output <const> = open { path = "out.csv.gz" }
      assert(output:write { { n = 1 } })
      commit(output)
      assert(output:write { { n = 2 } })
      rotate("out.csv.gz", mode)
      commit(output)
      assert(output:write { { n = 3 } })
      commit(output)
      output:close()
      assert.same({ "n\n1\n", "n\n2\n3\n" }, texts "out.csv.gz")
    end)

    it("loses no record if it is rotated just before a write: " .. mode, function()
      local output <const> = open { path = "out.csv" }
      assert(output:write { { n = 1 } })
      local probe <close> = assert(outputs.open(folder .. "/probe", 0))
      local class <const> = getmetatable(probe)
      local write <const> = class.write
      class.write = function(...)
        class.write = write
        rotate("out.csv", mode)
        return write(...)
      end
      assert(output:write { { n = 2 } })
      commit(output)
      output:close()
      assert.same({ "n\n1\n", "n\n2\n" }, texts "out.csv")
    end)

    it("does not lose records written between a commit and the rotation, after a restart: " .. mode, function()
      local output <const> = open { path = "out.csv" }
      assert(output:write { { n = 1 } })
      commit(output)
      assert(output:write { { n = 2 } })
      rotate("out.csv", mode)
      local place <const> = commit(output)
      output:close()
      open({ path = "out.csv" }, place):close()
      assert.same({ "n\n1\n2\n", "" }, texts "out.csv")
    end)
  end

  it("loses no record if it is rotated between large batches", function()
    local output <const> = open { path = "out.jsonl" }
    for round = 0, 4 do
      local lines <const> = {}
      for i = 1, 3000 do lines[i] = ('{"n":%d,"text":"%s"}\n'):format(round * 3000 + i, ("x"):rep(99)) end
      assert(output:write(table.concat(lines)))
      if round == 2 then rotate("out.jsonl", "create compress") end
    end
    commit(output)
    output:close()
    assert.equal("15000\n", shell "(gzip -dc out.jsonl.1.gz; echo; cat out.jsonl) | grep '}$' | sort -u | wc -l")
    assert.equal("0\n", shell "grep -v '^{.*}$' out.jsonl | wc -l")
  end)

  it("is not padded with NUL bytes if it was truncated after the workflow was killed", function()
    helper.write(folder .. "/out.jsonl", '{"n":0}\n')
    local output <const> = open { path = "out.jsonl" }
    assert(output:write { { n = 1 } })
    output:close()
    rotate("out.jsonl", "copytruncate")
    open { path = "out.jsonl" }:close()
    assert.equal("", shell "cat out.jsonl")
  end)

  it("is recreated, together with its directory, if its path is a template", function()
    local output <const> = open { path = "{k}/out.jsonl", template = true }
    for _, command in ipairs { "true", "rm a/out.jsonl", "rm -r a" } do
      shell(command)
      assert(output:write { { k = "a" } })
      commit(output)
      assert.equal('{"k":"a"}\n', shell "cat a/out.jsonl")
    end
    output:close()
  end)

  it("causes a warning if it is deleted while unfinished, and later records are written to a new file", function()
    for _, name in ipairs { "out.csv", "out.xlsx" } do
      local output <const> = open { path = name, whole = true }
      assert(output:write { { n = 1 } })
      commit(output)
      shell "rm .*.part"
      assert(output:write { { n = 2 } })
      commit(output, true)
      output:close()
      assert.matches("unfinished file are lost", output.log[1])
      shell("rm own/* && test -s " .. name)
    end
    assert.equal("n\n2\n", shell "cat out.csv")
  end)
end)
