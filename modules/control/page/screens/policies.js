// What the cluster decides, and by which rule: read it, change it, see what would move, apply it, take it back.

import { all, get, path, post } from "../api.js";
import { h, fill, say } from "../dom.js";
import { loadDraft, saveDraft } from "../drafts.js";
import { bytes, clock, count, day, some } from "../numbers.js";
import { button, field, headOf, unavailable, withCode } from "../parts/controls.js";
import { code, diffView } from "../parts/code.js";
import { ask, attempt, toast } from "../parts/dialog.js";
import { table } from "../parts/table.js";
import { address, again } from "../routes.js";
import { may } from "../session.js";
import { asArguments, optionsForm, settingsOf } from "./policy-options.js";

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

/**
 * @typedef {object} Candidate a policy as it is being edited
 * @property {string} name
 * @property {string} source without the settings
 * @property {import("./policy-options.js").Option[]} options
 * @property {import("./policy-options.js").Settings} settings
 */

/** @returns {Candidate} */
const candidateOf = ({ name, template, options }) => ({
  name,
  source: template,
  options,
  settings: settingsOf(options),
});

/** The request body that checks, tries or applies it. @param {Candidate} candidate */
const requestFor = ({ name, source, settings }) => ({ file: `${name}\n${source}`, options: asArguments(settings) });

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
export default function policies({ part, watch, leaving }) {
  const kind = part || "placement";
  const kinds = h("ul");
  const rest = h("div", { class: "rest" });
  const list = h("nav", { class: "kinds", "aria-label": "Policy kinds" }, h("h1", null, "Policies"), kinds);

  let shown = ""; // the active policy, as JSON
  let turn = 0;
  const load = async () => {
    const own = ++turn;
    const known = await get("/policies");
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
    const [policy, history, builtIn] = await Promise.all([
      get(path`/policies/${kind}`),
      all(`${path`/policies/${kind}`}/history`),
      get("/policies?built-in=true"),
    ]);
    if (own !== turn || JSON.stringify(policy) === shown) return;
    shown = JSON.stringify(policy);
    const alternatives = builtIn.filter((other) => other.kind === kind);
    fill(rest, ...one(kind, policy, history.reverse(), alternatives, leaving));
  };
  // The policy also changes elsewhere: in other tabs, with pulse, and when the cluster rolls it back. A draft stays.
  watch(path`/policies/${kind}`, (_, status) => {
    if (status >= 500 && shown) return;
    load().catch((error) => {
      shown = "";
      fill(rest, unavailable(`the ${kind} policy`, error.status, error.message));
    });
  });
  return h("div", { class: "sheetless with-list" }, list, rest);
}

/**
 * @param {string} kind
 * @param {any} policy in force
 * @param {any[]} history the newest first
 * @param {{ name: string, doc: string, default: boolean }[]} alternatives the built-in policies of this kind
 * @param {(f: () => void) => void} leaving
 */
