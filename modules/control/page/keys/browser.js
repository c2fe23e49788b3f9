// The key browser: one page of a septum's keys, and the selected key beside it.

import { get, path } from "../api.js";
import { escapeBytes, percentEncode, unescapeBytes } from "../bytes.js";
import { h, fill, isNarrow } from "../dom.js";
import { count, span } from "../numbers.js";
import { button, search, unavailable } from "../parts/controls.js";
import { table } from "../parts/table.js";
import { may } from "../session.js";
import { createKey, TYPES } from "./forms.js";
import { keyView } from "./value.js";

const PAGE_SIZE = 50;
const TYPING_MS = 250;

const COLUMNS = [
  { id: "key", title: "Key", grow: true, cell: (row) => row.name },
  { id: "type", title: "Type", width: 96, cell: (row) => h("span", { class: "soft" }, TYPES[row.type]) },
  {
    id: "ttl",
    title: "TTL",
    num: true,
    width: 100,
    wide: true,
    cell: (row) => (row.expires_ms == null ? "–" : span(Number(row.expires_ms) / 1000)),
  },
];

/**
 * @param {string} septum
 * @param {import("../routes.js").Context} context its query has the prefix and the selected key
 */
export function keyBrowser(septum, { query, keep }) {
  let prefix = query.get("prefix") || "";
  let selected = query.get("key") || "";
  /** The cursors of the pages up to the current one. */
  let cursors = [""];
  let nextCursor = "";
  let [turn, typing] = [0, 0];

  const error = h("div");
  const position = h("p", { class: "soft", role: "status" });
  const pane = h("div", { class: "key" });
  const grid = table({
    label: `Keys of ${septum}`,
    key: (row) => row.name,
    open(row) {
      select(row.name);
      if (isNarrow()) pane.scrollIntoView();
    },
    current: (row) => row.name === selected,
    blank: "No keys found.",
    columns: COLUMNS,
  });
  const previous = button("Previous", () => load(cursors.slice(0, -1)), { kind: "small", disabled: true });
  const next = button("Next", () => load([...cursors, nextCursor]), { kind: "small", disabled: true });

  /** @param {string[]} wanted */
  async function load(wanted) {
    const own = ++turn;
    const range = `prefix=${percentEncode(unescapeBytes(prefix))}&after=${wanted.at(-1)}&limit=${PAGE_SIZE}`;
    const page = await get(`${path`/values/${septum}`}?keys=true&sorted=true&${range}`).catch((failure) => failure);
    if (own !== turn) return;
    const hasFailed = page instanceof Error;
    grid.hidden = hasFailed;
    fill(error, hasFailed && unavailable(`the keys of ${septum}`, /** @type {any} */ (page).status, page.message));
    if (hasFailed) return;
    const rows = page.items.map((item) => ({ ...item, name: escapeBytes(item.key) }));
    const before = (wanted.length - 1) * PAGE_SIZE;
    grid.update(rows, wanted !== cursors);
    [cursors, nextCursor] = [wanted, page.next];
    [previous.disabled, next.disabled] = [!before, !nextCursor];
    position.textContent = rows.length ? `Keys ${count(before + 1)}–${count(before + rows.length)}` : "";
  }

  /** @param {string} name the escaped key, or "" for none */
  function select(name) {
    selected = name;
    keep({ key: name });
    grid.refresh();
    const changed = (/** @type {boolean} */ isDeleted) => {
      if (isDeleted && selected === name) select("");
      load(cursors);
    };
    const hint = h("p", { class: "soft" }, "Select a key to see its value.");
    fill(pane, name ? keyView(septum, unescapeBytes(name), changed) : hint);
  }

  function filter(/** @type {string} */ typed) {
    prefix = typed;
    keep({ prefix });
    clearTimeout(typing);
    typing = setTimeout(() => load([""]), TYPING_MS);
  }
  const created = (/** @type {import("../bytes.js").Bytes} */ key) => {
    select(escapeBytes(key));
    load(cursors);
  };
  select(selected);
  load(cursors);
  return h(
    "section",
    null,
    h(
      "div",
      { class: "keyhead" },
      h("h2", null, `Keys of ${septum}`),
      search("Key prefix", prefix, filter),
      h(
        "div",
        { class: "row" },
        button("Refresh", () => load(cursors)),
        may("value set") && button("Add a key", () => createKey(septum, created), { sign: "plus", changes: true }),
      ),
    ),
    h(
      "div",
      { class: "keypanes" },
      h("div", { class: "keylist" }, error, grid, h("div", { class: "row pager" }, position, previous, next)),
      pane,
    ),
  );
}
