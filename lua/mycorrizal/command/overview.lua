-- Commands that look at all nodes: top, doctor.

---@type myco.command[]
return {
  {
    name = "top", summary = "Shows an overview of the cluster's nodes, leaders, septa and shards.",
    doc = [[
On a terminal, the overview is live, and is refreshed every second.
Press 1 to 4 to select a view, < and > to select the sort column, r to reverse
the order, / to filter, Enter to open the selected node or septum, Esc to go
back, p to pause, and q to quit. If the output is not a terminal, or with
--once, the command prints the table once and exits.

LAG is the node's event-loop lag (p99 over ten seconds). LEADS is the number
of elections that the node leads, and PRIM is the number of shards for which
it is the primary. PUB/S and DLV/S are messages published and delivered per
second. The column BEHIND is the amount of data not yet uploaded to the object
store.]],
    args = {
      {
        "view",
        "View to show: nodes, leaders, septa (key-value buckets) or hyphae (shards). (default: nodes)",
        optional = true, values = { "nodes", "leaders", "septa", "hyphae" },
      },
    },
    flags = {
      json = { false, "Print the rows once, as JSON." }, once = { false, "Print the table once, as plain text." },
      every = { "TIME", "Refresh interval. (default: 1s)", duration = true },
    },
    client = function(...) return require("pulse.top").run(...) end,
  },
  {
    name = "doctor", summary = "Checks every node, and prints each problem with a remedy.",
    doc = [[
The checks cover membership, quorum, shard availability, failed operations, memory, disks, latency, clocks, backups,
certificates, policies, workflows and daemons. A finding is a problem, which affects the cluster now, a warning, which
may affect it later, or a note, which needs no action. With --json, each finding has a code that does not change between
versions.]],
    args = {}, flags = { json = { false, "Print JSON." } }, missing = "a problem or warning was found",
    client = function(...) return require("pulse.doctor").run(...) end,
  },
}
