// A workflow: its picture, its text and its form are three views of one draft, always in step.

import { h, fill, focusMain, isNarrow } from "../dom.js";
import { flowsWith } from "../flows.js";
import { button, choose as chooser, failure, notAllowed, state, withCode } from "../parts/controls.js";
import { attempt, copy, dialog, toast } from "../parts/dialog.js";
import { code } from "../parts/code.js";
import { address, again } from "../routes.js";
import { may } from "../session.js";
import { makeCanvas } from "./canvas.js";
import { makeDock } from "./dry-run-and-log-panel.js";
import { pullPart } from "./drag.js";
import { open } from "./draft.js";
import * as edits from "./edits.js";
import { makeForm } from "./form.js";
import { COMMON_SOURCES, makePalette, parts } from "./parts.js";
import { publish, versions } from "./publish.js";
import { numbersOf } from "./numbers.js";
import { ROLLOUTS, noticesOf, troublesOf } from "./status.js";
import { isJson, read, translate } from "./text.js";
import { tell } from "../screens/workflows.js";

/** @typedef {import("./canvas.js").Chosen} Chosen */

/** @param {import("../routes.js").Context} context */
export default function editor(context) {
  const draft = open(context.part || "new");
  const place = h("div", { class: "editor" }, h("header", { class: "head" }, h("h1", null, draft.name)));
  Promise.all([parts(), draft.load()]).then(
    ([known]) => place.isConnected && build(place, draft, known, context),
    (error) =>
      fill(
        place,
        h(
          "div",
          { class: "sheetless" },
          h("h1", null, draft.name),
          error.status === 403
            ? notAllowed("view this workflow", error.message)
            : failure(error.message, "The workflow was not changed.", again),
        ),
      ),
  );
  return place;
}

/**
 * @param {HTMLElement} place
 * @param {import("./draft.js").Draft} draft
 * @param {import("./edits.js").Part[]} known
 * @param {import("../routes.js").Context} context
 */
