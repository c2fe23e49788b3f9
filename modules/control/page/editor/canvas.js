// The picture of a workflow: steps, and what flows between them. It is moved by the pointer and by keys.

import { h, fill, isNarrow } from "../dom.js";
import { count, short } from "../numbers.js";
import { button } from "../parts/controls.js";
import { dialog } from "../parts/dialog.js";
import { listen } from "./drag.js";
import * as edits from "./edits.js";
import { layout } from "./layout.js";

const ZOOM_MIN = 0.4;
const ZOOM_MAX = 1.6;
const FIT_MIN = 0.55;

/** @typedef {{ step: string | null, edge: [from: string, to: string] | null }} Chosen */
/** @typedef {{ rate: number | null, count: number, failed: number, waits?: number }} Flow what passes a connection */

const sizes = () => (isNarrow() ? { w: 152, x: 14, y: 60, h: 46 } : { w: 176, x: 72, y: 52, h: 46 });

/**
 * @param {number[]} from
 * @param {number[]} to
 */
function curve([x1, y1], [x2, y2]) {
  const bend = Math.max(24, Math.abs(y2 - y1) * 0.55);
  return `M${x1} ${y1}C${x1} ${y1 + bend} ${x2} ${y2 - bend} ${x2} ${y2}`;
}

/**
 * @param {import("./draft.js").Draft} draft
 * @param {{ chosen: Chosen, choose: (chosen: Partial<Chosen>) => void, flowOf: (from: string, to: string) => Flow | null,
 *   titleOf: (step: import("./draft.js").Step) => string, mayChange: boolean, hint: () => import("../dom.js").Kid,
 *   add: () => void }} around
 */
