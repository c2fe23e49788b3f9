-- Delayed messages and schedules. They are stored durably, survive failovers, and are published by their primary when
-- they are due. Each subscription receives each of them once.

local core <const> = require "mycorrizal.core"
local fence <const> = require "mycorrizal.nodosum.fence"
local known <const> = require "mycorrizal.util.unknown_options"
local msgpack <const> = require "mycorrizal.msgpack"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local value <const> = require "mycorrizal.util.value"

local M <const> = {}

-- The year 2001 in milliseconds. A time in seconds, such as the year 9999, must fail instead of being due at once.
local DUE_MILLISECONDS_MIN <const> = 1e12

local check_cron <const> = known("cron", { "data", "missed", "fence" }, { "timeout" }, {})

M.JOB_STATES = { waiting = 1, running = 2, dead = 4 } -- The bits of `states` in struct myco_schedule.
M.PAGE_SIZE = 1000 -- The most items in one reply.
-- With one further page, such a list still fits into a frame of the admin protocol.
local DELAYED_LIST_MAX <const> = { count = 10 * M.PAGE_SIZE, size = 4 << 20 }
local NO_LIST_MAX <const> = { count = math.huge, size = math.huge }

--- Sends a request about a job, a message or a schedule. It has the fields of `struct myco_schedule`, by name.
---@param node myco.node
---@param fields table
---@return any answer
---@return any count or message
---@return string? code
function M.ask(node, fields)
  return task.await(core.schedule, node.handle, fields)
end

--- Like ask(), but returns true instead of the reply.
function M.change(node, fields)
  local reply, message, code = M.ask(node, fields)
  if not reply then return nil, message, code end
  return true
end

--- Returns one reply to a request for a list, without decoding the items' `data`.
---@param node myco.node
---@param fields table
---@return table[]?
---@return any size of the reply in bytes, or the error message
---@return string? code
function M.page(node, fields)
  local bytes <const>, message <const>, code <const> = M.ask(node, fields)
  if not bytes then return nil, message, code end
  local page <const> = assert(msgpack.unpack(bytes))
  for _, item in ipairs(fields.text and page or {}) do
    if item.id == fields.text then return nil, "cannot list further items: upgrade all nodes", "EVERSION" end
  end
  return page, #bytes
end

