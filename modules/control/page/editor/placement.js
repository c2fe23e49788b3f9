// The fields that decide where a workflow runs: a step's connection, and the labels that select daemons.

import { all, get, path } from "../api.js";
import { h, fill } from "../dom.js";
import { formatLabels, parseLabels } from "../labels.js";
import { field, select } from "../parts/controls.js";
import { attempt, toast } from "../parts/dialog.js";
import { address } from "../routes.js";
import { may } from "../session.js";
import * as text from "./text.js";

/** @typedef {import("./draft.js").Draft} Draft */
/** @typedef {{ name: string, uses: string[], nodes: string[], daemons: string[] }} Connection */

/**
 * @param {Draft} draft
 * @param {Record<string, string> | null} labels null runs the workflow on the cluster's nodes
 */
const runOn = (draft, labels) =>
  draft.change(text.setField(draft.text, "on", labels && text.write(labels, text.isJson(draft.text))), true);

/**
 * A workflow without labels runs on nodes. If only daemons have the connection, this selects them instead.
 * @param {Draft} draft
 * @param {Connection} connection
 */
async function follow(draft, { nodes, daemons }) {
  if (draft.plan.on || nodes.length || !may("daemon show")) return;
  const { labels } = await get(path`/daemons/${daemons[0]}`);
  if (!formatLabels(labels)) throw new Error(`The daemon ${daemons[0]} has no labels, so no workflow can select it.`);
  runOn(draft, labels);
  toast(
    `The workflow will run on daemons with the labels ${formatLabels(labels)}, because the daemon ${daemons[0]} has this connection.`,
  );
}

/**
 * @param {Draft} draft
 * @param {import("./draft.js").Step} step
 * @param {import("./edits.js").Part} part
 * @param {boolean} mayChange
 */
export function connectionField(draft, step, part, mayChange) {
  const value = step.options.connection ?? "";
  /** @type {Connection[]} */
  let known = [];
  const pick = (/** @type {string} */ name) => {
    const set = (/** @type {string} */ source, /** @type {string} */ option, /** @type {string | null} */ written) =>
      text.setOption(source, step.index - 1, option, written);
    let fresh = set(draft.text, "connection", name ? text.write(name, text.isJson(draft.text)) : null);
    // A step that uses a connection must not have an address of its own.
    for (const option of part.options) if (name && option.address) fresh = set(fresh, option.name, null);
    control.focus(); // The form is not redrawn while a text field has the focus, and not every click moves it.
    draft.change(fresh, true);
    const connection = known.find((one) => one.name === name);
    if (connection) attempt(() => follow(draft, connection));
  };
  const control = select([[value, value || "–"]], value, pick, { disabled: !mayChange });
  const hint = h("span");
  all("/connections").then(
    (found) => {
      known = found.filter(({ uses }) => uses.includes(part.connection));
      const names = new Set(["", value, ...known.map(({ name }) => name)]);
      fill(
        control,
        [...names].map((name) => h("option", { value: name }, name || "–")),
      );
      control.value = value;
      if (known.length) return;
      const add = h("a", { href: address("daemons", "", { add: "1" }) }, "Add a daemon that has one");
      fill(
        hint,
        ` No node or daemon has a ${part.connection} connection yet. `,
        may("daemon invite") && [add, ". Your draft is kept."],
      );
    },
    (error) => fill(hint, ` Cannot list the connections: ${error.message}`),
  );
  return field("connection", control, {
    doc: [
      "A connection is a named file path or server address, with its credentials. It is defined in the configuration of a node or daemon.",
      hint,
    ],
  });
}

/**
 * @param {Draft} draft
 * @param {boolean} mayChange
 */
export function labelsField(draft, mayChange) {
  const input = h("input", {
    value: formatLabels(draft.plan.on),
    placeholder: "site=berlin",
    spellcheck: "false",
    disabled: !mayChange,
    oninput() {
      const labels = parseLabels(input.value);
      if (labels) runOn(draft, Object.keys(labels).length ? labels : null);
    },
  });
  return field("Daemon labels", input, {
    doc: "Runs the workflow on daemons with these comma-separated labels. Leave empty to run it on cluster nodes.",
    check: (typed) => (parseLabels(typed) ? "" : "Enter labels such as site=berlin."),
  });
}
