// Several rows of a list at once: boxes by which they are chosen, a line that says what can be done with them, and
// the doing, one call for each. What is chosen stays so while the list is scrolled; another search begins anew.

import { h, fill } from "../dom.js";
import { count, some } from "../numbers.js";
import { button } from "./controls.js";
import { ask, attempt, command, toast } from "./dialog.js";

const AT_ONCE = 4; // calls
const RESTING_MS = 1000; // when the API says that the calls come too fast
const NAMED = 8; // in a sentence

/**
 * @template T
 * @typedef {object} Deed
 * @property {string} verb "Pause"
 * @property {string} done "paused"
 * @property {string} effect a sentence
 * @property {string} command of pulse, without the name
 * @property {(row: T) => Promise<any>} act
 * @property {(row: T) => Promise<any> | void} [undo] with the row as it was before
 * @property {boolean} [isDanger]
 */

/**
 * @template T
 * @typedef {object} Several
 * @property {HTMLElement} line
 * @property {HTMLElement} all the box for all that were found
 * @property {(row: T, here: () => T[]) => HTMLElement} box
 * @property {(rows: T[], found: number) => void} see takes rows as they are now
 * @property {() => void} clear
 */

/** @param {string[]} names */
const listed = (names, between = ", ") =>
  names.slice(0, NAMED).join(between) + (names.length > NAMED ? `, and ${count(names.length - NAMED)} more` : "");

/**
 * Does something with each. One that is refused keeps no other back; without a connection the rest is not tried.
 * @template {{ name: string }} T
 * @param {T[]} rows
 * @param {(row: T) => Promise<any> | void} act
 * @param {{ told?: (n: number) => void, goesOn?: () => boolean }} [options]
 * @returns {Promise<{ done: T[], refusals: string[] }>}
 */
async function each(rows, act, { told = () => {}, goesOn = () => true } = {}) {
  /** @type {{ done: T[], refusals: string[] }} */
  const result = { done: [], refusals: [] };
  const left = rows.toReversed();
  const work = async () => {
    while (left.length && goesOn()) {
      const row = left.pop();
      try {
        await act(row);
        result.done.push(row);
      } catch (error) {
        const { message, code, status } = /** @type {import("../api.js").Problem} */ (error);
        if (status === 429) {
          left.push(row);
          await new Promise((resolve) => {
            setTimeout(resolve, RESTING_MS);
          });
          continue;
        }
        result.refusals.push(`${row.name}: ${message}`);
        if (code === "ENOTCONN") left.length = 0;
      }
      told(result.done.length);
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  return result;
}

/**
 * @template {{ name: string }} T
 * @param {object} given
 * @param {string} given.thing one of them
 * @param {Deed<T>[]} given.deeds
 * @param {() => Promise<T[]>} given.found all that the list has, as it is searched now
 * @returns {Several<T>}
 */
export function several({ thing, deeds, found }) {
  /** @type {Map<string, T>} */
  const chosen = new Map();
  /** @type {string | undefined} */
  let last;
  let total = 0;
  const said = h("p", { role: "status" });
  const buttons = deeds.map((deed) =>
    button(`${deed.verb}…`, () => confirm(deed), { kind: deed.isDanger ? "danger" : "", changes: true }),
  );
  const line = h(
    "div",
    { class: "chosen", role: "group", "aria-label": "Selected items", hidden: true },
    said,
    buttons,
  );
  const input = h("input", { type: "checkbox", "aria-label": "Select all results", onchange: chooseAll });

  function draw() {
    const text = chosen.size ? `${count(chosen.size)} selected` : "";
    if (said.textContent !== text) fill(said, text);
    line.hidden = !chosen.size;
    input.checked = chosen.size > 0 && chosen.size >= total;
    input.indeterminate = chosen.size > 0 && chosen.size < total;
    for (const one of input.closest("table")?.querySelectorAll("tbody .box input") || [])
      one.checked = chosen.has(one.closest("tr").dataset.key);
  }

  function clear() {
    chosen.clear();
    last = undefined;
    draw();
  }

  async function chooseAll() {
    if (!input.checked) return clear();
    for (const row of (await attempt(found)) || []) chosen.set(row.name, row);
    return draw();
  }

  /** @type {Several<T>["box"]} With Shift, all from the one before to this one. */
  function box({ name }, here) {
    const onclick = (/** @type {any} */ { shiftKey, target }) => {
      const rows = here();
      const [from, to] = [last, name].map((one) => rows.findIndex((row) => row.name === one));
      const ends = shiftKey && from >= 0 ? [from, to] : [to];
      for (const row of rows.slice(Math.min(...ends), Math.max(...ends) + 1)) {
        if (target.checked) chosen.set(row.name, row);
        else chosen.delete(row.name);
      }
      last = name;
      draw();
    };
    const properties = { type: "checkbox", "aria-label": `Select ${name}`, checked: chosen.has(name), onclick };
    return h("label", null, h("input", properties));
  }

  /**
   * @param {Deed<T>} deed
   * @param {T[]} rows
   */
  async function takeBack(deed, rows) {
    const { refusals } = await each(rows, deed.undo);
    toast(refusals.length ? `Some changes could not be undone. ${listed(refusals, "; ")}` : "The changes were undone.");
  }

  /** What was done is not chosen any more: the button tries the rest again. Closing ends it. @param {Deed<T>} deed */
  function confirm(deed) {
    const names = [...chosen.keys()];
    const what = `${deed.verb} ${some(names.length, thing)}`;
    const progress = h("p", { role: "status" });
    const body = [
      h("p", null, `${listed(names)}.`),
      h("p", null, deed.effect),
      command(`pulse ${deed.command} ${names[0]}`, "The command"),
      progress,
    ];
    /** @type {T[]} */
    const all = [];
    const act = async () => {
      const { done, refusals } = await each([...chosen.values()], deed.act, {
        told: (n) => (progress.textContent = `${count(all.length + n)} of ${count(names.length)} ${deed.done}`),
        goesOn: () => question.open,
      });
      all.push(...done);
      for (const { name } of done) chosen.delete(name);
      draw();
      const wrong = refusals.length ? `${count(chosen.size)} not ${deed.done}. ${listed(refusals, "; ")}` : "";
      if (wrong && question.open) throw new Error(wrong);
      question.close();
      toast(`${some(all.length, thing)} ${deed.done}. ${wrong}`, deed.undo && (() => takeBack(deed, all)));
    };
    const question = ask(`${what}?`, body, { no: "Close", yes: what, isDanger: deed.isDanger, act });
  }

  /** @type {Several<T>["see"]} */
  function see(rows, n) {
    total = n;
    for (const row of rows) if (chosen.has(row.name)) chosen.set(row.name, row);
    draw();
  }

  return { line, all: h("label", null, input), box, see, clear };
}
