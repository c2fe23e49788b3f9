-- Access to the lab's API server, files and shell. The working directory is the lab's directory.

local http_client = require "mycorrizal.io.http_client"
local json = require "mycorrizal.json"
local process = require "mycorrizal.io.process"
local task = require "mycorrizal.task"

local M = { GATEWAY = "10.244.0.1" }

function M.read(path)
  local file <close> = assert(io.open(path))
  return file:read "a"
end

function M.write(path, text, mode)
  local file <close> = assert(io.open(path, mode or "w"))
  assert(file:write(text))
end

function M.quote(words)
  local quoted = {}
  for i, word in ipairs(words) do quoted[i] = "'" .. word:gsub("'", [['\'']]) .. "'" end
  return table.concat(quoted, " ")
end

function M.shell(format, ...)
  local shell = assert(process.spawn { "bash", "--norc", "-ec", format:format(...) })
  assert(task.shield(shell.wait_end, shell) == 0, shell.err)
end

local client = assert(http_client.new { ca = "api.crt", timeout = "2m" })
local authorization = "Bearer " .. M.read("token"):match "%x+"

-- Returns nil if the object does not exist, or has been replaced by another of the same name.
function M.api(method, path, body)
  local response = assert(client:request {
    method = method, url = ("https://%s:6443%s"):format(M.GATEWAY, path), body = body and json.encode(body),
    headers = {
      Authorization = authorization,
      ["Content-Type"] = method == "PATCH" and "application/strategic-merge-patch+json" or "application/json",
    },
  })
  if response.status < 300 then return assert(json.decode(response.body)) end
  assert(response.status == 404 or response.status == 409 or response.body:find "metadata%.uid", response.body)
end

function M.path(pod, resource, name)
  return ("/api/v1/namespaces/%s/%s/%s"):format(pod.metadata.namespace, resource or "pods", name or pod.metadata.name)
end

return M
