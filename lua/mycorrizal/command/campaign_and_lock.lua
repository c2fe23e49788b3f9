-- pulse campaign and pulse lock: hold a leadership or a lock through the node, optionally while a program runs.

local descendants <const> = require "mycorrizal.io.descendants"
local platform <const> = require "mycorrizal.io.platform"
local process <const> = require "mycorrizal.io.process"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local tty <const> = require "mycorrizal.io.tty"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local KILL_AFTER <const> = "5s" -- for a program that keeps running after a lost leadership or Ctrl-C
local SIGNAL_CHILDREN_AFTER <const>, TRACK_INTERVAL <const>, POLL_MS <const> = "2s", "1s", 100
local SIGNALS <const> = { sigint = 130, sigterm = 143, sighup = 129 }

-- ── Waiting for one of several things ──

local function wake(stage)
  if stage.wake then stage.wake() end
end

local function after(stage, duration, fn)
  stage.timers[#stage.timers + 1] = task.spawn(function()
    task.sleep(duration)
    fn()
    wake(stage)
  end)
end

-- ── The candidacy: a long-running request, which is withdrawn when pulse exits ──

local function ask(context, stage, request)
  local _, message, code = context.client:request(request, function(part)
    if part.silence_ms ~= nil then stage.silence_ms, stage.silent_ms = part.silence_ms, 0 end
    if part.duty then
      stage.duty = part.duty
      wake(stage)
    end
  end)
  stage.failure = stage.failure or { message or "the node closed the request unexpectedly", code or "ECANCELED" }
  wake(stage)
end

local function tell(stage, what, line)
  local duty = stage.duty
  local item = { event = what, name = duty.name, epoch = duty.epoch, leader = duty.leader }
  if stage.quiet and tty.is_joined() then return end -- a script wants only the command's output
  if stage.quiet then return stage.context.note(line) end
  stage.context.show(item, line)
end

-- Prints what has changed since the last report.
local function say(stage)
  local duty = stage.duty
  if not duty then return end
  if duty.held and not stage.held then
    tell(stage, "gained", ("gained %s, epoch %d"):format(duty.name, duty.epoch))
  elseif stage.held and not duty.held then
    tell(stage, "lost", ("lost %s"):format(duty.name))
  elseif not duty.held and duty.leader ~= "" and duty.leader ~= stage.leader then
    tell(stage, "waiting", ("waiting: %s leads %s, epoch %d"):format(duty.leader, duty.name, duty.epoch))
  end
  stage.held, stage.leader = duty.held, duty.leader
end

local function over(stage)
  return stage.signal or stage.failure
end

-- ── While it is held ──

-- Counts ticks, so that a pause of pulse itself is not taken for the node's silence.
local function watch_node(stage)
  while not stage.silence_ms or stage.silent_ms < stage.silence_ms do
    task.sleep(POLL_MS / 1000)
    stage.silent_ms = stage.silent_ms + POLL_MS
  end
  stage.failure = stage.failure or { "the node has not responded for longer than its lease", "ETIMEDOUT" }
  wake(stage)
end

-- A process whose parent has exited can no longer be found, so the list is updated while the program runs.
local function track_processes(stage)
  while true do
    stage.pids = descendants.of(stage.pids)
    task.sleep(TRACK_INTERVAL)
  end
end

-- The program gets the signal first, so that it can stop its children itself. A shell does not do that.
local function end_program(stage, program, signal)
  local function wait_while(is_running)
    while is_running() do
      task.sleep(POLL_MS / 1000)
      stage.pids = descendants.of(stage.pids)
    end
    return true
  end
  stage.pids = descendants.of(stage.pids)
  program:kill(signal)
  local ended = task.deadline(KILL_AFTER, function()
    task.deadline(SIGNAL_CHILDREN_AFTER, wait_while, function() return not program.status end)
    descendants.kill(stage.pids, signal, program.pid)
    return wait_while(function() return stage.pids[1] or not program.status end)
  end)
  if ended then return end
  program:kill("sigkill")
  descendants.kill(stage.pids, "sigkill")
  while not program.status do wait_for_wake(stage) end
end

