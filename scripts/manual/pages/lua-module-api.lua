-- The Lua API for modules, connectors and transforms.

local INTRODUCTION <const> = [[
Applications do not need the libraries on this page. They are for [modules](../modules.md), for
[connectors and transforms](../own-connectors.md), and for discovery sources.
The conventions of the [Lua API](lua-api.md) apply.
]]

return function()
  return require("scripts.manual.lua_api").page("lua-module-api.md", "Lua API for modules", INTRODUCTION)
end
