-- Tests what pulse prints for iterators and for misspelled names. Catches a scan that prints a function's address or
-- never ends, a typo that gets no suggestion or creates a septum, and a suggestion that reveals a name that the user
-- may not read.

local helper <const> = require "spec.support.helper"
local hints <const> = require "mycorrizal.admin.did_you_mean"

describe("pulse", function()
  local folder, node

  local function pulse(...) return helper.pulse(node, { ... }) end

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
    assert.equal("", pulse("-e", [[
      local carts = assert(mycel:septum("carts", { hyphae = 1 }))
      for i = 101, 350 do assert(carts:put("n:" .. i, i)) end
      assert(carts:put("u:7", { items = 3 }))
      assert(assert(cytoplasm:stream("orders", {})):publish("orders.new", "seven"))
    ]]).err)
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("prints the rows of an iterator from a scan, the event log or a stream", function()
    assert.matches('^"u:7"\t{ items = 3 }\t%d+\n$', pulse("-e", 'mycel.carts:scan "u:"').out)
    assert.same({ out = "(no rows)\n", err = "", status = 0 }, pulse("-e", 'mycel.carts:scan "none"'))
    assert.matches('kind = "septum.created"', pulse("-e", "hypha:events()").out)
    assert.matches('data = "seven"', pulse("-e", 'cytoplasm:stream("orders"):read()').out)
  end)

  it("prints at most 100 rows of an iterator, and notes that there may be more", function()
    local ran <const> = pulse("-e", 'mycel.carts:scan "n:"')
    assert.equal(100, select(2, ran.out:gsub("\n", "")))
    assert.matches("there may be more rows", ran.err)
  end)

  it("prints an iterator's next rows when _ is entered in the REPL", function()
    local ran <const> = helper.pulse(node, { "-i" }, 'mycel.carts:scan "n:"\n_\n_\n')
    assert.equal(250, select(2, ran.out:gsub('"n:%d+"\t', "")))
    assert.equal(2, select(2, ran.err:gsub("type _ to see the next ones", "")))
  end)

  it("prints an ordinary function or an endless iterator as a function, without calling it", function()
    assert.matches("^function: 0x?%x+\n$", pulse("-e", "function() print 'called' end").out)
    assert.matches("^function: ", pulse("-e", "hypha:events { follow = true }").out)
  end)

  it("suggests the correct name for a misspelt septum or stream, and does not create it", function()
    for meant, lines in pairs {
      carts = {
        { "-e", "mycel.cart" }, { "-e", 'mycel.crats:get "u:7"' }, { "-e", 'mycel["cart"]:count()' },
        { "-e", 'mycel:septum "cart"' }, { "-e", 'assert(mycel:septum "cart")' }, { "get", "cart", "u:7" },
        { "put", "cart", "u:7", "1" }, { "incr", "cart", "n" }, { "scan", "cart" }, { "septum", "cart" },
        { "septum", "alter", "cart", "ttl=1h" }, { "septum", "delete", "cart" }, { "why", "cart", "u:7" },
      },
      orders = {
        { "-e", 'cytoplasm:stream "order"' }, { "replay", "order" }, { "stream", "publish", "order", "a", "1" },
      },
    } do
      for _, words in ipairs(lines) do
        assert.matches(("did you mean %s?"):format(meant), helper.pulse(node, words).err, 1, true)
      end
    end
    assert.is_nil(pulse("septa").out:find "\ncart ")
    assert.is_nil(pulse("septa").out:find "\norder ")
    assert.same({ out = "nil\n", err = "", status = 0 }, pulse("-e", "mycel.unlike_any"))
    assert.same("", pulse("-e", 'mycel.carts:get "absent"').err)
  end)

  it("suggests only septum names that the user has permission to read", function()
    local own <close> = helper.open_node(folder, { name = "own" })
    for _, name in ipairs { "team-b", "teams-b" } do assert(own.mycel:septum(name, { hyphae = 1 })) end
    assert(own.access:set("role", "one", { rights = { "mycel:read:teams-b" } }))
    assert(own.access:set("user", "root", { roles = { "admin" } }))
    assert(own.access:set("user", "alice", { roles = { "one" } }))
    local function suggestion(user) return hints.add_suggestion(own, { name = user }, "there is no septum team-a") end
    assert.matches("did you mean team-b?", suggestion "root", 1, true)
    assert.matches("did you mean teams-b?", suggestion "alice", 1, true)
  end)
end)
