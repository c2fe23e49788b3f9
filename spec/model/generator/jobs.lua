-- Generates jobs, workers, and the calls that manage queues and schedules.

local bindings <const> = require "spec.model.generator.bindings"
local names <const> = require "spec.model.generator.names"

local M <const> = {}

local QUEUES <const> = names.SHARED

function M.setup(g)
  g.inventory.queues, g.job_ids = QUEUES, {}
  for _, queue in ipairs(QUEUES) do
    if g:chance(50) then
      g:add("limit", {
        queue = queue, concurrency = g:maybe(50, 1, 2), key_concurrency = g:maybe(70, 1, 1, 2),
        rate = g:maybe_racy(25, 200), key_rate = g:maybe_racy(25, 200),
      })
    end
  end
end

--- Returns the arguments of a job. The letters of its payload make workers fail (f), fail with a delay (r), fail for
--- good (k), postpone (p), report progress (g), push a successor (n, or N after a long time), be slow (s) or very slow
--- (o).
function M.job_args(g)
  local queue <const> = g:pick(QUEUES)
  local actions <const> = g:maybe(40, "f", "ff", "r", "k", "p", "pf", "g", "n", "n")
    or g:maybe_racy(40, "s", "s", "o", "N")
  local id <const> = g:maybe(20, "u1", "u2") or g:maybe(70, "id" .. #g.program + 1)
  if id then table.insert(g.job_ids, { queue = queue, id = id }) end
  local args <const> = {
    queue = queue, job = g:value("j", actions, g:size()), id = id, job_key = g:maybe(50, "k1", "k2"),
    priority = g:maybe(20, 1, 5), retries = g:maybe(25, 0, 1, 8), successor = id and g:maybe(10),
    backoff = g:maybe_racy(60, 20) or 5 * names.MINUTE,
    job_timeout = g.has_faults and g:maybe(50, 400) or g:maybe(20, 10 * names.MINUTE),
  }
  if g:chance(15) then args[g:pick { "delay", "at" }] = 10 * names.MINUTE end
  return args
end

local function push(g)
  local args <const> = M.job_args(g)
  args.fence = g:fence()
  g:add("push", args)
end

local function pipeline(g)
  local queue <const>, key <const> = g:pick(QUEUES), g:pick { "k1", "k2" }
  for _ = 1, g:between(3, 6) do
    g:add(
      "push",
      { queue = queue, job = g:value("j", g:maybe_racy(70, "s")), job_key = key, nowait = g:maybe_racy(100) }
    )
  end
end

local function work(g, queue)
  queue = queue or g:pick(QUEUES)
  for _, handle in ipairs(g.is_sequential and g:open_handles "work" or {}) do
    if handle.args.queue == queue then return end
  end
  g:open(
    "work",
    { queue = queue, concurrency = g:maybe_racy(40, 3), limit = g:maybe_racy(15, 300) },
    function() g:add("push", { queue = queue, job = g:value "j" }) end
  )
end

local function take(g)
  g.inside = nil
  local queue <const> = g:pick { "unserved", "unserved", g:pick(QUEUES) }
  if not bindings.adapt(g.binding, "take_job", {}) then return end
  g:add("push", { queue = queue, job = g:value("j", g:maybe(75, "f", "k", "p")) })
  g:add("take_job", { queue = queue })
end

local function manage_job(g)
  local job <const> = g:pick(g.job_ids)
  if job then g:add(g:pick { "cancel_job", "cancel_job", "retry_job" }, { queue = job.queue, id = job.id }) end
end

local function pause(g) g:add(g:pick { "pause", "resume", "resume" }, { queue = g:pick(QUEUES) }) end

local function list(g)
  if g:chance(30) then return g:add("list", { what = "queues" }) end
  g:add(
    "list",
    { what = "jobs", queue = g:pick(QUEUES), state = g:maybe(40, "waiting", "dead"), limit = g:maybe(20, 500) }
  )
end

local function cron(g)
  local name <const> = "cron" .. #g.program + 1
  if g.is_sequential or #g.inventory.schedules >= 4 then return end
  local skip_overlap <const> = g:maybe(30)
  g:add("cron_job", {
    name = name, queue = g:pick(QUEUES), job = g:value "j", missed = g:maybe(50, "once", "all"),
    skip_overlap = skip_overlap, job_key = not skip_overlap and g:maybe(30, "k3"), priority = g:maybe(30, 2),
    retries = g:maybe(30, 8), backoff = g:maybe(30, 20), job_timeout = g:maybe(30, 10 * names.MINUTE),
    fence = g:fence(),
  })
  table.insert(g.inventory.schedules, name)
end

local function manage_schedule(g)
  local name <const> = g:pick(g.inventory.schedules)
  if name then g:add(g:pick { "cron_pause", "cron_resume", "cron_fire", "cron_delete" }, { name = name }) end
end

M.steps =
  { push, push, push, push, push, pipeline, work, work, work, take, manage_job, pause, list, cron, manage_schedule }

function M.occupy(g)
  local queue <const> = g:pick(QUEUES)
  for node = 1, 3 do
    g.node = node
    if g:chance(70) then work(g, queue) end
    g:add("push", {
      queue = queue, job = g:value("j", g:pick { "o", "N", "N" }), job_key = g:maybe(30, "k1"), backoff = 20,
      job_timeout = g.has_faults and 400,
    })
  end
end

function M.restore(g)
  for _, queue in ipairs(QUEUES) do
    g:add("resume", { queue = queue })
    work(g, queue)
  end
end

function M.audit(g)
  for _, queue in ipairs(QUEUES) do
    g:add("list", { what = "jobs", queue = queue })
  end
end

return M
