// Tables. Only the rows in sight are in the page, so a thousand are as fast as ten. Arrows move between rows.

import { h, fill, isNarrow } from "../dom.js";

const ROW = 36; // pixels, as --row of style/frame.css
const ALL_MAX = 80; // rows that are simply there
const GROWN = 140; // pixels that a column without a width has at least
const BOX = 40; // pixels of the column in which rows are chosen
const SPARE = 12; // rows above and below those in sight
export const ROWS_HELD = 150; // of a list of thousands

/**
 * @template T
 * @typedef {object} Column
 * @property {string} id
 * @property {string} title
 * @property {(row: T) => import("../dom.js").Kid} cell
 * @property {(row: T) => any} [sort]
 * @property {string} [by] where the API sorts: the field, with "-" the largest first
 * @property {boolean} [num]
 * @property {boolean} [wide] not on phones
 * @property {boolean} [grow]
 * @property {number} [width]
 * @property {number} [thin] width on phones
 */

/**
 * @template T
 * @typedef {object} Options
 * @property {string} label
 * @property {Column<T>[]} columns
 * @property {(row: T) => any} key by which a row is known when the others change
 * @property {(row: T) => string} [href]
 * @property {(row: T) => void} [open]
 * @property {(row: T) => boolean} [current]
 * @property {string} [sort] id of a column
 * @property {string} [blank]
 * @property {boolean} [tall] it has the room that is left, and scrolls
 * @property {(from: number, sort: string) => void} [ask] the API has the rows: asks for ROWS_HELD of them, from one on
 * @property {import("./several.js").Several<T>} [several] rows can be chosen, by a box in front of each
 */

/**
 * @template T
 * @param {Options<T>} options
 * @returns {HTMLElement & { update: (rows: T[], isOther?: boolean, from?: number, all?: number) => void, refresh: () => void }}
 */
