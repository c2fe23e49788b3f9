// A list that the API searches, sorts and counts. The page holds the rows around those in sight, however many there are.

import { all as everything } from "../api.js";
import { h, fill } from "../dom.js";
import { watch } from "../live.js";
import { count, some } from "../numbers.js";
import { choose, search, stateLabel, unavailable } from "./controls.js";
import { several } from "./several.js";
import { ROWS_HELD, table } from "./table.js";

const SETTLING_MS = 120; // of who types or scrolls

const titled = (/** @type {string} */ word) => word[0].toUpperCase() + word.slice(1);

/**
 * @template T
 * @param {object} given
 * @param {string} given.path of the call
 * @param {string} given.thing one of them
 * @param {string} [given.things] several
 * @param {string} given.hint what can be searched for
 * @param {string[]} [given.states] in their order, where rows have one
 * @param {string} [given.as] what the search is called in the address, where a screen has two lists
 * @param {import("./table.js").Options<T>} given.options of the table
 * @param {HTMLElement} given.nothing is there when there are none at all
 * @param {import("../routes.js").Context} given.context
 * @param {(rows: T[]) => void} [given.drawn] is called with the rows that are here
 * @param {import("./several.js").Deed<T>[]} [given.deeds] what can be done with several of them, which have a `name`
 * @returns {HTMLElement[] & { refresh: () => void }} refresh() redraws the rows
 */
export function list({ path, thing, things, hint, states, as = "q", options, nothing, context, drawn, deeds }) {
  const { query, keep, leaving } = context;
  const wanted = { q: query.get(as) || "", state: (states && query.get("state")) || "" };
  let [from, sort, isOther] = [0, options.columns.find(({ id }) => id === options.sort)?.by || "", false];
  let settling = 0;
  let end = () => {};
  const found = h("p", { class: "found", role: "status" });
  /** @type {import("./several.js").Several<any> | undefined} */
  const chosen = deeds?.length ? several({ thing, deeds, found: () => everything(asked({})) }) : undefined;
  const grid = table({
    tall: true,
    several: chosen,
    ...options,
    ask(at, order) {
      isOther ||= order !== sort;
      [from, sort] = [at, order];
      ask();
    },
  });
  const filter = states && choose("State", [["", "All"]], wanted.state, (id) => other({ state: id }));
  const tools = h(
    "div",
    { class: "tools" },
    search(hint, wanted.q, (text) => other({ q: text })),
    filter,
    found,
  );
  nothing.hidden = true;
  const error = h("div");
  let hasLoaded = false;

  /** @param {Partial<typeof wanted>} next */
  function other(next) {
    Object.assign(wanted, next);
    [from, isOther] = [0, true];
    chosen?.clear();
    keep({ [as]: wanted.q, ...(states ? { state: wanted.state } : {}) });
    ask();
  }

  /** The call for those that are wanted. @param {Record<string, string>} more */
  function asked(more) {
    const words = new URLSearchParams(more);
    if (wanted.state) words.set("only", `state:${wanted.state}`);
    if (wanted.q) words.set("q", wanted.q);
    return `${path}${path.includes("?") ? "&" : "?"}${words}`;
  }

  function ask(pause = SETTLING_MS) {
    clearTimeout(settling);
    settling = setTimeout(() => {
      const own = from;
      const part = { skip: String(from), limit: String(ROWS_HELD), sort, ...(states ? { count: "state" } : {}) };
      end();
      end = watch(asked(part), (body, status) => {
        if (status === 200) return draw(body, own);
        if (status >= 500 && hasLoaded) return; // The old rows stay, and the frame's banner reports the error.
        fill(error, unavailable(things || `${thing}s`, status, body.detail));
        nothing.hidden = grid.hidden = tools.hidden = true;
        chosen?.clear();
      });
    }, pause);
  }

  /**
   * @param {{ items: T[], found: number, counts?: Record<string, number> }} body
   * @param {number} at
   */
  function draw({ items, found: n, counts }, at) {
    fill(error);
    hasLoaded = true;
    const all = counts ? Object.values(counts).reduce((sum, one) => sum + one, 0) : n;
    const known = states?.filter((id) => counts[id] || id === wanted.state);
    filter?.offer([
      ["", "All"],
      ...known.map((id) => /** @type {[string, string, number]} */ ([id, titled(stateLabel(id)), counts[id] || 0])),
    ]);
    grid.update(items, isOther, at, n);
    chosen?.see(items, n);
    isOther = false;
    const said = wanted.state || wanted.q ? `${count(n)} found` : some(n, thing, things);
    if (found.textContent !== said) found.textContent = said;
    const isEmpty = !all && !wanted.q;
    nothing.hidden = !isEmpty;
    grid.hidden = tools.hidden = isEmpty;
    drawn?.(items);
  }
  leaving(() => {
    clearTimeout(settling);
    end();
  });
  ask(0);
  return Object.assign([error, nothing, tools, grid, chosen?.line], { refresh: grid.refresh });
}
