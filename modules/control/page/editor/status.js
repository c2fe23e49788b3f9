// What the editor reports about the published workflow: in the Problems tab, and in notices above the diagram.

import { troubleOf } from "../flows.js";
import { some } from "../numbers.js";
import { state } from "../parts/controls.js";

/** @typedef {import("../flows.js").Flow} Flow */
/** @typedef {{ state: string, version: number, before?: number, reason?: string, waiting?: string }} Rollout */

/**
 * @param {Flow} [flow]
 * @param {Rollout} [rollout]
 * @returns {import("./dry-run-and-log-panel.js").Trouble[]}
 */
export const troublesOf = (flow, rollout) =>
  [
    troubleOf(flow),
    rollout?.state === "back" && {
      title: `Version ${rollout.version} was rolled back to version ${rollout.before}`,
      reason: rollout.reason,
    },
    flow?.failed > 0 && {
      title: `${some(flow.failed, "record")} failed`,
      reason: "Failed records are stored, so that you can edit and retry them.",
      isRecords: true,
    },
  ].filter(Boolean);

/**
 * @param {import("./draft.js").Draft} draft
 * @param {Flow} [flow]
 * @param {Rollout} [rollout]
 * @returns {string[][]} the CSS class and the text of each notice
 */
export function noticesOf(draft, flow, rollout) {
  const trouble = troubleOf(flow);
  const { version } = draft.published;
  const active = draft.active.version;
  const isOutdated = draft.isChanged && draft.base < active;
  return [
    trouble && [trouble.isUrgent ? "note bad" : "note", `${trouble.title}: ${trouble.reason}`],
    flow?.waiting_for === "schedule" && ["note", `The workflow is ${flow.message}.`],
    rollout?.waiting && ["note", `The rollout of version ${rollout.version} has not advanced: ${rollout.waiting}`],
    active < version && [
      "note",
      `Version ${active} is active, and the editor shows ${draft.isChanged ? "your draft" : "it"}. To repair version ${version}, load it from the list of versions.`,
    ],
    isOutdated && [
      "note",
      `Version ${active} was published after you started this draft. Publishing the draft replaces it.`,
    ],
  ].filter(Boolean);
}

/** @type {Record<string, (rollout: any) => HTMLElement>} */
export const ROLLOUTS = {
  trying: ({ version, by }) =>
    state("starting", by ? `Testing version ${version} on ${by} first` : `Version ${version} is waiting for a daemon`),
  spreading: ({ version }) => state("starting", `Rolling out version ${version} to all daemons`),
  back: ({ version, before, reason }) =>
    state("failed", `Version ${version} was rolled back to version ${before}`, reason),
};
