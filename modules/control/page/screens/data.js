// What lies in the cluster: septa with their hyphae and keys.

import { get, path, post } from "../api.js";
import { h, fill } from "../dom.js";
import { watch } from "../live.js";
import { bytes, count, some, span } from "../numbers.js";
import {
  button,
  empty,
  facts,
  field,
  head,
  notAllowed,
  search,
  select,
  share,
  unavailable,
} from "../parts/controls.js";
import { code } from "../parts/code.js";
import { ask, dialog, toast } from "../parts/dialog.js";
import { list } from "../parts/list.js";
import { table } from "../parts/table.js";
import { may } from "../session.js";
import { matrix } from "./shard-placement.js";

const KEYS = 25;
const TYPING_MS = 250;
const NEARLY_FULL = 0.9; // of a limit: a cache drops something then, and a durable septum refuses
const WHAT_THEY_ARE =
  "A septum (plural: septa) is a key-value bucket: either a cache or a durable store. Each septum is divided into shards, called hyphae (singular: hypha), which are distributed across the nodes.";
const LEVELS = { object: "object store", disk: "disk", replicated: "replicated", memory: "memory" };

const pretty = (/** @type {any} */ value) => (typeof value === "string" ? value : JSON.stringify(value, null, 2));

// ── Septa ──

const SEPTUM_COLUMNS = [
  { id: "name", title: "Septum", grow: true, by: "name", cell: (row) => row.name },
  { id: "kind", title: "Kind", width: 84, wide: true, by: "kind", cell: (row) => row.kind },
  { id: "level", title: "Durability", width: 104, wide: true, cell: (row) => LEVELS[row.level] || row.level },
  {
    id: "keys",
    title: "Keys",
    num: true,
    width: 100,
    thin: 84,
    by: "keys",
    cell: (row) => count(row.keys),
  },
  {
    id: "bytes",
    title: "Size",
    num: true,
    width: 92,
    thin: 78,
    by: "bytes",
    cell: (row) => bytes(row.bytes),
  },
  {
    id: "used",
    title: "Limit used",
    num: true,
    width: 130,
    wide: true,
    by: "used",
    cell: (row) => (row.used == null ? "no limit" : share(row.used, row.used >= NEARLY_FULL && row.kind === "durable")),
  },
  {
    id: "hyphae",
    title: "Hyphae (shards)",
    num: true,
    width: 130,
    wide: true,
    by: "hyphae",
    cell: (row) => count(row.hyphae),
  },
  {
    id: "copies",
    title: "Copies",
    num: true,
    width: 74,
    wide: true,
    by: "replicas",
    cell: (row) => count(row.replicas + 1),
  },
];

/** Keys by their beginning. The node finds them; the page never gets all. @param {string} septum */
function keysOf(septum) {
  const said = h("p", { class: "soft", role: "status" });
  const show = (/** @type {any} */ row) =>
    dialog(
      row.key,
      [
        facts({
          Version: row.version,
          Expires: row.expires_ms == null ? "never" : `in ${span(row.expires_ms / 1000)}`,
        }),
        code(pretty(row.value), { label: "The value", rows: 16, readOnly: true }),
      ],
      { kind: "side" },
    );
  const grid = table({
    label: `Keys of ${septum}`,
    key: (row) => row.key,
    open: show,
    blank: "No keys have this prefix.",
    columns: [
      { id: "key", title: "Key", grow: true, cell: (row) => row.key },
      {
        id: "value",
        title: "Value",
        grow: true,
        wide: true,
        cell: (row) => h("span", { class: "soft" }, pretty(row.value).slice(0, 90)),
      },
      {
        id: "ends",
        title: "Expires in",
        num: true,
        width: 92,
        wide: true,
        cell: (row) => (row.expires_ms == null ? "never" : span(row.expires_ms / 1000)),
      },
    ],
  });
  const error = h("div");
  let timer = 0;
  let turn = 0;
  const look = async (/** @type {string} */ prefix) => {
    const own = ++turn;
    const words = new URLSearchParams({ limit: String(KEYS), ...(prefix ? { prefix } : {}) });
    const found = await get(`${path`/septa/${septum}`}/keys?${words}`).catch((error) => error);
    if (own !== turn) return;
    grid.hidden = found instanceof Error;
    fill(error, grid.hidden && unavailable(`the keys of ${septum}`, found.status, found.message));
    if (grid.hidden) return;
    const rows = found.filter(({ key }) => key != null);
    grid.update(rows, true);
    said.textContent = rows.length < found.length ? `First ${rows.length} keys` : some(rows.length, "key");
  };
  const type = (/** @type {string} */ text) => {
    clearTimeout(timer);
    timer = setTimeout(() => look(text), TYPING_MS);
  };
  look("");
  return h(
    "div",
    null,
    h("div", { class: "keyhead" }, h("h2", null, "Keys"), search("Key prefix", "", type), said),
    error,
    grid,
  );
}

