-- Stream routing: stores only the subjects that programs bind to a stream with cytoplasm:stream(name, { subjects = …
-- }).

return {
  kind = "topics",
  doc = "Stores a subject in a stream only if a program or an operator has bound it to that stream.",

  topic = function() return { streams = {} } end,

  examples = {
    { given = { streams = { { name = "orders", subjects = "orders.>" } } }, expect = { streams = {} } },
  },
}
