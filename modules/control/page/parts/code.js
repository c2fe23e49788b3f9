// Text of programs: an editor that is a text area over the same text in colour, and differences between two texts.

import { escapeBytes, fromArray, toArray } from "../bytes.js";
import { h, fill } from "../dom.js";
import { isJson, members } from "../json.js";
import { some } from "../numbers.js";

const WORD =
  /(--[^\n]*)|(\[\[[\s\S]*?\]\]|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*')|\b(return|function|local|if|then|else|elseif|end|for|in|do|while|and|or|not|nil|true|false|null)\b|\b(\d[\d.]*)\b/g;
const KINDS = [null, "c-note", "c-text", "c-word", "c-number"];

/** @param {string} text */
function colour(text) {
  const parts = [];
  let at = 0;
  for (const match of text.matchAll(WORD)) {
    const kind = match.findIndex((group, i) => i > 0 && group != null);
    parts.push(text.slice(at, match.index), h("span", { class: KINDS[kind] }, match[0]));
    at = match.index + match[0].length;
  }
  return [...parts, text.slice(at)];
}

/**
 * Escape, then Tab, leaves it.
 * @param {string} text
 * @param {{ label: string, oninput?: (text: string) => void, rows?: number, readOnly?: boolean }} options
 * @returns {HTMLElement & { area: HTMLTextAreaElement, set: (text: string) => void, point: (lines: number[]) => void }}
 */
export function code(text, { label, oninput, rows, readOnly }) {
  const back = h("pre", { "aria-hidden": "true" });
  const numbers = h("div", { class: "lines", "aria-hidden": "true" });
  /** @type {number[]} */
  let wrong = [];
  // A text area turns CRLF into LF.
  const current = () => (text.includes("\r\n") ? area.value.replaceAll("\n", "\r\n") : area.value);
  const area = h("textarea", {
    spellcheck: "false",
    autocapitalize: "off",
    autocomplete: "off",
    wrap: "off",
    "aria-label": label,
    readOnly: !!readOnly,
    value: text,
    oninput: () => {
      draw();
      oninput?.(current());
    },
  });
  function draw() {
    fill(back, colour(`${area.value}\n`));
    const lines = area.value
      .split("\n")
      .map((_, i) => h("span", { class: wrong.includes(i + 1) ? "bad" : null }, i + 1));
    fill(numbers, lines);
  }
  let isFree = false;
  area.addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => {
    if (event.key === "Escape") {
      isFree = true;
      if (!area.closest("dialog")) event.stopPropagation();
      return;
    }
    if (event.key === "Tab" && !isFree && !readOnly && !event.shiftKey) {
      event.preventDefault();
      area.setRangeText("  ", area.selectionStart, area.selectionEnd, "end");
      area.dispatchEvent(new Event("input"));
    }
    isFree = false;
  });
  draw();
  const layers = h("div", { class: "layers" }, back, area);
  const box = h("div", { class: "code", style: rows ? `--rows:${rows}` : null }, numbers, layers);
  return Object.assign(box, {
    area,
    set(/** @type {string} */ next) {
      text = next;
      if (current() === next) return;
      area.value = next;
      draw();
    },
    point(/** @type {number[]} */ lines) {
      wrong = lines;
      draw();
    },
  });
}

// ── Differences ──

/** @typedef {{ mark: " " | "-" | "+", text: string, before?: number, after?: number }} Line */

/**
 * The lines of both, by their longest common part.
 * @param {string} before
 * @param {string} after
 * @returns {Line[]}
 */
export function difference(before, after) {
  const a = before ? before.split("\n") : [];
  const b = after ? after.split("\n") : [];
  const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  /** @type {Line[]} */
  const lines = [];
  let [i, j] = [0, 0];
  while (i < a.length || j < b.length) {
    if (i < a.length && j < b.length && a[i] === b[j]) lines.push({ mark: " ", text: a[i], before: ++i, after: ++j });
    else if (i < a.length && (j >= b.length || common[i + 1][j] >= common[i][j + 1]))
      lines.push({ mark: "-", text: a[i], before: ++i });
    else lines.push({ mark: "+", text: b[j], after: ++j });
  }
  return lines;
}

