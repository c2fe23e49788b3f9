// How the cluster is, and what to do about it.

import { h, fill } from "../dom.js";
import { bytes, clock, count, placed, some, span } from "../numbers.js";
import { flowsWith, troubleOf } from "../flows.js";
import { badge } from "../frame.js";
import { chart, facts, link, state, unavailable, withCode } from "../parts/controls.js";
import { command, dialog } from "../parts/dialog.js";
import { table } from "../parts/table.js";
import { address } from "../routes.js";
import { me, may } from "../session.js";
import { firstSteps } from "./first-steps.js";

const [ROW_MS, ROWS] = [10000, 360]; // of each chart: an hour
const ROWS_MIN = 30; // what is known for a shorter time does not fill a chart
const MINUTE = 6; // rows
const NEEDS_MAX = 50; // of a kind
// The overview builds its own, more detailed entries for these findings from the lists of workflows and daemons.
const LISTED_IN_DETAIL = new Set(["workflow_failed", "workflow_stalled", "daemon_offline"]);
const byName = new Intl.Collator("en", { numeric: true }); // n2 comes before n10

/**
 * @typedef {object} Need something that needs somebody
 * @property {"problem" | "warning"} level
 * @property {string} what
 * @property {string} why and what to do
 * @property {[text: string, address: string]} [act]
 */

/**
 * @param {{ findings: any[], flows: import("../flows.js").Flow[], daemons: any[], reasons: any[] }} known
 * @returns {Need[]}
 */
function needs({ findings, flows, daemons, reasons }) {
  const ofNodes = findings.filter(({ code, level }) => level !== "note" && !LISTED_IN_DETAIL.has(code));
  // One cause has one advice: it is said once.
  /** @type {Map<string, any[]>} */
  const causes = new Map();
  for (const one of ofNodes) {
    const cause = `${one.level} ${one.advice}`;
    causes.set(cause, [...(causes.get(cause) || []), one]);
  }
  /** @type {Need[]} */
  const found = [...causes.values()].map(([{ level, node, finding, advice }, ...more]) => ({
    level,
    what: `${node ? `${node}: ` : ""}${finding}${more.length ? ` (and ${count(more.length)} similar)` : ""}`,
    why: advice,
    act: node && ["View node", address("overview", "", { node })],
  }));
  for (const flow of flows) {
    const trouble = troubleOf(flow);
    if (!trouble) continue;
    found.push({
      level: trouble.isUrgent ? "problem" : "warning",
      what: trouble.title.replace("The workflow", `Workflow ${flow.name}`),
      why: trouble.reason,
      act: ["View workflow", address("workflow", flow.name)],
    });
  }
  for (const { workflow, step, reason, count: n } of reasons) {
    const why = `${some(n, "record")} of ${placed(workflow)} failed and can be retried.`;
    found.push({
      level: "problem",
      what: `${step}: ${reason}`,
      why,
      act: ["View records", address("failed", "", { workflow })],
    });
  }
  for (const daemon of daemons) {
    const what = `Daemon ${daemon.name} has been offline for ${span((Date.now() - daemon.seen_ms) / 1000)}`;
    const why = "While offline, a daemon continues to run its workflows and buffers undelivered records.";
    found.push({ level: "warning", what, why, act: ["View daemon", address("daemons", daemon.name)] });
  }
  return found.sort((a, b) => Number(b.level === "problem") - Number(a.level === "problem"));
}

/** @param {Need} need */
const needLine = ({ level, what, why, act }) =>
  h(
    "li",
    { class: level },
    state(level, level === "problem" ? "Problem" : "Warning"),
    h("div", null, h("h2", null, withCode(what)), h("p", null, withCode(why))),
    act && link(...act),
  );

// ── Rates ──

/** @type {{ id: string, title: string, unit: string, isBad?: boolean }[]} */
const RATES = [
  { id: "records", title: "Records processed", unit: "/s" },
  { id: "delivered", title: "Messages delivered", unit: "/s" },
  { id: "uses", title: "Reads and writes", unit: "/s" },
  { id: "failed", title: "Records failed", unit: "/min", isBad: true },
];

const sum = (/** @type {any[]} */ rows, /** @type {string} */ name) =>
  rows.reduce((all, row) => all + (row[name] || 0), 0);

/**
 * The last hour, as a control node keeps it, and how it is now.
 * @param {any[]} history
 * @param {{ nodes: any[], rate: number }} now
 */
