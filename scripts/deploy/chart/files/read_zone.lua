-- read_zone.lua NODE LABEL: copies a label of a Kubernetes Node to a file. The file is empty if there is no such label.

local http_client <const> = require "mycorrizal.io.http_client"
local json <const> = require "mycorrizal.json"

local name <const>, label <const> = ...
local host = assert(os.getenv "KUBERNETES_SERVICE_HOST")
if host:find ":" then host = "[" .. host .. "]" end

local token <close> = assert(io.open "/run/api/token")
local client <const> = assert(http_client.new { ca = "/run/api/ca.crt", proxy = false })
local request <const> = {
  url = ("https://%s:%s/api/v1/nodes/%s"):format(host, os.getenv "KUBERNETES_SERVICE_PORT", name),
  headers = { Authorization = "Bearer " .. token:read "a" },
}
local response <const> = assert(client:request(request))
client:close()
if response.status ~= 200 then
  error(("cannot read the zone of %s: %s. Check the ClusterRole, or set zones.enabled=false")
    :format(name, http_client.describe(response, request)), 0)
end

local labels <const> = assert(json.decode(response.body)).metadata.labels or {}
local file <const> = assert(io.open("/run/mycorrizal/zone", "w"))
assert(file:write(labels[label] or ""))
assert(file:close())
