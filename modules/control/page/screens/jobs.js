// Job queues, and the waiting, running and dead jobs of one queue.

import { get, path, post } from "../api.js";
import { escapeBytes, percentEncode, unescapeBytes } from "../bytes.js";
import { h, fill } from "../dom.js";
import { bytes, clock, count, day, some } from "../numbers.js";
import { button, choose, empty, facts, head, search, state, unavailable } from "../parts/controls.js";
import { ask, attempt, command, dialog, shellWords, toast } from "../parts/dialog.js";
import { list } from "../parts/list.js";
import { payloadPreview, payloadView } from "../parts/payload.js";
import { table } from "../parts/table.js";
import { address } from "../routes.js";
import { may } from "../session.js";

const STATES = { waiting: "Waiting", running: "Running", dead: "Dead" };
const LISTED_MAX = 1000; // The API lists no more jobs than this.
const WHAT_THEY_ARE = "Workers take jobs from queues. A job is dead once all its attempts have failed.";

const timeOf = (/** @type {number} */ ms) => `${day(ms)} ${clock(ms)}`;
const isDelayed = (/** @type {any} */ job) => job.state === "waiting" && job.due_ms > Date.now();
const progressOf = (/** @type {any} */ job) => `${job.cancelled ? "Stopping" : `${job.progress} %`} on ${job.node}`;
const isOmitted = (/** @type {any} */ job) => job.data == null && job.size > 0;