--- Returns a list in the order in which its items are due. It reads further pages until it reaches `max`.
---@param node myco.node
---@param fields table
---@param max { count: number, size: number }? (default: one page)
---@return table[]?
---@return string? after the ID after which more items may follow, or the error message
---@return string? code
function M.list(node, fields, max)
  local list <const>, size = {}, 0
  repeat
    local page <const>, page_size <const>, code <const> = M.page(node, fields)
    if not page then return nil, page_size, code end
    size = size + page_size
    for _, item in ipairs(page) do
      list[#list + 1], item.data = item, item.data and value.decode(item.data)
    end
    fields.text = max and #page == M.PAGE_SIZE and page[#page].id or nil
  until not (max and fields.text) or #list >= max.count or size >= max.size
  table.sort(list, function(a, b)
    local first, second = a.due_ms or 0, b.due_ms or 0
    if first ~= second then return first < second end
    return (a.id or a.queue) < (b.id or b.queue)
  end)
  if fields.text then return list, fields.text end
  return list
end

--- Adds the due time and the fencing token to the fields of a request.
---@param fields table
---@param options { delay: number|string?, at: number?, fence: any }?
---@return table fields
function M.when(fields, options)
  if not options then return fields end
  fields.shown, fields.epoch = fence.of(options)
  if options.delay and options.at then error("specify either delay or at, not both", 3) end
  if options.delay then fields.delay_ms = text.duration_ms(options.delay, "delay") end
  if options.at then fields.at_ms = text.unix_time_ms(options.at, DUE_MILLISECONDS_MIN) end
  return fields
end

--- A cron schedule, as `cytoplasm:cron()` returns it.
---@class myco.schedule
---@field name string Name of the schedule.
---@field private node myco.node
local Schedule <const> = {}
Schedule.__index = Schedule
Schedule.__tostring = function(self) return "schedule " .. self.name end

local function change(verb)
  return function(self) return M.change(self.node, { verb = verb, id = self.name, schedule = true }) end
end

--- Pauses the schedule until it is resumed. Runs that were due during the pause do not count as missed runs, so they
--- are not made up later.
Schedule.pause = change("pause")
--- Resumes a paused schedule.
Schedule.resume = change("resume")
--- Fires the schedule now, in addition to its regular times.
Schedule.fire = change("now")
--- Deletes the schedule from the whole cluster.
Schedule.remove = change("cancel")

--- Stores a schedule. `fields` has its name, its cron expression, and either a subject or a queue.
---@param node myco.node
---@param fields table
---@param options { data: any, missed: string?, fence: any }
---@return myco.schedule?
---@return string? message
---@return string? code
function M.define_schedule(node, fields, options)
  local bytes, message, code = value.encode_message(options.data == nil and "" or options.data)
  if not bytes then return nil, message, code end
  fields.verb, fields.data, fields.missed = "cron", bytes, options.missed
  fields.shown, fields.epoch = fence.of(options)
  local done
  done, message, code = M.ask(node, fields)
  if not done then return nil, message, code end
  return (setmetatable({ name = fields.id, node = node }, Schedule))
end

--- Adds the methods below to the Cytoplasm class.
---@param methods table of Cytoplasm
function M.install(methods)
  ---@class myco.cytoplasm
  local Cytoplasm <const> = methods

  --- Publishes a delayed message, as publish() does with `delay` or `at`. Returns once the cluster has stored the
  --- message durably. If a delayed message with the same ID is still pending, the new message replaces it. A fencing
  --- token is checked during this call, and a stale token fails with EFENCED. The fencing token is not checked again
  --- when the message is finally published. A delayed message cannot have `headers` or a `reply` subject. Here and for
  --- jobs, an `at` of 1e12 or more is taken as milliseconds.
  ---@param subject string The subject on which to publish the message.
  ---@param bytes string The payload of the message, as raw bytes.
  ---@param options myco.publish.options Set `delay` or `at` to choose when the message is published. See
  --- `publish.options`.
  ---@return string? id the ID of the delayed message
  ---@return string? message
  ---@return string? code
  function Cytoplasm:publish_delayed(subject, bytes, options)
    local id, message, code = M.ask(self.node, M.when({
      verb = "publish", subject = subject, data = bytes, id = options.id,
      timeout_ms = text.optional_ms(options, "timeout"),
    }, options))
    if not id then return nil, message, code end
    return id
  end

  --- Cancels a delayed message. Fails with ENOTFOUND if the message has already been published or is being published.
  --- A due message that its stream rejects can still be cancelled.
  ---@param id string The ID of the delayed message, as cytoplasm:publish() returned it.
  ---@return true?
  ---@return string? message
  ---@return string? code
  function Cytoplasm:cancel(id)
    return M.change(self.node, { verb = "cancel", id = id })
  end

  --- Returns the pending delayed messages, earliest first. Each message has an `id`, a `subject`, the time at which it
  --- is due (`due_ms`) and the time at which it was created (`made_ms`). `data` is the payload, or nil if the payload's
  --- `size` exceeds 4 KiB. A list has the messages with the smallest IDs: 10,000, or fewer if they exceed 4 MiB. If
  --- more may follow, the second result is the ID to pass as `after`.
  ---@param after string? Lists only the messages whose ID is greater than this one, in byte order.
  ---@return table[]? messages the delayed messages
  ---@return string? after the ID at which the next list continues, or the error message
  ---@return string? code
  function Cytoplasm:delayed(after)
    return M.list(self.node, { verb = "list", text = after }, DELAYED_LIST_MAX)
  end

  --- Returns the subject of the delayed message or schedule with this ID. For a schedule that pushes jobs, the call
  --- returns the name of the job queue instead. If the ID does not exist, returns nil without an error message.
  ---@param id string The ID of the delayed message, or the name of the schedule.
  ---@param schedule boolean? Pass true to look up a schedule instead of a delayed message.
  ---@return string? subject
  ---@return string? message
  ---@return string? code
  function Cytoplasm:scheduled_subject(id, schedule)
    local page, message, code = M.page(self.node, { verb = "list", id = id, schedule = schedule, limit = 1 })
    if not page then return nil, message, code end
    if page[1] and page[1].id == id then return page[1].queue or page[1].subject end
  end

  --- Creates a schedule that publishes on `subject` according to a cron expression: minute, hour, day, month, weekday
  --- and an optional time zone (default: UTC), as in "0 3 * * * Europe/Berlin". Repeating the same call changes
  --- nothing, so every instance of your program can create the schedule at startup. If you pass only a name, the call
  --- returns the existing schedule. If a daylight saving change skips a scheduled time, the schedule fires immediately
  --- after the change. If a daylight saving change repeats a scheduled time, the schedule fires only once, unless its
  --- hour or minute field starts with `*`.
  --- The option `missed` selects what happens when the schedule is more than a minute late. With missed = "once", it
  --- fires once, no matter how many runs it missed. With missed = "skip", the schedule skips the missed runs. With
  --- missed = "all", the schedule fires once for every missed run. Each message has the ID "c/NAME@INSTANT", where
  --- INSTANT is the scheduled time in milliseconds since 1970. Ranges such as FRI-MON or NOV-FEB wrap around.
  ---@param name string The name of the schedule.
  ---@param line string? A cron expression, such as "0 3 * * *". Omit it to get a handle for an existing schedule.
  ---@param subject string? The subject on which the schedule publishes its messages.
  ---@param options { data: any, missed: "once"|"skip"|"all"?, timeout: number|string?, fence: any }? `data` is the
  --- payload of each message. `missed` selects what happens to missed runs. `timeout` is the time limit of the call.
  --- `fence` is a fencing token: see the section `fence`.
  ---@return myco.schedule?
  ---@return string? message
  ---@return string? code
  function Cytoplasm:cron(name, line, subject, options)
    check_cron(options)
    if not line then return (setmetatable({ name = name, node = self.node }, Schedule)) end
    return M.define_schedule(self.node, {
      id = name, line = line, subject = subject, timeout_ms = text.optional_ms(options, "timeout"),
    }, options or {})
  end

  --- Returns all schedules, as a list of tables that include these fields:
  ---
  --- - `id` and `line`: the schedule's name and its cron expression.
  --- - `subject`: the subject on which the schedule publishes. A schedule that pushes jobs also has the fields
  ---   `queue`, `key` and `skip_overlap`.
  --- - `due_ms` and `last_ms`: the scheduled times of the next run and of the last run.
  --- - `fired` and `skipped`: the number of runs so far, and the number of runs that were skipped.
  --- - `paused`: true if the schedule is paused.
  --- - `missed`: how the schedule handles missed runs ("once", "skip" or "all").
  ---@return table[]?
  ---@return string? message
  ---@return string? code
  function Cytoplasm:crons()
    return M.list(self.node, { verb = "list", schedule = true }, NO_LIST_MAX)
  end
end

return M
