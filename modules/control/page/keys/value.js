// One key: its type, size and TTL, and its string or a page of its elements.

import { API, path } from "../api.js";
import { escapeBytes, percentEncode, toArray, unescapeBytes } from "../bytes.js";
import { h, fill } from "../dom.js";
import { bytes, count } from "../numbers.js";
import { bytesEditor, download } from "../parts/bytes.js";
import { button, search, unavailable } from "../parts/controls.js";
import { ask, attempt, dialog, toast } from "../parts/dialog.js";
import { table } from "../parts/table.js";
import { may } from "../session.js";
import {
  addElement,
  change,
  conflictGuard,
  editElement,
  editTtl,
  elementGuard,
  ELEMENTS,
  expiry,
  findEqual,
  readValue,
  TYPES,
} from "./forms.js";

/** @typedef {import("../bytes.js").Bytes} Bytes */
/** @typedef {import("./forms.js").Target} Target */

const PAGE_SIZE = 25;
const PREVIEW = 200; // characters
const NAME_IN_URL_MAX = 1000; // bytes
const TYPING_MS = 250;
const PARTIAL =
  "This value is too large, or cannot be written as JSON. It is shown in part, and cannot be edited here.";

const preview = (/** @type {Bytes} */ value) => escapeBytes(value).slice(0, PREVIEW);
const entryText = (/** @type {Bytes[]} */ fields) =>
  fields.map((word, i) => (i % 2 ? `${preview(word)}  ` : `${preview(word)}=`)).join("");

const name = (/** @type {string} */ title) => ({ id: "name", title, grow: true, cell: (row) => preview(row.name) });
const value = (/** @type {string} */ title) => ({ id: "value", title, grow: true, cell: (row) => preview(row.value) });
const FIELD_TTL = {
  id: "ttl",
  title: "TTL",
  num: true,
  width: 90,
  wide: true,
  cell: (row) => (row.expires_ms == null ? "–" : expiry(row.expires_ms)),
};
const COLUMNS = {
  hash: [name("Field"), value("Value"), FIELD_TTL],
  list: [{ id: "index", title: "Index", width: 90, cell: (row) => count(row.index) }, value("Value")],
  set: [value("Member")],
  sorted: [name("Member"), { ...value("Score"), num: true }],
  stream: [
    { ...name("Entry ID"), grow: false, width: 170 },
    { id: "fields", title: "Fields", grow: true, cell: (row) => entryText(row.fields) },
  ],
};

/** Identifies an element by its name if it has one that fits into a URL, and otherwise by its index. */
function locate(/** @type {string} */ type, /** @type {any} */ row) {
  const element = type === "set" ? row.value : row.name;
  const isWhole = element != null && !(type === "set" ? row.is_partial : row.is_name_partial);
  return isWhole && toArray(element).length <= NAME_IN_URL_MAX ? { element } : { index: row.index };
}

/**
 * @param {string} noun
 * @param {Bytes} label
 * @param {HTMLElement | false} guard lets the user delete it after a conflict
 * @param {() => Promise<any>} act
 */
function confirmDeletion(noun, label, guard, act) {
  const warning = h("p", { class: "field" }, h("code", null, preview(label)), " will be deleted permanently.");
  ask(`Delete this ${noun}?`, [warning, guard], { no: "Cancel", yes: `Delete ${noun}`, isDanger: true, act });
}

/**
 * Opens a row with its whole value, to edit it if that is possible.
 * @param {Target} target
 * @param {any} row
 * @param {() => void} reload
 */