-- Runs the command. Returns its exit status, or nil if the leadership or lock was lost first.
local function run_program(stage, argv)
  local program, message, code = process.run(argv, {
    MYCO_ELECTION = stage.duty.name, MYCO_EPOCH = tostring(stage.duty.epoch), MYCO_NODE = stage.duty.leader,
  }, function() wake(stage) end)
  if not program then return nil, message, code end
  stage.pids = { program.pid }
  stage.timers[#stage.timers + 1] = task.spawn(watch_node, stage)
  stage.timers[#stage.timers + 1] = task.spawn(track_processes, stage)
  while not program.status and stage.duty.held and not over(stage) do wait_for_wake(stage) end
  local status <const> = program.status
  if status and not stage.signal then return status end -- Ctrl-C also reaches the shell, which can exit first.
  say(stage)
  end_program(stage, program, stage.signal or "sigterm")
  if stage.signal then return status or SIGNALS[stage.signal] end
  local why = stage.failure and stage.failure[1] or stage.duty.name .. " was lost"
  return nil, why .. ", so the command was terminated", stage.failure and stage.failure[2] or "EFENCED"
end

local function hold(stage, flags)
  if stage.argv then return run_program(stage, stage.argv) end
  local done = false
  if flags["for"] then
    after(stage, flags["for"], function() done = true end)
  end
  while stage.duty.held and not done and not over(stage) do wait_for_wake(stage) end
  return done and 0 or false
end

-- ── campaign ──

local function watch_signals(stage)
  return platform.watch_signals(SIGNALS, function(name)
    stage.signal = name
    wake(stage)
  end)
end

local function stand(stage, flags)
  if flags.timeout then after(stage, flags.timeout, function() stage.late = true end) end
  while true do
    say(stage)
    if stage.signal then return SIGNALS[stage.signal] end
    if stage.failure then return nil, table.unpack(stage.failure) end
    if stage.duty and stage.duty.held then
      local status, message, code = hold(stage, flags)
      if status or message then return status, message, code end
    elseif stage.late and not stage.ever then
      return "late"
    else
      wait_for_wake(stage)
    end
    stage.ever = stage.ever or stage.held
  end
end

-- Requests the leadership or lock, and then holds it, or runs argv under it.
local function run(context, request, argv, flags)
  local stage = { context = context, argv = argv, quiet = argv ~= nil, timers = {}, silent_ms = 0 }
  local stop = watch_signals(stage)
  request.heartbeats = argv and true
  local asking <const> = task.spawn(ask, context, stage, request)
  local status, message, code = stand(stage, flags)
  stop()
  -- Withdraws before pulse exits, so that a new pulse does not find the old candidacy.
  if not stage.failure then
    context.client:cancel()
    while not stage.failure do wait_for_wake(stage) end
  end
  for _, timer in ipairs(stage.timers) do timer:cancel() end
  asking:cancel() -- A silent node would never end the request.
  if status == "late" then
    return { items = true, missing = ("could not acquire %s within %g s"):format(
      request.name, text.duration_ms(flags.timeout) / 1000) }
  end
  if not status then return nil, message, code end
  return { items = true, status = status }
end

local function campaign(context, args, flags)
  local argv = flags.exec and platform.shell(flags.exec)
  return run(context, { op = "campaign", name = args.name, priority = flags.priority }, argv, flags)
end

local function lock(context, args, flags)
  return run(context, { op = "lock", name = args.name, permits = flags.permits }, args.command, flags)
end

---@type myco.command[]
return {
  {
    name = "campaign", summary = "Joins an election, and reports when leadership is gained or lost.",
    doc = [[
The candidacy ends when pulse exits. With --exec, pulse prints nothing to
stdout, runs the command once it is the leader, and exits with the command's
status. The command's environment contains MYCO_ELECTION, MYCO_EPOCH (the
fencing token) and MYCO_NODE. If leadership is lost, pulse terminates the
command and fails.]],
    args = { { "name", names = "elections" } }, missing = "leadership was not gained within --timeout",
    flags = {
      json = { false, "Print one JSON object per line." },
      priority = {
        "N", "Priority of this candidate. Higher priorities are preferred. (default: 0)",
        integer = true, min = -0x80000000, max = 0x7fffffff,
      },
      ["for"] = { "TIME", "Resign after leading for this duration.", duration = true },
      timeout = { "TIME", "Give up if leadership is not gained within this duration.", duration = true },
      exec = { "CMD", "Run this shell command while holding the leadership." },
    },
    client = campaign,
  },
  {
    name = "lock", summary = "Acquires a lock, and holds it while a command runs or until Ctrl-C.",
    doc = [[
The command's environment contains MYCO_ELECTION (the lock's name), MYCO_EPOCH
(the fencing token) and MYCO_NODE. pulse exits with the command's status. If
the lock is lost, pulse terminates the command and fails.]],
    args = {
      { "name", names = "locks" },
      { "command", "Command to run while holding the lock, with its arguments.", optional = true, rest = "--" },
    },
    missing = "the lock was not acquired within --timeout",
    flags = {
      json = { false, "Print one JSON object per line." },
      permits = {
        "N", "Number of clients that can hold the lock at the same time. More than 1 makes it a semaphore. (default: "
          .. "1)", integer = true, min = 1, max = 1024,
      },
      ["for"] = { "TIME", "Release the lock after this duration.", duration = true },
      timeout = { "TIME", "Give up if the lock is not acquired within this duration.", duration = true },
    },
    client = lock,
  },
}
