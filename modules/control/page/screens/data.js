// What lies in the cluster: septa with their hyphae and keys.

import { post } from "../api.js";
import { h, fill } from "../dom.js";
import { keyBrowser } from "../keys/browser.js";
import { watch } from "../live.js";
import { bytes, count } from "../numbers.js";
import { button, empty, field, head, notAllowed, select, share, unavailable } from "../parts/controls.js";
import { ask, toast } from "../parts/dialog.js";
import { list } from "../parts/list.js";
import { may } from "../session.js";
import { matrix } from "./shard-placement.js";

const NEARLY_FULL = 0.9; // of a limit: a cache drops something then, and a durable septum refuses
const WHAT_THEY_ARE = "A septum (plural: septa) is a key-value bucket: a cache, a durable store or a Redis database.";
const LEVELS = { object: "object store", disk: "disk", replicated: "replicated", memory: "memory" };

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
    by: "copies",
    cell: (row) => (row.copies <= row.replicas ? `${row.copies} of ${row.replicas + 1}` : count(row.copies)),
  },
];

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
  const types = h("input", { type: "checkbox" });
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
      field("Allow hashes, lists, sets and sorted sets", types),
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
          types: types.checked ? "yes" : undefined,
          "if-absent": true,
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
  const detail = h("div", { class: "septum" });
  /** @param {string} name */
  function show(name) {
    end();
    wanted = name;
    const place = h("div");
    const placement = h("section", { hidden: true }, h("h2", null, `Shard placement of ${name}`), place);
    fill(detail, may("scan") ? keyBrowser(name, context) : notAllowed(`view the keys of ${name}`), placement);
    end = watch(`/hyphae?${new URLSearchParams({ septum: name })}`, (hyphae, status) => {
      placement.hidden = status === 404 || (status === 200 && !hyphae.length);
      if (status !== 200) fill(place, unavailable("the shard placement", status, hyphae.detail));
      else if (hyphae.length) fill(place, matrix({ hyphae: hyphae.length }, hyphae));
    });
  }
  if (part) show(part);
  const open = (/** @type {string} */ name) => {
    keep({ septum: name, prefix: "", key: "" });
    show(name);
  };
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
        open(row.name);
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
  // A role can cover a septum without the permission to list them all.
  const byName = h("input", { spellcheck: "false", onchange: () => byName.value && open(byName.value) });
  const opener =
    !may("septa") && may("scan") && h("div", { class: "open-by-name" }, field("Open a septum by name", byName));
  return [rows, opener, detail];
}

/** @param {import("../routes.js").Context} context */
export default function data(context) {
  context.part ||= context.query.get("septum") || "";
  const make = may("septum create") && button("Create a septum", create, { kind: "main", changes: true });
  return h("div", { class: "sheetless" }, head("Data", WHAT_THEY_ARE, make), septa(context));
}
