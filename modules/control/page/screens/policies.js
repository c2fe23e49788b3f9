// What the cluster decides, and by which rule: read it, change it, see what would move, apply it, take it back.

import { all, get, path, post } from "../api.js";
import { h, fill, say } from "../dom.js";
import { bytes, clock, count, day, some } from "../numbers.js";
import { button, field, headOf } from "../parts/controls.js";
import { code, diffView } from "../parts/code.js";
import { ask, attempt, toast } from "../parts/dialog.js";
import { table } from "../parts/table.js";
import { address, again } from "../routes.js";
import { may } from "../session.js";

const TYPING_MS = 300;

/** @type {Record<string, string>} */
const SAYS = {
  placement: "Shard placement",
  election: "Leader election",
  voters: "Voter selection",
  balance: "Rebalancing rate",
  persistence: "Object store uploads",
  topology: "Connections between nodes",
  sharding: "Sharding",
  slow_subscriber: "Slow subscribers",
  eviction: "Cache eviction",
  topics: "Subjects stored in streams",
  queue: "Queue group delivery",
  authz: "Authorization",
  assignment: "Workflow assignment",
  rollout: "Workflow rollout",
};

/** @type {Map<string, string>} what was written stays, while somebody looks elsewhere */
const drafts = new Map();

/** @param {any[]} rows */
function moves(rows) {
  const moved = rows.reduce((sum, row) => sum + row.moved, 0);
  const size = rows.reduce((sum, row) => sum + row.bytes, 0);
  const grid = table({
    label: "Shards that would move",
    key: (row) => row.septum,
    columns: [
      { id: "septum", title: "Septum", grow: true, cell: (row) => row.septum },
      { id: "hyphae", title: "Shards", num: true, width: 84, wide: true, cell: (row) => count(row.hyphae) },
      { id: "moved", title: "Moved", num: true, width: 84, cell: (row) => count(row.moved) },
      {
        id: "primaries",
        title: "New primary",
        num: true,
        width: 120,
        wide: true,
        cell: (row) => count(row.primaries),
      },
      { id: "bytes", title: "Data to copy", num: true, width: 96, cell: (row) => bytes(row.bytes) },
    ],
  });
  grid.update(rows);
  const said = moved
    ? `This policy would move ${some(moved, "shard")} (${bytes(size)})`
    : "This policy would not move any shards";
  say(said);
  return [
    h("h2", null, said),
    moved > 0 && h("p", { class: "lead" }, "This is a dry run. Nothing has been moved."),
    grid,
  ];
}

/** @param {import("../routes.js").Context} context */
export default function policies({ part, leaving }) {
  const kind = part || "placement";
  const kinds = h("ul");
  const rest = h("div", { class: "rest" });
  const list = h("nav", { class: "kinds", "aria-label": "Policy kinds" }, h("h1", null, "Policies"), kinds);

  attempt(async () => {
    const [known, policy, history] = await Promise.all([
      get("/policies"),
      get(path`/policies/${kind}`),
      all(`${path`/policies/${kind}`}/history`),
    ]);
    const line = ({ kind: id, name }) =>
      h(
        "li",
        null,
        h(
          "a",
          { href: address("policies", id), "aria-current": id === kind ? "true" : null },
          h("span", null, SAYS[id] || id),
          h("small", null, `${id}: ${name}`),
        ),
      );
    fill(
      kinds,
      known
        .filter((one) => one.in_force)
        .sort((a, b) => Object.keys(SAYS).indexOf(a.kind) - Object.keys(SAYS).indexOf(b.kind))
        .map(line),
    );
    fill(rest, ...one(kind, policy, history.reverse(), leaving));
  });
  return h("div", { class: "sheetless with-list" }, list, rest);
}

/**
 * @param {string} kind
 * @param {any} policy in force
 * @param {any[]} history the newest first
 * @param {(f: () => void) => void} leaving
 */