/** @param {any} queue */
function limitsOf(queue) {
  return [
    queue.concurrency && `${count(queue.concurrency)} at once`,
    queue.rate && `${count(queue.rate)} per second`,
    queue.key_concurrency && `${count(queue.key_concurrency)} at once per key`,
    queue.key_rate && `${count(queue.key_rate)} per second per key`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** @param {any} job */
async function showJob(job) {
  if (isOmitted(job)) {
    const page = await attempt(() => get(`${path`/jobs/${job.queue}`}?id=${percentEncode(job.id)}&limit=1`));
    job = page?.items.find((/** @type {any} */ one) => escapeBytes(one.id) === escapeBytes(job.id)) ?? job;
  }
  dialog(
    `Job ${escapeBytes(job.id)}`,
    [
      facts({
        State: job.cancelled ? "cancelled, until its handler has stopped" : job.state,
        Key: job.key ? escapeBytes(job.key) : null,
        Successor: job.has_successor && "Another job with this ID follows.",
        Created: timeOf(job.made_ms),
        Due: job.state === "waiting" && timeOf(job.due_ms),
        Priority: job.priority,
        Attempts: `${job.attempts} of ${job.retries + 1}`,
        Progress: job.state === "running" && progressOf(job),
        "Last error or note": job.note ? escapeBytes(job.note) : null,
        Size: bytes(job.size),
      }),
      isOmitted(job) ? h("p", { class: "soft" }, "The job’s data could not be loaded.") : payloadView(job),
    ],
    { kind: "wide" },
  );
}

/** @param {any} job */
function cancel(job) {
  const id = escapeBytes(job.id);
  const effect = job.state === "running" ? "The job’s handler is cancelled, and the job is" : "The job is";
  ask(
    `Cancel job ${id}?`,
    [
      h("p", null, `${effect} permanently deleted, with its data.`),
      command(shellWords("pulse", "jobs", "cancel", job.queue, id)),
    ],
    {
      no: "Keep job",
      yes: "Cancel job",
      isDanger: true,
      async act() {
        await post(`${path`/jobs/${job.queue}`}/cancel`, { id: job.id, "if-state": job.state });
        toast(`Cancelled job ${id}.`);
      },
    },
  );
}

/** @param {string} queue */
function retryAll(queue) {
  ask(
    `Retry all dead jobs of ${queue}?`,
    [
      h("p", null, "Every dead job of this queue runs again, including those that a search hides."),
      command(shellWords("pulse", "jobs", "retry", queue)),
    ],
    {
      no: "Cancel",
      yes: "Retry all",
      async act() {
        const { retried } = await post(`${path`/jobs/${queue}`}/retry`);
        toast(`Queued ${some(retried, "job")} for retry.`);
      },
    },
  );
}

/** @param {any} job */
function actions(job) {
  const id = escapeBytes(job.id);
  const action = (/** @type {string} */ label, /** @type {() => void} */ act) =>
    button(label, act, { kind: "small", changes: true, "aria-label": `${label}: job ${id}` });
  const retry = () => attempt(() => post(`${path`/jobs/${job.queue}`}/retry`, { id: job.id }), `Queued job ${id}.`);
  return h(
    "div",
    { class: "row actions" },
    may("jobs retry") && (job.state === "dead" ? action("Retry", retry) : isDelayed(job) && action("Run now", retry)),
    may("jobs cancel") && (!job.cancelled || job.has_successor) && action("Cancel", () => cancel(job)),
  );
}

const STATE_COLUMNS = {
  waiting: {
    title: "Due",
    by: "due_ms",
    cell: (job) => (isDelayed(job) ? timeOf(job.due_ms) : "now"),
  },
  running: { title: "Progress", by: "progress", cell: progressOf },
  dead: { title: "Created", by: "made_ms", cell: (job) => timeOf(job.made_ms) },
};

/** @param {string} shown the state */
const jobColumns = (shown) => [
  { id: "id", title: "Job", width: 200, thin: 100, by: "id", cell: (job) => escapeBytes(job.id) },
  { id: "key", title: "Key", width: 120, wide: true, by: "key", cell: (job) => escapeBytes(job.key ?? "") },
  { id: "when", width: 166, wide: shown === "dead", thin: 100, ...STATE_COLUMNS[shown] },
  { id: "note", title: "Last error or note", grow: true, wide: shown !== "dead", cell: (job) => escapeBytes(job.note) },
  {
    id: "data",
    title: "Data",
    grow: true,
    wide: true,
    cell: (job) => (isOmitted(job) ? h("span", { class: "soft" }, bytes(job.size)) : payloadPreview(job)),
  },
  { id: "attempts", title: "Attempts", num: true, width: 84, wide: true, by: "attempts", cell: (job) => job.attempts },
  { id: "priority", title: "Priority", num: true, width: 80, wide: true, by: "priority", cell: (job) => job.priority },
  { id: "actions", title: "", width: 164, thin: 146, cell: actions },
];

/** @param {import("../routes.js").Context} context */
function oneQueue(context) {
  const { part: queue, query, watch } = context;
  const shown = Object.keys(STATES).find((id) => id === query.get("view")) || "waiting";
  const tabs = (/** @type {any} */ counts = {}) =>
    Object.entries(STATES).map(([id, title]) => /** @type {[string, string, number]} */ ([id, title, counts[id]]));
  const views = choose("State", tabs(), shown, (view) => (location.hash = address("jobs", queue, { view })));
  const all = button("Retry all…", () => retryAll(queue), { changes: true, hidden: true });
  const id = query.get("id") || "";
  const after = query.get("after") || "";
  const selection = Object.entries({ state: shown, id, "after-id": after })
    .filter(([, text]) => text)
    .map(([name, text]) => `${name}=${percentEncode(unescapeBytes(text))}`);
  const listing = `${path`/jobs/${queue}`}?${selection.join("&")}`;
  const turnTo = (/** @type {string} */ last) =>
    (location.hash = address("jobs", queue, { view: shown, id, after: last }));
  async function showNext() {
    const { items, found } = await get(`${listing}&sort=-id&skip=0&limit=1`);
    if (found < LISTED_MAX) toast("There are no more jobs.");
    else turnTo(escapeBytes(items[0].id));
  }
  const partial = h(
    "form",
    {
      class: "tools",
      hidden: !id && !after,
      onsubmit(/** @type {any} */ event) {
        event.preventDefault();
        location.hash = address("jobs", queue, { view: shown, id: event.target.elements[0].value });
      },
    },
    search("Start of a job ID", id, () => {}),
    after && button("First jobs", () => turnTo("")),
    button("Next jobs", () => attempt(showNext)),
    h("p", null, `Jobs are loaded ${count(LISTED_MAX)} at a time, by ID. Sorting and searching apply to those.`),
  );
  const settings = h("div", { class: "tools", hidden: true });
  watch("/jobs", (queues, status) => {
    if (status !== 200) return; // The counts need a permission for all queues, which the list of jobs does not.
    const counts = queues.find((/** @type {any} */ one) => one.queue === queue) || { waiting: 0, running: 0, dead: 0 };
    views.offer(tabs(counts));
    const limits = limitsOf(counts);
    fill(settings, counts.paused && state("paused"), limits && h("span", null, `Limits: ${limits}`));
    settings.hidden = !counts.paused && !limits;
    partial.hidden = !id && !after && counts[shown] <= LISTED_MAX;
  });
  const rows = list({
    path: listing,
    thing: "job",
    hint: "ID, error or data",
    options: {
      label: `${STATES[shown]} jobs of ${queue}`,
      key: (job) => escapeBytes(job.id),
      sort: shown === "running" ? "id" : "when",
      blank: "No jobs match your search.",
      open: showJob,
      columns: jobColumns(shown),
    },
    nothing: h(
      "p",
      { class: "soft" },
      `This queue has no ${after && "more "}${shown} jobs${id && ` whose ID starts with ${id}`}.`,
    ),
    context,
    drawn: (jobs) => (all.hidden = shown !== "dead" || !jobs.length || !may("jobs retry")),
  });
  return h(
    "div",
    { class: "sheetless filled" },
    head(queue, h("a", { href: address("jobs") }, "All job queues"), all, views),
    settings,
    partial,
    rows,
  );
}

/** @param {import("../routes.js").Context} context */
export default function jobs(context) {
  if (context.part) return oneQueue(context);
  const counted = Object.entries(STATES).map(([id, title]) => ({
    id,
    title,
    num: true,
    width: 110,
    thin: 72,
    sort: (/** @type {any} */ row) => row[id],
    cell: (/** @type {any} */ row) =>
      row[id]
        ? h(
            "a",
            { href: address("jobs", row.queue, { view: id }) },
            id === "dead" ? state("dead", count(row[id])) : count(row[id]),
          )
        : "0",
  }));
  const grid = table({
    label: "Job queues",
    key: (row) => row.queue,
    sort: "queue",
    href: (row) => address("jobs", row.queue),
    tall: true,
    columns: [
      { id: "queue", title: "Queue", grow: true, sort: (row) => row.queue, cell: (row) => row.queue },
      {
        id: "state",
        title: "State",
        width: 110,
        thin: 84,
        sort: (row) => Number(row.paused),
        cell: (row) => (row.paused ? state("paused") : "active"),
      },
      { id: "limits", title: "Limits", grow: true, wide: true, cell: (row) => limitsOf(row) || "none" },
      ...counted,
    ],
  });
  const instead = h("div");
  grid.hidden = true;
  context.watch("/jobs", (queues, status) => {
    grid.hidden = status !== 200 || !queues.length;
    if (status !== 200) return void fill(instead, unavailable("the job queues", status, queues.detail));
    fill(instead, grid.hidden && empty("No jobs", "A queue appears here while it has jobs or limits, or is paused."));
    return grid.update(queues);
  });
  return h("div", { class: "sheetless filled" }, head("Job queues", WHAT_THEY_ARE), instead, grid);
}
