-- Commands that look at all nodes: top, doctor.

---@type myco.command[]
return {
  {
    name = "top", summary = "The cluster at a glance, again each second.",
    doc = [[
VIEW is nodes, leaders, septa or hyphae. Keys: 1 to 4 choose a view, < and > the column that it is sorted by, / filters,
Enter looks into the selected node or septum, Esc goes back, p pauses, q quits. Without a terminal, or with --once, it
writes one table. LAG is how late the node's loop is, at p99 of ten seconds; BEHIND what the object store lacks.]],
    args = { { "view", optional = true, values = { "nodes", "leaders", "septa", "hyphae" } } },
    flags = {
      json = { false, "the rows as JSON, once" }, once = { false, "once, as plain text" },
      every = { "TIME", "time between two looks; default 1s", duration = true },
    },
    client = function(...) return require("pulse.top").run(...) end,
  },
  {
    name = "doctor", summary = "Checks every node, and prints each problem with a remedy.",
    doc = [[
The checks cover membership, quorum, shard availability, failed operations, memory, disks, latency, clocks, backups,
certificates, policies, workflows and daemons. A problem causes harm now, and a warning may cause harm later. With
--json, each finding has a code that does not change between versions.]],
    args = {}, flags = { json = { false, "as JSON" } }, missing = "something was found",
    client = function(...) return require("pulse.doctor").run(...) end,
  },
}
