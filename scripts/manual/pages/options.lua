-- Node options, module options and environment variables.

local help <const> = require "scripts.manual.help"
local module <const> = require "mycorrizal.modules.loader"
local option_table <const> = require "scripts.manual.option_table"
local pages <const> = require "scripts.manual.page"
local source <const> = require "scripts.manual.source"

local INTRODUCTION <const> = [[
This page lists the options of a node and of the built-in modules, and the environment variables that the programs read.
[Configuration](../configuration.md) explains the configuration file and reloading.
]]

local NODE_OPTIONS <const> = [[
`mycorrizal run` and `mycorrizal daemon` accept these options. In a configuration file, write underscores instead of
hyphens, as in `log_format = "json"`. A program that embeds a node uses
[`struct myco_options`](c-api.md#struct-myco_options) in C, or [`options`](lua-api.md#options) in Lua.]]

-- Name, the programs that read it, and description. A final * stands for a family of variables.
local VARIABLES <const> = {
  { "AWS_*", "Nodes, workflows", "Credentials, region and endpoint for [S3](../s3-credentials.md)." },
  { "HOME", "`pulse`", "Directory of the default history file." },
  { "HTTP_PROXY", "Nodes, workflows, daemons", "Proxy for outgoing HTTP requests." },
  { "HTTPS_PROXY", "Nodes, workflows, daemons", "Proxy for outgoing HTTPS requests." },
  { "LESS", "`pulse`", "Options for the pager `less`." },
  { "MYCO_DIE_AT", "Nodes, workflows", "For crash tests only: a named point at which the process kills itself." },
  { "MYCORRIZAL_DUCKDB", "Workflows", "Path of `libduckdb.so`. See [Parquet](../parquet.md#installing-libduckdb)." },
  { "MYCORRIZAL_LUA", "Nodes, `pulse`", "Directory whose files override the built-in Lua files. (default: none)" },
  { "MYCORRIZAL_MODULE_PATH", "Nodes", "Colon-separated directories of your own modules and connectors." },
  { "MYCORRIZAL_MODULES", "Nodes", "Directory of the built-in C modules. (default: their installed location)" },
  { "NO_COLOR", "`pulse`", "Any non-empty value disables colours." },
  { "NO_PROXY", "Nodes, workflows, daemons", "Hosts that are contacted without a proxy." },
  { "NOTIFY_SOCKET", "Nodes", "Socket for status notifications. systemd sets it." },
  { "OTEL_*", "Nodes", "OpenTelemetry settings. See [Distributed tracing](../traces.md)." },
  { "SSL_CERT_DIR", "Nodes, workflows, daemons", "Directory of CA certificates, unless the option `ca` is set." },
  { "SSL_CERT_FILE", "Nodes, workflows, daemons", "File of CA certificates, unless the option `ca` is set." },
  { "PAGER", "`pulse`", "Program that displays long output." },
  { "PATH", "Workflows", "Directories that are searched for the program of a `process` step." },
  { "PGHOST", "Workflows", "Default host for the PostgreSQL connectors." },
  { "PGPORT", "Workflows", "Default port for the PostgreSQL connectors." },
  { "PULSE_CONNECT", "`pulse`", "Default for `--connect`." },
  { "PULSE_HISTORY", "`pulse`", "History file of the REPL. An empty value disables it. (default: `~/.pulse_history`)" },
  { "PULSE_TOKEN", "`pulse`, `mycorrizal workflow`", "Path of the file that contains the user's token." },
  { "PYTHONPATH", "Workflows", "Passed to the program of an `exec` step, with the Python helper appended." },
  { "TERM", "`pulse`", "The value `dumb` disables colours." },
  { "TMPDIR", "Workflows", "Directory for temporary Parquet files. (default: `/tmp`)" },
  { "XDG_CONFIG_HOME", "`mycorrizal daemon install`", "Configuration directory of a per-user installation." },
  { "XDG_STATE_HOME", "`mycorrizal daemon install`", "Data directory of a per-user installation." },
}

local function add_variables(page)
  local rows, listed = {}, {}
  for i, variable in ipairs(VARIABLES) do
    page:entry(variable[1], variable[3])
    rows[i], listed[variable[1]] = { pages.code(variable[1]), variable[2], variable[3] }, true
  end
  page:table({ "Variable", "Read by", "Description" }, rows)
  local calls <const> = source.run("grep", "-rhoE", 'getenv[ (]+"[A-Z_]+"', "--include=*.c", "--include=*.lua",
    "--exclude-dir=test", "--exclude-dir=fuzz", "runtime", "lua", "modules", "pulse")
  for name in calls:gmatch('"(.-)"') do
    if not listed[name] and not listed[name:gsub("_.*", "_*")] then
      page:problem("the variable %s has no entry; add it to scripts/manual/pages/options.lua", name)
    end
  end
end

---@return manual.page
return function()
  local page <const> = pages.new(
    "Options and environment variables", "the help of mycorrizal run and the modules' declarations", INTRODUCTION)
  page:heading(2, "Node options")
  page:add(NODE_OPTIONS)
  help.add_options(page, "mycorrizal run", help.read("mycorrizal run"))
  page:heading(2, "Environment variables")
  page:add("Each node option has a variable, such as `MYCORRIZAL_LOG_FORMAT`; see "
    .. "[Configuration](../configuration.md#environment-variables). The programs also read these variables:")
  add_variables(page)
  page:heading(2, "Module options")
  page:add("Set these options in the `modules` table of the configuration file. See [Modules](../modules.md).")
  for _, name in ipairs(module.available()) do
    local declaration <const> = assert(module.load(name))
    page:heading(3, name .. " module")
    page:add(page:entry("module " .. name, declaration.doc))
    option_table(page, "module " .. name, declaration.options)
  end
  return page
end
