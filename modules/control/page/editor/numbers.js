// What flows in a workflow that runs: for each connection how many records a second, and how many failed behind it.

import { path } from "../api.js";
import { h, fill } from "../dom.js";
import { count } from "../numbers.js";
import { button, chart, facts, link } from "../parts/controls.js";
import { address } from "../routes.js";
import * as edits from "./edits.js";

const SECONDS = 60;

/**
 * @param {import("./draft.js").Draft} draft
 * @param {import("../routes.js").Context["watch"]} watch
 */
export function numbersOf(draft, watch) {
  /** @type {(() => void)[]} */
  const hearers = [];
  /** @type {Partial<import("../flows.js").Flow> & { connections?: any[] }} */
  let now = {};
  if (!draft.isNew) {
    watch(path`/workflows/${draft.name}`, (body, status) => {
      now = status === 200 ? body : {};
      for (const f of hearers) f();
    });
  }
  const find = (/** @type {string} */ from, /** @type {string} */ to) =>
    now.connections?.find((one) => one.from === from && one.to === to);
  return {
    /**
     * What passes a connection; null: nothing is known of it.
     * @param {string} from
     * @param {string} to
     * @returns {import("./canvas.js").Flow | null}
     */
    of(from, to) {
      const passes = find(from, to);
      return passes ? { rate: passes.rate, count: passes.records, failed: passes.failed, waits: passes.waiting } : null;
    },
    /** How it is, from where it runs. */
    now: () => now,
    /** @param {() => void} f */
    changed: (f) => hearers.push(f),
    /**
     * @param {HTMLElement} form
     * @param {[string, string]} edge
     * @param {boolean} mayChange
     */
    draw(form, [from, to], mayChange) {
      const flow = this.of(from, to);
      const known = flow && [
        facts({
          Records: `${count(flow.rate)}/s`,
          Queued: count(flow.waits ?? 0),
          "Total since start": count(flow.count),
          Failed: count(flow.failed),
        }),
        chart(find(from, to).rates || [], "Records per second over the last minute", { room: SECONDS }),
        flow.failed
          ? h("div", { class: "row" }, link("Failed records", address("failed", "", { workflow: draft.name })))
          : null,
      ];
      const take = () => edits.disconnect(draft, from, to);
      fill(
        form,
        h("h2", null, `${from} → ${to}`),
        known ||
          h(
            "p",
            null,
            draft.isChanged
              ? "No metrics are available for this link between steps, which may exist only in your draft. Publish the draft to send records through it."
              : "No metrics are available from the node or daemon that runs this workflow.",
          ),
        mayChange && button("Remove connection", take, { kind: "danger small" }),
      );
    },
  };
}
