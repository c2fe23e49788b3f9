-- pulse scrub: verifies and repairs the files of one node now, and reports the progress.

local core <const> = require "mycorrizal.core"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local PROGRESS_INTERVAL <const> = "1s"

local function format_bytes(count) return text.show_count(count, 1024) .. "B" end

---@return table<string, integer>
local function read_metrics(node)
  local values <const> = {}
  for _, metric in ipairs(assert(node:inspect "metrics")) do values[metric.name] = metric.value end
  return values
end

---@param before table<string, integer> The metrics at the start of the scrub.
local function report_progress(context, before)
  while true do
    task.sleep(PROGRESS_INTERVAL)
    local now <const> = read_metrics(context.node)
    context.emit {
      note = ("read %s (the stream segments have %s); %d damaged files found, %d await repair"):format(
        format_bytes(now.mycorrizal_scrub_bytes_total - before.mycorrizal_scrub_bytes_total),
        format_bytes(now.mycorrizal_stream_file_bytes),
        now.mycorrizal_scrub_damage_found_total - before.mycorrizal_scrub_damage_found_total,
        now.mycorrizal_scrub_unrepaired_files + now.mycorrizal_stream_files_missing),
    }
  end
end

local function scrub(context)
  local progress <const> = task.spawn(report_progress, context, read_metrics(context.node))
  local summary <const>, message <const>, code <const> = task.await(core.scrub, context.node.handle)
  progress:cancel()
  if not summary then return nil, message, code end
  return {
    value = summary,
    text = ("verified %d files (%s), and repaired %d\n"):format(
      summary.files, format_bytes(summary.bytes), summary.repaired),
  }
end

---@type myco.command[]
return {
  {
    name = "scrub", summary = "Verifies the checksums of the node's files, and repairs the damaged ones.",
    doc = "The command reads the stream segments, the journal and the consensus log of one node at full speed, and "
      .. "prints its progress. It fails if a file remains damaged. The scrub continues if the command is interrupted.",
    args = {}, run = scrub, limit = 0, flags = { json = require("mycorrizal.command.flags").json },
  },
}