function charts(history, { nodes, rate }) {
  const last = history.at(-1)?.time_ms || 0;
  /** @type {any[]} rows in their places: nobody knows of times that are left out */
  const rows = Array(Math.max(0, Math.min(ROWS, Math.round((last - history[0]?.time_ms) / ROW_MS) + 1) || 0)).fill(
    null,
  );
  for (const row of history) rows[rows.length - 1 - Math.round((last - row.time_ms) / ROW_MS)] = row;
  const live = { records: rate, delivered: sum(nodes, "delivered"), uses: sum(nodes, "gets") + sum(nodes, "puts") };
  const room = Math.max(ROWS_MIN, rows.length + 1);
  const since = rows.length < ROWS - 1 ? `since ${clock(history[0]?.time_ms || Date.now())}` : "last hour";
  const known = h("p", { class: "doc" }, since[0].toUpperCase() + since.slice(1));
  const drawn = RATES.map(({ id, title, unit, isBad }) => {
    const values = rows.map(
      (row, i) => row && (isBad ? sum(rows.slice(Math.max(0, i - MINUTE + 1), i + 1).filter(Boolean), id) : row[id]),
    );
    if (!isBad) values.push(live[id]);
    const value = values.at(-1) || 0;
    const isNow = isBad && value > 0;
    return h(
      "div",
      { class: "rate" },
      h("h2", null, title),
      h("p", { class: isNow ? "bad" : null }, count(value), h("small", null, unit)),
      chart(values, `${title}, ${since}: ${count(value)}${unit} now`, { room, isBad: isNow }),
    );
  });
  return [drawn, known];
}

// ── Nodes ──

/**
 * @param {any} node
 * @param {any[]} leaders
 */
function showNode(node, leaders) {
  const leads = leaders.filter(({ leader }) => leader === node.name).map(({ name }) => name);
  dialog(
    node.name,
    [
      state(node.state),
      facts({
        Role: node.role,
        "Leader of": leads.join(", ") || "none",
        "Primary for": node.primaries != null && some(node.primaries, "hypha (shard)", "hyphae (shards)"),
        Memory: bytes(node.memory),
        Keys: count(node.keys),
        "Event-loop lag (p99)": node.lag_ms != null && `${node.lag_ms} ms`,
        "Pending upload to object store": node.behind ? bytes(node.behind) : null,
        Uptime: node.uptime_ms != null && span(node.uptime_ms / 1000),
      }),
      h("h3", null, "In a terminal"),
      command("pulse doctor"),
    ],
    { kind: "side", onclose: () => location.hash.includes("node=") && (location.hash = address("overview")) },
  );
}

const NODE_COLUMNS = [
  { id: "name", title: "Node", width: 110, thin: 90, cell: (node) => node.name },
  { id: "state", title: "State", width: 96, thin: 84, cell: (node) => state(node.state) },
  { id: "role", title: "Role", width: 84, wide: true, cell: (node) => node.role || "–" },
  { id: "leads", title: "Leaderships", num: true, width: 100, wide: true, cell: (node) => count(node.leads) },
  { id: "hyphae", title: "Primary shards", num: true, width: 116, cell: (node) => count(node.primaries) },
  { id: "daemons", title: "Daemons", num: true, width: 84, wide: true, cell: (node) => count(node.daemons) },
  {
    id: "cpu",
    title: "CPU",
    num: true,
    width: 88,
    thin: 78,
    cell: (node) => (node.cpu == null ? "–" : `${node.cpu.toFixed(0)} %`),
  },
  { id: "memory", title: "Memory", num: true, width: 86, wide: true, cell: (node) => bytes(node.memory) },
  {
    id: "lag",
    title: "Loop lag",
    num: true,
    width: 92,
    wide: true,
    cell: (node) => (node.lag_ms == null ? "–" : `${node.lag_ms} ms`),
  },
  {
    id: "up",
    title: "Uptime",
    num: true,
    width: 92,
    wide: true,
    cell: (node) => span(node.uptime_ms && node.uptime_ms / 1000),
  },
];

/** One line about all daemons. @param {{ counts: Record<string, number>, sums: Record<string, number> }} totals */
function daemonSummary({ counts, sums }) {
  const { connected = 0, away = 0 } = counts;
  const those = (/** @type {string} */ id, /** @type {string} */ text) =>
    h("a", { href: address("daemons", "", { state: id }) }, state(id, text));
  return [
    those("connected", `${count(connected)} connected`),
    away > 0 && those("away", `${count(away)} offline`),
    h("span", null, `${count(sums.rate)} records/s`),
    sums.failed > 0 && h("a", { href: address("failed") }, state("failed", some(sums.failed, "failed record"))),
  ];
}

const LEADER_COLUMNS = [
  { id: "name", title: "Election", width: 170, thin: 130, cell: (row) => row.name },
  { id: "leader", title: "Leader", width: 100, thin: 74, cell: (row) => row.leader || "none" },
  { id: "since", title: "Held for", num: true, width: 100, cell: (row) => span(row.since && row.since / 1000) },
  { id: "epoch", title: "Epoch", num: true, width: 160, wide: true, cell: (row) => h("code", null, row.epoch) },
  { id: "why", title: "Reason", grow: true, wide: true, cell: (row) => row.reason },
];

