-- The C API for modules and language bindings.

local INTRODUCTION <const> = [[
Applications do not need the functions on this page. They are for [modules](../modules.md) that serve a network
protocol, and for bindings to other languages. The [conventions of the C API](c-api.md#conventions) apply, but many of
these functions have only one form, which you must call on the event-loop thread.
]]

return function() return require("scripts.manual.c_api").page("c-module-api.md", "C API for modules", INTRODUCTION) end
