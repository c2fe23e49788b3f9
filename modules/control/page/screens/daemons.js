// The daemons, near the data: which are well, which are away; and how a new one joins.

import { call, path, post } from "../api.js";
import { h, fill } from "../dom.js";
import { checkLabels, formatLabels, parseLabels } from "../labels.js";
import { ago, bytes, count, some } from "../numbers.js";
import { button, empty, facts, field, head, labels, state } from "../parts/controls.js";
import { ask, dialog, toast } from "../parts/dialog.js";
import { list } from "../parts/list.js";
import { address } from "../routes.js";
import { may } from "../session.js";
import { addDaemon } from "./add-daemon.js";
import { showInvitations } from "./invitations.js";

const STATES = ["away", "connected", "revoked"];
const WHAT_THEY_ARE =
  "A daemon is a small program that runs workflows on the machine that has the data. It makes only outbound connections, so it works behind a firewall, and it keeps running during network outages.";

const COLUMNS = [
  { id: "name", title: "Daemon", grow: true, by: "name", cell: (daemon) => daemon.name },
  {
    id: "state",
    title: "State",
    width: 110,
    thin: 100,
    by: "state",
    cell: (daemon) => state(daemon.state),
  },
  {
    id: "seen",
    title: "Last seen",
    num: true,
    width: 116,
    wide: true,
    by: "seen_ms",
    cell: (daemon) => (daemon.state === "connected" ? "now" : ago(daemon.seen_ms)),
  },
  { id: "labels", title: "Labels", width: 208, wide: true, cell: (daemon) => labels(daemon.labels) },
  { id: "node", title: "Node", width: 84, wide: true, by: "node", cell: (daemon) => daemon.node || "–" },
  {
    id: "version",
    title: "Version",
    num: true,
    width: 80,
    wide: true,
    by: "version",
    cell: (daemon) => daemon.version || "–",
  },
  {
    id: "workflows",
    title: "Workflows",
    num: true,
    width: 92,
    wide: true,
    cell: (daemon) => count(daemon.workflows.length),
  },
  {
    id: "lag",
    title: "Lag",
    num: true,
    width: 88,
    thin: 76,
    by: "lag",
    cell: (daemon) => count(daemon.lag),
  },
  {
    id: "failed",
    title: "Failed",
    num: true,
    width: 78,
    wide: true,
    by: "failed",
    cell: (daemon) => count(daemon.failed),
  },
  {
    id: "memory",
    title: "Memory",
    num: true,
    width: 88,
    wide: true,
    by: "memory",
    cell: (daemon) => bytes(daemon.memory),
  },
];

const REVOKED = "Running workflows continue until you stop them on the daemon’s machine.";

/** @type {import("../parts/several.js").Deed<any>} */
const REVOKE = {
  verb: "Revoke",
  done: "revoked",
  effect: `These daemons will no longer be able to connect. ${REVOKED}`,
  command: "daemon revoke",
  isDanger: true,
  act: ({ name }) => call("DELETE", path`/daemons/${name}`),
};

const REMOVED = `Other daemons with matching labels take over its workflows. ${REVOKED}`;

/** @type {import("../parts/several.js").Deed<any>} */
const REMOVE = {
  verb: "Remove",
  done: "removed",
  effect:
    "These daemons will be deleted from the list, and will need a new invitation to connect. Connected daemons are not removed.",
  command: "daemon remove",
  isDanger: true,
  act: ({ name }) => post(`${path`/daemons/${name}`}/remove`),
};

/** @param {any} daemon */
function editLabels({ name, labels: before }) {
  const input = h("input", { value: formatLabels(before), spellcheck: "false", autocomplete: "off" });
  const doc = "The daemon stops the workflows that no longer match its labels, and starts those that now match.";
  ask(`Labels of ${name}`, field("Labels", input, { doc, check: checkLabels }), {
    no: "Cancel",
    yes: "Save labels",
    async act() {
      const after = parseLabels(input.value);
      if (!after) throw new Error(checkLabels(input.value));
      // Only the differences are sent, so that labels that someone else has changed in the meantime stay.
      const changed = Object.entries(after).filter(([key, value]) => value !== before?.[key]);
      const removed = Object.keys(before || {}).filter((key) => !Object.hasOwn(after, key));
      const set = changed.map((pair) => pair.join("=")).join(",");
      await call("PATCH", path`/daemons/${name}`, { set, unset: removed.join(",") });
      toast(`Updated the labels of ${name}.`);
    },
  });
}

/**
 * @param {any} daemon
 * @param {() => void} done
 */
