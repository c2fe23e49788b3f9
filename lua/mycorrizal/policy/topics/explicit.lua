-- Stream routing: stores only the subjects that programs bind to a stream with cytoplasm:stream(name, { subjects = …
-- }).

return {
  kind = "topics",
  doc = "Stores messages in a stream only if a program or an operator has configured that stream to store their "
    .. "subject.",

  topic = function() return { streams = {} } end,

  examples = {
    { given = { streams = { { name = "orders", subjects = "orders.>" } } }, expect = { streams = {} } },
  },
}
