--- Asks a node for one of its documents, as node:inspect() returns them.
---@param client pulse.client
---@param topic string
---@param in_background boolean? client:cancel() does not apply to this request.
---@return table? document
---@return string? message
---@return string? code
return function(client, topic, in_background)
  local reply, message, code = client:request({ op = "inspect", topic = topic }, nil, in_background)
  if not reply then return nil, message, code end
  return reply.document
end
