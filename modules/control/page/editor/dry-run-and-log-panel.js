// Under the picture: a dry run of samples, records as they pass, the log, and what is wrong.

import { API, get, path, post } from "../api.js";
import { escapeBytes } from "../bytes.js";
import { h, fill } from "../dom.js";
import { isJson, parse } from "../json.js";
import { clock } from "../numbers.js";
import { button, link, state, unavailable, withCode } from "../parts/controls.js";
import { changes, code, fieldsOf, record, shown as fieldText } from "../parts/code.js";
import { dialog } from "../parts/dialog.js";
import { address } from "../routes.js";
import { may, me } from "../session.js";

/** @typedef {{ step: string, json?: string, size?: number, failed?: string }} Sight of a record after a step */
/** @typedef {{ source: string, record: number, steps: Sight[] }} Seen */
/** @typedef {{ title: string, reason: string, isRecords?: boolean }} Trouble a problem of the published workflow */

const SAMPLES_MAX = 8;
const TAPS_MAX = 40;
const TYPING_MS = 300;

const TABS = /** @type {const} */ ([
  ["dry", "Dry run"],
  ["live", "Live records"],
  ["log", "Log"],
  ["problems", "Problems"],
]);

/**
 * How a record ended.
 * @param {Seen} seen
 * @param {boolean} hasRunFailed a source could not be read, or a destination would reject the write
 * @returns {[kind: string, text: string]}
 */
function endOf({ steps }, hasRunFailed) {
  const last = steps.at(-1);
  if (last.failed) return ["failed", `failed at ${last.step}`];
  if (last.json == null) return ["idle", `dropped at ${last.step}`];
  return hasRunFailed ? ["failed", "run failed"] : ["running", "passed"];
}

/** @param {[string, string, any][]} fields */
function said(fields) {
  const words = { added: "added", changed: "changed", gone: "removed" };
  const counts = Object.entries(words).map(([mark, word]) => [fields.filter((one) => one[1] === mark).length, word]);
  return (
    counts
      .filter(([n]) => n)
      .map((pair) => pair.join(" "))
      .join(", ") || "unchanged"
  );
}

/**
 * A record before and after each step.
 * @param {Seen} seen
 * @param {string | null} chosen
 */
export function way({ steps }, chosen) {
  return steps.map((sight, i) => {
    const before = i > 0 ? fieldsOf(steps[i - 1].json ?? "") : null;
    const after = sight.json == null ? null : fieldsOf(sight.json);
    const fields = after && changes(before || after, after);
    const words = sight.failed ? "failed" : !after ? "dropped" : i === 0 ? "input" : said(fields);
    return h(
      "article",
      { class: [sight.step === chosen && "now", sight.failed && "bad"].filter(Boolean).join(" ") || null },
      h("h3", null, sight.step, h("small", null, words)),
      sight.failed && h("p", { class: "bad" }, withCode(sight.failed)),
      fields
        ? record(fields)
        : before && !sight.failed && h("p", { class: "soft" }, `The step ${sight.step} drops this record.`),
      sight.failed && before && record(changes(before, before)),
    );
  });
}

/**
 * @param {import("./draft.js").Draft} draft
 * @param {{ chosen: import("./canvas.js").Chosen, choose: (chosen: { step: string }) => void, mayTry: boolean,
 *   onOpen: (tab: string) => void, troubles: () => Trouble[] }} around
 */
