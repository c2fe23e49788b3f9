-- What the redis module adds to the core: `pulse import`, `pulse export`, and the requests that they send.

---@type myco.manifest
return {
  order = 1,
  commands = { { "import" }, { "export" } },
  help_topics = { ["Keys and values"] = "import export" },
  requests = {
    databases = {
      permission = "mycel:read =septa",
      run = function(context) return require("mycorrizal.admin.import").list_targets(context.node) end,
    },
    import = {
      permission = "mycel:read septum, mycel:write septum", endless = true,
      run = function(...) return require("mycorrizal.admin.import").serve_import(...) end,
    },
    import_library = {
      permission = "mycel:write =_redis-functions/",
      run = function(...) return require("mycorrizal.admin.redis_libraries").import(...) end,
    },
    keyspaces = {
      permission = "mycel:read =septa",
      run = function(context) return require("mycorrizal.admin.export").list_keyspaces(context.node) end,
    },
    export = {
      permission = "mycel:read septum", endless = true,
      run = function(...) return require("mycorrizal.admin.export").serve_export(...) end,
    },
    export_snapshot = { -- It also checks the permission for each septum.
      permission = "mycel:read =septa", endless = true,
      run = function(...) return require("mycorrizal.admin.export").serve_snapshot(...) end,
    },
    export_libraries = {
      permission = "mycel:read =_redis-functions",
      run = function(context) return require("mycorrizal.admin.redis_libraries").export(context) end,
    },
  },
}
