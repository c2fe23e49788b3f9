// Records that no try could bring further: why, where from, what is in them; change them, and send them again.

import { call, get, path, post } from "../api.js";
import { escapeBytes, toArray } from "../bytes.js";
import { h, fill, keepPlace } from "../dom.js";
import { compact, isJson, stringify } from "../json.js";
import { clock, count, day, placed, some } from "../numbers.js";
import { conflictGuard } from "../keys/forms.js";
import { bytesEditor } from "../parts/bytes.js";
import { button, empty, facts, headOf, link, unavailable, withCode } from "../parts/controls.js";
import { changes, fieldsOf, record } from "../parts/code.js";
import { ask, attempt, dialog } from "../parts/dialog.js";
import { table } from "../parts/table.js";
import { address } from "../routes.js";
import { may } from "../session.js";

/**
 * Discards records. A warning stays until it is closed, because it asks for a repair.
 * @param {Record<string, unknown>} selection
 */
async function discard(selection) {
  const { warning } = await post("/failed/discard", selection);
  if (warning) dialog("The destination may need a repair", h("p", null, withCode(`Warning: ${warning}.`)));
}

/** @typedef {{ workflow: string, step: string, reason: string, general: string, count: number, last_ms: number, daemon?: string, is_kept?: boolean }} Reason */
/** @typedef {{ key: string, workflow: string, step: string, reason: string, record: import("../bytes.js").Bytes, tag?: string, size?: number, time_ms: number, source?: string, part?: string, number?: number, attempts?: number }} Failed */

const idOf = (/** @type {Reason} */ { workflow, step, general, daemon }) =>
  [workflow, step, general, daemon].filter(Boolean).join(" ");
const SHOWN = 500;
const TYPING_MS = 600;

/** Those of a reason, for the API. @param {Reason} reason */
const which = ({ workflow, step, general, daemon }) => ({
  workflow,
  step,
  reason: general,
  ...(daemon ? { daemon } : {}),
});

