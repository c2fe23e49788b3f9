-- The options that select a bucket and how to reach it. They are combined into a URL like a node's --store option.

local redact <const> = require "mycorrizal.util.redact"

local M <const> = {}

M.options = {
  url = {
    type = "string",
    doc = "bucket URL, as s3://BUCKET/PREFIX; it can end with parameters, as in "
      .. "s3://BUCKET/PREFIX?endpoint=URL&region=REGION",
  },
  bucket = { type = "string", doc = "bucket name, as an alternative to `url`" },
  endpoint = {
    type = "string", doc = "URL of an S3-compatible service, such as https://s3.example.com (default: Amazon S3)",
  },
  region = { type = "string", doc = "region of the bucket" },
  path_style = {
    type = "boolean",
    doc = "use path-style addressing, which puts the bucket name in the URL path instead of the host name",
  },
  ca = { type = "string", doc = "file of CA certificates to trust (default: the system's CA certificates)" },
  profile = {
    type = "string",
    doc = "name of the profile to use from ~/.aws/credentials (default: the standard AWS credential lookup, unless "
      .. "access_key is set)",
  },
  access_key = { type = "string", doc = "access key ID" },
  secret_key = {
    type = "string", secret = true, doc = 'secret access key; use env "NAME" to read it from an environment variable',
  },
}
for _, option in pairs(M.options) do option.address = true end

local function percent_encode(value)
  return (tostring(value):gsub("[^%w%-._~:/]", function(char) return ("%%%02X"):format(char:byte()) end))
end

local function parse_url(url)
  if not url then return {}, "" end
  local bucket_path, query = url:match("^s3://([^?]*)%??(.*)$")
  if not bucket_path or bucket_path == "" or bucket_path:match("^/") then
    return nil, ("url: '%s' must have the form s3://BUCKET/PREFIX"):format(redact.text(url))
  end
  return { bucket = bucket_path:match("^[^/]+"), prefix = bucket_path:match("^[^/]+/(.*)$") }, query
end

--- Validates the address options, and combines them into one address.
---@param options table
---@param base string the directory against which relative paths are resolved
---@return { url: string, bucket: string, prefix: string }? address its URL does not contain the prefix
---@return string? message
---@return string? code
function M.from_options(options, base)
  local location, query = parse_url(options.url)
  if not location then return nil, query, "EINVAL" end
  if options.bucket and location.bucket and options.bucket ~= location.bucket then
    return nil, ("the options `url` and `bucket` refer to different buckets (%s and %s)")
      :format(location.bucket, options.bucket), "EINVAL"
  end
  local bucket = location.bucket or options.bucket
  if not bucket then return nil, 'the bucket is missing: set url = "s3://BUCKET/PREFIX", or set bucket', "EINVAL" end
  if (options.access_key == nil) ~= (options.secret_key == nil) then
    return nil, "the options access_key and secret_key must be set together", "EINVAL"
  end
  if options.access_key and math.max(#options.access_key, #options.secret_key) > 128 then
    return nil, "the options access_key and secret_key must be at most 128 bytes long", "EINVAL"
  end
  local query_params = { query ~= "" and query or nil }
  for _, name in ipairs { "endpoint", "region", "path_style", "ca", "profile" } do
    local value = options[name]
    if name == "ca" and value and value:sub(1, 1) ~= "/" then value = base .. "/" .. value end
    if value ~= nil then query_params[#query_params + 1] = ("%s=%s"):format(name, percent_encode(value)) end
  end
  local url = ("s3://%s?%s"):format(bucket, table.concat(query_params, "&"))
  return { bucket = bucket, prefix = location.prefix or "", url = url }
end

return M
