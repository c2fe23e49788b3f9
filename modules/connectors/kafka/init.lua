-- Topics of Kafka, and of what speaks its protocol. The library is librdkafka, and what it says of transactions, errors
-- and offsets of one's own is what this does:
-- https://github.com/confluentinc/librdkafka/blob/v2.0.2/INTRODUCTION.md

return {
  name = "kafka", title = "Kafka", kind = "both", native = "kafka",
  doc = "Reads or writes messages in Kafka topics.",
  source = require "connectors.kafka.source",
  destination = require "connectors.kafka.destination",
}
