-- Rules of `pulse doctor` for certificates, TLS, gossip keys, access control and configuration reloads.

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

local CERTIFICATE_WARNING_DAYS <const> = 30
local CRL_WARNING_DAYS <const> = 3
local REJECTION_AGE_MAX_MS <const> = 5000 -- Rejected peers retry about every second, so older rejections are resolved.
local RENEW_ADVICE <const> = "run `mycorrizal renew` on the node's machine (add --join and --token if ca.key is not "
  .. "there), or install a certificate from your own CA. No restart is needed"
local NEW_CRL_ADVICE <const> =
  "create a new revocation list (openssl ca -gencrl), and put it into the node's --tls directory"

-- Returns the node's security status, which is empty for a node of an older version.
local function security_status(node) return node.checkup and node.checkup.security or {} end

-- Returns the days until the Unix time in a metric, or nil if the node has no such time.
local function days_until(metric, node, facts)
  local expires_s = node.checkup and node.checkup.metrics[metric] or 0
  return expires_s ~= 0 and (expires_s - facts.clock_ms / 1000) / 86400 or nil
end

local function expiry_rule(metric, subject, consequence, advice)
  return function(report, node, facts)
    local days_left = days_until(metric, node, facts)
    if not days_left or days_left > CERTIFICATE_WARNING_DAYS then return end
    if days_left <= 0 then return report("problem", ("%s has expired, so %s"):format(subject, consequence), advice) end
    report("warning", ("%s expires in %d days"):format(subject, days_left // 1), advice)
  end
end

M.node.certificate_expiry = expiry_rule(
  "mycorrizal_certificate_expires_seconds", "the node's certificate", "its connections fail", RENEW_ADVICE)
M.node.ca_expiry = expiry_rule("mycorrizal_ca_expires_seconds", "the node's CA certificate", "its connections fail",
  "rotate the CA: run `mycorrizal ca prepare` on the machine that has ca.key, and follow its instructions")
M.node.admin_token_expiry = expiry_rule("mycorrizal_admin_token_expires_seconds", "the node's admin.token",
  "logins with that token fail",
  "run `mycorrizal renew --only admin-token` on the machine that has ca.key, and replace all copies of the token")

function M.node.revocation_list_expiry(report, node, facts)
  local days_left = days_until("mycorrizal_crl_expires_seconds", node, facts)
  if not days_left or days_left >= CRL_WARNING_DAYS then return end
  local expiry_text = days_left < 0 and "has expired, so newer revocations have no effect"
    or ("expires in %d days"):format(days_left // 1)
  report("warning", "the node's certificate revocation list (crl.pem) " .. expiry_text, NEW_CRL_ADVICE)
end

function M.node.no_tls(report, node)
  local status = node.checkup
  local host = status and status.listen:match("^%[?(.-)%]?:%d+$")
  if not status or not host or host:match("^127%.") or host == "::1" then return end
  if status.metrics.mycorrizal_certificate_expires_seconds > 0 then return end
  report("warning", ("the node listens on %s without TLS"):format(host),
    "give the nodes certificates (--tls): anyone who can reach this address can read and change all data")
end

function M.cluster.users_not_restored(report, facts)
  for _, node in ipairs(facts.nodes) do
    if node.checkup and node.checkup.access_unsaid then
      return report("problem", "the cluster was restored from a backup without users, so access is possible only "
        .. "through each node's Unix socket",
        "create the users again with `pulse user set`. If the cluster had no users, turn off the login requirement "
          .. "with `pulse user open`")
    end
  end
end

function M.node.tls_files_rejected(report, node)
  local tls_status = security_status(node).tls
  if not tls_status or tls_status.rejected == "" then return end
  report("warning", "the node rejected its new TLS files and still uses the previous ones: " .. tls_status.rejected,
    ("correct the files in %s before the node is restarted"):format(tls_status.directory))
end

function M.node.tls_optional(report, node)
  local tls = security_status(node).tls
  if not tls or tls.mode == "require" then return end
  report("warning", ("the node's tls_mode is %s, so it admits peers without a certificate"):format(tls.mode),
    ("make sure that no node still has %s, then set tls_mode to %s on every node, and send SIGHUP"):format(
      tls.mode == "accept" and "TLS disabled" or "the mode accept", tls.mode == "accept" and "prefer" or "require"))
end

-- Returns the name of the member at an address, and whether its gossip reaches the cluster.
local function peer_at(facts, addr)
  local name = addr
  for _, node in ipairs(facts.nodes) do
    if node.member.addr == addr then
      name = ("%s (%s)"):format(node.member.name, addr)
      if node.member.state == "alive" then return name, true end
    end
  end
  return name, false
end

function M.node.tls_handshake(report, node, facts)
  local handshake_failure = (security_status(node).tls or {}).failure
  if not handshake_failure or handshake_failure.age_ms > REJECTION_AGE_MAX_MS then return end
  local peer = peer_at(facts, handshake_failure.addr)
  report("problem", ("the node's TLS handshake with %s fails: %s"):format(peer, handshake_failure.reason),
    "check that both nodes have the same ca.pem, and run `mycorrizal renew` for the node whose certificate is rejected")
end

function M.node.gossip_key(report, node, facts)
  local rejected_gossip = security_status(node).rejected_gossip
  if not rejected_gossip or rejected_gossip.age_ms > REJECTION_AGE_MAX_MS then return end
  local peer, alive = peer_at(facts, rejected_gossip.addr)
  if alive then return end -- Harmless if the peer is alive: a starting node tries each of its gossip keys in turn.
  if not rejected_gossip.encrypted then
    return report("problem", ("the node rejects gossip from %s, which has no gossip key"):format(peer),
      "restart that node with a copy of this node's key file (--key, or gossip.key in its TLS directory)")
  end
  report("problem", ("the node rejects gossip from %s, which uses a different gossip key"):format(peer),
    "copy the key file (--key, or gossip.key) from a working member to the node that cannot join, and send it SIGHUP")
end

-- Reports an outdated gossip key file. Skips nodes with a certificate, which fetch the keys from their peers.
function M.node.gossip_key_file(report, node)
  local security = security_status(node)
  if security.tls or (security.key_file_error or "") == "" then return end
  report("warning",
    "the node's key file lacks the current gossip key, so the node could not rejoin after losing its data directory: "
    .. security.key_file_error, "replace the node's gossip key file with the file named `keys` in its data directory, "
    .. "and send SIGHUP")
end

function M.node.reload_failed(report, node)
  local message = security_status(node).reload_error or ""
  if message == "" then return end
  report("warning", "the node's last reload failed and changed nothing: " .. message,
    "correct the error, and send SIGHUP again")
end

function M.node.restart_pending(report, node)
  local options = security_status(node).restart_needed or ""
  if options == "" then return end
  report("warning", "the node needs a restart to apply changes to: " .. options,
    "restart the node, or undo the changes and send SIGHUP again")
end

-- If `property` of the nodes' TLS status differs, returns text such as "n1, n2: A; n3: B". Otherwise returns nil.
local function describe_differences(facts, property)
  local names, groups = {}, {}
  for _, node in ipairs(facts.nodes) do
    local tls_status = security_status(node).tls
    local value = tls_status and property(tls_status)
    if value then names[value] = names[value] and names[value] .. ", " .. node.member.name or node.member.name end
  end
  for value, node_names in pairs(names) do groups[#groups + 1] = ("%s: %s"):format(node_names, value) end
  table.sort(groups)
  return #groups > 1 and table.concat(groups, "; ") or nil
end

function M.cluster.ca_rotation(report, facts)
  local trust_differences = describe_differences(facts, function(tls)
    table.sort(tls.trusted)
    return table.concat(tls.trusted, " and ")
  end)
  if trust_differences then
    return report("warning", ("the nodes trust different CAs (%s)"):format(trust_differences),
      "copy the newest ca.pem to every node before the next step of the CA rotation")
  end
  -- Different issuers mean an unfinished CA rotation only if several roots are trusted. Else they are intermediates.
  local issuer_differences = describe_differences(facts,
    function(tls) return #tls.trusted > 1 and tls.issuer or nil end)
  if issuer_differences then
    report("warning", ("the nodes' certificates are signed by different CAs (%s)"):format(issuer_differences),
      "run `mycorrizal renew` for the nodes that still use the old CA, before you run `mycorrizal ca finish`")
  end
end

return M
