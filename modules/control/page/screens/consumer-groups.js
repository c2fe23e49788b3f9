// Consumer groups: their lag in each partition, and the dialog that moves one.

import { path, post } from "../api.js";
import { h, fill } from "../dom.js";
import { count, some } from "../numbers.js";
import { button, field, select } from "../parts/controls.js";
import { ask, command, shellWords, toast } from "../parts/dialog.js";
import { list } from "../parts/list.js";
import { positionInput } from "../parts/position.js";
import { address } from "../routes.js";
import { may } from "../session.js";

/** @param {{ stream: string, group: string, partition: number, floor: number }} row */
function move({ stream, group, partition, floor }) {
  const terminal = h("div");
  const position = positionInput("Continue at", String(floor + 1), describe);
  const scope = select(
    [
      [String(partition), `Only partition ${partition}`],
      ["", "All partitions"],
    ],
    String(partition),
    describe,
  );
  function describe() {
    const only = scope.value ? ["--partition", scope.value] : [];
    fill(terminal, command(shellWords("pulse", "stream", "seek", stream, group, position.read() || "OFFSET", ...only)));
  }
  describe();
  ask(
    `Move ${group}`,
    [
      h("p", null, `In partition ${partition} of ${stream}, the group now continues at offset ${floor + 1}.`),
      h("div", { class: "field" }, h("span", { class: "label" }, "Continue at"), position),
      field("Partitions", scope),
      h(
        "p",
        { class: "note" },
        "Moving back delivers messages again. Moving forward skips messages, and a stream that retains only unread messages deletes them. Connected consumers first finish the messages that they already have.",
      ),
      terminal,
    ],
    {
      no: "Cancel",
      yes: "Move group",
      isDanger: true,
      async act() {
        if (!position.read()) throw new Error("Enter an offset, such as 120, or a complete date and time.");
        const body = { group, position: position.read(), partition: scope.value || undefined };
        const moved = await post(`${path`/streams/${stream}`}/seek`, body);
        toast(`Moved ${group} in ${some(moved.length, "partition")}.`);
      },
    },
  );
}

/** A workflow stores its own position, so moving its group would have no effect. @param {any} row */
const moveButton = (row) =>
  !row.group.startsWith("workflow:") &&
  button("Move…", () => move(row), {
    kind: "small",
    changes: true,
    "aria-label": `Move ${row.group} in partition ${row.partition} of ${row.stream}`,
  });

/**
 * @param {import("../routes.js").Context} context
 * @param {string} [stream] without it, the groups of all streams
 */
export function consumerGroups(context, stream) {
  const number = (/** @type {string} */ id, /** @type {string} */ title, /** @type {number} */ width) => ({
    id,
    title,
    num: true,
    width,
    wide: true,
    by: id,
    cell: (/** @type {any} */ row) => count(row[id]),
  });
  const columns = [
    { id: "group", title: "Consumer group", grow: true, by: "id", cell: (row) => row.group },
    !stream && {
      id: "stream",
      title: "Stream",
      width: 150,
      thin: 72,
      by: "stream",
      cell: (row) => h("a", { href: address("streams", row.stream, { view: "groups" }) }, row.stream),
    },
    { ...number("partition", "Partition", 84), wide: false, thin: 60 },
    {
      ...number("lag", "Lag", 96),
      wide: false,
      thin: 64,
      cell: (row) => (row.is_upper_bound ? "≤ " : "") + count(row.lag),
    },
    number("total_lag", "Group’s lag", 104),
    { id: "next", title: "Continues at", num: true, width: 104, wide: true, cell: (row) => String(row.floor + 1) },
    { id: "last", title: "Last offset", num: true, width: 104, wide: true, cell: (row) => String(row.last) },
    number("given", "In flight", 80),
    { id: "members", title: "Consumers on", width: 130, wide: true, cell: (row) => row.members || "none" },
    may("stream seek") && { id: "move", title: "", width: 84, thin: 72, cell: moveButton },
  ];
  return list({
    path: `/consumers?${new URLSearchParams(stream ? { stream } : { only: "internal:false" })}`,
    thing: "position",
    hint: stream ? "Consumer group" : "Consumer group or stream",
    as: "reader",
    options: {
      tall: !!stream,
      label: "Consumer groups",
      key: (row) => row.id,
      sort: "group",
      blank: "No consumer groups match your search.",
      columns: columns.filter(Boolean),
    },
    nothing: h("p", { class: "soft" }, "No consumer groups yet."),
    context,
  });
}
