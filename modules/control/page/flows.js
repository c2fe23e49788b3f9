// Workflows as people see them: each once, wherever it runs (GET /workflows?all=true).

import { clock } from "./numbers.js";

/**
 * @typedef {object} Flow
 * @property {string} name
 * @property {string} state running, stalled, failed, wrong, paused, stopped, done, away, waiting: nobody runs it yet; or of its node
 * @property {string} [message] why
 * @property {"schedule" | "daemon" | "node"} [waiting_for]
 * @property {{ step: string, since_ms: number }} [stall]
 * @property {string[]} nodes that run it
 * @property {string[]} daemons that do
 * @property {number} records
 * @property {number} written
 * @property {number} failed
 * @property {number} [lag] records to come
 * @property {number} [rate] records a second
 * @property {number} [version] the newest version that runs, or the published version if none runs
 */

/** Those that need somebody come first. */
export const STATES = [
  "failed",
  "wrong",
  "stalled",
  "away",
  "waiting",
  "starting",
  "running",
  "paused",
  "stopped",
  "done",
];

const TROUBLES = {
  failed: "The workflow has failed",
  wrong: "The workflow cannot start",
  stalled: "The workflow has been stalled",
  away: "The workflow’s daemon is offline",
  waiting: "The workflow has not started",
};

/**
 * Explains why a workflow delivers nothing. Waiting for a scheduled run is not a problem.
 * @param {Partial<Flow> | undefined} flow
 * @returns {{ title: string, reason: string, isUrgent: boolean } | null}
 */
export function troubleOf(flow) {
  if (!TROUBLES[flow?.state] || flow.waiting_for === "schedule") return null;
  return {
    title: TROUBLES[flow.state] + (flow.stall ? ` since ${clock(flow.stall.since_ms)}` : ""),
    reason: flow.message || "The workflow’s log may have details.",
    isUrgent: flow.state !== "away" && flow.state !== "waiting",
  };
}

/**
 * The call for some of them.
 * @param {Record<string, string>} query
 */
export const flowsWith = (query) => `/workflows?${new URLSearchParams({ all: "true", ...query })}`;