export function table({ label, columns, key, href, open, current, sort, blank = "No entries.", tall, ask, several }) {
  const order = { by: sort, isDown: false };
  /** @type {T[]} */
  let rows = [];
  let start = 0; // of `rows` among all
  let all = 0;
  let hasLoaded = false;
  const view = { top: 0, height: 900, from: -1, to: -1, width: Infinity, isThin: isNarrow() };

  const head = h("tr");
  const body = h("tbody");
  const widths = h("colgroup");
  const grid = h("table", { class: "table", "aria-label": label }, widths, h("thead", null, head), body);
  const box = h("div", { class: tall ? "scroll tall" : ask ? "scroll some" : "scroll", onscroll: onScroll }, grid);

  // Where there is little room, those that matter less give way, the last ones first.
  function shown() {
    const list = columns.filter((column) => !(view.isThin && column.wide));
    const need = () => list.reduce((sum, column) => sum + (column.width || GROWN), several ? BOX : 0);
    while (!view.isThin && need() > view.width) {
      const last = list.findLastIndex((column) => column.wide);
      if (last < 0) break;
      list.splice(last, 1);
    }
    return list;
  }

  // ── Titles, and the order ──

  /** @param {Column<T>} column */
  function sortBy(column) {
    order.isDown = order.by === column.id ? !order.isDown : !!column.num;
    order.by = column.id;
    drawTitles();
    arrange();
    if (ask) ask(0, wantedOrder());
    else draw(true);
  }

  /** @param {Column<T>} column */
  function title(column) {
    const isBy = order.by === column.id;
    const arrow = isBy ? (order.isDown ? " ↓" : " ↑") : "";
    const isSorted = column.sort || column.by;
    const text = isSorted
      ? h(
          "button",
          { type: "button", onclick: () => sortBy(column) },
          column.title,
          h("span", { "aria-hidden": "true" }, arrow),
        )
      : column.title;
    const direction = isBy ? (order.isDown ? "descending" : "ascending") : null;
    if (!column.title) return h("td", null);
    return h("th", { scope: "col", class: column.num ? "num" : null, "aria-sort": direction }, text);
  }

  function drawTitles() {
    view.isThin = isNarrow();
    const width = (/** @type {Column<T>} */ column) =>
      column.width && !(view.isThin && column.grow) ? `width:${(view.isThin && column.thin) || column.width}px` : null;
    fill(
      widths,
      several && h("col", { style: `width:${BOX}px` }),
      shown().map((column) => h("col", { style: width(column) })),
    );
    fill(head, several && h("td", { class: "box" }, several.all), shown().map(title));
  }

  function wantedOrder() {
    const by = columns.find((one) => one.id === order.by)?.by || "";
    return order.isDown ? (by.startsWith("-") ? by.slice(1) : `-${by}`) : by;
  }

  function arrange() {
    const column = columns.find((one) => one.id === order.by);
    if (!column?.sort) return;
    const keyed = rows.map((row, i) => ({ value: column.sort(row), i, row }));
    const sign = order.isDown ? -1 : 1;
    keyed.sort((a, b) => (a.value < b.value ? -sign : a.value > b.value ? sign : a.i - b.i));
    rows = keyed.map((one) => one.row);
  }

  // ── Rows ──

  /** @param {T} row */
  function follow(row) {
    if (open) open(row);
    else if (href) location.hash = href(row);
  }

  /**
   * @param {T} row
   * @param {Column<T>} column
   * @param {number} i
   */
  function cell(row, column, i) {
    const value = column.cell(row);
    const kind = column.num ? "num" : null;
    if (i > 0 || !(href || open)) return h("td", { class: kind }, value);
    const way = open
      ? h("button", { type: "button", class: "plain", onclick: () => open(row) }, value)
      : h("a", { href: href(row), title: typeof value === "string" ? value : null }, value);
    return h("th", { scope: "row", class: kind }, way);
  }

  /**
   * @param {T} row
   * @param {number} i
   */
  function line(row, i) {
    const kinds = [(href || open) && "opens", current?.(row) && "now"].filter(Boolean).join(" ");
    const onclick = (/** @type {any} */ event) => event.target.closest("a, button, input, select, .box") || follow(row);
    return h(
      "tr",
      { class: kinds || null, "aria-rowindex": i + 2, "data-key": String(key(row)), "data-i": i, onclick },
      several &&
        h(
          "td",
          { class: "box" },
          several.box(row, () => rows),
        ),
      shown().map((column, n) => cell(row, column, n)),
    );
  }

  const gap = (/** @type {number} */ count) =>
    count > 0 && h("tr", { class: "gap", "aria-hidden": "true", style: `height:${count * ROW}px` });

  function inSight() {
    if (all <= ALL_MAX) return [0, all];
    const from = Math.max(0, Math.min(Math.floor(view.top / ROW), all - 1) - SPARE);
    return [from, Math.min(all, from + Math.ceil(view.height / ROW) + 2 * SPARE)];
  }

  // What is in sight, and not here yet.
  function reach() {
    const [from, to] = inSight();
    if (!ask || (from >= start && to <= start + rows.length)) return;
    ask(Math.max(0, Math.floor((from + to - ROWS_HELD) / 2)), wantedOrder());
  }

  /** @param {boolean} [isAnew] */
  function draw(isAnew) {
    const [from, to] = inSight().map((i) => Math.max(start, Math.min(i, start + rows.length)));
    if (!isAnew && from === view.from && to === view.to) return;
    [view.from, view.to] = [from, to];
    if (!all)
      fill(
        body,
        h("tr", { class: "none" }, h("td", { colspan: head.children.length }, hasLoaded ? blank : "Loading…")),
      );
    else
      fill(
        body,
        gap(from),
        rows.slice(from - start, to - start).map((row, i) => line(row, from + i)),
        gap(all - to),
      );
  }

  function onScroll() {
    view.top = box.scrollTop;
    draw();
    reach();
  }

  box.addEventListener("keydown", (/** @type {any} */ event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    const row = step && event.target.closest("tbody tr");
    const next = row && body.querySelector(`[data-i="${+row.dataset.i + step}"]`);
    const way = next?.querySelector(event.target.closest(".box") ? "input" : "a, button");
    if (!way) return;
    event.preventDefault();
    way.focus({ preventScroll: true });
    next.scrollIntoView({ block: "nearest" });
  });

  // While somebody points at a row, its cells change and the row stays: one made anew would lose the click.
  function renew() {
    const lines = [.../** @type {NodeListOf<HTMLElement>} */ (body.querySelectorAll("[data-i]"))];
    const rowOf = (/** @type {HTMLElement} */ tr) => rows[+tr.dataset.i - start];
    const isSame = lines.length > 0 && lines.every((tr) => rowOf(tr) && String(key(rowOf(tr))) === tr.dataset.key);
    if (!isSame || lines.length !== view.to - view.from || (all <= ALL_MAX && all !== lines.length)) return draw(true);
    for (const tr of lines) {
      const fresh = line(rowOf(tr), +tr.dataset.i);
      const cells = [...fresh.children];
      if (fresh.className !== tr.className) tr.className = fresh.className;
      [...tr.children].forEach((old, i) => {
        const now = cells[i];
        if (old.innerHTML !== now.innerHTML && !old.contains(document.activeElement)) old.replaceWith(now);
      });
    }
  }

  /** isOther: these are not the same rows, changed, but others: after a search, say. They may be some of many. */
  box.update = (
    /** @type {T[]} */ next,
    /** @type {boolean} */ isOther,
    /** @type {number} */ from = 0,
    /** @type {number} */ count = next.length,
  ) => {
    const isMoved = from !== start || count !== all;
    [rows, start, all, hasLoaded] = [next, from, count, true];
    grid.setAttribute("aria-rowcount", String(all + 1));
    arrange();
    if (isOther && view.top) box.scrollTop = view.top = 0;
    if (isOther || isMoved) draw(true);
    else renew();
    reach();
  };
  box.refresh = () => draw(true);

  new ResizeObserver(([entry]) => {
    const { width, height } = entry.contentRect;
    const before = shown().length;
    view.width = width || view.width;
    const isOther = shown().length !== before;
    if (isOther) drawTitles();
    if (!isOther && height <= view.height) return;
    view.height = Math.max(view.height, height);
    draw(true);
    reach();
  }).observe(box);
  const narrow = matchMedia("(max-width: 760px)");
  const turn = () => {
    if (!box.isConnected) return narrow.removeEventListener("change", turn);
    drawTitles();
    draw(true);
  };
  narrow.addEventListener("change", turn);
  drawTitles();
  return box;
}
