-- Types that responses of several areas share.

return {
  types = {
    Problem = {
      "An error, in the problem details format of RFC 9457.",
      type = "string?", title = "string", status = "integer: The HTTP status code of the response.",
      detail = "Text?: The error message.",
      code = "string?: The error code, such as EINVAL. Errors of the HTTP server itself, such as 405, have none.",
    },
    Bytes = { "A string that is not valid UTF-8.", base64 = "string: The bytes of the string, encoded in base64." },
    Text = "string|Bytes: A string that can contain arbitrary bytes.",
    Done = { "The operation succeeded.", done = "boolean" },
    Named = { "The object was created, or already existed.", name = "string" },
    Removed = { "The object was removed.", removed = "string: The name of the removed object." },
    Deleted = { "The object was deleted.", deleted = "string: The name of the deleted object." },
    Retried = {
      "The failed jobs, messages or records were queued for another attempt.",
      retried = "integer: The number of failed jobs, messages or records that were queued for another attempt.",
    },
  },
}