async function openElement(target, row, reload) {
  let where = locate(target.type, row);
  const found = await attempt(async () => {
    const first = await readValue(target, where);
    if (target.type !== "list" || first.elements?.[0]?.tag === row.tag) return first;
    where = { index: await findEqual(target, row) };
    return readValue(target, where);
  });
  const element = found?.elements?.[0];
  if (!element || found.type !== target.type || ("index" in where && element.tag !== row.tag)) {
    if (found) toast(`The ${ELEMENTS[target.type]} has been moved or deleted.`);
    return reload();
  }
  const isEditable = may("value set") && !element.is_partial && !element.fields;
  if (isEditable) return editElement(target, { ...element, version: row.version }, where, reload);
  const viewer = (/** @type {Bytes} */ item, label = "Value") => bytesEditor(item, { label, readOnly: true });
  const pair = (/** @type {Bytes} */ word, /** @type {number} */ i) =>
    i % 2 ? viewer(word, preview(element.fields[i - 1])) : h("h3", null, preview(word));
  async function save() {
    const whole = (await readValue(target, { ...where, whole: "true" })).elements?.[0];
    if (whole?.tag !== element.tag) throw new Error(`The ${ELEMENTS[target.type]} has changed. Open it again.`);
    download(whole.value);
  }
  const body = [
    element.is_partial && h("p", { class: "note" }, PARTIAL),
    element.fields ? element.fields.map(pair) : viewer(element.value),
    element.is_partial && !element.fields && button("Download", () => attempt(save), { kind: "quiet" }),
  ];
  return void dialog(preview(element.name ?? `Index ${count(element.index)}`), body, { kind: "wide" });
}

/**
 * @param {Target} target
 * @param {(selection: Record<string, Bytes | number>) => void} show reads the key again with another selection
 * @param {() => void} changed
 */
function collectionView(target, show, changed) {
  const { type } = target;
  const noun = ELEMENTS[type];
  let [from, total, typing] = [0, 0, 0];
  const remove = (/** @type {any} */ row) => {
    const guard = elementGuard(target, row, locate(type, row), "Delete it anyway");
    confirmDeletion(noun, row.name ?? row.value, guard.node, () =>
      guard.run((fields) => change("DELETE", target, fields)).then(changed),
    );
  };
  const remover = (/** @type {any} */ row) =>
    button(`Delete ${preview(row.name ?? row.value)}`, () => remove(row), {
      sign: "close",
      only: true,
      kind: "quiet small",
      changes: true,
    });
  const grid = table({
    label: "Elements",
    key: (row) => `${row.index} ${row.tag} ${type === "list" ? row.version : ""}`,
    open: (row) => openElement(target, row, changed),
    blank: "Nothing found.",
    columns: [
      ...COLUMNS[type],
      ...(may("value delete") ? [{ id: "delete", title: "", width: 52, cell: remover }] : []),
    ],
  });
  const find = (/** @type {string} */ typed) => {
    const byPosition = { from: Number.isSafeInteger(+typed) ? +typed : 0 };
    clearTimeout(typing);
    typing = setTimeout(show, TYPING_MS, type === "list" || !typed ? byPosition : { element: unescapeBytes(typed) });
  };
  const position = h("p", { class: "soft", role: "status" });
  const turn = (/** @type {string} */ label, /** @type {() => number} */ to) =>
    button(label, () => show({ from: Math.max(0, to()) }), { kind: "small" });
  let shown = 0;
  const back = [turn("First", () => 0), turn("Previous", () => from - PAGE_SIZE)];
  const forward = [turn("Next", () => from + shown), turn("Last", () => total - PAGE_SIZE)];
  const pager = h("div", { class: "row pager" }, position, back, forward);
  const hint = { list: "Go to index", stream: "Find an entry ID" }[type] || `Find a ${noun} (exact name)`;
  const add = () => addElement(target, changed);
  const view = h(
    "div",
    null,
    h(
      "div",
      { class: "tools" },
      search(hint, "", find),
      may("value set") && button(`Add ${noun}`, add, { sign: "plus", changes: true }),
    ),
    grid,
    pager,
  );
  view.update = (/** @type {any} */ found, /** @type {any} */ selection) => {
    const first = selection.from ?? 0;
    if (first >= found.count && first > 0) return show({ from: Math.max(0, found.count - PAGE_SIZE) });
    const rows = found.elements.map((/** @type {any} */ row) => ({ ...row, version: found.version }));
    grid.update(rows, first !== from);
    [from, shown, total] = [first, found.elements.length, found.count];
    pager.hidden = "element" in selection || (!from && shown === total);
    position.textContent = shown ? `${count(from + 1)}–${count(from + shown)} of ${count(total)}` : "";
    for (const control of back) control.disabled = !from;
    for (const control of forward) control.disabled = from + shown >= total;
  };
  return view;
}

