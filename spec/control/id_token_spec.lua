-- ID tokens that must be accepted, and those that must be rejected. spec/oidc/tokens.js lists them.

local json = require "mycorrizal.json"
local oidc = require "spec.support.oidc"
local require_part = require "spec.support.module_part"

describe("an ID token", function()
  local id_token, given = require_part "control.oidc.id_token", nil
  local expected = { issuer = "https://issuer.test", client_id = "client", nonce = "nonce", now_s = 1500 }

  setup(function()
    local text, process = oidc.start("^{.*}\n", "tokens.js")
    process:wait_end()
    given = json.decode(text)
  end)

  it("is accepted with a published key and the expected claims", function()
    assert.is_string(given.valid.RS256)
    for name, token in pairs(given.valid) do
      local claims, message = id_token.verify(token, given.keys, expected)
      assert.equal("ada", claims and claims.sub or message, name)
    end
  end)

  it("is rejected with the reason otherwise", function()
    assert.is_true(#given.invalid > 20)
    for _, case in ipairs(given.invalid) do
      local claims, message, code = id_token.verify(case[2], given.keys, expected)
      assert.same({ nil, "EDENIED" }, { claims, code }, case[1])
      assert.matches(case[1], message, 1, true)
    end
  end)
end)
