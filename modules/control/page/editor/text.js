// The text of a workflow, in Lua or JSON: where its steps and their options stand, and how they are changed in place. So
// what somebody wrote stays as it is, with its comments, and a difference of two versions says what was meant.
//
//     return {                                   fields: doc →  "…"
//       doc = "Paid orders.",                    steps:  [0] { entries: [0] → "file", connection → "orders" }
//       { "file", connection = "orders" },               [1] { entries: [0] → "filter", where → "…" }
//       { "filter", where = "paid" },
//     }

import { indent, members, Raw, sourceOf as jsonOf, stringify } from "../json.js";

/**
 * @typedef {object} Entry of a table
 * @property {string | number} key its name, or its place among those without one
 * @property {number} from where it begins, with its name
 * @property {number} to where it ends, without the comma
 * @property {number} value where its value begins
 * @property {Table | null} table when it is one
 */
/**
 * @typedef {object} Table
 * @property {number} from of the opening bracket
 * @property {number} to behind the closing one
 * @property {Entry[]} entries
 */
/** @typedef {{ kind: string, from: number, to: number, text: string }} Token */

const TOKEN =
  /\s+|--\[(=*)\[[\s\S]*?\]\1\]|--[^\n]*|\[(=*)\[[\s\S]*?\]\2\]|"(?:\\[\s\S]|[^"\\])*"|'(?:\\[\s\S]|[^'\\])*'|[A-Za-z_]\w*|\d[\w.]*|[=~<>]=|[\s\S]/y;
const OPENS = new Set(["{", "(", "[", "function", "do", "if", "repeat"]);
const CLOSES = new Set(["}", ")", "]", "end", "until"]);

