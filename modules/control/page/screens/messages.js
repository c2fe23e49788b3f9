// A stream's messages: pages in both directions, a search, and a live tail. The node filters; the page holds few rows.

import { get, path } from "../api.js";
import { escapeBytes } from "../bytes.js";
import { h, fill } from "../dom.js";
import { live } from "../live.js";
import { bytes, clock, count, day, some } from "../numbers.js";
import { button, facts, search, select, unavailable } from "../parts/controls.js";
import { command, dialog, shellWords } from "../parts/dialog.js";
import { payloadPreview, payloadView } from "../parts/payload.js";
import { positionInput } from "../parts/position.js";
import { table } from "../parts/table.js";

const PAGE_ROWS = 50;
const PAGE_BYTES = 1 << 20; // A search ends once it has found this much.
const TAIL_ROWS = 500;
const TAIL_BYTES = 8 << 20;
const TAIL_MS = 500;
const TYPING_MS = 300;
const PERMANENT_ERRORS = [400, 403, 404]; // The live tail retries after any other error.
const FILTERS = ["partition", "subject", "contains"];

/**
 * @typedef {object} Slice consecutive messages, between two cursors
 * @property {any[]} rows the oldest first
 * @property {string} older
 * @property {string} newer
 */

const timeOf = (/** @type {number} */ ms) => `${day(ms)} ${clock(ms)}.${String(ms % 1000).padStart(3, "0")}`;
const sizeOf = (/** @type {any[]} */ rows) => rows.reduce((sum, row) => sum + row.size, 0);
const headersOf = (/** @type {any} */ message) =>
  Object.entries(message.headers || {}).map(([name, value]) => `${escapeBytes(name)}: ${escapeBytes(value)}`);

const COLUMNS = [
  { id: "offset", title: "Offset", num: true, width: 96, thin: 76, cell: (row) => String(row.offset) },
  { id: "partition", title: "Partition", num: true, width: 76, thin: 60, cell: (row) => row.partition },
  { id: "time", title: "Time", width: 216, wide: true, cell: (row) => timeOf(row.time_ms) },
  { id: "subject", title: "Subject", width: 180, thin: 120, cell: (row) => escapeBytes(row.subject) },
  { id: "data", title: "Data", grow: true, cell: (row) => payloadPreview(row) },
  {
    id: "headers",
    title: "Headers",
    width: 200,
    wide: true,
    cell: (row) => h("span", { class: "soft" }, headersOf(row).join(", ")),
  },
  { id: "size", title: "Size", num: true, width: 80, wide: true, cell: (row) => bytes(row.size) },
];

/**
 * @param {string} stream
 * @param {any} message
 */
function showMessage(stream, message) {
  const { partition, offset } = message;
  const headers = headersOf(message);
  dialog(
    `Offset ${offset} of partition ${partition}`,
    [
      facts({
        Subject: escapeBytes(message.subject),
        Time: timeOf(message.time_ms),
        Key: message.key && escapeBytes(message.key),
        ID: message.id && escapeBytes(message.id),
        Headers: headers.length > 0 && headers.map((line) => h("div", { class: "line" }, line)),
        Size: `${bytes(message.size)}${message.type === "string" ? "" : `, a Lua ${message.type} shown as JSON`}`,
      }),
      payloadView(message),
      h("h3", null, "In a terminal"),
      command(
        shellWords("pulse", "stream", "browse", stream, "--partition", partition, "--from", offset, "--count", 1),
      ),
    ],
    { kind: "wide" },
  );
}

/**
 * @param {string} stream
 * @param {import("../routes.js").Context} context
 */
