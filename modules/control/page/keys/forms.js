// The dialogs that create keys, and that add and change the elements of collections.

import { call, get, path, post } from "../api.js";
import { escapeBytes, percentEncode, unescapeBytes } from "../bytes.js";
import { h, fill } from "../dom.js";
import { span } from "../numbers.js";
import { bytesEditor } from "../parts/bytes.js";
import { button, field, select } from "../parts/controls.js";
import { ask, attempt, toast } from "../parts/dialog.js";

/** @typedef {import("../bytes.js").Bytes} Bytes */
/** @typedef {{ septum: string, key: Bytes, type: string }} Target */

/** @type {Record<string, string>} */
export const TYPES = {
  string: "String",
  hash: "Hash",
  list: "List",
  set: "Set",
  sorted: "Sorted set",
  stream: "Stream",
};
/** @type {Record<string, string>} what the elements of each type are called */
export const ELEMENTS = { hash: "field", list: "element", set: "member", sorted: "member", stream: "entry" };

const ESCAPES = "Write \\xNN for a byte in hexadecimal.";
const SEARCH_DISTANCE = 500; // list elements in each direction

/**
 * @param {{ septum: string, key: Bytes }} target
 * @param {Record<string, Bytes | number>} [selection]
 */
export function readValue({ septum, key }, selection = {}) {
  const encode = (/** @type {any} */ item) => (typeof item === "number" ? item : percentEncode(item));
  const query = Object.entries({ key, ...selection }).map(([option, item]) => `${option}=${encode(item)}`);
  return get(`${path`/septa/${septum}/value`}?${query.join("&")}`);
}

/**
 * Returns the index of the list element that equals `element` and is nearest to its former index.
 * @param {Target} target
 * @param {any} element
 * @returns {Promise<number>}
 */
export async function findEqual(target, { index, tag }) {
  const found = await readValue(target, { from: Math.max(0, index - SEARCH_DISTANCE), limit: 2 * SEARCH_DISTANCE });
  const indexes = (found.elements || []).filter((other) => other.tag === tag).map((other) => other.index);
  if (!indexes.length) throw new Error("The element has been changed, deleted or moved far. Reload the list.");
  return indexes.sort((a, b) => Math.abs(a - index) - Math.abs(b - index))[0];
}

/**
 * @param {"PUT" | "DELETE"} method
 * @param {Target} target
 * @param {object} fields
 */
export const change = (method, { septum, key, type }, fields) =>
  call(method, path`/septa/${septum}/value`, { key, ...(method === "PUT" && { type }), ...fields });

/** @param {number | bigint | undefined} ms */
export const expiry = (ms) => (ms == null ? "No expiry" : span(Number(ms) / 1000));

const line = (/** @type {Record<string, any>} */ properties = {}) =>
  h("input", { autocomplete: "off", spellcheck: "false", ...properties });

const labelled = (/** @type {string} */ label, /** @type {HTMLElement} */ editor) =>
  h("div", { class: "field" }, h("span", { class: "label" }, label), editor);

/**
 * Makes a change conditional. After a conflict, it shows a box with which the user can relax the condition.
 * @param {string} label
 * @param {() => Promise<object> | object} [relaxed] returns the condition that applies then
 * @returns {HTMLElement & { run: (condition: object, write: (condition: object) => Promise<any>) => Promise<any> }}
 */
export function conflictGuard(label, relaxed = () => ({})) {
  const box = h("input", { type: "checkbox" });
  const guard = h("div", { hidden: true }, field(label, box));
  guard.run = async (/** @type {object} */ condition, /** @type {(condition: object) => Promise<any>} */ write) => {
    try {
      return await write(box.checked ? await relaxed() : condition);
    } catch (error) {
      if (error.code !== "ECONFLICT") throw error;
      guard.hidden = false;
      throw new Error("Another client changed this after you loaded it. Your change was not applied.");
    }
  };
  return guard;
}

/**
 * Like conflictGuard(), for one element. run() passes the fields that select the element, with their condition.
 * @param {Target} target
 * @param {any} element with the `version` of the key in which the user selected it
 * @param {{ element: Bytes } | { index: number }} where
 * @param {string} label
 * @returns {{ node: HTMLElement | false, run: (write: (fields: object) => Promise<any>) => Promise<any> }}
 */
export function elementGuard(target, element, where, label) {
  const isList = target.type === "list";
  const tagged = { "if-tag": element.tag };
  const nearest = async () => ({ ...tagged, index: await findEqual(target, element) });
  const guard = isList
    ? conflictGuard("Use the nearest element that has the same value", nearest)
    : conflictGuard(label);
  // Equal elements of a list have the same tag, so the list must be unchanged.
  const condition = isList ? { ...tagged, "if-version": element.version } : tagged;
  return {
    // After a conflict, an index may belong to another element, which must not be changed unconditionally.
    node: (isList || "element" in where) && guard,
    run: (write) => guard.run(condition, (fields) => write({ ...where, ...fields })),
  };
}

/** The inputs for the pairs of a field and a value in a stream's entry. */
function entryInputs() {
  const id = line({ placeholder: "automatic" });
  /** @type {HTMLInputElement[]} */
  const inputs = [];
  const pairs = h("div");
  const add = () => {
    const [name, value] = [line(), line()];
    const number = inputs.push(name, value) / 2;
    pairs.append(h("div", { class: "pair" }, field(`Field ${number}`, name), field(`Value ${number}`, value)));
  };
  add();
  const isUsed = (/** @type {any} */ _, /** @type {number} */ i) => inputs[i].value || inputs[i ^ 1].value;
  return {
    nodes: [field("Entry ID", id), pairs, h("p", { class: "field" }, button("Add a field", add, { kind: "small" }))],
    read: () => ({
      element: id.value || undefined,
      value: inputs.filter(isUsed).map((input) => unescapeBytes(input.value)),
    }),
  };
}

