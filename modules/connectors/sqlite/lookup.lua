-- Rows of a table or a query, looked up by a column.

local by_key <const> = require "mycorrizal.connector.sql_lookup"
local rows <const> = require "mycorrizal.connector.sql_source"
local sessions <const> = require "connectors.sqlite.session"
local source <const> = require "connectors.sqlite.source"
local targets <const> = require "connectors.sqlite.target_table"

local function close(handle)
  if handle.session then handle.session:close() end
  handle.session = nil
end

-- What is asked, but for the keys.
local function prepare(handle, wanted)
  local session <const>, options <const> = handle.session, handle.options
  local from = options.query and ("(%s\n)"):format((options.query:gsub("[;%s]+$", "")))
  if not from then
    local there, message, code = targets.find(session, options.table)
    if not there then return nil, message, code end
    from = sessions.name(options.table)
  end
  local there, message, code = session:columns(("select * from %s as r"):format(from))
  if not there then return nil, message, code end
  local read, list
  read, message, code = by_key.columns(there, wanted)
  if not read then return nil, message, code end
  list = {}
  for _, name in ipairs(there) do
    if read[name] then list[#list + 1] = "r." .. sessions.name(name) end
  end
  handle.sql = ("select %s from %s as r where r.%s in ("):format(
    table.concat(list, ", "), from, sessions.name(wanted.key))
  return true
end

local function connect(handle, wanted)
  if handle.session and handle.session:is_alive() then return true end
  local message, code
  handle.session, message, code = sessions.open(handle.path, handle.options.patience, "read")
  if not handle.session then return nil, message, code end
  local done
  done, message, code = prepare(handle, wanted)
  if not done then close(handle) end
  return done, message, code
end

-- A column without a type keeps numbers as they came: '7' is not 7 there.
local function literals(keys)
  local list = {}
  for _, key in ipairs(keys) do
    if not key:find("\0", 1, true) then list[#list + 1] = sessions.text(key) end
    if #key < 18 and key:find "^-?%d+%.?%d*$" then list[#list + 1] = key end
  end
  return table.concat(list, ", ")
end

local function read(handle, keys)
  handle.batch:turn()
  local count, message, code = handle.session:page(handle.sql .. literals(keys) .. ")", by_key.SIZE, handle.batch, 0)
  if count then return handle.batch, code == true end
  if code == "ENOTCONN" then close(handle) end -- another file has its name
  return nil, message, code
end

local function open(options, context, wanted)
  local done, message, code = rows.check(options)
  if not done then return nil, message, code end
  local path <const> = options.path:find "^/" and options.path or ("%s/%s"):format(context.base or ".", options.path)
  local handle <const> = { options = options, path = path, batch = context.engine:batch(1 << 30) }
  return by_key.open({
    connect = function() return connect(handle, wanted) end, read = function(keys) return read(handle, keys) end,
    close = function() close(handle) end,
  }, wanted, context)
end

return { near = "machine", options = source.options, open = open, find = by_key.find, close = by_key.close }
