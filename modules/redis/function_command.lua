-- The subcommands of FUNCTION. All libraries are stored as one value in the septum _redis-functions, and that value is
-- updated by compare-and-set.

local function_dump <const> = require "redis.function_dump"
local reply <const> = require "redis.reply"
local script_kill <const> = require "redis.script_kill"
local script_storage <const> = require "redis.script_storage"

local OK_REPLY <const> = reply.text "OK"
local LIBRARIES_KEY <const> = "libraries"
local UPDATE_ATTEMPTS_MAX <const> = 100
local FLAGS <const> = { "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys" } -- bit order

---@class redis.library
---@field name string
---@field code string
---@field functions string The registered functions, in the engine's packed format.

local function fail_with(format, ...) return nil, reply.error("ERR " .. format:format(...)) end

local function deny_unless_allowed(self, client, method)
  return script_storage.deny_unless_allowed(self, client, method, script_storage.FUNCTIONS)
end

local function unpack_functions(library)
  local list, pos = {}, 1
  while pos <= #library.functions do
    local name <const>, flags, is_described, description, next_pos = ("<s4BBs4"):unpack(library.functions, pos)
    list[#list + 1], pos = { name = name, flags = flags, description = is_described == 1 and description }, next_pos
  end
  return list
end

-- Returns the libraries by name and the version of the stored value, or nil and an error reply.
local function read_libraries(self)
  local septum <const>, error_response = script_storage.open_septum(self, script_storage.FUNCTIONS)
  if not septum then return nil, error_response end
  local bytes <const>, version, code = septum:get_bytes(LIBRARIES_KEY)
  if not bytes and version then
    return nil, script_storage.error_reply(version --[[@as string]], code --[[@as string]])
  end
  local libraries, pos = {}, 1
  while bytes and pos <= #bytes do
    local library = {}
    library.name, library.code, library.functions, pos = ("<s4s4s4"):unpack(bytes, pos)
    libraries[library.name] = library
  end
  return libraries, version
end

local function sort_libraries(libraries)
  local sorted_libraries = {}
  for _, library in pairs(libraries) do sorted_libraries[#sorted_libraries + 1] = library end
  table.sort(sorted_libraries, function(a, b) return a.name < b.name end)
  return sorted_libraries
end

-- Encodes the libraries. Returns nil and an error reply if two functions have the same name, even across libraries.
local function pack_libraries(libraries)
  local parts, is_taken = {}, {}
  for i, library in ipairs(sort_libraries(libraries)) do
    for _, func in ipairs(unpack_functions(library)) do
      if is_taken[func.name:lower()] then return fail_with("Function %s already exists", func.name) end
      is_taken[func.name:lower()] = true
    end
    parts[i] = ("<s4s4s4"):pack(library.name, library.code, library.functions)
  end
  return table.concat(parts)
end

-- Replaces the libraries with change(libraries). That callback runs again after a conflict, and can abort by returning
-- nil and an error reply. Returns an error reply, or nil on success.
local function update_libraries(self, change)
  for _ = 1, UPDATE_ATTEMPTS_MAX do
    local libraries <const>, version = read_libraries(self)
    if not libraries then return version end
    local new_libraries, error_reply = change(libraries)
    if new_libraries then new_libraries, error_reply = pack_libraries(new_libraries) end
    if not new_libraries then return error_reply end
    local septum <const> = assert(script_storage.open_septum(self, script_storage.FUNCTIONS))
    local ok <const>, message, code =
      septum:put_bytes(LIBRARIES_KEY, new_libraries, { if_version = version, if_absent = not version })
    if ok or code == "EUNKNOWN" then script_storage.invalidate_caches(self) end
    if ok then return nil end
    if code ~= "ECONFLICT" then return script_storage.error_reply(message, code) end
  end
  return reply.error "ERR cannot update the functions because other clients keep changing them: retry later"
end

-- Parses a library's name from its first line, such as "#!lua name=carts".
local function parse_library_name(code)
  if not code:find "^#!" then return fail_with "Missing library metadata" end
  local engine_name <const>, rest = code:match "^#!(%S*)([^\n]*)\n"
  if not engine_name then return fail_with "Invalid library metadata" end
  local name
  for word in rest:gmatch "%S+" do
    if word:sub(1, 5):lower() ~= "name=" then return fail_with("Invalid metadata value given: %s", word:sub(1, 128)) end
    if name then return fail_with "Invalid metadata value, name argument was given multiple times" end
    name = word:match "^.....\"(.*)\"$" or word:match "^.....'(.*)'$" or word:sub(6)
  end
  if not name then return fail_with "Library name was not given" end
  if not name:find "^[A-Za-z0-9_]+$" then
    return fail_with("Library names can only contain letters, numbers, or underscores(_) and must be at least one "
      .. "character long")
  end
  if engine_name:lower() ~= "lua" then return fail_with("Engine '%s' not found", engine_name:sub(1, 128)) end
  return name
end

-- Runs a library's code once to find the functions that it registers. Returns the library, or nil and an error reply.
local function compile_library(self, code)
  local name <const>, library_error = parse_library_name(code)
  if not name then return nil, library_error end
  local septum <const>, error_response = script_storage.open_septum(self, script_storage.FUNCTIONS)
  if not septum then return nil, error_response end
  local response <const> = script_storage.run_on_primary(septum, false, { "library", code })
  local packed_functions <const> = response:match "^%$%d+\r\n(.*)\r\n$"
  if not packed_functions then return nil, response end
  if packed_functions == "" then return fail_with "No functions registered" end
  return { name = name, code = code, functions = packed_functions }
end

-- Returns whether a library conflicts with an existing one. Redis Cluster clients send each change to every node, but
-- all nodes share their libraries here. For those clients, and for imports, identical code is therefore no conflict.
local function has_conflict(self, libraries, library)
  local old_library <const> = libraries[library.name]
  return old_library and not ((self.cluster_nodes or self.is_import) and old_library.code == library.code)
end

local function load_library(self, client, ...)
  local args <const> = { ... }
  local code <const> = table.remove(args)
  for _, word in ipairs(args) do
    if word:lower() ~= "replace" then return reply.error("ERR Unknown option given: " .. word:sub(1, 128)) end
  end
  local error_reply <const> = deny_unless_allowed(self, client, "write")
  if error_reply then return error_reply end
  local library <const>, library_error = compile_library(self, code)
  if not library then return library_error end
  return update_libraries(self, function(libraries)
    if has_conflict(self, libraries, library) and not args[1] then
      return fail_with("Library '%s' already exists", library.name)
    end
    libraries[library.name] = library
    return libraries
  end) or reply.bytes(library.name)
end

local function arity_error(name)
  return reply.error(("ERR unknown subcommand or wrong number of arguments for '%s'. Try FUNCTION HELP."):format(name))
end

local function restore_dump(self, client, payload, mode, extra_arg)
  mode = (mode or "append"):lower()
  if extra_arg then return arity_error "restore" end
  if mode ~= "append" and mode ~= "replace" and mode ~= "flush" then
    return reply.error "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
  end
  local error_reply <const> = deny_unless_allowed(self, client, "write")
  if error_reply then return error_reply end
  local sources <const>, restored = function_dump.decode(payload), {}
  if not sources then return reply.error "ERR DUMP payload version or checksum are wrong" end
  for i, code in ipairs(sources) do
    local library <const>, library_error = compile_library(self, code)
    if not library then return library_error end
    restored[i] = library
  end
  return update_libraries(self, function(libraries)
    if mode == "flush" then libraries = {} end
    for _, library in ipairs(restored) do
      if has_conflict(self, libraries, library) and mode ~= "replace" then
        return fail_with("Library %s already exists", library.name)
      end
      libraries[library.name] = library
    end
    return libraries
  end) or OK_REPLY
end

-- Handles FUNCTION DELETE. A missing library is no error in cluster mode, where clients repeat this on every master.
local function delete_library(self, client, name)
  local error_reply <const> = deny_unless_allowed(self, client, "write")
  return error_reply or update_libraries(self, function(libraries)
    if not libraries[name] and not self.cluster_nodes then return fail_with "Library not found" end
    libraries[name] = nil
    return libraries
  end) or OK_REPLY
end

local function flush_libraries(self, client, mode, extra_arg)
  if extra_arg then return arity_error "flush" end
  if not script_storage.is_flush_mode(mode) then
    return reply.error "ERR FUNCTION FLUSH only supports SYNC|ASYNC option"
  end
  return deny_unless_allowed(self, client, "write") or update_libraries(self, function() return {} end) or OK_REPLY
end

local function describe_library(library, protocol, with_code)
  local functions = {}
  for i, func in ipairs(unpack_functions(library)) do
    local flags = {}
    for bit, name in ipairs(FLAGS) do flags[#flags + 1] = func.flags >> bit - 1 & 1 == 1 and reply.text(name) or nil end
    functions[i] = reply.map(protocol, {
      reply.bytes "name", reply.bytes(func.name),
      reply.bytes "description", func.description and reply.bytes(func.description) or reply.null(protocol),
      reply.bytes "flags", reply.set(protocol, flags),
    })
  end
  return reply.map(protocol, {
    reply.bytes "library_name", reply.bytes(library.name), reply.bytes "engine", reply.bytes "LUA",
    reply.bytes "functions", reply.array(functions),
    with_code and reply.bytes "library_code" or nil, with_code and reply.bytes(library.code) or nil,
  })
end

local function list_libraries(self, client, ...)
  local args <const>, library_replies = { ... }, {}
  local with_code, pattern
  while args[1] do
    local option_word <const> = table.remove(args, 1)
    if option_word:lower() == "withcode" and not with_code then
      with_code = true
    elseif option_word:lower() == "libraryname" and not pattern then
      pattern = table.remove(args, 1)
      if not pattern then return reply.error "ERR library name argument was not given" end
    else
      return reply.error("ERR Unknown argument " .. option_word:sub(1, 128))
    end
  end
  local error_reply <const> = with_code and deny_unless_allowed(self, client, "read")
  if error_reply then return error_reply end
  local libraries <const>, error_response = read_libraries(self)
  if not libraries then return error_response end
  for _, library in ipairs(sort_libraries(libraries)) do
    if not pattern or self.native.matches_glob(pattern:lower(), library.name:lower()) then
      library_replies[#library_replies + 1] = describe_library(library, client.protocol, with_code)
    end
  end
  return reply.array(library_replies)
end

local function function_stats(self, client)
  local libraries <const>, error_response = read_libraries(self)
  if not libraries then return error_response end
  local protocol <const>, count, function_count = client.protocol, 0, 0
  for _, library in pairs(libraries) do
    count, function_count = count + 1, function_count + #unpack_functions(library)
  end
  local counts_reply <const> = reply.map(protocol, {
    reply.bytes "libraries_count", reply.integer(count), reply.bytes "functions_count", reply.integer(function_count),
  })
  return reply.map(protocol, {
    reply.bytes "running_script", script_kill.running_function_reply(self, client),
    reply.bytes "engines", reply.map(protocol, { reply.bytes "LUA", counts_reply }),
  })
end

local function dump_libraries(self, client)
  local error_reply <const> = deny_unless_allowed(self, client, "read")
  if error_reply then return error_reply end
  local libraries <const>, error_response = read_libraries(self)
  if not libraries then return error_response end
  local sources = {}
  for i, library in ipairs(sort_libraries(libraries)) do sources[i] = library.code end
  return reply.bytes(function_dump.encode(sources))
end

---@type redis.subcommands
return {
  delete = { min = 1, max = 1, run = delete_library, doc = " <library>: Delete a library and its functions." },
  dump = { max = 0, run = dump_libraries, doc = ": Return all libraries as a payload for FUNCTION RESTORE." },
  flush = { run = flush_libraries, doc = " [ASYNC|SYNC]: Delete all libraries." },
  kill = script_kill.new_kill_subcommand "FUNCTION",
  list = { run = list_libraries, doc = " [LIBRARYNAME <pattern>] [WITHCODE]: List libraries and their functions." },
  load = { min = 1, run = load_library, doc = " [REPLACE] <code>: Store a library and return its name." },
  restore = { min = 1, run = restore_dump, doc = " <payload> [APPEND|REPLACE|FLUSH]: Load a FUNCTION DUMP payload." },
  stats = {
    max = 0, run = function_stats, doc = ": Return the running function and the number of libraries and functions.",
  },
}
