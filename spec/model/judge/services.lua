-- The rules for service discovery (mycorrizal_services.h). Changes spread in the background, so a lookup may be out of
-- date. The generator ends with a wait for a service watch, which checks that the list becomes correct.

local documents <const> = require("spec.model.history").document

--- A name without a tag lists the members of its channel, but never together with instances of the service.
local function are_channel_members(model, call, instances, instant)
  for _, instance in ipairs(instances) do
    local function is_member(channel)
      return channel.args.name == call.args.name and channel.start < instant and "n" .. channel.node == instance.node
    end
    if call.args.tag or instance.address ~= "" or not model:find("channel", is_member) then return false end
  end
  return true
end

local function check_instances(model, call, instances, instant)
  if are_channel_members(model, call, instances, instant) then return end
  local listed <const> = {}
  for _, instance in ipairs(instances) do
    local is_advertised <const> = model:find(
      "advertise",
      function(service)
        return service.args.address == instance.address
          and service.args.name == call.args.name
          and service.start < instant
          and "n" .. service.node == instance.node
          and service.args.tag == (call.args.tag or service.args.tag)
      end
    )
    if not is_advertised or listed[instance.address] then
      model.report(
        "service",
        call,
        "%s on %s is repeated, or was not advertised like that",
        instance.address,
        instance.node
      )
    end
    listed[instance.address] = true
  end
end

return function(model)
  for call in model:calls "lookup lookup_one" do
    if call.status == "OK" then check_instances(model, call, documents(call.result), call.finish) end
  end
  for watch in model:calls "watch_services" do
    for _, event in ipairs(watch.events) do
      check_instances(model, watch, documents(event), event.index)
    end
  end
end
