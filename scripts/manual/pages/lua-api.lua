-- The Lua API for applications.

local INTRODUCTION <const> = [[
This page describes the functions, objects and option tables that applications need. For an introduction, see
[Lua programming](../lua.md). The [Lua API for modules](lua-module-api.md) describes the rest, and
[Renamed API names](renamed.md) lists the names of earlier releases.
In the `pulse` REPL, `help "NAME"` prints the same descriptions.

A type that ends in `?` is optional. A function that fails returns `nil`, a message and an [error code](errors.md).
Write a duration as a number of seconds, or as a string such as `"200ms"` or `"5m"`.

A node has four subsystems: Mycel is the key-value store, Cytoplasm is messaging, Nodosum is membership and elections,
and Hypha is the local node. A *septum* (plural: *septa*) is a key-value bucket. A lowercase *hypha* (plural: *hyphae*)
is one shard of a septum. The [glossary](../glossary.md) defines the other terms, such as *epoch* and *fencing token*.
]]

return function() return require("scripts.manual.lua_api").page("lua-api.md", "Lua API reference", INTRODUCTION) end