function one(kind, policy, history, alternatives, leaving) {
  const mayChange = may("policy apply");
  const { name, version } = policy;
  const active = candidateOf(policy);
  const draftName = `policy/${kind}`;
  /** @type {Candidate} */
  let candidate = loadDraft(draftName) || candidateOf(policy);
  let baseVersion = loadDraft(draftName)?.baseVersion ?? version;
  const isActive = () => JSON.stringify(requestFor(candidate)) === JSON.stringify(requestFor(active));
  const words = h("p", { class: "check", role: "status" });
  const result = h("section", { class: "trial", "aria-live": "polite" });
  const form = h("div");
  const editor = code(candidate.source, {
    label: `Lua source of the ${kind} policy`,
    rows: 20,
    readOnly: !mayChange,
    oninput(written) {
      candidate.source = written;
      changed();
    },
  });
  const tryIt = button("Dry run", trial);
  const apply = button("Apply…", applying, { kind: "main", changes: true });
  const discard = button("Discard draft", () => use(candidateOf(policy)), { kind: "quiet" });
  const isTried = kind === "placement";
  let timer = 0;
  let turn = 0;
  leaving(() => clearTimeout(timer));

  function changed() {
    if (isActive()) baseVersion = version;
    saveDraft(draftName, isActive() ? null : { ...candidate, baseVersion });
    apply.disabled = true;
    turn++;
    fill(result);
    clearTimeout(timer);
    timer = setTimeout(check, TYPING_MS);
  }

  function drawCandidate() {
    for (const radio of choices.querySelectorAll("input")) radio.checked = radio.value === candidate.name;
    fill(form, optionsForm(candidate.options, candidate.settings, { disabled: !mayChange, onchange: changed }));
    editor.set(candidate.source);
  }

  /** @param {Candidate} next */
  function use(next) {
    candidate = next;
    drawCandidate();
    changed();
  }

  /** @type {Map<string, Candidate>} so that looking at another policy does not discard edits */
  const visited = new Map();
  let picked = "";
  /** @param {string} other the name of a built-in policy, or of the active one */
  async function pick(other) {
    picked = other;
    visited.set(candidate.name, candidate);
    const load = async () => candidateOf(other === name ? policy : await get(path`/policies/${`${kind}/${other}`}`));
    const next = visited.get(other) || (await attempt(load));
    if (picked === other) use(next || candidate);
  }

  const own = alternatives.some((other) => other.name === name)
    ? []
    : [{ name, doc: "A custom policy.", default: false }];
  const choice = (/** @type {(typeof alternatives)[number]} */ other) => {
    const tags = [other.name === name && "active", other.default && "default"].filter(Boolean).join(", ");
    return h(
      "label",
      { class: "switch" },
      h("input", { type: "radio", name: "policy", value: other.name, onchange: () => pick(other.name) }),
      h("span", null, h("b", null, other.name), tags && ` (${tags})`, h("small", null, withCode(other.doc))),
    );
  };
  const choices = h(
    "fieldset",
    null,
    h("legend", null, h("h3", null, "Built-in policies")),
    [...own, ...alternatives].map(choice),
  );

  async function check() {
    const asked = ++turn;
    let wrong = "";
    try {
      await post("/policies/check", requestFor(candidate));
    } catch (error) {
      wrong = /** @type {Error} */ (error).message;
    }
    if (asked !== turn) return;
    const line = /:(\d+): (.*)$/s.exec(wrong);
    words.className = wrong ? "check bad" : "check";
    words.textContent = wrong
      ? line
        ? `Line ${line[1]}: ${line[2]}`
        : wrong
      : isActive()
        ? version
          ? `Version ${version} is active.`
          : "The default policy is active."
        : "Your changes are not applied yet. The policy’s examples pass.";
    editor.point(line ? [+line[1]] : []);
    tryIt.disabled = !!wrong;
    apply.disabled = !!wrong || isActive();
    discard.hidden = isActive();
  }

  async function trial() {
    const rows = await attempt(() => post("/policies/try", requestFor(candidate)));
    if (rows) fill(result, moves(rows));
  }

  function applying() {
    const request = requestFor(candidate);
    const diff = active.source !== candidate.source && diffView(active.source, candidate.source);
    const reason = h("input", { autocomplete: "off", placeholder: "Describe this change" });
    const described = (/** @type {Candidate} */ which) =>
      `${which.name} with ${asArguments(which.settings).join(", ") || "its default options"}`;
    const terminal = ["pulse policy apply", `${candidate.name}.lua`, ...request.options.map((word) => `'${word}'`)];
    ask(
      `Apply ${kind}, version ${version + 1}`,
      [
        baseVersion !== version &&
          h("p", { class: "note" }, `Version ${version} was applied after you began this draft, which replaces it.`),
        h("p", null, `The policy changes from ${described(active)} to ${described(candidate)}.`),
        h("p", null, "If the policy fails, the cluster rolls it back automatically."),
        field("Reason", reason, { doc: "The reason is recorded in the policy’s history." }),
        diff && [h("p", null, `Source: ${diff.said}.`), diff.view],
        h("p", { class: "doc" }, "In a terminal: ", h("code", null, terminal.join(" "))),
      ],
      {
        no: "Cancel",
        yes: "Apply policy",
        kind: "wide",
        async act() {
          const said = await post("/policies/apply", {
            ...request,
            reason: reason.value || undefined,
            "if-version": version,
          });
          saveDraft(draftName, null);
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
          await post(`${path`/policies/${kind}`}/rollback`, { to: row.version, "if-version": version });
          saveDraft(draftName, null);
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
  discard.hidden = true;
  apply.disabled = true;
  drawCandidate();
  check();
  return [
    headOf(
      "h2",
      SAYS[kind] || kind,
      `${kind} / ${name}, ${version ? `version ${version}` : "default"}`,
      discard,
      isTried && tryIt,
      mayChange && apply,
    ),
    result,
    choices,
    h("h3", null, "Options"),
    form,
    words,
    h("h3", null, "Source"),
    editor,
    history.length > 0 &&
      h("section", null, h("h2", null, "History"), h("p", { class: "lead" }, some(history.length, "version")), grid),
  ];
}
