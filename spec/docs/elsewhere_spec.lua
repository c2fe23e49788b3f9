-- Limits the number of examples in the manual that pages_spec.lua does not run.

local pages <const> = require "spec.support.markdown_page"

local ELSEWHERE_MAX <const> = 10

describe("the manual", function()
  local all <const> = {}
  for i, path in ipairs(pages.all()) do all[i] = pages.read(path) end

  it(("has at most %d pages and code blocks that are marked as untestable"):format(ELSEWHERE_MAX), function()
    local places <const> = {}
    for _, page in ipairs(all) do
      if page.marks.elsewhere then
        places[#places + 1] = ("%s: %s"):format(page.path, page.marks.elsewhere)
      elseif not page.marks.spec then
        for _, block in ipairs(page.blocks) do
          local why <const> = block.marks.elsewhere
          if why then places[#places + 1] = ("%s:%d: %s"):format(page.path, block.line, why) end
        end
      end
    end
    assert(#places <= ELSEWHERE_MAX, table.concat(places, "\n"))
  end)

  it("marks a page as tested by a spec file only if that file mentions the page", function()
    for _, page in ipairs(all) do
      local spec <close> = page.marks.spec and assert(io.open(page.marks.spec))
      if spec then assert.matches(page.path, spec:read "a", 1, true) end
    end
  end)
end)