export function messages(stream, { query, keep, leaving }) {
  /** @type {Slice[]} one page, or the parts of the live tail, the oldest first */
  let slices = [];
  let turn = 0; // Increasing it cancels the search or tail that is running.
  let timer = 0;
  let followedId = 0;
  const cancel = () => {
    clearTimeout(timer);
    return ++turn;
  };
  leaving(cancel);
  const from = () => query.get("from") || "end";
  const isLive = () => query.has("live");
  const isFiltered = () => query.has("subject") || query.has("contains");

  const error = h("div");
  const status = h("p", { class: "found", role: "status" });
  const grid = table({
    label: `Messages of ${stream}`,
    columns: COLUMNS,
    key: (row) => `${row.partition}/${row.offset}`,
    open: (row) => showMessage(stream, row),
    blank: "No messages to show.",
    tall: true,
  });
  const older = button("Older", () => turnPage(slices[0].older, true), { disabled: true });
  const newer = button("Newer", () => turnPage(slices.at(-1).newer, false), { disabled: true });
  const stop = button("Stop searching", () => (stop.hidden = true), { hidden: true });
  const tail = button("Live tail", () => (isLive() ? endTail() : change({ live: "1" }, 0)), { sign: "play" });

  /** @param {Record<string, string>} words @param {boolean} isReverse */
  function read(words, isReverse) {
    const all = new URLSearchParams({ ...words, reverse: String(isReverse) });
    for (const name of FILTERS) if (query.has(name)) all.set(name, query.get(name));
    return get(`${path`/streams/${stream}`}/browse?${all}`);
  }

  /** @param {boolean} isOther */
  function draw(isOther) {
    const rows = slices.flatMap((slice) => slice.rows);
    fill(error);
    grid.hidden = false;
    grid.update(isLive() || from() === "end" ? rows.reverse() : rows, isOther);
    return rows.length;
  }

  /** @param {any} problem */
  function fail(problem) {
    fill(error, unavailable(`the messages of ${stream}`, problem.status, problem.message));
    grid.hidden = stop.hidden = true;
    status.textContent = "";
  }

  /**
   * Shows one page. The node examines a limited number of messages per request, so a search may take many.
   * @param {{ from: string } | { cursor: string }} start
   * @param {boolean} isReverse
   */
  async function load(start, isReverse) {
    const own = cancel();
    const [onward, back] = isReverse ? [older, newer] : [newer, older];
    let [found, examined, first] = [[], 0, ""];
    stop.hidden = true;
    for (let words = start; ; stop.hidden = false) {
      const page = await read({ ...words, count: String(PAGE_ROWS - found.length) }, isReverse).catch((e) => e);
      if (own !== turn) return;
      if (page instanceof Error) return fail(page);
      const wasStopped = first && stop.hidden;
      first ||= page.start;
      found = isReverse ? [...page.messages.toReversed(), ...found] : [...found, ...page.messages];
      examined += page.examined;
      slices = [{ rows: found, older: isReverse ? page.next : first, newer: isReverse ? first : page.next }];
      onward.disabled = !page.more;
      back.disabled = "from" in start && start.from === (isReverse ? "end" : "start");
      const shown = some(draw(words === start), "message");
      status.textContent = isFiltered() ? `${shown} found among ${count(examined)}` : shown;
      if (wasStopped || !page.more || found.length >= PAGE_ROWS || sizeOf(found) >= PAGE_BYTES) break;
      words = { cursor: page.next };
    }
    stop.hidden = true;
  }

  /** @param {string} cursor @param {boolean} isReverse */
  function turnPage(cursor, isReverse) {
    keep({ before: isReverse ? cursor : "", after: isReverse ? "" : cursor });
    load({ cursor }, isReverse);
  }

  /**
   * Reads from the end back to the newest known message, so the tail never falls behind a busy stream.
   * @param {number} own
   * @param {boolean} hasGap
   */
  async function follow(own, hasGap) {
    const newest = slices.at(-1);
    const words = newest ? { stop: newest.newer, count: String(TAIL_ROWS) } : { count: String(PAGE_ROWS) };
    const page = live.isPaused ? null : await read(words, true).catch((e) => e);
    if (own !== turn) return;
    if (page instanceof Error) {
      fail(page);
      if (PERMANENT_ERRORS.includes(/** @type {any} */ (page).status)) return;
    } else if (page) {
      if (newest && page.stream_id !== followedId) return begin(); // The stream was deleted and created again.
      followedId = page.stream_id;
      if (newest && !page.messages.length) newest.newer = page.start;
      else slices.push({ rows: page.messages.toReversed(), older: page.next, newer: page.start });
      const isFull = (/** @type {any[]} */ rows) => rows.length > TAIL_ROWS || sizeOf(rows) > TAIL_BYTES;
      while (slices.length > 1 && isFull(slices.flatMap((slice) => slice.rows))) slices.shift();
      hasGap ||= !!newest && page.more;
      const shown = some(draw(!newest), "message");
      status.textContent = `Live: ${shown}${hasGap ? ". Some were skipped, because they arrived too fast." : ""}`;
    }
    timer = setTimeout(follow, TAIL_MS, own, hasGap);
  }

  function endTail() {
    cancel();
    keep({ live: "" });
    tail.ariaPressed = "false";
    older.disabled = newer.disabled = !slices.length;
    status.textContent = status.textContent.replace("Live", "Stopped");
  }

  function begin() {
    tail.ariaPressed = String(isLive());
    older.disabled = newer.disabled = stop.hidden = true;
    slices = [];
    const cursor = query.get("before") || query.get("after");
    if (isLive()) follow(cancel(), false);
    else if (cursor) load({ cursor }, query.has("before"));
    else load({ from: from() }, from() === "end");
  }

  /** @param {Record<string, string>} values */
  function change(values, pause = TYPING_MS) {
    cancel();
    older.disabled = newer.disabled = true;
    keep({ before: "", after: "", ...values });
    timer = setTimeout(begin, pause);
  }

  const position = positionInput("Read from", from(), () => change({ from: position.read(), live: "" }));
  const partition = select([["", "All partitions"]], "", (id) => change({ partition: id }, 0), {
    "aria-label": "Partition",
    hidden: true,
  });
  // A cursor has one offset for each partition.
  get(`${path`/streams/${stream}`}/browse?from=end`).then(
    ({ start }) => {
      partition.append(...start.split(",").map((_, i) => h("option", { value: String(i) }, `Partition ${i}`)));
      partition.value = query.get("partition") || "";
      partition.hidden = !start.includes(",");
    },
    () => {}, // The request for the messages fails too, and reports the error.
  );
  begin();
  return [
    h(
      "div",
      { class: "tools browse" },
      position,
      partition,
      search("Subject, such as orders.*", query.get("subject") || "", (text) => change({ subject: text.trim() })),
      search("Text in data or headers", query.get("contains") || "", (text) => change({ contains: text })),
    ),
    h("div", { class: "tools" }, h("div", { class: "row" }, older, newer, tail, stop), status),
    error,
    grid,
  ];
}
