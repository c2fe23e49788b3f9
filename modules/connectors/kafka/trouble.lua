-- What went wrong, in words for who has to mend it, and as one of our codes. The names are those of librdkafka, with
-- "_" before its own: https://github.com/confluentinc/librdkafka/blob/v2.0.2/src/rdkafka.h (rd_kafka_resp_err_t)

local M <const> = {}

local AWAY <const> = { "the server is away: %s", "ENOTCONN" }
local NOT_ALLOWED <const> = { "this user may not do that: %s", "EDENIED" }
local NO_TOPIC <const> = { "there is no such topic: %s", "ENOTFOUND" }
local REPLACED <const> = { "somebody else writes as this workflow does: %s", "ECONFLICT" }
local BUSY <const> = { "too few of the brokers that have copies are there: %s", "EUNAVAILABLE" }
local TOO_LARGE <const> = {
  "the topic takes no messages as large as these come together (%s): `largest` may be at most its max.message.bytes",
  "ERANGE",
}

local KNOWN <const> = {
  _TRANSPORT = AWAY, _ALL_BROKERS_DOWN = AWAY, _RESOLVE = AWAY, _TIMED_OUT = AWAY, _MSG_TIMED_OUT = AWAY, _SSL = AWAY,
  REQUEST_TIMED_OUT = AWAY, _AUTHENTICATION = { "the user or the password is wrong: %s", "EDENIED" },
  SASL_AUTHENTICATION_FAILED = { "the user or the password is wrong: %s", "EDENIED" },
  TOPIC_AUTHORIZATION_FAILED = NOT_ALLOWED, CLUSTER_AUTHORIZATION_FAILED = NOT_ALLOWED,
  GROUP_AUTHORIZATION_FAILED = NOT_ALLOWED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED = NOT_ALLOWED,
  UNKNOWN_TOPIC_OR_PART = NO_TOPIC, _UNKNOWN_TOPIC = NO_TOPIC, _UNKNOWN_PARTITION = NO_TOPIC,
  LEADER_NOT_AVAILABLE = NO_TOPIC, -- yet: it is being made
  TOPIC_EXCEPTION = { "a topic can't have this name: %s", "EINVAL" },
  _FENCED = REPLACED, PRODUCER_FENCED = REPLACED, INVALID_PRODUCER_EPOCH = REPLACED,
  NOT_ENOUGH_REPLICAS = BUSY, NOT_ENOUGH_REPLICAS_AFTER_APPEND = BUSY, MSG_SIZE_TOO_LARGE = TOO_LARGE,
}

-- What OpenSSL finds wrong with a certificate (x509_vfy.h); others are about who signed it.
local CERTIFICATE <const> = {
  ["10"] = "the server's certificate has expired", ["62"] = "the server's certificate is for another name",
  ["64"] = "the server's certificate is for another name",
}
local UNKNOWN <const> = "nobody who is trusted has signed the server's certificate: name them in `ca`"

-- Without the place in the library, and without what it has for its own log.
local function sentence_of(text)
  return (text:gsub("^%S+/%w+: ", ""):gsub("%s*%(after %d+ms in state .*$", ""):gsub("%.?%s*$", ""))
end

---@param error { name: string, message: string }
---@return string message
---@return string code
function M.explain(error)
  local wrong <const> = error.message:match "certificate error (%d+)"
  if wrong then return CERTIFICATE[wrong] or UNKNOWN, "ENOTCONN" end
  if error.message:find "to a SSL listener" then
    return "the server hung up: perhaps it speaks TLS, and nobody said `tls`", "ENOTCONN"
  elseif error.message:find "to a PLAINTEXT broker" then
    return "the server speaks no TLS", "ENOTCONN"
  end
  local known <const> = KNOWN[error.name]
  if known then return known[1]:format(sentence_of(error.message)), known[2] end
  return ("the server refuses: %s (%s)"):format(sentence_of(error.message), error.name), "EIO"
end

return M
