// All workflows: find the one that needs you among a thousand.

import { post, path } from "../api.js";
import { h } from "../dom.js";
import { STATES, flowsWith } from "../flows.js";
import { count } from "../numbers.js";
import { empty, head, link, state, withCode } from "../parts/controls.js";
import { list } from "../parts/list.js";
import { address } from "../routes.js";
import { may } from "../session.js";

/** @typedef {import("../flows.js").Flow} Flow */

const places = (/** @type {Flow} */ { nodes, daemons }) => {
  const found = [...daemons, ...nodes];
  return found.length > 1 ? `${found[0]} and ${found.length - 1} more` : found[0] || "–";
};

/** @type {import("../parts/table.js").Column<Flow>[]} */
const COLUMNS = [
  { id: "name", title: "Workflow", grow: true, by: "name", cell: (flow) => flow.name },
  {
    id: "state",
    title: "State",
    width: 104,
    thin: 88,
    by: "-urgency",
    cell: (flow) => state(flow.state, undefined, flow.message),
  },
  {
    id: "reason",
    title: "Reason",
    grow: true,
    wide: true,
    cell: (flow) => h("span", { class: "soft", title: flow.message }, withCode(flow.message)),
  },
  { id: "places", title: "Runs on", width: 176, wide: true, cell: places },
  {
    id: "rate",
    title: "Records/s",
    num: true,
    width: 96,
    thin: 78,
    by: "rate",
    cell: (flow) => count(flow.rate),
  },
  {
    id: "lag",
    title: "Lag",
    num: true,
    width: 96,
    wide: true,
    by: "lag",
    cell: (flow) => count(flow.lag),
  },
  {
    id: "failed",
    title: "Failed",
    num: true,
    width: 84,
    wide: true,
    by: "failed",
    cell: (flow) =>
      flow.failed
        ? h("a", { href: address("failed", "", { workflow: flow.name }), class: "bad" }, count(flow.failed))
        : "0",
  },
  {
    id: "version",
    title: "Version",
    num: true,
    width: 82,
    wide: true,
    by: "version",
    cell: (flow) => flow.version ?? "–",
  },
];

/**
 * Takes back a start or a pause. What had ended can't be made to have ended again.
 * @param {Flow} flow as it was before
 * @param {"start" | "pause"} verb
 */
async function takeBack({ name, state }, verb) {
  if (state === "stopped" || state === "done") throw new Error(`its previous state (${state}) cannot be restored`);
  const back = state === "paused" ? "pause" : "start";
  if (back !== verb) await tell(name, back);
}

/**
 * @param {"start" | "pause"} verb
 * @param {string} done
 * @param {string} effect
 * @returns {import("../parts/several.js").Deed<Flow>}
 */
const deed = (verb, done, effect) => ({
  verb: verb[0].toUpperCase() + verb.slice(1),
  done,
  effect,
  command: `workflow ${verb}`,
  act: ({ name }) => tell(name, verb),
  undo: (flow) => takeBack(flow, verb),
});

const DEEDS = [
  deed("start", "started", "Each workflow resumes from where it stopped."),
  deed("pause", "paused", "The workflows stop processing records. Their sources keep their positions."),
];

const WHAT_THEY_ARE =
  "A workflow reads records from a source, transforms them, and writes them to one or more destinations. It runs on a daemon near the data, or on the cluster’s nodes.";

/** @param {import("../routes.js").Context} context */
export default function workflows(context) {
  const make = () => may("workflow apply") && link("Create a workflow", address("workflow", "new"), "main");
  const rows = list({
    path: flowsWith({}),
    thing: "workflow",
    hint: "Name, node or daemon",
    states: STATES,
    options: {
      label: "Workflows",
      columns: COLUMNS,
      key: (flow) => flow.name,
      href: (flow) => address("workflow", flow.name),
      sort: "state",
      blank: "No workflows match the filters.",
    },
    nothing: empty("No workflows yet", WHAT_THEY_ARE, make()),
    context,
    deeds: DEEDS.filter(({ command }) => may(command)),
  });
  return h("div", { class: "sheetless filled" }, head("Workflows", null, make()), rows);
}

/**
 * Starts, stops or pauses a workflow.
 * @param {string} name
 * @param {"start" | "stop" | "pause"} verb
 */
export const tell = (name, verb) => post(`${path`/workflows/${name}`}/${verb}`);