/**
 * The inputs for a string or for one element. read() returns the fields of the request.
 * @param {string} type
 * @param {any} [element] the existing element, whose name cannot be changed
 * @returns {{ nodes: import("../dom.js").Kid[], read: () => object }}
 */
function valueInputs(type, element) {
  if (type === "stream") return entryInputs();
  const name = !element && (type === "hash" || type === "sorted") && line();
  const label = type === "set" ? "Member" : "Value";
  const score = type === "sorted" && line({ value: element?.value ?? "0" });
  const editor = !score && bytesEditor(element?.value ?? "", { label, rows: 12 });
  const end = !element && type === "list" && select(["End", "Start"], "End");
  const ttl = element && type === "hash" && line({ placeholder: `${expiry(element.expires_ms)} (unchanged)` });
  return {
    nodes: [
      name && field(score ? "Member" : "Field", name, { doc: ESCAPES }),
      score ? field("Score", score) : labelled(element?.is_lua ? "Lua value, as JSON" : label, editor),
      end && field("Position", end),
      ttl && field("Field TTL", ttl, { doc: "A duration such as 10m, or 0 for no expiry." }),
    ],
    read: () => ({
      value: score ? score.value.trim() : editor.read(),
      lua: element?.is_lua,
      ...(name && { element: unescapeBytes(name.value) }),
      ...(end && { first: end.value === "Start" }),
      ...(ttl?.value && { "element-ttl": ttl.value.trim() }),
    }),
  };
}

/**
 * @param {string} septum
 * @param {(key: Bytes) => void} done
 */
export async function createKey(septum, done) {
  const about = await attempt(() => get(path`/septa/${septum}`));
  if (!about) return;
  const hasTypes = about.options.some(({ option, value }) => option === "types" && value === "yes");
  const types = Object.entries(TYPES).filter(
    ([id]) => id === "string" || (hasTypes && (id !== "stream" || about.hyphae === 1)),
  );
  const name = line({ required: true });
  const ttl = line({ placeholder: expiry(about.ttl_ms || undefined) });
  let inputs = valueInputs("string");
  const place = h("div", null, inputs.nodes);
  const type = select(types, "string", (id) => fill(place, (inputs = valueInputs(id)).nodes));
  const body = [
    field("Key", name, { doc: ESCAPES }),
    h(
      "div",
      { class: "pair" },
      field("Type", type, { doc: !hasTypes && "Other types need a septum with types=yes." }),
      field("TTL", ttl, { doc: "A duration such as 30s, 10m or 7d." }),
    ),
    place,
  ];
  ask(`Add a key to ${septum}`, body, {
    no: "Cancel",
    yes: "Add key",
    async act() {
      if (!name.value) throw new Error("Enter a key.");
      const key = unescapeBytes(name.value);
      const fields = { ...inputs.read(), ttl: ttl.value.trim() || undefined, "if-version": 0 };
      await change("PUT", { septum, key, type: type.value }, fields).catch((error) => {
        throw error.code === "ECONFLICT" ? new Error("This key already exists. Open it to change its value.") : error;
      });
      toast("Added the key.");
      done(key);
    },
  });
}

/**
 * @param {Target} target
 * @param {() => void} done
 */
export function addElement(target, done) {
  const { nodes, read } = valueInputs(target.type);
  const noun = ELEMENTS[target.type];
  ask(`Add ${/^e/.test(noun) ? "an" : "a"} ${noun}`, nodes, {
    no: "Cancel",
    yes: `Add ${noun}`,
    act: () => change("PUT", target, { ...read(), "if-absent": true }).then(done),
  });
}

/**
 * @param {Target} target
 * @param {any} element
 * @param {{ element: Bytes } | { index: number }} where
 * @param {() => void} done
 */
export function editElement(target, element, where, done) {
  const { nodes, read } = valueInputs(target.type, element);
  const noun = ELEMENTS[target.type];
  const guard = elementGuard(target, element, where, "Overwrite the other change");
  const name = element.name != null && h("p", { class: "field" }, h("code", null, escapeBytes(element.name)));
  ask(`Edit ${noun}`, [name, nodes, guard.node], {
    no: "Cancel",
    yes: `Save ${noun}`,
    kind: target.type === "sorted" ? "" : "wide",
    act: () => guard.run((fields) => change("PUT", target, { ...read(), ...fields })).then(done),
  });
}

/**
 * @param {Target} target
 * @param {number | undefined} expiresMs
 * @param {() => void} done
 */
export function editTtl({ septum, key }, expiresMs, done) {
  const ttl = line({ placeholder: expiry(expiresMs), required: true });
  ask("Change the TTL", field("TTL", ttl, { doc: "A duration from now, such as 30s, 10m or 7d, or “never”." }), {
    no: "Cancel",
    yes: "Save TTL",
    async act() {
      if (!ttl.value.trim()) throw new Error("Enter a duration, or “never”.");
      await post(path`/septa/${septum}/expire`, { key, ttl: ttl.value.trim() });
      done();
    },
  });
}