function create() {
  const name = h("input", { autocomplete: "off", spellcheck: "false", placeholder: "carts", required: true });
  const kind = select(
    [
      ["durable", "Durable: stored on disk, never evicted"],
      ["cache", "Cache: in memory, evicts entries when full"],
    ],
    "durable",
  );
  const size = h("input", { placeholder: "no limit", autocomplete: "off" });
  const replicas = h("input", { type: "number", min: 0, max: 5, value: 1 });
  const checkName = (/** @type {string} */ typed) =>
    !typed || /^[\w.-]{1,63}$/.test(typed) ? "" : "Use only letters, digits, dots, dashes and underscores.";
  ask(
    "Create a septum (key-value bucket)",
    [
      field("Name", name, { check: checkName }),
      field("Kind", kind),
      h(
        "div",
        { class: "pair" },
        field("Size limit", size, { doc: "The maximum total size of all entries, such as 1GiB." }),
        field("Replicas", replicas, { doc: "The number of copies on other nodes, in addition to the primary." }),
      ),
    ],
    {
      no: "Cancel",
      yes: "Create",
      async act() {
        if (!name.value) throw new Error("Enter a name.");
        await post("/septa", {
          name: name.value,
          kind: kind.value,
          replicas: replicas.value,
          size: size.value || undefined,
        });
        toast(`Created ${name.value}.`);
      },
    },
  );
}

/** @param {import("../routes.js").Context} context */
function septa(context) {
  const { part, keep, leaving } = context;
  let wanted = "";
  let end = () => {};
  leaving(() => end());
  const detail = h("section", { hidden: true });
  /** @param {string} name */
  function show(name) {
    end();
    wanted = name;
    const place = h("div");
    fill(
      detail,
      h("h2", null, `Shard placement of ${name}`),
      place,
      may("scan") ? keysOf(name) : notAllowed(`view the keys of ${name}`),
    );
    end = watch(`/hyphae?${new URLSearchParams({ septum: name })}`, (hyphae, status) => {
      detail.hidden = status === 404 || (status === 200 && !hyphae.length);
      if (status !== 200) fill(place, unavailable("the shard placement", status, hyphae.detail));
      else if (hyphae.length) fill(place, matrix({ hyphae: hyphae.length }, hyphae));
    });
  }
  if (part) show(part);
  const rows = list({
    path: "/septa?sizes=true",
    thing: "septum",
    things: "septa",
    hint: "Name or kind",
    options: {
      tall: false,
      label: "Septa",
      columns: SEPTUM_COLUMNS,
      key: (row) => row.name,
      sort: "name",
      blank: "No septa match your search.",
      current: (row) => row.name === wanted,
      open(row) {
        show(row.name);
        keep({ septum: wanted });
        rows.refresh();
      },
    },
    nothing: empty("No septa yet", "Create a septum to store keys and values."),
    context,
    drawn([first]) {
      if (wanted || !first) return;
      show(first.name);
      rows.refresh();
    },
  });
  return [rows, detail];
}

/** @param {import("../routes.js").Context} context */
export default function data(context) {
  context.part ||= context.query.get("septum") || "";
  const make = may("septum create") && button("Create a septum", create, { kind: "main", changes: true });
  return h("div", { class: "sheetless" }, head("Data", WHAT_THEY_ARE, make), septa(context));
}