const NEAR = 2; // equal lines that are shown around others
const CLASSES = { "+": "plus", "-": "minus", " ": null };

/**
 * @param {string} before
 * @param {string} after
 * @returns {{ isSame: boolean, said: string, view: HTMLElement }}
 */
export function diffView(before, after) {
  const lines = difference(before, after);
  const isNear = (/** @type {number} */ i) =>
    lines.slice(Math.max(0, i - NEAR), i + NEAR + 1).some(({ mark }) => mark !== " ");
  const rows = [];
  let hidden = 0;
  const fold = () => {
    if (hidden) rows.push(h("div", { class: "fold" }, `${some(hidden, "unchanged line")}`));
    hidden = 0;
  };
  lines.forEach((line, i) => {
    if (!isNear(i)) return void hidden++;
    fold();
    rows.push(
      h(
        "div",
        { class: CLASSES[line.mark] },
        h("i", null, line.before ?? ""),
        h("i", null, line.after ?? ""),
        h("b", null, line.mark),
        line.text || " ",
      ),
    );
  });
  fold();
  const plus = lines.filter(({ mark }) => mark === "+").length;
  const minus = lines.filter(({ mark }) => mark === "-").length;
  const said = `${some(plus, "line")} added, ${minus} removed`;
  return {
    isSame: !plus && !minus,
    said,
    view: h("div", { class: "diff", tabindex: "0", role: "region", "aria-label": said }, rows),
  };
}

// ── Records ──

/**
 * Returns the JSON text of each field of a record, in order.
 * @param {import("../bytes.js").Bytes} json
 * @returns {Map<string, string>}
 */
export function fieldsOf(json) {
  if (typeof json !== "string" && isJson(atob(json.base64))) {
    // A string in the record is not UTF-8. Split the record with one character for each byte.
    const restore = (/** @type {string} */ text) =>
      text.replace(/[\x80-\xff]+/g, (run) => escapeBytes(fromArray(toArray({ base64: btoa(run) }))));
    return new Map(Array.from(fieldsOf(atob(json.base64)), ([name, item]) => [restore(name), restore(item)]));
  }
  // A long record is truncated, and is shown as it is.
  if (typeof json !== "string" || !isJson(json)) return new Map([["value", JSON.stringify(escapeBytes(json))]]);
  return new Map(members(json) || [["value", json]]);
}

/**
 * What became of a record's fields.
 * @param {Map<string, string>} before
 * @param {Map<string, string>} after
 * @returns {[name: string, mark: "same" | "added" | "changed" | "gone", json: string][]}
 */
export function changes(before, after) {
  return [...new Set([...after.keys(), ...before.keys()])].map((name) => {
    if (!after.has(name)) return [name, "gone", before.get(name)];
    if (!before.has(name)) return [name, "added", after.get(name)];
    return [name, before.get(name) === after.get(name) ? "same" : "changed", after.get(name)];
  });
}

/** A field's value. A string keeps its quotes if it has escapes, or could be mistaken. @param {string} json */
export function shown(json) {
  const inner = json.slice(1, -1);
  return json[0] === '"' && /^(?! )[^\\]+(?<! )$/.test(inner) && !isJson(inner) ? inner : json;
}

/** @param {ReturnType<typeof changes>} fields */
export const record = (fields) =>
  h(
    "dl",
    { class: "record" },
    fields.map(([name, mark, value]) =>
      h(
        "div",
        { class: mark === "same" ? null : mark },
        h("dt", null, name),
        h(
          "dd",
          null,
          value === "null" ? h("em", null, value) : shown(value),
          mark !== "same" && h("span", { class: "unseen" }, `, ${mark === "gone" ? "removed" : mark}`),
        ),
      ),
    ),
  );
