// The list of streams, and one stream with its messages and consumer groups.

import { h } from "../dom.js";
import { bytes, clock, count, day } from "../numbers.js";
import { choose, empty, field, head } from "../parts/controls.js";
import { list } from "../parts/list.js";
import { address } from "../routes.js";
import { may } from "../session.js";
import { consumerGroups } from "./consumer-groups.js";
import { messages } from "./messages.js";

const WHAT_THEY_ARE =
  "A stream is an ordered log of messages. Any number of consumers can read it, each at its own pace.";

const COLUMNS = [
  { id: "name", title: "Stream", grow: true, by: "name", cell: (row) => row.name },
  { id: "partitions", title: "Partitions", num: true, width: 92, wide: true, cell: (row) => count(row.partitions) },
  { id: "messages", title: "Messages", num: true, width: 110, by: "messages", cell: (row) => count(row.messages) },
  { id: "bytes", title: "Size", num: true, width: 92, wide: true, by: "bytes", cell: (row) => bytes(row.bytes) },
  { id: "stored", title: "Offloaded", num: true, width: 92, wide: true, cell: (row) => bytes(row.stored) },
  { id: "groups", title: "Groups", num: true, width: 76, wide: true, cell: (row) => count(row.groups) },
  {
    id: "since",
    title: "Oldest message",
    num: true,
    width: 180,
    wide: true,
    cell: (row) => (row.since_ms ? `${day(row.since_ms)} ${clock(row.since_ms)}` : "–"),
  },
];

/** @param {import("../routes.js").Context} context */
function allStreams(context) {
  const groups = h("section", { hidden: true }, h("h2", null, "Consumer groups"), consumerGroups(context));
  const rows = list({
    path: "/streams?only=internal:false",
    thing: "stream",
    hint: "Name",
    options: {
      tall: false,
      label: "Streams",
      key: (row) => row.name,
      sort: "name",
      blank: "No streams match your search.",
      href: (row) => address("streams", row.name),
      columns: COLUMNS,
    },
    nothing: empty("No streams yet", "Create one with “pulse stream create”, or from a program or a NATS client."),
    context,
    drawn: (found) => found.length && (groups.hidden = false),
  });
  // A role can cover a stream without the permission to list them all.
  const byName = h("input", {
    spellcheck: "false",
    onchange: () => (location.hash = address("streams", byName.value)),
  });
  const opener =
    !may("streams") &&
    may("stream browse") &&
    h("div", { class: "open-by-name" }, field("Open a stream by name", byName));
  return h("div", { class: "sheetless" }, head("Streams", WHAT_THEY_ARE), rows, opener, groups);
}

/** @param {import("../routes.js").Context} context */
export default function streams(context) {
  const { part: name, query } = context;
  if (!name) return allStreams(context);
  const view = query.get("view") === "groups" ? "groups" : "";
  const views = choose(
    "View",
    [
      ["", "Messages"],
      ["groups", "Consumer groups"],
    ],
    view,
    (id) => (location.hash = address("streams", name, id ? { view: id } : {})),
  );
  return h(
    "div",
    { class: "sheetless filled" },
    head(name, h("a", { href: address("streams") }, "All streams"), views),
    view ? consumerGroups(context, name) : messages(name, context),
  );
}
