-- The policy that the measurements apply and run.
return {
  kind = "processor",
  doc = "Leaves a value unchanged.",
  process = { keep = function(value) return value end },
  examples = { { given = { name = "keep", value = "a" }, expect = function(result) return result.value == "a" end } },
}
