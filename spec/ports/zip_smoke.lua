-- Uses the unpacked Windows release. scripts/ports.d/zip runs this file with the release's lua.exe, and names a data
-- directory and the modules that must load.
local myco = require "mycorrizal"

os.exit(myco.run(function(data, ...)
  local native = require "mycorrizal.modules.native"
  for _, name in ipairs { ... } do assert(native.load(name)) end
  local module, message = native.load "kafka"
  assert(not module and message:find "kafka is not available on Windows", message)

  local zone = assert(require("mycorrizal.core").cron_zone "0 9 * * * Europe/Paris")
  assert(zone:find("mycorrizal-deps", 1, true), zone)

  local node <close> = assert(myco.open { name = "zip", data = data })
  assert(node:ready())
  local carts = assert(node.mycel:septum("carts", { kind = "durable" }))
  assert(carts:put("u:7", { items = 3 }))
  assert(carts:get("u:7").items == 3)
  print "the Lua API works"
end, ...), true)