/** @param {string} text */
function tokens(text) {
  /** @type {Token[]} */
  const found = [];
  TOKEN.lastIndex = 0;
  for (let match; (match = TOKEN.exec(text));) {
    const [word] = match;
    const isString = /^(["']|\[=*\[)/.test(word) && word.length > 1;
    if (/^\s/.test(word) || word.startsWith("--")) continue;
    found.push({ kind: isString ? "string" : word, from: match.index, to: TOKEN.lastIndex, text: word });
  }
  return found;
}

/**
 * @param {Token[]} list
 * @param {number} at the token that opens it
 * @returns {{ table: Table, next: number }}
 */
function readTable(list, at) {
  /** @type {Table} */
  const table = { from: list[at].from, to: list[at].to, entries: [] };
  let places = 0;
  at++;
  while (list[at] && !CLOSES.has(list[at].kind)) {
    const first = list[at];
    let value = at;
    /** @type {string | number} */
    let key = -1;
    if (list[at + 1]?.kind === "=" || (first.kind === "string" && list[at + 1]?.kind === ":")) {
      key = first.text.replace(/^"|"$/g, "");
      value = at + 2;
    } else if (first.kind === "[" && list[at + 1]?.kind === "string" && list[at + 3]?.kind === "=") {
      key = list[at + 1].text.slice(1, -1);
      value = at + 4;
    } else {
      key = places++;
    }
    if (!list[value]) break;
    const inner = list[value].kind === "{" || list[value].kind === "[" ? readTable(list, value) : null;
    let depth = 0;
    let end = value;
    for (; list[end]; end++) {
      const { kind } = list[end];
      if (depth === 0 && (kind === "," || kind === ";" || CLOSES.has(kind))) break;
      if (OPENS.has(kind)) depth++;
      if (CLOSES.has(kind)) depth--;
    }
    const isTable = inner && inner.next === end;
    table.entries.push({
      key,
      from: first.from,
      to: list[end - 1].to,
      value: list[value].from,
      table: isTable ? inner.table : null,
    });
    at = list[end]?.kind === "," || list[end]?.kind === ";" ? end + 1 : end;
  }
  if (list[at]) table.to = list[at].to;
  return { table, next: at + 1 };
}

/**
 * The table that a definition is; null when it is not written as one.
 * @param {string} text
 * @returns {Table | null}
 */
function rootOf(text) {
  const list = tokens(text);
  if (list[0]?.kind === "{") return readTable(list, 0).table; // JSON
  let depth = 0;
  let found = -1;
  list.forEach(({ kind }, i) => {
    if (kind === "return" && depth === 0 && list[i + 1]?.kind === "{") found = i + 1;
    if (OPENS.has(kind)) depth++;
    if (CLOSES.has(kind)) depth--;
  });
  return found < 0 ? null : readTable(list, found).table;
}

/**
 * @param {string} text
 * @returns {{ root: Table, list: Table, steps: Entry[] } | null} list: the table that the steps stand in
 */
export function read(text) {
  const root = rootOf(text);
  if (!root) return null;
  const list = root.entries.find(({ key }) => key === "steps")?.table || root;
  return { root, list, steps: list.entries.filter(({ key }) => typeof key === "number") };
}

export const isJson = (/** @type {string} */ text) => /^\s*\{/.test(text);

// ── Values ──

/**
 * A value as it is written.
 * @param {any} value
 * @param {boolean} inJson
 * @returns {string}
 */
export function write(value, inJson) {
  if (inJson || value instanceof Raw) return stringify(value);
  if (typeof value === "string") {
    // Lua has no \u0041, and a letter is a letter.
    const escape = (/** @type {string} */ c) =>
      ({ "\n": "\\n", "\r": "\\r", "\t": "\\t" })[c] || `\\${c.charCodeAt(0).toString().padStart(3, "0")}`;
    return `"${value.replace(/["\\]/g, "\\$&").replace(/[\x00-\x1f\x7f]/g, escape)}"`;
  }
  if (Array.isArray(value)) return value.length ? `{ ${value.map((item) => write(item, false)).join(", ")} }` : "{}";
  if (value && typeof value === "object") {
    const entries = Object.entries(value).map(([key, item]) => `${writeKey(key, false)}${write(item, false)}`);
    return entries.length ? `{ ${entries.join(", ")} }` : "{}";
  }
  return value == null ? "nil" : String(value);
}

/**
 * Returns a typed number for write(), with all its digits.
 * @param {string} typed
 */
export const number = (typed) =>
  /^-?(0|[1-9]\d*)(\.\d+)?(e[-+]?\d+)?$/i.test(typed.trim()) ? new Raw(typed.trim()) : +typed;

const WORDS =
  /^(and|break|do|else|elseif|end|false|for|function|goto|if|in|local|nil|not|or|repeat|return|then|true|until|while)$/;

/**
 * @param {string} key
 * @param {boolean} inJson
 */
function writeKey(key, inJson) {
  if (inJson) return `${JSON.stringify(key)}: `;
  return /^[A-Za-z_]\w*$/.test(key) && !WORDS.test(key) ? `${key} = ` : `[${write(key, false)}] = `;
}

/**
 * A step as it is written: { use: "file", connection: "orders" }.
 * @param {Record<string, any>} step
 * @param {boolean} inJson
 */
export function writeStep({ use, ...options }, inJson) {
  const entries = Object.entries(options).map(([key, value]) => writeKey(key, inJson) + write(value, inJson));
  const first = inJson ? `"use": ${JSON.stringify(use)}` : write(use, false);
  return `{ ${[first, ...entries].join(", ")} }`;
}

/**
 * Whether this is one value, to its end: while somebody types it, a bracket or a quote is open, and would take in what
 * stands behind it.
 * @param {string} source
 */
export function isWhole(source) {
  const list = tokens(source);
  let depth = 0;
  const isOpen = list.some(({ kind }, i) => {
    if (OPENS.has(kind)) depth++;
    if (CLOSES.has(kind)) depth--;
    const isOver = depth < 0 || (depth === 0 && (kind === "," || kind === ";"));
    return isOver || kind === '"' || kind === "'" || (i === list.length - 1 && depth > 0);
  });
  return list.length > 0 && !isOpen && !source.slice(list.at(-1).to).includes("--");
}

// ── Changes: each gives the text as it is then ──

/**
 * @param {string} text
 * @param {number} from
 * @param {number} to
 * @param {string} fresh
 */
const splice = (text, from, to, fresh) => text.slice(0, from) + fresh + text.slice(to);

const indentAt = (/** @type {string} */ text, /** @type {number} */ at) =>
  /^[ \t]*/.exec(text.slice(text.lastIndexOf("\n", at - 1) + 1, at))[0];

/**
 * Puts an entry behind another one; before all others where `before` is null. The comma between them is the one that
 * was there, or a new one: so it is right with and without one at the end.
 * @param {string} text
 * @param {Table} table
 * @param {Entry | null} before
 * @param {string} fresh
 */
function insert(text, table, before, fresh) {
  const isLong = text.slice(table.from, table.to).includes("\n");
  if (before) {
    const gap = isLong ? `\n${indentAt(text, before.from)}` : " ";
    return splice(text, before.to, before.to, `,${gap}${fresh}`);
  }
  const first = table.entries[0];
  if (first)
    return splice(text, first.from, first.from, `${fresh},${isLong ? `\n${indentAt(text, first.from)}` : " "}`);
  const inside = table.from + 1;
  return splice(
    text,
    inside,
    table.to - 1,
    isLong ? `\n${indentAt(text, table.from)}  ${fresh}\n${indentAt(text, table.from)}` : ` ${fresh} `,
  );
}

/**
 * Takes an entry out, with its comma, and with its line where it stands alone there.
 * @param {string} text
 * @param {Entry} entry
 */
function take(text, entry) {
  const comma = /^\s*[,;]/.exec(text.slice(entry.to));
  let from = entry.from;
  const to = entry.to + (comma ? comma[0].length : 0);
  if (!comma) from -= /([,;]?\s*)$/.exec(text.slice(0, from))[0].length; // the last one: the comma before it goes
  const lineFrom = text.lastIndexOf("\n", from - 1) + 1;
  const rest = /^[ \t]*\n/.exec(text.slice(to));
  const isAlone = comma && /^[ \t]*$/.test(text.slice(lineFrom, from));
  if (isAlone && rest) return splice(text, lineFrom, to + rest[0].length, "");
  const gap = comma ? /^[ \t]*/.exec(text.slice(to))[0].length : 0;
  return splice(text, from, to + gap, "");
}

/**
 * Gives an entry of a table another value; null takes it away.
 * @param {string} text
 * @param {Table} table
 * @param {string} key
 * @param {string | null} source
 */
function set(text, table, key, source) {
  const entry = table.entries.find((one) => one.key === key);
  if (source == null) return entry ? take(text, entry) : text;
  if (entry) return splice(text, entry.value, entry.to, source);
  const isNew = writeKey(key, isJson(text)) + source;
  return insert(text, table, table.entries.at(-1) || null, isNew);
}

/**
 * A field of the workflow: doc, on, …
 * @param {string} text
 * @param {string} key
 * @param {string | null} source
 */
export function setField(text, key, source) {
  const { root } = read(text);
  if (source == null || root.entries.some((entry) => entry.key === key)) return set(text, root, key, source);
  const named = root.entries.filter((entry) => typeof entry.key === "string" && entry.key !== "steps");
  return insert(text, root, named.at(-1) || null, writeKey(key, isJson(text)) + source);
}

/**
 * An option of a step; of a function there are none.
 * @param {string} text
 * @param {number} index of the step
 * @param {string} key
 * @param {string | null} source
 */
export function setOption(text, index, key, source) {
  const table = read(text).steps[index]?.table;
  return table ? set(text, table, key, source) : text;
}

/**
 * How an option is written; "" when it isn't.
 * @param {string} text
 * @param {number} index
 * @param {string} key
 */
export function sourceOf(text, index, key) {
  const entry = read(text)?.steps[index]?.table?.entries.find((one) => one.key === key);
  return entry ? text.slice(entry.value, entry.to) : "";
}

/**
 * @param {string} text
 * @param {number} after index of the step before it; -1: the first
 * @param {string} source
 */
export function addStep(text, after, source) {
  const { root, list, steps } = read(text);
  const named = root === list ? root.entries.filter(({ key }) => typeof key === "string").at(-1) : null;
  return insert(text, list, steps[after] || (steps.length ? null : named) || null, source);
}

/**
 * @param {string} text
 * @param {number} index
 */
export const removeStep = (text, index) => take(text, read(text).steps[index]);

/**
 * The lines of a step, from 1 on.
 * @param {string} text
 * @param {number} index
 * @returns {[from: number, to: number] | null}
 */
export function linesOf(text, index) {
  const step = read(text)?.steps[index];
  const lineAt = (/** @type {number} */ at) => text.slice(0, at).split("\n").length;
  return step ? [lineAt(step.from), lineAt(step.to)] : null;
}

/** Parses JSON, and keeps the text of each number. @param {string} json */
function withExactNumbers(json) {
  const entries = members(json)?.map(([name, item]) => [name, withExactNumbers(item)]);
  if (!entries) return /^[-\d]/.test(json) ? new Raw(json) : JSON.parse(json);
  return json[0] === "[" ? entries.map(([, item]) => item) : Object.fromEntries(entries);
}

/**
 * The same workflow in the other language; null when it has what JSON can't say.
 * @param {{ doc?: string, on?: object, steps: any[] }} plan as the API reads it
 * @param {boolean} toJson
 */
export function translate(plan, toJson) {
  const fields = { ...(plan.doc != null && { doc: plan.doc }), ...(plan.on != null && { on: plan.on }) };
  // The API writes a binary string as { base64 }, and an infinite number as null.
  const isInexpressible = (/** @type {any} */ step) =>
    step.use === "function" || /"function"|\{"base64":|[:,[]null/.test(jsonOf(step, "options"));
  if (plan.steps.some(isInexpressible)) return null;
  const isInOrder = (/** @type {any} */ step, /** @type {number} */ i) =>
    i > 0 && step.after.length === 1 && step.after[0] === plan.steps[i - 1].name;
  const steps = plan.steps.map((step, i) => {
    const name = step.name === step.use ? {} : { name: step.name };
    const after = i === 0 || isInOrder(step, i) ? {} : { after: step.after.length === 1 ? step.after[0] : step.after };
    return { use: step.use, ...name, ...after, ...withExactNumbers(jsonOf(step, "options") ?? "{}") };
  });
  if (toJson) return `${indent(stringify({ ...fields, steps }))}\n`;
  const lines = [
    ...Object.entries(fields).map(([key, value]) => writeKey(key, false) + write(value, false)),
    ...steps.map((step) => writeStep(step, false)),
  ];
  return `return {\n${lines.map((line) => `  ${line},\n`).join("")}}\n`;
}