export function makeDock(draft, { chosen, choose, mayTry, onOpen, troubles }) {
  const panel = h("div", { class: "panel" });
  const tabs = h("div", { class: "tabs" });
  const dock = h("section", { class: "dock", "aria-label": "Dry run, live records, log and problems" }, tabs, panel);
  let tab = "";
  /** @type {(() => void) | null} */
  let leave = null;

  function drawTabs() {
    const wrong = draft.plan.problems.length + troubles().length;
    const one = (/** @type {readonly [string, string]} */ [id, text]) =>
      h(
        "button",
        { type: "button", "aria-expanded": String(tab === id), onclick: () => open(id) },
        text,
        id === "problems" && wrong ? h("small", { class: "bad" }, wrong) : null,
      );
    fill(tabs, TABS.map(one));
  }

  // ── Dry run: by the code that runs workflows ──

  /** @type {string | null} JSON lines; null: those of the sources */
  let samples = null;
  /** @type {{ records: Seen[], messages: string[], errors?: string[] }} */
  let tried = { records: [], messages: [] };
  let shown = 0;
  let turn = 0;
  let trying = 0;

  async function dryRun() {
    const own = ++turn;
    const first = draft.plan.steps.find((step) => step.kind === "source");
    if (!first) return fill(panel, h("p", { class: "lead" }, "Add a source to see how each step changes its records."));
    if (!draft.isReadable) return undefined;
    if (!panel.firstChild) fill(panel, h("p", { class: "lead", role: "status" }, `Fetching records from ${me.node}…`));
    const body = { path: `${draft.file}\n${draft.text}`, records: SAMPLES_MAX, ...(samples ? { given: samples } : {}) };
    try {
      const answer = await post("/definitions/try", body);
      if (own !== turn || tab !== "dry") return undefined;
      tried = answer;
      // From now on with the same records, so that each change can be seen at once.
      const inputs = answer.records.map((seen) => seen.steps[0].json);
      if (!samples && answer.ok !== false && inputs.every(isJson)) samples = inputs.join("\n") || null;
      drawDry();
    } catch (error) {
      if (own !== turn || tab !== "dry") return undefined;
      tried = { records: [], messages: [/** @type {Error} */ (error).message] };
      drawDry();
    }
    return undefined;
  }

  function writeSamples() {
    const lines = samples || '{"id": 1}';
    const editor = code(lines, { label: "Sample records, one JSON object per line", rows: 10 });
    const take = () => {
      samples = editor.area.value.trim() || null;
      box.close();
      dryRun();
    };
    const box = dialog(
      "Sample records",
      [h("p", null, "Enter one JSON object per line. The samples are not saved in the cluster."), editor],
      {
        kind: "wide",
        actions: [button("Run samples", take, { kind: "main" })],
      },
    );
  }

  function drawDry() {
    const left = panel.querySelector(".ways")?.scrollLeft || 0;
    const { records, messages, errors = [] } = tried;
    shown = Math.min(shown, Math.max(0, records.length - 1));
    const fromSources = () => {
      samples = null;
      dryRun();
    };
    const tools = h(
      "div",
      { class: "row" },
      button("Enter samples", writeSamples, { kind: "small" }),
      mayTry && button("Sample the sources", fromSources, { kind: "small" }),
    );
    const sample = (/** @type {Seen} */ seen, /** @type {number} */ i) => {
      const [first = ""] = fieldsOf(seen.steps[0].json ?? "").values();
      const pick = () => {
        shown = i;
        drawDry();
      };
      return h(
        "li",
        null,
        h(
          "button",
          { type: "button", "aria-pressed": String(i === shown), onclick: pick },
          h("b", null, fieldText(first)),
          state(...endOf(seen, errors.length > 0)),
        ),
      );
    };
    const ways = records.length
      ? h(
          "div",
          { class: "ways", tabindex: "0", role: "region", "aria-label": "The record after each step" },
          way(records[shown], chosen.step),
        )
      : h(
          "div",
          { class: "nothing" },
          messages.map((message) => h("p", { class: "lead" }, message)),
        );
    fill(
      panel,
      records.length > 0 && errors.map((error) => h("p", { class: "note bad", role: "alert" }, withCode(error))),
      records.length > 0 &&
        messages
          .filter((message) => message.includes("dry run does not check"))
          .map((note) => h("p", { class: "note" }, withCode(note))),
      h(
        "div",
        { class: "dry" },
        h("div", { class: "samples" }, h("ul", { "aria-label": "Sample records" }, records.map(sample)), tools),
        ways,
      ),
    );
    ways.scrollLeft = left;
  }

  // ── Records as they pass ──

  function follow() {
    if (draft.isNew)
      return fill(panel, h("p", { class: "lead" }, "The workflow is not running yet. Publish it to see live records."));
    if (!may("workflow tap"))
      return fill(panel, unavailable("live records", 403, `This requires hypha:read:records/${draft.name}.`));
    /** @type {{ at: number, seen: Seen }[]} */
    const taps = [];
    const rows = h("div", {
      class: "taps",
      tabindex: "0",
      role: "log",
      "aria-live": "off",
      "aria-label": "Records, newest first",
    });
    const note = h(
      "p",
      { class: "soft" },
      "This is a sample of the records. Hovering freezes the list, but does not pause the workflow.",
    );
    let filter = "";
    const line = ({ at, seen }) => {
      const fields = [...fieldsOf(seen.steps[0].json ?? "")];
      const words = fields.map(([name, json]) => [h("i", null, `${name} `), fieldText(json), "  "]);
      return h(
        "button",
        { type: "button", title: "Show this record after each step", onclick: () => journey(seen) },
        h("time", null, clock(at)),
        h("code", null, words),
      );
    };
    const draw = () => {
      const list = taps.filter(({ seen }) => seen.steps.some(({ json }) => json && escapeBytes(json).includes(filter)));
      fill(
        rows,
        list.length
          ? list.map(line)
          : h("p", { class: "soft" }, taps.length ? "No records contain this text." : "No records have arrived yet."),
      );
    };
    const stream = new EventSource(`${API}${path`/workflows/${draft.name}`}/tap`);
    stream.onmessage = (event) => {
      const seen = parse(event.data);
      if (!seen.steps) return;
      taps.unshift({ at: Date.now(), seen });
      taps.length = Math.min(taps.length, TAPS_MAX);
      if (!rows.matches(":hover, :focus-within")) draw();
    };
    stream.onerror = () => {
      if (stream.readyState === EventSource.CLOSED)
        note.textContent = "The workflow is not running, or you do not have permission to see its records.";
    };
    leave = () => stream.close();
    const search = h("input", {
      type: "search",
      placeholder: "Filter by text",
      "aria-label": "Filter records by text",
      oninput: (/** @type {any} */ event) => {
        filter = event.target.value;
        draw();
      },
    });
    draw();
    return fill(panel, h("div", { class: "row taptools" }, search, note), rows);
  }

  /** @param {Seen} seen */
  function journey(seen) {
    const take = () => {
      samples = [seen.steps[0].json, ...(samples || "").split("\n").filter(Boolean)].slice(0, SAMPLES_MAX).join("\n");
      shown = 0;
      box.close();
      open("dry");
    };
    const box = dialog(
      "Record after each step",
      h("div", { class: "journey" }, h("div", { class: "ways" }, way(seen, null))),
      {
        kind: "wide",
        actions: [button("Use as a sample", take, { kind: "main" })],
      },
    );
  }

  // ── Log, problems ──

  async function drawLog() {
    if (draft.isNew) {
      fill(panel, h("p", { class: "lead" }, "The workflow has no log yet, because it is not published."));
      return;
    }
    try {
      const lines = await get(`${path`/workflows/${draft.name}`}/log`);
      if (tab !== "log") return;
      const line = ({ time_ms: at, level, text }) =>
        h(
          "li",
          null,
          h("time", null, clock(at)),
          state(level === "error" ? "failed" : level === "warn" ? "warning" : "idle", level),
          h("span", null, text),
        );
      fill(
        panel,
        lines.length
          ? h("ul", { class: "loglines" }, lines.reverse().map(line))
          : h("p", { class: "lead" }, "The log is empty."),
      );
    } catch (error) {
      if (tab === "log") fill(panel, h("p", { class: "lead" }, /** @type {Error} */ (error).message));
    }
  }

  function drawProblems() {
    const { steps, problems } = draft.plan;
    const line = (/** @type {import("./draft.js").Wrong} */ wrong) => {
      const step = steps.find((one) => draft.problemsOf(one).includes(wrong));
      const where = h("b", null, step?.name || (wrong.line ? `Line ${wrong.line}` : draft.file));
      const way = step
        ? h("button", { type: "button", class: "plain", onclick: () => choose({ step: step.name }) }, where)
        : where;
      return h("li", null, way, h("span", null, wrong.message));
    };
    const running = (/** @type {Trouble} */ { title, reason, isRecords }) =>
      h(
        "li",
        null,
        h("b", null, title),
        h("span", null, reason),
        isRecords
          ? link("View records", address("failed", "", { workflow: draft.name }), "small")
          : button("View log", () => open("log"), { kind: "small" }),
      );
    const items = [...troubles().map(running), ...problems.map(line)];
    const ready = draft.isChanged ? "No problems found. The workflow is ready to publish." : "No problems found.";
    const none = steps.length ? ready : "There are no steps yet.";
    fill(panel, items.length ? h("ul", { class: "links problems" }, items) : h("p", { class: "lead" }, none));
  }

  // ── The whole ──

  function draw() {
    leave?.();
    leave = null;
    dock.classList.toggle("open", !!tab);
    drawTabs();
    if (!tab) return fill(panel);
    return { dry: dryRun, live: follow, log: drawLog, problems: drawProblems }[tab]();
  }

  /** @param {string} next the one that is open closes */
  function open(next) {
    tab = tab === next ? "" : next;
    draw();
    onOpen(tab);
  }

  return {
    element: dock,
    open,
    isOpen: (/** @type {string} */ name) => tab === name,
    /** The state of the published workflow has changed. */
    showTroubles() {
      drawTabs();
      if (tab === "problems") drawProblems();
    },
    /** The draft has changed. */
    renew() {
      drawTabs();
      if (tab === "problems") drawProblems();
      if (tab !== "dry") return;
      clearTimeout(trying);
      trying = setTimeout(dryRun, TYPING_MS);
    },
    /** Another step is chosen. */
    mark() {
      if (tab === "dry" && tried.records.length) drawDry();
    },
    close() {
      leave?.();
      clearTimeout(trying);
    },
  };
}
