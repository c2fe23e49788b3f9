-- Catches a CSV file that is converted to invalid JSON, or to values that differ from those of Python's csv module.
-- CSV_SEED and CSV_COUNT set the seed and the number of the random files.

local form <const> = require "mycorrizal.connector.format_detection"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local record <const> = require "mycorrizal.record"

local SEED <const>, COUNT <const> = os.getenv "CSV_SEED" or "1", os.getenv "CSV_COUNT" or "4"

-- Parses the text in two pieces, and decodes the JSON that a destination would get. Null becomes an empty string,
-- because Python does not distinguish the two.
local function read(text, options, cut)
  local engine <const>, rows <const> = record.engine(), {}
  local batch <const>, parser <const> = engine:batch(), assert(engine:parser("csv", options))
  for i, piece in ipairs { text:sub(1, cut), text:sub(cut + 1) } do
    batch:turn()
    assert(batch:fill(piece))
    assert(parser:parse(batch, i == 2))
    assert.same({}, batch:failures(), text)
    for line in batch:json():gmatch "[^\n]+" do
      rows[#rows + 1] = assert(json.decode((line:gsub(":null", ':""'))))
    end
  end
  return rows
end

describe("a CSV file", function()
  it("yields valid JSON with the values that Python reads, in every dialect", function()
    local made <const> = helper.run_program { "/usr/bin/python3", "spec/support/csv_samples.py", SEED, COUNT }
    assert(made.status == 0 and made.out ~= "", made.err)
    for line in made.out:gmatch "[^\n]+" do
      local sample <const> = json.decode(line)
      for _, cut in ipairs { #sample.text, #sample.text // 2, #sample.text // 3 } do
        local rows <const> = read(sample.text, sample.options, cut)
        for i = 1, math.max(#rows, #sample.rows) do
          assert.same(sample.rows[i], rows[i], json.encode(sample.options))
        end
      end
    end
  end)

  it("whose quotes are ordinary characters cannot use them to inject a field into the JSON output", function()
    local text <const> = 'id\tt\n1\t"Heroes" live\n2\t","id":"999\n'
    local found <const> = assert(form.detect("a.tsv", function(size, offset)
      return text:sub(offset + 1, offset + size)
    end, {}, nil, true, true))
    assert.same({ { id = "1", t = '"Heroes" live' }, { id = "2", t = '","id":"999' } },
      read(text:sub(found.begin + 1), found.options, 0))
  end)
end)