function build(place, draft, known, { query, keep, watch, leaving }) {
  const mayChange = may("workflow apply");
  /** @type {Chosen} */
  const chosen = { step: query.get("step"), edge: null };
  if (!draft.step(chosen.step)) chosen.step = null;
  let side = query.get("side") || "step";
  const partOf = (/** @type {import("./draft.js").Step} */ step) =>
    known.find((part) => part.use === step.use && part.kind === step.kind);
  const flows = numbersOf(draft, watch);
  /** @type {import("../flows.js").Flow | undefined} */
  let flow;
  /** @type {any} how far the newest version is on its way to the daemons */
  let rollout;

  const troubles = () => troublesOf(flow, rollout);

  // ── What is chosen ──

  /** @param {Partial<Chosen>} next */
  function choose(next) {
    Object.assign(chosen, { step: null, edge: null }, next);
    if (side === "text" && !chosen.edge) drawTitle();
    else if (next.step || next.edge) side = "step";
    canvas.draw();
    drawSide();
    dock.mark();
    keep({ step: chosen.step || "" });
  }
  const done = (/** @type {string} */ name) => {
    if (name === draft.name) again();
    else location.hash = address("workflow", name);
  };
  const whereChosen = (/** @type {import("./edits.js").Part} */ part) => {
    const [after, before] = chosen.edge || [chosen.step || draft.plan.steps.at(-1)?.name];
    return { after, before: part.kind === "step" ? before : undefined };
  };
  /**
   * @param {import("./edits.js").Part} part
   * @param {import("./drag.js").Where} [where]
   */
  const add = async (part, where = whereChosen(part)) => {
    const name = await edits.add(draft, part, where);
    palette.closest("dialog")?.close();
    if (where.at) canvas.stage.move(name, where.at);
    choose({ step: name });
    if (!isNarrow()) canvas.find(name)?.focus({ preventScroll: true });
  };

  // ── The parts of the screen ──

  const pull = (/** @type {import("./edits.js").Part} */ part, /** @type {PointerEvent} */ event) =>
    pullPart(canvas.stage, draft, event, (where) =>
      add(part, part.kind === "step" ? where : { ...where, before: undefined }),
    );
  const palette = makePalette(known, (part) => add(part), pull);
  const showPalette = () => dialog("Add a step", palette, { onclose: () => grid.prepend(palette) });
  const canvas = makeCanvas(draft, {
    chosen,
    choose,
    mayChange,
    add: showPalette,
    flowOf: flows.of,
    titleOf: (step) => (step.use === "function" ? "Function" : partOf(step)?.title || step.use),
    hint: () =>
      mayChange && [
        h("h2", null, "Choose a source"),
        h("p", null, "Select the source of the records here, or in the list on the left."),
        h(
          "div",
          { class: "row" },
          known.filter(({ id }) => COMMON_SOURCES.includes(id)).map((part) => button(part.title, () => add(part))),
        ),
      ],
  });
  const addDestination = () => {
    const pick = (/** @type {import("./edits.js").Part} */ part) => {
      box.close();
      add(part);
    };
    const destinations = known.filter(({ kind }) => kind === "destination");
    const box = dialog("Add a destination", makePalette(destinations, pick));
  };
  const form = makeForm(draft, { partOf, mayChange, addDestination });
  const dock = makeDock(draft, {
    chosen,
    choose,
    mayTry: may("workflow try"),
    troubles,
    onOpen(tab) {
      keep({ dock: tab });
      requestAnimationFrame(canvas.fit);
    },
  });

  // ── The text ──

  const words = h("p", { class: "check", role: "status" });
  const area = code(draft.text, {
    label: "Workflow source text",
    oninput: (typed) => draft.change(typed, true),
    readOnly: !mayChange,
  });
  const language = chooser(
    "Language",
    [
      ["lua", "Lua"],
      ["json", "JSON"],
    ],
    isJson(draft.text) ? "json" : "lua",
    async (id) => {
      const toJson = id === "json";
      if (toJson === isJson(draft.text)) return;
      const isCurrent = await draft.flush().catch(() => false); // The plan must include the last keystrokes.
      const isWhole = (read(draft.text)?.root.entries || []).every(
        ({ key }) => typeof key === "number" || ["doc", "on", "steps"].includes(key),
      );
      const fresh = isCurrent && isWhole && draft.isReadable && translate(draft.plan, toJson);
      if (fresh) {
        draft.file = draft.file.replace(/\.\w+$/, toJson ? ".json" : ".lua");
        draft.change(fresh);
      } else {
        language.set(isJson(draft.text) ? "json" : "lua");
        const reason = isCurrent ? "uses features that cannot be converted" : "could not be checked and converted";
        toast(`This workflow ${reason} to the other language.`);
      }
    },
  );
  const textView = h(
    "div",
    { class: "textview" },
    h(
      "div",
      { class: "row" },
      mayChange && language,
      button("Copy", () => copy(draft.text, "The workflow"), { sign: "copy", only: true, kind: "quiet" }),
    ),
    area,
    words,
  );
  function drawText() {
    const { problems } = draft.plan;
    area.set(draft.text);
    area.point(problems.map(({ line }) => line));
    language.set(isJson(draft.text) ? "json" : "lua");
    const [first] = problems;
    words.className = first ? "check bad" : "check";
    const where = first?.line ? `Line ${first.line}: ` : "";
    const said = first
      ? `${where}${first.message}${draft.isReadable ? "" : ". The diagram updates when this error is fixed."}`
      : "The text and the diagram are in sync.";
    if (words.textContent !== said) words.textContent = said;
  }

  // ── Beside the picture ──

  const sidebar = h("aside", { class: "side", "aria-label": "Selected step" });
  const tabs = chooser(
    "Side panel",
    [
      ["step", "Step"],
      ["text", "Text"],
    ],
    side,
    (id) => {
      side = id;
      keep({ side: id === "text" ? id : "" });
      drawSide();
    },
  );
  function drawSide() {
    const isText = side === "text";
    if (grid.classList.contains("text") !== isText) {
      grid.classList.toggle("text", isText);
      requestAnimationFrame(canvas.fit);
    }
    tabs.set(side);
    if (isText) drawText();
    else if (chosen.edge) flows.draw(form.element, chosen.edge, mayChange);
    else form.draw(chosen.step);
    fill(sidebar, tabs, isText ? textView : form.element);
  }

  // ── The head ──

  const title = h("div", { class: "title" });
  let titled = "";
  const notices = h("div", { class: "notices", role: "status" });
  let noticed = "";
  const discard = button(
    "Discard draft",
    () => {
      draft.discard();
      toast("The draft was discarded.", () => draft.undo());
    },
    { kind: "quiet" },
  );
  const undo = button("Undo", () => draft.undo(), { sign: "undo", only: true, kind: "quiet" });
  const redo = button("Redo", () => draft.redo(), { sign: "redo", only: true, kind: "quiet" });
  const pause = button("Pause", () => hold(), { changes: true });
  const send = button("Publish…", () => go(), { kind: "main", changes: true });
  const hold = () => {
    const isPaused = flow.state === "paused";
    attempt(
      () => tell(draft.name, isPaused ? "start" : "pause"),
      isPaused
        ? "The workflow resumes from where it stopped."
        : "The workflow is paused. Its sources keep their positions.",
    );
  };
  const go = async () => {
    if ((await attempt(() => draft.flush())) === undefined) return undefined;
    const [first] = draft.plan.problems;
    if (!first) return publish(draft, done);
    if (!dock.isOpen("problems")) dock.open("problems");
    return toast(`Fix this problem first: ${first.message}`);
  };
  function drawNotices() {
    const lines = noticesOf(draft, flow, rollout);
    const said = JSON.stringify([lines, troubles()]);
    if (said === noticed) return;
    noticed = said;
    fill(
      notices,
      lines.map(([kind, line]) => h("p", { class: kind }, withCode(line))),
    );
    dock.showTroubles();
  }
  function drawTitle() {
    drawNotices();
    const { version } = draft.published;
    const name = draft.isNew && draft.name === "new" ? "New workflow" : draft.name;
    const word = draft.isChanged ? `Draft of version ${version + 1}` : `Version ${draft.active.version}`;
    const said = JSON.stringify([name, word, flow?.state, flow?.message, rollout]);
    if (said !== titled) {
      fill(
        title,
        h("a", { href: address("workflows") }, "Workflows"),
        h("h1", { title: name }, name),
        flow && state(flow.state, undefined, flow.message),
        version ? button(word, () => versions(draft, { mayChange, done }), { kind: "small" }) : null,
        ROLLOUTS[rollout?.state]?.(rollout),
      );
    }
    titled = said; // numbers change all the time, and who presses a button means the one that is there
    const focused = document.activeElement;
    discard.hidden = !draft.isChanged || (draft.isNew && !draft.plan.steps.length);
    undo.disabled = !draft.before.length;
    redo.disabled = !draft.undone.length;
    pause.hidden = !flow || draft.isNew || !may("workflow pause");
    pause.textContent = flow?.state === "paused" ? "Resume" : "Pause";
    send.hidden = !mayChange;
    if (send.dataset.held == null) send.disabled = !draft.plan.steps.length || !draft.isChanged;
    if (focused?.matches(":disabled, [hidden]")) focusMain(); // The next button could discard the draft.
  }

  // ── In step ──

  const isTyping = () =>
    sidebar.contains(document.activeElement) && !!document.activeElement.closest("input, textarea");
  draft.hearers.add((what) => {
    drawTitle();
    if (!draft.step(chosen.step)) chosen.step = null;
    if (what === "plan") {
      canvas.draw();
      if (isNarrow() || !canvas.element.dataset.isFit) canvas.fit();
      canvas.element.dataset.isFit = "yes";
      dock.renew();
    }
    if (side === "text") drawText();
    else if (isTyping()) form.drawProblems(chosen.step);
    else drawSide();
  });
  // The place where the workflow runs knows a new state before the cluster's list does.
  const withLiveState = (/** @type {import("../flows.js").Flow} */ listed) => {
    const { state: word, message, stall, waiting_for } = flows.now();
    // The list reports the worst state of all places, which one healthy place must not hide.
    const hasOnePlace = listed && listed.nodes.length + listed.daemons.length <= 1 && listed.state !== "away";
    return word && hasOnePlace ? { ...listed, state: word, message, stall, waiting_for } : listed;
  };
  flows.changed(() => {
    canvas.drawFlows();
    flow = withLiveState(flow);
    drawTitle();
  });
  draft.watchPublished(watch);
  const only = `name:${draft.name}`;
  watch(flowsWith({ only }), (body, status) => {
    flow = withLiveState(status === 200 ? body.items[0] : null);
    drawTitle();
  });
  watch(`/rollouts?only=${only}`, (body, status) => {
    rollout = status === 200 && body.items[0];
    drawTitle();
  });

  const keys = (/** @type {any} */ event) => {
    const typing = event.target.closest("input, textarea, select, dialog");
    const isWithControl = event.ctrlKey || event.metaKey;
    const key = event.key.toLowerCase();
    if (isWithControl && key === "enter") {
      if (!dock.isOpen("dry")) dock.open("dry");
    } else if (isWithControl && key === "z" && !typing) {
      if (event.shiftKey) draft.redo();
      else draft.undo();
    } else if (key === "a" && !typing && !isWithControl && mayChange) {
      if (palette.offsetParent) palette.querySelector("input").focus();
      else showPalette();
    } else {
      return;
    }
    event.preventDefault();
  };
  addEventListener("keydown", keys);
  const resized = new ResizeObserver(() => canvas.fit());
  resized.observe(canvas.element);
  leaving(() => {
    removeEventListener("keydown", keys);
    resized.disconnect();
    dock.close();
  });

  const grid = h(
    "div",
    { class: mayChange ? "workbench" : "workbench reading" },
    mayChange && palette,
    canvas.element,
    sidebar,
    dock.element,
  );
  const dry = button("Dry run", () => dock.open("dry"), { title: "Ctrl Enter" });
  fill(
    place,
    h(
      "header",
      { class: "head" },
      title,
      h("div", { class: "row" }, mayChange && [discard, undo, redo], pause, dry, send),
    ),
    notices,
    grid,
  );
  drawTitle();
  canvas.draw();
  drawSide();
  if (query.get("dock")) dock.open(query.get("dock"));
  else dock.renew();
  requestAnimationFrame(canvas.fit);
}
