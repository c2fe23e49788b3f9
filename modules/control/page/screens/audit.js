// Who changed what, and who was refused.

import { get } from "../api.js";
import { h, fill } from "../dom.js";
import { some } from "../numbers.js";
import { button, choose, head, search, state, unavailable } from "../parts/controls.js";
import { table } from "../parts/table.js";
import { may, me } from "../session.js";

const SHOWN = 1000;
const SEARCHED = ["time", "node", "who", "from", "what", "on", "outcome"];

const shortTime = (/** @type {any} */ { time }) => {
  const date = new Date(time);
  const text = `${date.toLocaleDateString("sv-SE")} ${date.toLocaleTimeString("en-GB")}`;
  return h("time", { datetime: time }, text);
};

const COLUMNS = [
  { id: "time", title: "Time", width: 158, thin: 150, cell: shortTime },
  { id: "node", title: "Node", width: 100, wide: true, cell: (row) => row.node },
  { id: "who", title: "User", width: 120, thin: 80, cell: (row) => row.who },
  {
    id: "what",
    title: "Action",
    grow: true,
    cell: (row) => h("span", { title: `${row.what} ${row.on}` }, row.what, " ", h("span", { class: "soft" }, row.on)),
  },
  { id: "from", title: "Client", width: 120, wide: true, cell: (row) => h("code", null, row.from) },
  {
    id: "outcome",
    title: "Result",
    width: 130,
    wide: true,
    cell: (row) =>
      row.outcome === "refused" ? state("refused") : h("span", { class: "soft", title: row.outcome }, row.outcome),
  },
];

const cell = (/** @type {any} */ value) => `"${String(value ?? "").replace(/"/g, '""')}"`;

/** @param {any[]} rows */
function save(rows) {
  const fields = ["n", "time", "who", "from", "what", "on", "outcome", "node"];
  const lines = [fields.join(","), ...rows.map((row) => fields.map((field) => cell(row[field])).join(","))];
  const file = URL.createObjectURL(new Blob([`${lines.join("\n")}\n`], { type: "text/csv" }));
  h("a", { download: "audit.csv", href: file }).click();
  URL.revokeObjectURL(file);
}

/** @param {import("../routes.js").Context} context */
export default function audit({ query, keep }) {
  const wanted = { q: query.get("q") || "", only: query.get("only") || "" };
  /** @type {any[]} */
  let rows = [];
  /** @type {any[]} */
  let list = [];
  const found = h("p", { class: "found", role: "status" });
  const grid = table({
    label: "Audit log",
    columns: COLUMNS,
    key: (row) => `${row.node} ${row.n}`,
    blank: "No entries match your search.",
    tall: true,
  });
  const draw = () => {
    const words = wanted.q.toLowerCase().split(/\s+/).filter(Boolean);
    list = rows.filter((row) =>
      words.every((word) =>
        SEARCHED.map((name) => row[name])
          .join(" ")
          .toLowerCase()
          .includes(word),
      ),
    );
    grid.update(list, true);
    found.textContent = some(list.length, "entry").replace("entrys", "entries");
    keep(wanted);
  };
  const seesAll = may("members"); // Merging the logs requires the list of nodes.
  const notice = h("div");
  let turn = 0;
  const load = async () => {
    const own = ++turn;
    const call = `/audit?limit=${SHOWN}${wanted.only ? "&refused=true" : ""}`;
    const asked = seesAll ? get(`${call}&all=true`) : get(call).then((entries) => ({ entries, unreachable: [] }));
    const log = await asked.catch((error) => error);
    if (own !== turn) return;
    grid.hidden = log instanceof Error;
    if (grid.hidden) {
      fill(notice, unavailable("the audit log", log.status, log.message));
      return;
    }
    const missing = `The entries of these unreachable nodes are missing: ${log.unreachable.join(", ")}.`;
    fill(notice, log.unreachable.length > 0 && h("p", { class: "note", role: "status" }, missing));
    rows = log.entries.reverse();
    draw();
  };
  load();
  const type = (/** @type {string} */ text) => {
    wanted.q = text;
    draw();
  };
  const pick = (/** @type {string} */ id) => {
    wanted.only = id;
    load();
  };
  return h(
    "div",
    { class: "sheetless filled" },
    head(
      "Audit log",
      `The last 1,000 changes and rejected requests on ${seesAll ? "all nodes" : `${me.node}. To see other nodes, you need the permission hypha:read:members`}.`,
      button("Save as CSV", () => save(list)),
    ),
    h(
      "div",
      { class: "tools" },
      search("User, action, node, client or date", wanted.q, type),
      choose(
        "Result",
        [
          ["", "All"],
          ["refused", "Rejected"],
        ],
        wanted.only,
        pick,
      ),
      found,
    ),
    notice,
    grid,
  );
}
