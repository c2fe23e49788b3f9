-- Streams of this cluster: their messages as records, and records as their messages.

return {
  name = "stream", title = "Stream", kind = "both",
  doc = "Reads or writes messages in a durable stream of this cluster, exactly once.",
  source = require "connectors.stream.source",
  destination = require "connectors.stream.destination",
}
