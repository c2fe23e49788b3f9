-- The options that all destinations of bulk_sender.lua have.

return {
  url = {
    type = "string", required = true, address = true, doc = "URL of the server, starting with http:// or https://",
  },
  user = { type = "string", address = true, doc = "user name for Basic authentication" },
  password = { type = "string", secret = true, address = true, doc = "password for Basic authentication" },
  token = { type = "string", secret = true, address = true, doc = "bearer token for the Authorization header" },
  headers = { type = "table", default = {}, address = true, doc = "additional request headers" },
  ca = {
    type = "string", address = true, doc = "file of CA certificates to trust (default: the system's CA certificates)",
  },
  many = { type = "integer", default = 1000, min = 1, max = 10000, doc = "maximum number of records per request" },
  request_size = {
    type = "size", default = "1MiB", min = 1,
    doc = "maximum size of the records in a request, before compression; a larger record is sent alone",
  },
  compression = { type = "string", default = "gzip", choices = { "gzip", "none" }, doc = "compression of requests" },
  timeout = { type = "duration", default = "30s", min = 0.001, doc = "maximum time to wait for a response" },
}
