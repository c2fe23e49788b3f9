// Shows and edits a byte string as text, JSON, escaped text or hex. Bytes that the user does not edit stay as they are.

import { escapeBytes, fromHex, toArray, toHex, unescapeBytes } from "../bytes.js";
import { h, fill } from "../dom.js";
import { compact, indent, isJson } from "../json.js";
import { code } from "./code.js";
import { button, choose } from "./controls.js";

/** @typedef {import("../bytes.js").Bytes} Bytes */

const HIGHLIGHTED_MAX = 32768; // characters
const VIEWED_MAX = 100000; // characters; a browser takes many seconds to lay out a megabyte

/** @param {Bytes} bytes */
export function download(bytes) {
  const href = URL.createObjectURL(new Blob([toArray(bytes)]));
  h("a", { href, download: "data.bin" }).click();
  URL.revokeObjectURL(href);
}

/** A text area turns CR and CRLF into LF, and hides other control characters. @param {Bytes} bytes */
const isText = (bytes) => typeof bytes === "string" && !/[^\P{Cc}\n\t]/u.test(bytes);

/** @type {Record<string, { fits: (bytes: any) => boolean, show: (bytes: any) => string, read: (text: string) => Bytes }>} */
const NOTATIONS = {
  Text: { fits: isText, show: (text) => text, read: (text) => text },
  JSON: { fits: (bytes) => typeof bytes === "string" && isJson(bytes), show: indent, read: compact },
  Escaped: {
    fits: () => true,
    show: (bytes) => escapeBytes(bytes).replaceAll("\\x0a", "\n"),
    read: unescapeBytes,
  },
  Hex: { fits: () => true, show: toHex, read: fromHex },
};

/** JSON is saved without white space, so an editor starts with it only if that loses nothing. */
function firstNotation(/** @type {any} */ bytes, /** @type {boolean} */ readOnly) {
  if (NOTATIONS.JSON.fits(bytes) && /^\s*[[{]/.test(bytes) && (readOnly || compact(bytes) === bytes)) return "JSON";
  return isText(bytes) ? "Text" : typeof bytes === "string" ? "Escaped" : "Hex";
}

/**
 * read() returns the current bytes. It throws if the text is not valid in its notation.
 * @param {Bytes} bytes
 * @param {{ label: string, readOnly?: boolean, isWhole?: boolean, rows?: number, oninput?: () => void }} options rows: the maximum height.
 *   isWhole: `bytes` is the complete value, so it can be downloaded.
 * @returns {HTMLElement & { read: () => Bytes }}
 */
export function bytesEditor(bytes, { label, readOnly, isWhole, rows = 16, oninput }) {
  let notation = firstNotation(bytes, readOnly);
  let shown = "";
  /** @type {HTMLTextAreaElement} */
  let area;
  const place = h("div");
  const wrong = h("p", { class: "wrong", role: "status" });

  function read() {
    try {
      return area.value === shown ? bytes : NOTATIONS[notation].read(area.value);
    } catch (error) {
      throw new Error(`${label} is not valid ${notation === "Hex" ? "hex" : notation}. ${error.message}`);
    }
  }
  function check() {
    try {
      read();
      wrong.textContent = "";
    } catch (error) {
      wrong.textContent = error.message;
    }
    oninput?.();
  }
  function draw() {
    const whole = NOTATIONS[notation].show(bytes);
    const text = readOnly ? whole.slice(0, VIEWED_MAX) : whole;
    const height = Math.min(rows, Math.max(5, text.split("\n", rows).length));
    const editor =
      notation === "JSON" && text.length <= HIGHLIGHTED_MAX
        ? code(text, { label, readOnly, rows: height, oninput: check })
        : h("textarea", {
            "aria-label": label,
            spellcheck: "false",
            rows: height,
            readOnly,
            value: text,
            oninput: check,
          });
    area = editor.area || editor;
    shown = area.value;
    fill(place, editor, notation === "Escaped" && h("p", { class: "doc" }, "\\xNN is a byte in hexadecimal."));
    if (text === whole) return;
    const save = isWhole && button("Download all", () => download(bytes), { kind: "small" });
    place.append(h("p", { class: "doc" }, "Only the beginning is shown. ", save));
  }
  function pick(/** @type {string} */ next) {
    try {
      const current = read();
      if (!NOTATIONS[next].fits(current)) throw new Error(`${label} cannot be shown as ${next} without changing it.`);
      [bytes, notation, wrong.textContent] = [current, next, ""];
      draw();
    } catch (error) {
      wrong.textContent = error.message;
      tabs.set(notation);
    }
  }
  const names = Object.keys(NOTATIONS).filter((name) => !readOnly || NOTATIONS[name].fits(bytes));
  const tabs = choose(
    "Notation",
    names.map((name) => [name, name]),
    notation,
    pick,
  );
  draw();
  return Object.assign(h("div", { class: "bytes" }, tabs, place, wrong), { read });
}
