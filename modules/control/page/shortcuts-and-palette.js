// Keys, and the palette: find or do anything by its name.

import { all } from "./api.js";
import { h, fill, say } from "./dom.js";
import * as frame from "./frame.js";
import { live } from "./live.js";
import { dialog } from "./parts/dialog.js";
import { ROUTES, address } from "./routes.js";
import { may } from "./session.js";
import { store, turn } from "./theme.js";

const FOUND_MAX = 9;
const SECOND_KEY_MS = 1200;

/** @typedef {{ kind: string, name: string, act: () => void, key?: string }} Command */

const goTo = (/** @type {string} */ where) => () => {
  location.hash = where;
};

/** @returns {Command[]} */
function commands() {
  const routes = Object.entries(ROUTES).filter(([, route]) => route.key && (!route.needs || may(route.needs)));
  return [
    ...routes.map(([id, { title, key }]) => ({
      kind: "Go to",
      name: title,
      act: goTo(address(id)),
      key: `G ${key.toUpperCase()}`,
    })),
    may("workflow apply") && { kind: "Action", name: "Create a workflow", act: goTo(address("workflow", "new")) },
    may("daemon invite") && { kind: "Action", name: "Add a daemon", act: goTo(address("daemons", "", { add: "1" })) },
    {
      kind: "Action",
      name: "Switch theme (light or dark)",
      act: () => say(`Switched to the ${turn()} theme`),
      key: "T",
    },
    {
      kind: "Action",
      name: live.isPaused ? "Resume live updates" : "Pause live updates",
      act: () => frame.hold(!live.isPaused),
      key: ".",
    },
    { kind: "Action", name: "Keyboard shortcuts", act: shortcuts, key: "?" },
  ].filter(Boolean);
}

// Things of the cluster, by their names: asked for when somebody looks.
const THINGS = [
  { kind: "Workflow", path: "/definitions", needs: "workflow published", route: "workflow" },
  { kind: "Daemon", path: "/daemons", needs: "daemon list", route: "daemons" },
  { kind: "Septum", path: "/septa", needs: "septa", route: "data" },
  { kind: "Stream", path: "/streams?only=internal:false", needs: "streams", route: "streams" },
];

/** @param {(found: Command[]) => void} take */
function findThings(take) {
  for (const { kind, path, route } of THINGS.filter(({ needs }) => may(needs))) {
    const named = (/** @type {any[]} */ rows) =>
      rows.map(({ name }) => ({ kind, name, act: goTo(address(route, name)) }));
    all(path).then(
      (rows) => take(named(rows)),
      () => {},
    ); // who may not see them doesn't find them
  }
}

export function openPalette() {
  if (document.querySelector("dialog.palette")) return;
  const known = commands();
  const list = h("ul", { role: "listbox", id: "found", "aria-label": "Search results" });
  /** @type {Command[]} */
  let found = [];
  let at = 0;
  const input = h("input", {
    type: "text",
    role: "combobox",
    "aria-expanded": "true",
    "aria-controls": "found",
    "aria-label": "Search for a workflow, daemon, septum (bucket) or command",
    placeholder: "Workflow, daemon, septum (bucket) or command",
    autocomplete: "off",
    spellcheck: "false",
    oninput: () => look(),
  });
  const box = h(
    "dialog",
    {
      class: "palette",
      "aria-label": "Search",
      onclose: () => box.remove(),
      onclick: (/** @type {Event} */ event) => event.target === box && box.close(),
    },
    input,
    list,
  );

  function look(isSame = false) {
    const words = input.value.toLowerCase().split(/\s+/).filter(Boolean);
    const fits = (/** @type {Command} */ one) =>
      words.every((word) => `${one.kind} ${one.name}`.toLowerCase().includes(word));
    found = known.filter(fits).slice(0, FOUND_MAX);
    if (!isSame) at = 0;
    draw();
  }
  /**
   * @param {Command} one
   * @param {number} i
   */
  const line = (one, i) =>
    h(
      "li",
      { role: "option", id: `o${i}`, "aria-selected": String(i === at), onclick: () => run(i) },
      h("small", null, one.kind),
      h("span", null, one.name),
      one.key && h("kbd", null, one.key),
    );
  function draw() {
    fill(
      list,
      found.length
        ? found.map(line)
        : h("li", { class: "none", role: "option", "aria-disabled": "true" }, "No results found."),
    );
    input.setAttribute("aria-activedescendant", found.length ? `o${at}` : "");
  }
  function run(/** @type {number} */ i) {
    box.close();
    found[i]?.act();
  }
  input.addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => {
    const step = { ArrowDown: 1, ArrowUp: found.length - 1 }[event.key];
    if (step != null && found.length) {
      event.preventDefault();
      at = (at + step) % found.length;
      draw();
    } else if (event.key === "Enter") {
      event.preventDefault();
      run(at);
    }
  });
  document.body.append(box);
  box.showModal();
  look();
  findThings((more) => {
    known.push(...more);
    look(true);
  });
}

function shortcuts() {
  const rows = [
    ["Ctrl K", "Search or run a command"],
    ["/", "Search this page"],
    ...Object.values(ROUTES)
      .filter((route) => route.key)
      .map((route) => [`G ${route.key.toUpperCase()}`, `Go to ${route.title}`]),
    ["T", "Switch theme (light or dark)"],
    [".", "Pause or resume live updates"],
    ["↑ ↓", "Move between table rows or workflow steps"],
    ["A", "In a workflow: add a step"],
    ["C", "In a workflow: connect the selected step"],
    ["Del", "In a workflow: remove the selected step"],
    ["Ctrl Z", "In a workflow: undo"],
    ["Ctrl ⏎", "In a workflow: dry run"],
  ];
  const keys = (/** @type {string} */ text) => text.split(" ").map((key) => h("kbd", null, key));
  const toggle = h("input", {
    type: "checkbox",
    checked: store.get("keys") !== "off",
    onchange: (/** @type {any} */ event) => store.set("keys", event.target.checked ? "on" : "off"),
  });
  dialog("Keyboard shortcuts", [
    h(
      "dl",
      { class: "keys" },
      rows.map(([key, text]) => h("div", null, h("dt", null, keys(key)), h("dd", null, text))),
    ),
    h("label", { class: "switch" }, toggle, "Enable single-key shortcuts. Turn this off if you use voice control."),
  ]);
}

let secondUntil = 0;

/** @param {any} event */
function press(event) {
  const isWithControl = event.ctrlKey || event.metaKey;
  const key = event.key.toLowerCase();
  if (!document.getElementById("nav")) return; // nobody is signed in
  if (isWithControl && key === "k") {
    event.preventDefault();
    return openPalette();
  }
  if (key === "escape" && frame.isMenuOpen()) return frame.openMenu(false);
  const isTyping = event.target.closest?.("input, textarea, select, dialog");
  if (isWithControl || event.altKey || isTyping || store.get("keys") === "off") return;
  if (Date.now() < secondUntil) {
    secondUntil = 0;
    const to = Object.entries(ROUTES).find(([, route]) => route.key === key);
    if (to) location.hash = address(to[0]);
    return;
  }
  const does = {
    g: () => (secondUntil = Date.now() + SECOND_KEY_MS),
    t: () => say(`Switched to the ${turn()} theme`),
    "?": shortcuts,
    ".": () => frame.hold(!live.isPaused),
    "/": () => /** @type {HTMLElement} */ (document.querySelector("[data-search]"))?.focus(),
  }[key];
  if (!does) return;
  event.preventDefault();
  does();
}

export const listen = () => addEventListener("keydown", press);