export function makeCanvas(draft, around) {
  const { chosen, choose, flowOf, titleOf, mayChange } = around;
  const threads = h("svg", { class: "edges", "aria-hidden": "true" });
  const pulls = h("svg", { class: "edges pulls", "aria-hidden": "true" }); // what somebody pulls now
  const world = h("div", { class: "world" });
  const hint = h("div", { class: "hint" });
  const canvas = h("div", {
    class: "canvas",
    role: "group",
    "aria-label":
      "Workflow steps. Use the arrow keys to move between steps, C to connect a step, and Delete to remove it.",
  });
  /** @type {Map<string, [number, number]>} where somebody moved steps to, until the page is left */
  const moved = new Map();
  const view = { zoom: 1, x: 0, y: 0 };
  let laid = layout([], sizes());

  const place = () => (world.style.transform = `translate(${view.x}px,${view.y}px) scale(${view.zoom})`);
  const find = (/** @type {string} */ name) =>
    /** @type {HTMLElement} */ (world.querySelector(`[data-step="${CSS.escape(name)}"]`));

  // ── Drawing ──

  /** @param {import("./draft.js").Step} step */
  function drawStep(step) {
    const [x, y] = laid.at.get(step.name);
    const wrong = draft.problemsOf(step)[0];
    const isChosen = chosen.step === step.name;
    const kinds = ["step", step.kind === "step" ? "transform" : step.kind, isChosen && "now", wrong && "faulty"];
    const title = titleOf(step);
    return h(
      "button",
      {
        type: "button",
        class: kinds.filter(Boolean).join(" "),
        "data-step": step.name,
        tabindex: (chosen.step || draft.plan.steps[0].name) === step.name ? "0" : "-1", // one stop for Tab; arrows do the rest
        style: `left:${x}px;top:${y}px;width:${sizes().w}px`,
        "aria-pressed": String(isChosen),
        onfocus: () => pointer.isPressed() || isChosen || choose({ step: step.name }),
      },
      h("b", null, step.name),
      h("small", null, wrong ? wrong.message : title),
      h("span", { class: "unseen" }, `, ${step.kind}`),
      mayChange &&
        step.kind !== "destination" &&
        h("i", { class: "port", title: "Drag to another step to connect them" }),
    );
  }

  /**
   * @param {string} from
   * @param {string} to
   */
  function saidOf(from, to) {
    const flow = flowOf(from, to);
    const where = h("span", { class: "unseen" }, `, from ${from} to ${to}`);
    if (!flow) return [h("span", null, draft.isChanged ? "not published" : ""), where];
    return [
      h("b", null, flow.rate == null ? short(flow.count) : `${count(flow.rate)}/s`),
      flow.waits ? h("span", null, `${short(flow.waits)} queued`) : null,
      flow.failed ? h("span", { class: "bad" }, `${count(flow.failed)} failed`) : null,
      where,
    ];
  }

  /**
   * @param {string} from
   * @param {string} to
   */
  function drawEdge(from, to) {
    const { w, h: high, y: gap } = sizes();
    const [a, b] = [laid.at.get(from), laid.at.get(to)];
    const [start, end] = [
      [a[0] + w / 2, a[1] + high],
      [b[0] + w / 2, b[1]],
    ];
    const flow = flowOf(from, to);
    const isChosen = chosen.edge?.[0] === from && chosen.edge[1] === to;
    const pick = () => choose({ edge: [from, to] });
    const kinds = ["edge", isChosen && "now", !flow && "new", flow?.failed && "failed"].filter(Boolean).join(" ");
    const width = flow ? 1.2 + Math.log10(1 + (flow.rate || 0)) * 0.9 : 1.6;
    const line = h(
      "g",
      { class: kinds },
      h("path", { class: "hit", d: curve(start, end), "data-from": from, "data-to": to, onclick: pick }),
      h("path", { class: "line", d: curve(start, end), "stroke-width": width.toFixed(1) }),
    );
    const isLeft = start[0] > end[0] + 8;
    const mark = h(
      "button",
      {
        type: "button",
        class: `flow ${isLeft ? "left" : ""} ${isChosen ? "now" : ""}`.trim(),
        style: `left:${end[0] + (isLeft ? -12 : 12)}px;top:${end[1] - gap / 2 - 4}px`,
        "data-from": from,
        "data-to": to,
        onclick: pick,
      },
      saidOf(from, to),
    );
    return { line, mark };
  }

  const edges = () =>
    draft.plan.steps.flatMap((step) =>
      step.after.filter((from) => laid.at.has(from)).map((from) => drawEdge(from, step.name)),
    );

  function draw() {
    laid = layout(draft.plan.steps, sizes());
    if (!isNarrow()) for (const [name, at] of moved) if (laid.at.has(name)) laid.at.set(name, at);
    const drawn = edges();
    fill(
      threads,
      drawn.map(({ line }) => line),
    );
    threads.setAttribute("width", String(laid.width + 20));
    threads.setAttribute("height", String(laid.height + 20));
    fill(
      world,
      threads,
      draft.plan.steps.map(drawStep),
      drawn.map(({ mark }) => mark),
      pulls,
    );
    const isEmpty = !draft.plan.steps.length;
    hint.hidden = !isEmpty;
    fill(hint, isEmpty && around.hint());
  }

  /** Only the numbers and threads: what somebody points at stays. */
  function drawFlows() {
    fill(
      threads,
      edges().map(({ line }) => line),
    );
    for (const mark of /** @type {NodeListOf<HTMLElement>} */ (world.querySelectorAll(".flow"))) {
      fill(mark, saidOf(mark.dataset.from, mark.dataset.to));
    }
  }

  // ── Room ──

  function fit() {
    const box = canvas.getBoundingClientRect();
    if (!box.width) return;
    const isThin = isNarrow();
    const width = laid.width + (isThin ? 0 : 130); // room for the numbers
    if (isThin) {
      view.zoom = Math.min(1, (box.width - 24) / width);
      canvas.style.height = `${Math.max(220, laid.height * view.zoom + (mayChange ? 88 : 44))}px`;
      view.y = 20;
    } else {
      canvas.style.height = "";
      view.zoom = Math.max(FIT_MIN, Math.min(1, (box.width - 40) / width, (box.height - 44) / laid.height));
      view.y = Math.max(20, Math.min(48, (box.height - laid.height * view.zoom) / 2));
    }
    view.x = Math.max(20, (box.width - laid.width * view.zoom) / 2);
    place();
  }

  /** @param {number} by */
  function scale(by) {
    const box = canvas.getBoundingClientRect();
    const zoom = Math.max(ZOOM_MIN, Math.min(ZOOM_MAX, view.zoom * by));
    const [x, y] = [box.width / 2, box.height / 2];
    view.x = x - ((x - view.x) * zoom) / view.zoom;
    view.y = y - ((y - view.y) * zoom) / view.zoom;
    view.zoom = zoom;
    place();
  }

  // ── The pointer ──

  /** @type {import("./drag.js").Stage} */
  const stage = {
    element: canvas,
    view: () => view,
    pan(x, y) {
      [view.x, view.y] = [x, y];
      place();
    },
    at: (name) => laid.at.get(name),
    move(name, to) {
      if (to) moved.set(name, to);
      else moved.delete(name);
      draw();
    },
    mark(edge) {
      for (const line of threads.querySelectorAll(".drop")) line.classList.remove("drop");
      const [from, to] = (edge || []).map(CSS.escape);
      if (edge) threads.querySelector(`[data-from="${from}"][data-to="${to}"]`)?.parentElement.classList.add("drop");
    },
    pull: (from, to) => fill(pulls, from && h("path", { class: "pull", d: curve(from, to) })),
    sizes,
  };
  const pointer = listen(stage, draft, {
    mayChange,
    choose(step) {
      choose({ step });
      if (step && !isNarrow()) find(step)?.focus({ preventScroll: true });
    },
  });
  canvas.addEventListener(
    "wheel",
    (/** @type {WheelEvent} */ event) => {
      if (isNarrow()) return;
      event.preventDefault();
      if (event.ctrlKey) return scale(event.deltaY < 0 ? 1.1 : 0.9);
      [view.x, view.y] = [view.x - event.deltaX, view.y - event.deltaY];
      place();
    },
    { passive: false },
  );

  // ── Keys ──

  /** @param {string} name */
  function askConnect(name) {
    const can = draft.plan.steps.filter((step) => !edits.refusal(draft, name, step.name));
    const line = (/** @type {import("./draft.js").Step} */ step) => {
      const go = () => {
        box.close();
        edits.connect(draft, name, step.name);
      };
      return h("li", null, button(step.name, go, { kind: "quiet" }), h("small", null, titleOf(step)));
    };
    const none = h("p", null, "This step is already connected to all possible steps. Add another step first.");
    const box = dialog(
      `Connect ${name} to another step`,
      can.length ? h("ul", { class: "links" }, can.map(line)) : none,
    );
  }

  canvas.addEventListener("keydown", (/** @type {any} */ event) => {
    const step = draft.step(event.target.dataset?.step);
    if (!step || event.ctrlKey || event.metaKey) return;
    const row = draft.plan.steps
      .filter(({ name }) => Math.abs(laid.at.get(name)[1] - laid.at.get(step.name)[1]) < 20)
      .sort((a, b) => laid.at.get(a.name)[0] - laid.at.get(b.name)[0])
      .map(({ name }) => name);
    const at = row.indexOf(step.name);
    const to = {
      ArrowDown: draft.next(step.name)[0]?.name,
      ArrowUp: step.after[0],
      ArrowLeft: row[at - 1],
      ArrowRight: row[at + 1],
    }[event.key];
    const isChange = ["Delete", "Backspace", "c"].includes(event.key) && mayChange;
    if (!to && !isChange) return;
    event.preventDefault();
    if (to) find(to).focus();
    else if (event.key === "c") askConnect(step.name);
    else {
      const near = step.after[0] || draft.next(step.name)[0]?.name;
      edits.remove(draft, step.name).then(() => near && find(near)?.focus());
    }
  });

  const tools = h(
    "div",
    { class: "zoom" },
    mayChange && button("Add a step", around.add, { sign: "plus", kind: "adding" }),
    button(
      "Fit into view",
      () => {
        moved.clear();
        draw();
        fit();
      },
      { sign: "fit", only: true, kind: "quiet" },
    ),
  );
  fill(canvas, world, hint, tools);
  return { element: canvas, draw, drawFlows, fit, find, stage };
}
