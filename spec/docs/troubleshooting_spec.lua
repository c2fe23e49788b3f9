local diagnosis <const> = require "pulse.diagnosis"

describe("the troubleshooting page", function()
  it("has one row for each code of pulse doctor", function()
    local documented = {}
    for line in io.lines "docs/troubleshooting.md" do documented[#documented + 1] = line:match "^| `([%l_]+)` |" end
    table.sort(documented)
    assert.same(diagnosis.codes(), documented)
  end)
end)
