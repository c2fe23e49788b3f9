-- Runs a program with one of the drivers, and judges its history. spec/model/run builds the drivers, and names them in
-- environment variables.

local histories <const> = require "spec.model.history"
local judge <const> = require "spec.model.judge"
local programs <const> = require "spec.model.program"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

-- No call waits for more than a minute, so a driver that prints nothing for longer hangs.
local SILENCE_LIMIT_S <const> = 100
local LOG_TAIL_SIZE <const> = 3000

local function command_of(binding, path)
  local mode <const>, sanitizer <const> = binding:match "^c%-(%l+)%-?(%l*)$"
  if mode then return assert(os.getenv(sanitizer == "asan" and "MODEL_C_ASAN" or "MODEL_C")), { mode, path } end
  if binding == "go" then return assert(os.getenv "MODEL_GO"), { path } end
  return assert(os.getenv "MODEL_LUA"), { "lua", "spec/model/lua/driver.lua", path }
end

local function read_file(path)
  local file <close> = assert(io.open(path))
  return file:read "a"
end

function M.write_file(path, text)
  local file <close> = assert(io.open(path, "w"))
  assert(file:write(text))
end

-- Returns why the driver failed, or nil.
local function run_driver(binding, directory)
  local program <const>, arguments <const> = command_of(binding, directory .. "/program")
  local environment <const> = { "TMPDIR=" .. directory }
  for name, value in pairs(uv.os_environ()) do
    environment[#environment + 1] = name ~= "TMPDIR" and name .. "=" .. value or nil
  end
  local output <const> = assert(uv.fs_open(directory .. "/history", "w", tonumber("600", 8)))
  local log <const> = assert(uv.fs_open(directory .. "/log", "w", tonumber("600", 8)))
  local has_ended, failure = false, nil
  local process <const> = assert(
    uv.spawn(program, { args = arguments, env = environment, stdio = { nil, output, log } }, function(status, signal)
      has_ended = true
      failure = failure
        or (status ~= 0 or signal ~= 0) and ("the driver ended with status %d and signal %d"):format(status, signal)
        or nil
    end)
  )
  while not has_ended do
    task.sleep "20ms"
    if not has_ended and os.time() - assert(uv.fs_fstat(output)).mtime.sec > SILENCE_LIMIT_S then
      failure = "the driver hangs"
      process:kill "sigkill"
    end
  end
  process:close()
  uv.fs_close(output)
  uv.fs_close(log)
  return failure
end

--- Returns the `violations`, the `model`, the `history` with its `text`, and the driver's `log`.
function M.run(program, binding, known_failures)
  local directory <const> = assert(uv.fs_mkdtemp(uv.os_tmpdir() .. "/model-XXXXXX"))
  M.write_file(directory .. "/program", programs.format(program))
  local failure <const> = run_driver(binding, directory)
  local run <const> = { text = read_file(directory .. "/history"), log = read_file(directory .. "/log") }
  assert(os.execute(("rm -rf '%s'"):format(directory)))
  run.history = histories.parse(program, run.text)
  run.violations, run.model = judge.judge(run.history, known_failures)
  if failure then
    local is_hang <const> = failure:find "hangs"
    table.insert(run.violations, 1, {
      rule = is_hang and "hang" or "crash", id = 1,
      text = is_hang and failure or failure .. "\n" .. run.log:sub(-LOG_TAIL_SIZE),
    })
  end
  return run
end

return M
