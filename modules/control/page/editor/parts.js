// What a workflow can be made of, as the parts describe themselves: found by name, added by a click, or pulled onto the
// picture.

import { all } from "../api.js";
import { h, fill } from "../dom.js";
import { button, search } from "../parts/controls.js";

/** @typedef {import("./edits.js").Part} Part */

const GROUPS = /** @type {const} */ ([
  ["source", "Sources"],
  ["step", "Steps"],
  ["destination", "Destinations"],
]);

/** The sources that an empty workflow suggests. */
export const COMMON_SOURCES = ["source/file", "source/postgres", "source/kafka"];

/** @type {Promise<Part[]> | null} the same for every workflow */
let asked = null;

/** @returns {Promise<Part[]>} */
export function parts() {
  asked ||= all("/connectors").catch((error) => {
    asked = null;
    throw error;
  });
  return asked;
}

/**
 * @param {Part[]} known
 * @param {(part: Part) => void} add
 * @param {(part: Part, event: PointerEvent) => void} [pull]
 */
export function makePalette(known, add, pull) {
  // One stop for Tab, as there are many: arrows go through them.
  const move = (/** @type {any} */ event) => {
    const buttons = [...found.querySelectorAll("button")];
    const next = buttons[buttons.indexOf(event.target) + { ArrowDown: 1, ArrowUp: -1 }[event.key]];
    if (!next) return;
    event.preventDefault();
    [event.target.tabIndex, next.tabIndex] = [-1, 0];
    next.focus();
  };
  const found = h("div", {
    role: "group",
    "aria-label": "Available steps. Use the arrow keys to move between them.",
    onkeydown: move,
  });
  const one = (/** @type {Part} */ part) =>
    button(part.title, () => add(part), {
      kind: `part ${part.kind === "step" ? "transform" : part.kind}`,
      title: part.doc,
      tabindex: "-1",
      onpointerdown: (/** @type {PointerEvent} */ event) => pull?.(part, event),
    });
  const draw = (/** @type {string} */ text) => {
    const words = text.toLowerCase().split(/\s+/).filter(Boolean);
    const fits = ({ title, use, doc }) => words.every((word) => `${title} ${use} ${doc}`.toLowerCase().includes(word));
    const groups = GROUPS.map(([kind, title]) => {
      const list = known.filter((part) => part.kind === kind && fits(part));
      return list.length ? h("section", null, h("h2", null, title), list.map(one)) : null;
    });
    fill(found, groups.some(Boolean) ? groups : h("p", { class: "doc" }, "No steps match your search."));
    found.querySelector("button")?.setAttribute("tabindex", "0");
  };
  draw("");
  return h(
    "aside",
    { class: "parts", "aria-label": "Sources, steps and destinations" },
    search("Add a step", "", draw),
    found,
  );
}
