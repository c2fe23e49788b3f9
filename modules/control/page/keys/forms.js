// The dialogs that create keys, and that add and change the elements of collections.

import { call, get, path, post } from "../api.js";
import { escapeBytes, unescapeBytes } from "../bytes.js";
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

/**
 * @param {"PUT" | "DELETE"} method
 * @param {Target} target
 * @param {object} fields
 */
export const change = (method, { septum, key, type }, fields) =>
  call(method, path`/septa/${septum}/value`, { key, ...(method === "PUT" && { type }), ...fields });

/**
 * The condition for changing an element. Equal elements of a list have the same tag, so the list must be unchanged.
 * @param {Target} target
 * @param {any} element with the `version` of the key in which the user selected it
 */
export const unchanged = ({ type }, { tag, version }) => ({
  "if-tag": tag,
  ...(type === "list" && { "if-version": version }),
});

/** @param {number | bigint | undefined} ms */
export const expiry = (ms) => (ms == null ? "No expiry" : span(Number(ms) / 1000));

const line = (/** @type {Record<string, any>} */ properties = {}) =>
  h("input", { autocomplete: "off", spellcheck: "false", ...properties });

const labelled = (/** @type {string} */ label, /** @type {HTMLElement} */ editor) =>
  h("div", { class: "field" }, h("span", { class: "label" }, label), editor);

/**
 * Makes a change conditional. After a conflict, it shows a box with which the user can drop the condition.
 * @param {string} label
 * @returns {HTMLElement & { run: (condition: object, write: (condition: object) => Promise<any>) => Promise<any> }}
 */
export function conflictGuard(label) {
  const box = h("input", { type: "checkbox" });
  const guard = h("div", { hidden: true }, field(label, box));
  guard.run = async (/** @type {object} */ condition, /** @type {(condition: object) => Promise<any>} */ write) => {
    try {
      return await write(box.checked ? {} : condition);
    } catch (error) {
      if (error.code !== "ECONFLICT") throw error;
      guard.hidden = false;
      throw new Error("Another client changed this after you loaded it. Your change was not applied.");
    }
  };
  return guard;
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
  const guard = conflictGuard("Overwrite the other change");
  const name = element.name != null && h("p", { class: "field" }, h("code", null, escapeBytes(element.name)));
  // After a conflict, an index may belong to another element, which must not be overwritten.
  ask(`Edit ${noun}`, [name, nodes, "element" in where && guard], {
    no: "Cancel",
    yes: `Save ${noun}`,
    kind: target.type === "sorted" ? "" : "wide",
    act: () =>
      guard
        .run(unchanged(target, element), (condition) => change("PUT", target, { ...read(), ...where, ...condition }))
        .then(done),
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