/** @param {import("../routes.js").Context} context */
export default function overview({ query, watch }) {
  const known = { findings: [], flows: [], daemons: [], reasons: [], nodes: [], leaders: [], history: [], rate: 0 };
  const title = h("h1", null, `Cluster ${me.cluster}`);
  const list = h("ul", { class: "needs" });
  const calm = h(
    "p",
    { class: "lead", hidden: true },
    "No problems found. Any problem will appear here, with advice on how to fix it.",
  );
  const partial = h("div");
  const first = h("section", { "aria-label": "Problems and warnings" }, calm, list, partial);
  const rates = h("div", { class: "rates" });
  /** @type {Map<string, any[]> | undefined} */
  let daemonsByNode;
  const split = h("div", { class: "split" }, first, h("section", { "aria-label": "Rates over the last hour" }, rates));
  const summary = h("p", { class: "summary" });
  const daemons = h("section", { hidden: true, "aria-label": "Daemons" }, h("h2", null, "Daemons"), summary);
  const nodes = table({
    label: "Nodes",
    columns: NODE_COLUMNS,
    key: (node) => node.id,
    open: (node) => showNode(node, known.leaders),
  });
  const leaders = table({ label: "Leaders", columns: LEADER_COLUMNS, key: (row) => row.name });
  const error = h("div");
  /** @type {Map<string, string>} the API's messages for the parts of the health summary that it denied */
  const denied = new Map();
  let asked = query.get("node");
  let drawn = "";

  function draw() {
    if (!known.nodes.length) return; // what was there stays until they have answered
    const alive = known.nodes.filter((node) => node.state === "alive" || node.state === "slow").length;
    const found = needs(known);
    badge("overview", found.length, "issues");
    const said = JSON.stringify([found, [...denied]]);
    if (said === drawn && title.dataset.alive === String(alive)) return;
    drawn = said;
    title.dataset.alive = String(alive);
    title.textContent = `${some(alive, "node")} online${found.length ? `, ${some(found.length, "issue")}` : denied.size ? "" : ", no issues"}`;
    calm.hidden = found.length > 0 || denied.size > 0;
    fill(partial, denied.size > 0 && unavailable("all of the cluster’s problems", 403, [...denied.values()][0]));
    split.classList.toggle("calm", !found.length);
    fill(list, found.map(needLine));
  }

  const drawNodes = () =>
    nodes.update(
      known.nodes.map((node) => ({ ...node, daemons: daemonsByNode && (daemonsByNode.get(node.name)?.length ?? 0) })),
    );

  const take = (/** @type {string} */ name, /** @type {(body: any) => any[]} */ rows) => (body, status) => {
    if (status === 403) denied.set(name, body.detail);
    if (status === 200) {
      denied.delete(name);
      known[name] = rows(body);
    }
    draw();
  };
  const same = (/** @type {any} */ body) => body;

  const leadersError = h("div");
  const content = h(
    "div",
    null,
    split,
    h("section", null, h("h2", null, "Nodes"), nodes),
    daemons,
    h("section", null, h("h2", null, "Leaders"), leadersError, leaders),
  );

  watch("/top", (rows, status) => {
    content.hidden = status === 403;
    fill(error, content.hidden && unavailable("the cluster’s state", status, rows.detail));
    if (status !== 200) return;
    rows.sort((/** @type {any} */ a, /** @type {any} */ b) => byName.compare(a.name, b.name));
    known.nodes = rows;
    drawNodes();
    fill(rates, charts(known.history, known));
    draw();
    const wanted = rows.find(({ name }) => name === asked);
    asked = null;
    if (wanted) showNode(wanted, known.leaders);
  });
  watch("/top?view=leaders", (rows, status) => {
    leaders.hidden = status === 403;
    fill(leadersError, leaders.hidden && unavailable("the leaders", status, rows.detail));
    if (status === 200) leaders.update((known.leaders = rows));
  });
  watch("/findings", take("findings", same));
  const items = (/** @type {any} */ body) => body.items;
  watch(`/daemons?only=state:away&limit=${NEEDS_MAX}&fields=name,state,seen_ms`, take("daemons", items));
  watch("/daemons?limit=1&fields=name&count=state&sum=rate,failed", (body, status) => {
    daemons.hidden = status !== 200 || !(body.counts.connected || body.counts.away);
    if (!daemons.hidden) fill(summary, daemonSummary(body));
  });
  watch("/daemons?limit=1000&fields=state,node&only=state:connected", (body, status) => {
    daemonsByNode = status === 200 && !body.next ? Map.groupBy(body.items, ({ node }) => node) : undefined;
    if (known.nodes.length) drawNodes();
  });
  if (may("failed list")) watch("/failed/reasons?daemons=true", take("reasons", same));
  watch(
    flowsWith({ only: "state:failed,wrong,stalled,waiting", sort: "-urgency", limit: String(NEEDS_MAX) }),
    take("flows", items),
  );
  watch(flowsWith({ sort: "-rate", limit: "32", sum: "rate" }), (body, status) => {
    if (status === 200) known.rate = body.sums.rate;
  });
  watch(`/metrics/history?limit=${ROWS}`, (body, status) => {
    if (status === 200) known.history = body.items;
  });

  return h(
    "div",
    { class: "sheetless" },
    h("header", { class: "head" }, h("div", null, title)),
    firstSteps(watch),
    error,
    content,
  );
}
