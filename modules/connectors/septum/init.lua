-- Septa of this cluster: their values as records, and records as their values.

return {
  name = "septum", title = "Septum", kind = "both",
  doc = "Reads or writes values in a septum (a key-value bucket of this cluster).",
  source = require "connectors.septum.source",
  destination = require "connectors.septum.destination",
  lookup = require "connectors.septum.lookup",
}
