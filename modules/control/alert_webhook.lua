-- Notifies a webhook when a finding of `pulse doctor` begins or ends. One elected control node runs the checks and
-- sends the notifications. Pending notifications are stored in the septum `_findings`, so they survive a failover:
--
--     "ID"    { finding =, began_ms =, ended_ms = set once it has ended, has_begun = "began" has been delivered }
--
-- A response can be lost, so a repeated notification has the same ID. If a secret is configured, notifications are
-- signed as specified by standardwebhooks.com.

local backoff <const> = require "mycorrizal.backoff"
local base64 <const> = require "mycorrizal.util.base64"
local command <const> = require "mycorrizal.command"
local core <const> = require "mycorrizal.core"
local finding_recovery <const> = require "control.finding_recovery"
local http <const> = require "mycorrizal.io.http"
local http_client <const> = require "mycorrizal.io.http_client"
local json <const> = require "mycorrizal.json"
local local_client <const> = require "mycorrizal.admin.local_client"
local loop <const> = require "mycorrizal.io.loop"
local native <const> = require "mycorrizal.modules.native"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

local FINDINGS_SEPTUM <const>, SEPTUM_OPTIONS <const> = "_findings", { kind = "durable", hyphae = 1 }
local ELECTION_NAME <const> = "control.findings"
local CONFIRMATIONS_NEEDED <const> = 2 -- consecutive checks that must agree, to suppress flapping
local REQUEST_TIMEOUT <const> = "10s"
local RETRY_MIN_MS <const>, RETRY_MAX_MS <const> = 1000, 300000

---@class control.findings
---@field node myco.node
---@field options { webhook: string, webhook_secret: string, webhook_every: string }
---@field septum myco.septum
---@field confirmations table<string, integer> by finding ID: how many checks in a row contradicted the stored state
---@field delays myco.backoff retry delays after a failed delivery
---@field retry_at_ms number

-- Returns a stable ID for a problem that `pulse doctor` reports. Its text can change while it persists, so the ID
-- ignores the numbers in the text, or the whole text if the problem concerns a workflow or an outbox.
local function finding_id(finding)
  local subject <const> = finding.workflow or finding.outbox
  local finding_key = subject and ("%s %s"):format(finding.code, subject)
    or finding.finding:gsub("%d[%w.]*", "#")
  return core.digest(("%s\n%s"):format(finding.node or "", finding_key)):sub(1, 32)
end

local function run_doctor(self)
  local user = { all = true, from = "control" }
  local result, message, code = local_client.new(self.node, user):run(assert(command.find "doctor"), {}, {})
  if not result then return nil, message, code end
  local findings = {}
  for _, finding in ipairs(result.value) do
    if finding.level ~= "note" then findings[finding_id(finding)] = finding end
  end
  for id, entry in self.septum:scan() do
    if not findings[id] and not entry.ended_ms and not finding_recovery.is_resolved(entry.finding, result.facts) then
      findings[id] = entry.finding
    end
  end
  return findings
end

local function count_finding_confirmation(self, id)
  self.confirmations[id] = (self.confirmations[id] or 0) + 1
  return self.confirmations[id] >= CONFIRMATIONS_NEEDED
end

-- Stores which health problems have begun or ended, once enough consecutive checks confirm the change.
local function store_finding_changes(self, findings)
  local is_stored, changed_entries = {}, {}
  for id, entry in self.septum:scan() do
    is_stored[id] = true
    if (findings[id] == nil) ~= (entry.ended_ms ~= nil) then changed_entries[id] = entry end
  end
  for id, finding in pairs(findings) do
    if not is_stored[id] then changed_entries[id] = { finding = finding, began_ms = math.floor(loop.wall_ms()) } end
  end
  for id in pairs(self.confirmations) do
    if not changed_entries[id] then self.confirmations[id] = nil end
  end
  for id, entry in pairs(changed_entries) do
    if count_finding_confirmation(self, id) then
      if is_stored[id] then entry.ended_ms = not findings[id] and math.floor(loop.wall_ms()) or nil end
      local ok, message, code = self.septum:put(id, entry)
      if not ok then return nil, message, code end
      self.confirmations[id] = nil
    end
  end
  return true
end

-- Reads the signing key. The file is read for each notification, so that the secret can be rotated.
local function read_secret(path)
  local secret <const>, message = text_file.first_line(path)
  if not secret then return nil, message or ("no secret was found in " .. path) end
  local key = base64.decode((secret:gsub("^whsec_", "")))
  if not key then return nil, ("the secret in %s is not valid base64"):format(path) end
  return key
end

local function sign_payload(self, id, time, body)
  if self.options.webhook_secret == "" then return nil end
  local key, message = read_secret(self.options.webhook_secret)
  if not key then return nil, message end
  local http_lib = assert(native.load "http")
  return "v1," .. base64.encode(http_lib.hmac("sha256", key, ("%s.%s.%s"):format(id, time, body)))
end

