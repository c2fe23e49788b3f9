-- Checks that the manual covers every connector. Also checks that addresses and passwords are connection options, which
-- only the machine's owner can set, and a published workflow cannot.

local module <const> = require "mycorrizal.modules.loader"

local function read(path)
  local file <close> = assert(io.open(path))
  return file:read "a"
end

describe("the manual", function()
  local overview <const> = read "docs/connectors.md"
  local guarantees <const> = {
    source = assert(overview:match "\n### Sources\n(.-)\n#"),
    destination = assert(overview:match "\n### Destinations\n(.-)\n#"),
  }

  for _, name in ipairs(module.in_group "connectors") do
    it(("has a page and a delivery guarantee for the connector %s"):format(name), function()
      local connector = assert(module.declaration("connectors", name))
      local page = read(("docs/connectors/%s.md"):format(name))
      for role, rows in pairs(guarantees) do
        local side = connector.kind == role and connector or connector.kind == "both" and connector[role] or nil
        local is_listed = rows:find("\n|[^|]*%(connectors/" .. name:gsub("%-", "%%-") .. "%.md%)") ~= nil
        assert.equal(side ~= nil, is_listed, ("the overview's table for the role %s"):format(role))
        for option, declared in pairs(side and side.options or {}) do
          local is_named = page:find(("`%s`"):format(option), 1, true)
          assert(is_named or not declared.required, "the page does not name the required option " .. option)
        end
      end
    end)
  end
end)

describe("connectors", function()
  local SAY_WHERE <const> = {
    "url", "host", "port", "user", "password", "secret", "token$", "endpoint", "bucket", "listen", "certificate", "ca$",
    "access",
  }

  it("mark their address and credential options as settings that only the machine's owner can set", function()
    local found = {}
    for _, name in ipairs(module.in_group "connectors") do
      local connector = assert(module.declaration("connectors", name))
      for _, side in ipairs { connector, connector.source or {}, connector.destination or {} } do
        for option, described in pairs(side.options or {}) do
          for _, word in ipairs(SAY_WHERE) do
            if option:find("^" .. word) and not described.address then found[#found + 1] = name .. "." .. option end
          end
        end
      end
    end
    assert.same({}, found)
  end)
end)
