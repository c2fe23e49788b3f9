-- The release of nats-server whose features this module has, and that release's JetStream API level.
-- Clients check one or the other before they use a feature.

return { SERVER = "2.14.0", API_LEVEL = 4 }