/** @param {import("../routes.js").Context} context */
export default function failed({ query, keep, watch }) {
  const mayChange = may("failed retry");
  /** @type {Reason[]} */
  let reasons = [];
  /** @type {Reason | undefined} */
  let reason;
  /** @type {Failed | undefined} */
  let one;
  let asked = "";

  const list = h("ul", { class: "reasons", "aria-label": "Reasons" });
  const about = h("div", { class: "about" });
  const detail = h("section", { class: "detail", "aria-label": "Record details" });
  const title = h("p", null, "");
  const grid = table({
    label: "Records that failed for this reason",
    key: (row) => row.key,
    open: show,
    current: (row) => row.key === one?.key,
    columns: [
      { id: "place", title: "Record", grow: true, cell: (row) => escapeBytes(row.record).slice(0, 80) },
      { id: "at", title: "Failed at", num: true, width: 92, cell: (/** @type {Failed} */ row) => clock(row.time_ms) },
    ],
  });
  const trio = h("div", { class: "trio" }, list, h("div", { class: "column" }, about, grid), detail);
  const calm = empty(
    "No failed records",
    "A record that still fails after its last retry is stored here. You can then edit and retry it.",
  );
  calm.hidden = true;
  const error = h("div");
  const screen = h("div", { class: "sheetless filled" }, headOf("h1", "Failed records", title), error, calm, trio);

  // ── Reasons ──

  function drawReasons() {
    const line = (/** @type {Reason} */ each) =>
      h(
        "li",
        null,
        h(
          "button",
          { type: "button", "aria-pressed": String(each === reason), onclick: () => choose(each) },
          h("b", null, count(each.count)),
          h("span", null, withCode(each.reason)),
          h("small", null, each.is_kept ? each.workflow : `${placed(each.workflow)}, step ${each.step}`),
        ),
      );
    fill(list, reasons.map(line));
  }

  /** @param {Reason} next */
  async function choose(next) {
    reason = next;
    keep({ workflow: next.workflow, reason: idOf(next) });
    drawReasons();
    fill(
      about,
      h("p", null, withCode(next.reason)),
      h(
        "div",
        { class: "row" },
        mayChange &&
          !next.is_kept &&
          button("Retry all", () => sendAll(next), {
            changes: true,
          }),
        mayChange && !next.is_kept && button("Discard…", () => discardAll(next), { kind: "quiet", changes: true }),
        link("Open the workflow", address("workflow", next.workflow.replace(/@.*/, "")), "quiet"),
      ),
    );
    if (next.is_kept) {
      grid.update([], true);
      return fill(detail);
    }
    const words = new URLSearchParams({ ...which(next), limit: String(SHOWN) });
    const page = await attempt(() => get(`/failed?${words}`));
    if (reason !== next || !page) return;
    grid.update(page.items, true);
    const same = page.items.find(({ key }) => key === one?.key) || page.items[0];
    if (same && same.key !== one?.key) show(same);
    else if (!same) fill(detail);
  }

  /** @param {Reason} each */
  function sendAll(each) {
    ask(
      `Retry ${some(each.count, "record")}?`,
      [
        h(
          "p",
          null,
          `The records will pass through ${placed(each.workflow)} again from its source, in their original order. Records that fail again return to this list.`,
        ),
        h("p", { class: "doc" }, "In a terminal: ", h("code", null, `pulse failed retry --all ${each.workflow}`)),
      ],
      {
        no: "Cancel",
        yes: "Retry records",
        act: () => post("/failed/retry", { ...which(each), key: each.workflow, all: true, workflow: undefined }),
      },
    );
  }

  /** @param {Reason} each */
  function discardAll(each) {
    ask(
      `Discard ${some(each.count, "record")}?`,
      h(
        "p",
        null,
        "The records will be deleted permanently. The audit log records this action, but not their contents.",
      ),
      {
        no: "Cancel",
        yes: "Discard records",
        isDanger: true,
        act: () => discard({ ...which(each), key: each.workflow, all: true, workflow: undefined }),
      },
    );
  }

  // ── One record ──

  /** @param {Failed} row */
  function show(row) {
    one = row;
    grid.refresh();
    const wrong = h("p", { class: "wrong", role: "status" });
    const difference = h("div", { class: "result" });
    const where = path`/failed/records/${row.key}`;
    const keeper = reason?.daemon ? { daemon: reason.daemon } : {}; // a daemon keeps those of its own workflows
    const wasJson = typeof row.record === "string" && /^\s*[[{]/.test(row.record) && isJson(row.record);
    const isTruncated = row.size > toArray(row.record).length;
    const outcome = h("div", { class: "result", role: "status" });
    let [typing, edits] = [0, 0];

    /** Returns the corrected record, or undefined if it is unchanged. Throws if it is invalid. */
    function edited() {
      const text = editor.read();
      if (stringify(text) === stringify(row.record)) return undefined;
      if (!wasJson || typeof text !== "string") return text;
      const line = compact(text);
      return text.includes("\n") ? line : text;
    }

    // What the step makes of it now, by the code that would send it again.
    async function tryIt(/** @type {import("../bytes.js").Bytes | undefined} */ edit) {
      if (!may("failed try")) return;
      const own = edits;
      const { records } = await post("/failed/try", { key: row.key, edit, ...keeper });
      if (one !== row || own !== edits) return;
      const steps = records[0]?.steps || [];
      const at = steps.findIndex(({ step }) => step === row.step);
      const sight = steps[at] || steps.at(-1);
      if (!sight) return;
      const title = h("h3", null, `Output of ${sight.step}`);
      if (sight.failed) fill(outcome, title, h("p", { class: "bad" }, withCode(sight.failed)));
      else if (!sight.json) fill(outcome, title, h("p", null, "This step drops the record."));
      else fill(outcome, title, record(changes(fieldsOf(steps[Math.max(0, at - 1)].json), fieldsOf(sight.json))));
    }
    const trySoon = (/** @type {any} */ edit, /** @type {number} */ pause) => {
      typing = setTimeout(() => tryIt(edit).catch((error) => fill(outcome, error.message)), pause);
    };
    const look = () => {
      edits++;
      wrong.textContent = "";
      fill(difference);
      fill(outcome);
      clearTimeout(typing);
      try {
        const edit = edited();
        const fields = wasJson && edit ? changes(fieldsOf(row.record), fieldsOf(edit)) : [];
        if (fields.some(([, mark]) => mark !== "same")) fill(difference, h("h3", null, "Your changes"), record(fields));
        trySoon(edit, TYPING_MS);
      } catch (error) {
        if (error instanceof SyntaxError) wrong.textContent = `Invalid JSON: ${error.message}`; // The editor shows others.
      }
    };
    const editor = bytesEditor(row.record, {
      label: "Record content",
      oninput: look,
      readOnly: !mayChange || isTruncated,
    });
    const guard = conflictGuard("Overwrite the other change");
    const send = () =>
      attempt(async () => {
        const edit = edited();
        if (edit !== undefined) {
          const save = (/** @type {object} */ condition) =>
            call("PUT", where, { record: edit, ...condition, ...keeper });
          row.tag = (await guard.run({ "if-tag": row.tag }, save)).tag;
          row.record = edit;
        }
        await post("/failed/retry", { key: row.key, ...keeper });
      }, "Retrying the record. It is removed from this list when it has been delivered.");
    const drop = () =>
      ask(
        "Discard this record?",
        h(
          "p",
          null,
          "The record will be deleted permanently. The audit log records this action, but not its contents.",
        ),
        {
          no: "Cancel",
          yes: "Discard record",
          isDanger: true,
          act: () => discard({ key: row.key, ...keeper }),
        },
      );
    fill(
      detail,
      h("h2", null, `Record ${row.number ?? ""} of ${row.source || row.workflow}`),
      h("p", { class: "bad why" }, withCode(row.reason)),
      facts({
        Step: `${row.step} of ${placed(row.workflow)}`,
        Failed: `${day(row.time_ms)} ${clock(row.time_ms)}${row.attempts ? `, after ${some(row.attempts, "attempt")}` : ""}`,
      }),
      isTruncated &&
        h("p", { class: "note" }, "Only the start of this record was stored, so it cannot be edited here."),
      editor,
      wrong,
      difference,
      outcome,
      guard,
      mayChange &&
        h(
          "div",
          { class: "row" },
          button("Retry record", send, { kind: "main", changes: true }),
          button("Discard…", drop, { kind: "quiet", changes: true }),
        ),
    );
    trySoon(undefined, 0);
  }

  // A role may cover the records of one workflow only. The workflow's own links to this screen name it.
  let isScoped = false;
  watch("/failed/reasons?daemons=true", (found, status) => {
    const workflow = query.get("workflow");
    if (isScoped) return;
    isScoped = status === 403 && !!workflow;
    if (isScoped) watch(`/failed/reasons?${new URLSearchParams({ daemons: "true", workflow })}`, update);
    else update(found, status);
  });

  /** @type {import("../live.js").Hearer} */
  function update(found, status) {
    if (status >= 500 && asked) return; // The old records stay, and the frame's banner reports the error.
    fill(
      error,
      status !== 200 &&
        unavailable(`the failed records of ${isScoped ? "this workflow" : "all workflows"}`, status, found.detail),
    );
    if (status !== 200) {
      calm.hidden = trio.hidden = true;
      return;
    }
    reasons = found;
    const all = reasons.reduce((sum, each) => sum + each.count, 0);
    const back = keepPlace(screen);
    calm.hidden = all > 0;
    trio.hidden = !all;
    back();
    title.textContent = all ? `${some(all, "failed record")}, ${some(reasons.length, "reason")}` : "";
    const said = stringify(reasons);
    if (!all || said === asked) return;
    asked = said;
    const id = reason ? idOf(reason) : query.get("reason");
    const next =
      reasons.find((each) => idOf(each) === id) ||
      reasons.find((each) => each.workflow === query.get("workflow")) ||
      reasons[0];
    choose(next);
  }
  return screen;
}