function one(kind, policy, history, leaving) {
  const mayChange = may("policy apply");
  const { source, name, version } = policy;
  const text = drafts.get(kind) ?? source;
  const words = h("p", { class: "check", role: "status" });
  const result = h("section", { class: "trial", "aria-live": "polite" });
  const file = (/** @type {string} */ written) => ({ file: `${name}\n${written}` });
  const editor = code(text, {
    label: `Lua source of the ${kind} policy`,
    rows: 20,
    readOnly: !mayChange,
    oninput: typed,
  });
  const tryIt = button("Dry run", trial);
  const apply = button("Apply…", applying, { kind: "main", changes: true });
  const isTried = kind === "placement";
  let timer = 0;
  let turn = 0;
  leaving(() => clearTimeout(timer));

  /** @param {string} written */
  function typed(written) {
    if (written === source) drafts.delete(kind);
    else drafts.set(kind, written);
    apply.disabled = true;
    clearTimeout(timer);
    timer = setTimeout(check, TYPING_MS);
  }

  async function check() {
    const written = editor.area.value;
    const own = ++turn;
    let wrong = "";
    try {
      await post("/policies/check", file(written));
    } catch (error) {
      wrong = /** @type {Error} */ (error).message;
    }
    if (own !== turn) return;
    const line = /:(\d+): (.*)$/s.exec(wrong);
    words.className = wrong ? "check bad" : "check";
    const isSame = written === source;
    words.textContent = wrong
      ? line
        ? `Line ${line[1]}: ${line[2]}`
        : wrong
      : isSame
        ? version
          ? `Version ${version} is active.`
          : "The default policy is active."
        : "Your changes are not applied yet. The policy’s examples pass.";
    editor.point(line ? [+line[1]] : []);
    tryIt.disabled = !!wrong;
    apply.disabled = !!wrong || isSame;
  }

  async function trial() {
    const rows = await attempt(() => post("/policies/try", file(editor.area.value)));
    if (rows) fill(result, moves(rows));
  }

  function applying() {
    const written = editor.area.value;
    const diff = diffView(source, written);
    const reason = h("input", { autocomplete: "off", placeholder: "Describe this change" });
    ask(
      `Apply ${kind}, version ${version + 1}`,
      [
        h("p", null, `${diff.said}. If the policy fails, the cluster rolls it back automatically.`),
        diff.view,
        field("Reason", reason, { doc: "The reason is recorded in the policy’s history." }),
        h("p", { class: "doc" }, "In a terminal: ", h("code", null, `pulse policy apply ${name}.lua --reason "…"`)),
      ],
      {
        no: "Cancel",
        yes: "Apply policy",
        kind: "wide",
        async act() {
          const said = await post("/policies/apply", { ...file(written), reason: reason.value || undefined });
          drafts.delete(kind);
          toast(`Version ${said.version} is now active.`);
          again();
        },
      },
    );
  }

  /** @param {any} row */
  function back(row) {
    ask(
      `Roll back to version ${row.version}?`,
      h(
        "p",
        null,
        `The policy ${row.name} from ${day(row.time_ms)} will become active again. The history is preserved.`,
      ),
      {
        no: "Cancel",
        yes: "Roll back",
        async act() {
          await post(`${path`/policies/${kind}`}/rollback`, { to: row.version });
          drafts.delete(kind);
          toast(`Rolled back to ${row.name}.`);
          again();
        },
      },
    );
  }

  const grid = table({
    label: `History of ${kind}`,
    key: (row) => row.version,
    columns: [
      { id: "version", title: "Version", num: true, width: 72, thin: 66, cell: (row) => row.version },
      { id: "at", title: "Time", width: 166, thin: 90, cell: (row) => `${day(row.time_ms)} ${clock(row.time_ms)}` },
      { id: "name", title: "Policy", width: 130, wide: true, cell: (row) => row.name },
      { id: "by", title: "Author", width: 100, wide: true, cell: (row) => row.author },
      {
        id: "event",
        title: "Change",
        grow: true,
        cell: (row) =>
          h(
            "span",
            { title: row.reason },
            row.failed > 0 ? h("b", { class: "bad" }, row.event) : row.event,
            row.reason && `: ${row.reason}`,
          ),
      },
      {
        id: "back",
        title: "",
        width: 100,
        thin: 92,
        cell: (row) =>
          mayChange &&
          !row.in_force &&
          !row.failed &&
          button("Roll back", () => back(row), {
            kind: "small",
            changes: true,
            "aria-label": `Roll back to version ${row.version}`,
          }),
      },
    ],
  });
  grid.update(history);
  check();
  return [
    headOf(
      "h2",
      SAYS[kind] || kind,
      `${kind} / ${name}, ${version ? `version ${version}` : "default"}`,
      isTried && tryIt,
      mayChange && apply,
    ),
    result,
    editor,
    words,
    history.length > 0 &&
      h("section", null, h("h2", null, "History"), h("p", { class: "lead" }, some(history.length, "version")), grid),
  ];
}
