-- Rules of `pulse doctor` for certificates, TLS and access control.

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

local CERTIFICATE_DAYS <const> = 21
local LIST_DAYS <const> = 3
local NEW_CERTIFICATE <const> = "put a new certificate and key into the node's --tls directory; no restart is needed"
local NEW_LIST <const> = "create a new list (openssl ca -gencrl), and put it into the node's --tls directory"

-- Returns the days until the Unix time in a metric, or nil if the node has no such time.
local function days_until(metric, node, facts)
  local ends_s = node.said and node.said.metrics[metric] or 0
  return ends_s ~= 0 and (ends_s - facts.clock_ms / 1000) / 86400 or nil
end

function M.node.certificate_expiry(report, node, facts)
  local days = days_until("mycorrizal_certificate_expires_seconds", node, facts)
  if not days or days >= CERTIFICATE_DAYS then return end
  if days < 0 then return report("problem", "its certificate has expired, so new connections fail", NEW_CERTIFICATE) end
  report("warning", ("its certificate expires in %d days"):format(days // 1), NEW_CERTIFICATE)
end

function M.node.revocation_list_expiry(report, node, facts)
  local days = days_until("mycorrizal_crl_expires_seconds", node, facts)
  if not days or days >= LIST_DAYS then return end
  local state = days < 0 and "has expired, so newer revocations have no effect"
    or ("expires in %d days"):format(days // 1)
  report("warning", "its certificate revocation list (crl.pem) " .. state, NEW_LIST)
end

function M.node.no_tls(report, node)
  local said = node.said
  local host = said and said.listen:match("^%[?(.-)%]?:%d+$")
  if not said or not host or host:match("^127%.") or host == "::1" then return end
  if said.metrics.mycorrizal_certificate_expires_seconds > 0 then return end
  report("warning", ("it listens on %s without TLS"):format(host),
    "give the nodes certificates (--tls): anyone who can reach this address can read and change all data")
end

function M.cluster.users_not_restored(report, facts)
  for _, node in ipairs(facts.nodes) do
    if node.said and node.said.access_unsaid then
      return report("problem", "the cluster was restored from a backup without users, so only node owners have access",
        "create the users again (pulse user set), or confirm that there were none (pulse user open)")
    end
  end
end

return M
