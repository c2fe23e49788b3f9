-- Compares the byte conversions that are implemented in C with simple implementations in Lua.

local base64 <const> = require "mycorrizal.util.base64"
local core <const> = require "mycorrizal.core"
local msgpack <const> = require "mycorrizal.msgpack"
local text <const> = require "mycorrizal.text"

local function random_string(size, alphabet)
  local parts <const> = {}
  for i = 1, size do
    local index <const> = math.random(alphabet and #alphabet or 256)
    parts[i] = alphabet and alphabet:sub(index, index) or string.char(index - 1)
  end
  return table.concat(parts)
end

describe("the byte conversion functions", function()
  it("encode and decode Base64 and hexadecimal digits", function()
    assert.same({ "", "Zg==", "Zm8=", "+/+/" },
      { base64.encode "", base64.encode "f", base64.encode "fo", base64.encode "\xfb\xff\xbf" })
    for size = 0, 2000, 7 do
      local bytes <const> = random_string(size)
      assert.equal(bytes, base64.decode(base64.encode(bytes)))
      assert.equal(("%02x"):rep(size):format(bytes:byte(1, -1)), text.to_hex(bytes))
      assert.equal(bytes, text.from_hex(text.to_hex(bytes):upper()))
    end
    for _, invalid in ipairs { "Zg=", "Z===", "Zg=a", "Zg\0=", "Z g=" } do assert.is_nil(base64.decode(invalid)) end
    for _, invalid in ipairs { "a", "0g" } do assert.is_nil(text.from_hex(invalid)) end
  end)

  it("decode percent-encoding, and XOR a string with a key", function()
    for _ = 1, 500 do
      local encoded <const> = random_string(8, "%%+aF0g")
      assert.equal((encoded:gsub("+", " "):gsub("%%(%x%x)", text.from_hex)), core.percent_decode(encoded, true))
      assert.equal((encoded:gsub("%%(%x%x)", text.from_hex)), core.percent_decode(encoded))
    end
    assert.equal("\0\0\2\6\4", core.xor("\1\2\3\4\5", "\1\2"))
  end)

  it("replace chosen single bytes and two-byte UTF-8 control characters with escape sequences", function()
    local escape <const> = core.escaper(function(char) return ({ a = "<a>", ["\xc2\x85"] = "<85>" })[char] end)
    assert.equal("b<a><85>\xc2\x86\xc2", escape "ba\xc2\x85\xc2\x86\xc2")
    assert.error_matches(function() core.escaper(function() return "12345678" end) end, "too long")
  end)

  it("escape every carriage return that does not end a line", function()
    assert.equal("a\\x0d\\x0db\\x0d\r\n\té\\x85\\x0d", text.printable "a\r\rb\r\r\n\té\xc2\x85\r")
    assert.equal("\\xff\\xc2\\x85\\x7f\\x0d\r\n", text.printable "\xff\xc2\x85\x7f\r\r\n")
    assert.same({ "é\\x0d\\x0a", "\\xff\\x09" }, { text.printable("é\r\n", true), text.printable("\xff\t", true) })
  end)

  it("escape only the bytes that are not valid UTF-8", function()
    local escape <const> = core.escaper(function(char) return char:byte() > 127 and "?" end, "utf8")
    for _ = 1, 2000 do
      local bytes <const> = random_string(6, "a\x80\x90\xa0\xbf\xc0\xc2\xe0\xed\xf0\xf4\xff")
      local expected = bytes
      while not utf8.len(expected) do
        local at <const> = select(2, utf8.len(expected))
        expected = expected:sub(1, at - 1) .. "?" .. expected:sub(at + 1)
      end
      assert.equal(expected, escape(bytes))
    end
  end)

  it("percent-encode a URL component, and decode a URL-encoded form", function()
    assert.equal("aZ0-._~%20%2F%25%00%C2%85", require("mycorrizal.io.http_client").escape "aZ0-._~ /%\0\xc2\x85")
    local forms <const> = require("mycorrizal.modules.loader").load_file("connectors.http", "forms")
    assert.same({ { name = "a b", value = "+&%" }, { name = "c", value = "" } }, forms.parse_form "a+b=%2B%26%&c")
  end)

  it("sort the keys of a large map when they encode it as MessagePack", function()
    local map <const>, keys <const>, parts <const> = {}, {}, {}
    for _ = 1, 5000 do map[("x"):rep(math.random(0, 4) * 7) .. random_string(math.random(0, 12), "\0ab")] = true end
    for key in pairs(map) do keys[#keys + 1] = key end
    table.sort(keys)
    for i, key in ipairs(keys) do parts[i] = msgpack.pack(key) .. "\xc3" end
    assert.equal((">BI2"):pack(0xde, #keys) .. table.concat(parts), msgpack.pack(map))
  end)
end)
