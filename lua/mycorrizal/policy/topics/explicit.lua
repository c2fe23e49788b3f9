-- Stream routing: stores only the subjects that programs bind to a stream with cytoplasm:stream(name, { subjects = …
-- }).

return {
  kind = "topics",
  doc = "Stores a message in a stream only if a program or an operator has added the message's subject to that "
    .. "stream's `subjects` option.",

  topic = function() return { streams = {} } end,

  examples = {
    { given = { streams = { { name = "orders", subjects = "orders.>" } } }, expect = { streams = {} } },
  },
}