local function post_notification(self, id, event, entry)
  local time_ms <const> = event == "ended" and entry.ended_ms or entry.began_ms
  local body = json.encode {
    type = "finding." .. event, timestamp = text.show_time(time_ms),
    data = {
      cluster = (self.node:inspect "status" or {}).cluster, level = entry.finding.level, node = entry.finding.node,
      code = entry.finding.code, workflow = entry.finding.workflow, daemon = entry.finding.daemon,
      outbox = entry.finding.outbox, finding = entry.finding.finding, advice = entry.finding.advice,
      began_ms = entry.began_ms, ended_ms = event == "ended" and entry.ended_ms or nil,
    },
  }
  local message_id, time = ("%s-%d-%s"):format(id, entry.began_ms, event), tostring(os.time())
  local signature, secret_error = sign_payload(self, message_id, time, body)
  if secret_error then return nil, secret_error end
  local response, message = http_client.request {
    url = self.options.webhook, body = body, timeout = REQUEST_TIMEOUT, partial = true, headers = {
      ["Content-Type"] = "application/json", ["Webhook-Id"] = message_id, ["Webhook-Timestamp"] = time,
      ["Webhook-Signature"] = signature,
    },
  }
  if not response then return nil, message end
  if response.status >= 200 and response.status < 300 then return true end
  return nil, ("the endpoint responded with HTTP status %d"):format(response.status)
end

-- Posts the unsent webhook notifications of one `pulse doctor` finding: first "began", and then "ended".
local function notify_finding(self, id, entry)
  if not entry.has_begun then
    local ok, message = post_notification(self, id, "began", entry)
    if not ok then return nil, message end
    entry.has_begun = true
    ok, message = self.septum:put(id, entry)
    if not ok then return nil, message end
  end
  if not entry.ended_ms then return true end
  local ok, message = post_notification(self, id, "ended", entry)
  if ok then ok, message = self.septum:del(id) end
  return ok ~= nil or nil, message
end

local function send_pending_notifications(self)
  if loop.now_ms() < self.retry_at_ms then return end
  local unsent_entries = {}
  for id, entry in self.septum:scan() do
    if not entry.has_begun or entry.ended_ms then unsent_entries[#unsent_entries + 1] = { id, entry } end
  end
  table.sort(unsent_entries, function(a, b) return a[2].began_ms < b[2].began_ms end)
  for _, item in ipairs(unsent_entries) do
    local ok, message = notify_finding(self, item[1], item[2])
    if not ok then
      self.retry_at_ms = loop.now_ms() + self.delays:next()
      return core.warned("control", ("cannot deliver a health alert to the webhook (will retry): %s"):format(message))
    end
    self.delays:reset()
  end
end

-- Runs one health check, and sends the pending notifications. Raises an error if the check or the septum fails.
local function check_and_notify(self)
  self.septum = self.node.mycel:septum(FINDINGS_SEPTUM)
    or assert(self.node.mycel:septum(FINDINGS_SEPTUM, SEPTUM_OPTIONS))
  local findings, message = run_doctor(self)
  if findings then findings, message = store_finding_changes(self, findings) end
  send_pending_notifications(self)
  assert(findings, message)
end

local function health_check_loop(self)
  while true do
    local ok <const>, raised <const> = pcall(check_and_notify, self)
    if not ok then
      task.yield() -- If the error was this task's cancellation, the task ends here.
      core.warned("control", ("cannot check the cluster's health for the webhook (will retry): %s"):format(raised))
    end
    task.sleep(self.options.webhook_every)
  end
end

--- Validates the webhook options at startup.
---@param options table The options of the control module.
---@return true?
---@return string? message
---@return string? code
function M.check_options(options)
  if options.webhook == "" then return true end
  local address, message = http.parse_url(options.webhook)
  if not address then return nil, "webhook: " .. message, "EINVAL" end
  local interval_ms, duration_error = text.parse_duration(options.webhook_every)
  if not interval_ms then return nil, "webhook_every: " .. duration_error, "EINVAL" end
  if options.webhook_secret == "" then return true end
  local key, secret_error = read_secret(options.webhook_secret)
  if not key then return nil, "webhook_secret: " .. secret_error, "EINVAL" end
  return true
end

--- Joins the election for the notifier, if a webhook is configured. Call it in a task, once the node is ready.
---@param node myco.node
---@param options table The options of the control module.
---@return myco.election?
---@return string? message
function M.start(node, options)
  if options.webhook == "" then return nil end
  return node.nodosum:campaign(ELECTION_NAME, {
    on_gained = function()
      local retry_backoff <const> = backoff.new(RETRY_MIN_MS, RETRY_MAX_MS)
      health_check_loop { node = node, options = options, confirmations = {}, retry_at_ms = 0, delays = retry_backoff }
    end,
  })
end

--- Takes part in the election of the node that sends health alerts to the webhook, until the task is cancelled.
function M.run_webhook_notifier(node, options)
  node:ready "1h"
  local election <close>, message = M.start(node, options)
  if message then return core.report("control: cannot send health alerts to the webhook: " .. message) end
  if election then task.await(function() return true end) end
end

return M