function remove({ name, state: now }, done) {
  const force = now === "connected";
  const effect = `The daemon will be deleted from the list, and will need a new invitation to connect. ${REMOVED}`;
  ask(`Remove ${name}?`, [h("p", null, effect), force && h("p", { class: "note" }, `${name} is still connected.`)], {
    no: "Cancel",
    yes: `Remove ${name}`,
    isDanger: true,
    act: () => post(`${path`/daemons/${name}`}/remove`, { force }).then(done),
  });
}

/** What waits there. @param {{ records: number, oldest_ms?: number, room: number, message?: string }} way */
const backlog = ({ records, oldest_ms, room, message }) =>
  message ||
  (records ? `${some(records, "record")} (oldest: ${ago(oldest_ms)}); ${bytes(room)} free` : "no buffered records");

/**
 * @param {any} daemon
 * @param {() => void} onclose
 */
function show(daemon, onclose) {
  const body = h("div");
  const revoke = () =>
    ask(`Revoke ${daemon.name}?`, h("p", null, `The daemon will no longer be able to connect. ${REVOKED}`), {
      no: "Cancel",
      yes: `Revoke ${daemon.name}`,
      isDanger: true,
      async act() {
        await REVOKE.act(daemon);
        box.close();
      },
    });
  const isActive = daemon.state !== "revoked";
  const actions = [
    may("daemon label") && isActive && button("Edit labels…", () => editLabels(daemon), { changes: true }),
    may("daemon revoke") && isActive && button("Revoke…", revoke, { kind: "danger", changes: true }),
    may("daemon remove") &&
      button("Remove…", () => remove(daemon, () => box.close()), { kind: "danger", changes: true }),
  ].filter(Boolean);
  const box = dialog(daemon.name, body, { kind: "side", onclose, actions });
  const draw = (/** @type {any} */ now) => {
    daemon = now;
    const runs = now.workflows;
    const line = (/** @type {any} */ run) =>
      h(
        "li",
        null,
        h("a", { href: address("workflow", run.name) }, run.name),
        state(run.state),
        run.message && h("small", null, run.message),
      );
    fill(
      body,
      state(now.state),
      now.state === "away" &&
        h(
          "p",
          { class: "note warn" },
          `The daemon was last seen ${ago(now.seen_ms)}. While offline, it continues to run its workflows and buffers undelivered records.`,
        ),
      facts({
        Version: now.version,
        Labels: labels(now.labels),
        Ephemeral: now.ephemeral && "yes: the daemon is removed automatically after it goes offline",
        "Connected to": now.node,
        "Records per second": now.rate == null ? null : count(now.rate),
        Connections: Object.keys(now.connections || {}).join(", ") || "none",
        Memory: bytes(now.memory),
        "Free disk space": bytes(now.disk_free),
        "Last seen": ago(now.seen_ms),
      }),
      now.forwards.length > 0 && [
        h("h3", null, "Records buffered for the cluster"),
        facts(Object.fromEntries(now.forwards.map((way) => [way.into, backlog(way)]))),
      ],
      h("h3", null, some(runs.length, "workflow")),
      h("ul", { class: "links runs" }, runs.map(line)),
    );
  };
  draw(daemon);
  return { box, draw };
}

/** @param {import("../routes.js").Context} context */
export default function daemons(context) {
  const { part, query, watch, leaving } = context;
  const mayAdd = may("daemon invite");
  const make = () => mayAdd && button("Add a daemon", addDaemon, { kind: "main" });
  const rows = list({
    path: "/daemons",
    thing: "daemon",
    hint: "Name, label or version",
    states: STATES,
    options: {
      label: "Daemons",
      columns: COLUMNS,
      key: (daemon) => daemon.name,
      href: (daemon) => address("daemons", daemon.name),
      current: (daemon) => daemon.name === part,
      sort: "state",
      blank: "No daemons match the filters.",
    },
    nothing: empty("No daemons yet", WHAT_THEY_ARE, make()),
    context,
    deeds: [REVOKE, REMOVE].filter(({ command }) => may(command)),
  });
  /** @type {ReturnType<typeof show> | null} */
  let open = null;
  const close = () => location.hash.startsWith(address("daemons", part)) && (location.hash = address("daemons"));
  if (part) {
    watch(path`/daemons/${part}`, (body, status) => {
      if (status === 404) open?.box.close();
      if (status !== 200) return;
      if (open) open.draw(body);
      else open = show(body, close);
    });
  }
  leaving(() => open?.box.remove());
  if (query.get("add") && mayAdd) {
    context.keep({ add: "" });
    queueMicrotask(addDaemon);
  }
  const invitations = may("daemon invitations") && button("Invitations", () => showInvitations(context));
  return h("div", { class: "sheetless filled" }, head("Daemons", null, invitations, make()), rows);
}