/**
 * @param {Target} target
 * @param {any} found
 * @param {() => void} changed
 */
function stringView(target, found, changed) {
  const readOnly = !may("value set") || found.is_partial;
  const editor = bytesEditor(found.value, { label: "Value", readOnly });
  const guard = conflictGuard("Overwrite the other change");
  const wrong = h("p", { class: "wrong", role: "alert" });
  async function save() {
    try {
      const fields = { value: editor.read(), lua: found.is_lua };
      await guard.run({ "if-tag": found.tag }, (condition) => change("PUT", target, { ...fields, ...condition }));
      toast("Saved the value.");
      changed();
    } catch (error) {
      wrong.textContent = error.message;
    }
  }
  const href = `${API}${path`/values/${target.septum}`}/${percentEncode(target.key)}`;
  const hasUrl = target.key !== "." && target.key !== ".."; // Browsers resolve these in a path.
  return h(
    "div",
    null,
    found.is_partial && h("p", { class: "note" }, PARTIAL),
    editor,
    wrong,
    guard,
    h(
      "div",
      { class: "row" },
      !readOnly && button("Save value", save, { kind: "main", changes: true }),
      hasUrl
        ? h("a", { class: "button quiet", href, download: "" }, "Download")
        : button("Download", () => attempt(async () => download((await readValue(target, { whole: "true" })).value))),
    ),
  );
}

/**
 * @param {string} septum
 * @param {Bytes} key
 * @param {(isDeleted: boolean) => void} onchange
 */
export function keyView(septum, key, onchange) {
  const [actions, summary, body] = [h("div", { class: "row" }), h("dl", { class: "keyfacts" }), h("div")];
  /** @type {Record<string, Bytes | number>} */
  let selection = {};
  let collection = { type: "", view: null };
  let turn = 0;

  function changed() {
    load(selection);
    onchange(false);
  }

  function drawSummary(/** @type {Target} */ target, /** @type {any} */ found) {
    function remove() {
      const guard = conflictGuard("Delete it anyway");
      const write = (/** @type {object} */ condition) => change("DELETE", target, condition).then(() => onchange(true));
      confirmDeletion("key", key, guard, () => guard.run({ "if-tag": found.tag }, write));
    }
    fill(
      actions,
      button("Reload", () => load(selection), { kind: "small" }),
      may("expire") &&
        button("Change TTL…", () => editTtl(target, found.expires_ms, changed), { kind: "small", changes: true }),
      may("value delete") && button("Delete key…", remove, { kind: "small danger", changes: true }),
    );
    const facts = {
      Type: found.is_lua ? "Lua value" : TYPES[found.type],
      ...(found.elements ? { Length: count(found.count) } : { Size: bytes(found.size) }),
      TTL: expiry(found.expires_ms),
      Version: String(found.version),
    };
    fill(
      summary,
      Object.entries(facts).map(([term, text]) => h("div", null, h("dt", null, term), h("dd", null, text))),
    );
  }

  /** @param {typeof selection} wanted */
  async function load(wanted) {
    const own = ++turn;
    const found = await readValue({ septum, key }, { ...wanted, limit: PAGE_SIZE }).catch((error) => error);
    if (own !== turn) return;
    if (found instanceof Error) {
      const { status, message } = /** @type {any} */ (found);
      const gone = h(
        "p",
        { class: "soft", role: "status" },
        "This key does not exist. It was deleted, or has expired.",
      );
      collection = { type: "", view: null };
      fill(
        actions,
        button("Reload", () => load({}), { kind: "small" }),
      );
      fill(summary);
      fill(body, status === 404 ? gone : unavailable("the value", status, message));
      return;
    }
    const target = { septum, key, type: found.type };
    selection = wanted;
    drawSummary(target, found);
    if (!found.elements || collection.type !== found.type) {
      const view = found.elements ? collectionView(target, load, changed) : stringView(target, found, changed);
      collection = { type: found.type, view };
      fill(body, view);
    }
    collection.view.update?.(found, wanted);
  }

  load(selection);
  return [h("header", null, h("h3", null, escapeBytes(key)), actions), summary, body];
}
