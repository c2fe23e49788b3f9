-- The C API for applications.

local INTRODUCTION <const> = [[
This page describes the functions, types and constants of the C API that applications need. For an introduction, see
[Embedding in C](../c.md). The [C API for modules](c-module-api.md) describes the rest.
For the meaning of each `MYCO_E…` code, see [Error codes](errors.md). For older programs, see
[Renamed API names](renamed.md).
The [glossary](../glossary.md) defines terms such as *septum*, *primary*, *lease*, *epoch* and *fencing token*.
]]

return function() return require("scripts.manual.c_api").page("c-api.md", "C API reference", INTRODUCTION) end
