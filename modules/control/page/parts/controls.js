// Buttons, fields, states: the small parts that screens are made of.

import { h, fill } from "../dom.js";
import { count } from "../numbers.js";
import { live, onConnection } from "../live.js";

const ICONS = {
  menu: "M3 5h14M3 10h14M3 15h14",
  close: "M5 5l10 10M15 5L5 15",
  search: "M9 3.5a5.5 5.5 0 1 0 0 11 5.5 5.5 0 0 0 0-11M13 13l4 4",
  copy: "M7 7h9v10H7zM4 13V3h9",
  plus: "M10 4v12M4 10h12",
  undo: "M7 5L4 8l3 3M4 8h8a4 4 0 0 1 0 8H8",
  redo: "M13 5l3 3-3 3M16 8H8a4 4 0 0 0 0 8h4",
  pause: "M7 4v12M13 4v12",
  play: "M6 4l10 6-10 6z",
  light: "M10 3a7 7 0 1 0 0 14zM10 3a7 7 0 0 1 0 14",
  out: "M10 3v13M5 11l5 5 5-5",
  fit: "M4 8V4h4M12 4h4v4M16 12v4h-4M8 16H4v-4",
};

/** @param {keyof typeof ICONS} name */
export const icon = (name) =>
  h("svg", { viewBox: "0 0 20 20", class: "icon", "aria-hidden": "true" }, h("path", { d: ICONS[name] }));

export const mark = () =>
  h(
    "svg",
    { viewBox: "0 0 20 20", class: "mark", "aria-hidden": "true" },
    h("path", { d: "M10 2v4C10 12 3 10 3 18M10 6c0 6 7 4 7 12M10 9v9" }),
  );

// ── Buttons ──

// While nothing can be sent, nothing that changes something can be pressed.
onConnection(() => {
  const isLost = live.lost != null;
  for (const control of /** @type {NodeListOf<HTMLButtonElement>} */ (document.querySelectorAll("[data-changes]"))) {
    if (isLost && !control.disabled) {
      control.dataset.held = "";
      control.disabled = true;
    } else if (!isLost && control.dataset.held != null) {
      delete control.dataset.held;
      control.disabled = false;
    }
  }
});

/**
 * @param {string} label with an icon alone, it is for screen readers and the tooltip
 * @param {(event: MouseEvent) => any} onclick
 * @param {{ kind?: string, sign?: keyof typeof ICONS, only?: boolean, changes?: boolean, [property: string]: any }} [options]
 *   changes: it asks the cluster to change something
 * @returns {HTMLButtonElement}
 */
export function button(label, onclick, { kind = "", sign, only, changes, ...properties } = {}) {
  const isHeld = changes && live.lost != null && !properties.disabled;
  return h(
    "button",
    {
      type: "button",
      class: `button ${kind} ${only ? "only" : ""}`.trim(),
      onclick,
      "aria-label": only ? label : null,
      title: only ? label : null,
      "data-changes": changes,
      "data-held": isHeld,
      ...properties,
      disabled: isHeld || properties.disabled,
    },
    sign && icon(sign),
    only ? null : label,
  );
}

/**
 * @param {string} label
 * @param {string} href
 * @param {string} [kind]
 */
export const link = (label, href, kind = "") => h("a", { class: `button ${kind}`.trim(), href }, label);

// ── States: a shape and a word, never colour alone. Healthy is quiet ──

/** @type {Record<string, "good" | "warn" | "bad" | "idle">} */
const STATES = {
  running: "good",
  done: "good",
  alive: "good",
  connected: "good",
  voter: "good",
  suspect: "warn",
  slow: "warn",
  warning: "warn",
  waiting: "warn",
  away: "warn",
  joining: "warn",
  starting: "warn",
  stopping: "idle",
  failed: "bad",
  stalled: "bad",
  wrong: "bad",
  dead: "bad",
  problem: "bad",
  refused: "bad",
};

/** @type {Record<string, string>} */
const STATE_LABELS = { away: "offline", wrong: "invalid", refused: "rejected" };

/** The label for a state that the API reports. @param {string} name */
export const stateLabel = (name) => STATE_LABELS[name] || name;

/**
 * @param {string} name
 * @param {string} [word]
 * @param {string} [why] as tooltip
 */
export const state = (name, word = stateLabel(name), why) =>
  h("span", { class: `state ${STATES[name] || "idle"}`, title: why }, h("i", { "aria-hidden": "true" }), word);

/** Shows the parts of a message that are between backticks as code. @param {string} [text] */
export const withCode = (text) =>
  (text || "").split(/`([^`]+)`/).map((part, i) => (i % 2 ? h("code", null, part) : part));

/**
 * What stands where there is nothing yet: what will be here, why one wants it, and the first step.
 * @param {string} title
 * @param {import("../dom.js").Kid} text
 * @param {...import("../dom.js").Kid} actions
 */
export const empty = (title, text, ...actions) =>
  h("div", { class: "blank" }, h("h2", null, title), h("p", null, text), h("div", { class: "row" }, actions));

/**
 * @param {string} text what failed
 * @param {string} advice
 * @param {() => void} retry
 */
export const failure = (text, advice, retry) =>
  h(
    "div",
    { class: "blank bad", role: "alert" },
    h("h2", null, text),
    h("p", null, advice),
    h("div", { class: "row" }, button("Retry", retry)),
  );

/**
 * Replaces content that the user's roles do not permit, so that it is not mistaken for an empty list.
 * @param {string} what such as "view the audit log"
 * @param {string} [detail] the API's error message, which may name the missing permission
 */
export const notAllowed = (what, detail) =>
  h(
    "div",
    { class: "blank", role: "status" },
    h("h2", null, "Not allowed"),
    h(
      "p",
      null,
      `You do not have permission to ${what}. An administrator can add the permission to one of your roles.`,
    ),
    detail && detail !== "permission denied" && h("p", null, withCode(detail)),
  );

/**
 * Replaces content that could not be loaded.
 * @param {string} what such as "the audit log"
 * @param {number} status of the response
 * @param {string} detail the API's error message
 */
export const unavailable = (what, status, detail) =>
  status === 403
    ? notAllowed(`view ${what}`, detail)
    : h(
        "div",
        { class: "blank bad", role: "status" },
        h("h2", null, `Cannot load ${what}`),
        h("p", null, withCode(detail)),
      );

/**
 * The head of a screen.
 * @param {import("../dom.js").Kid} title
 * @param {import("../dom.js").Kid} [text]
 * @param {...import("../dom.js").Kid} actions
 */
export const head = (title, text, ...actions) => headOf("h1", title, text, ...actions);

/**
 * @param {"h1" | "h2" | "h3"} level
 * @param {import("../dom.js").Kid} title
 * @param {import("../dom.js").Kid} [text]
 * @param {...import("../dom.js").Kid} actions
 */
export const headOf = (level, title, text, ...actions) =>
  h(
    "header",
    { class: "head" },
    h("div", null, h(level, null, title), text && h("p", null, text)),
    actions.some(Boolean) ? h("div", { class: "row" }, actions) : null,
  );

// ── Fields ──

let ids = 0;

/**
 * A labelled control. `check` runs while somebody types, and returns what is wrong.
 * @param {string} label
 * @param {any} control
 * @param {{ doc?: import("../dom.js").Kid, check?: (value: any) => string | void, note?: string }} [options]
 */
export function field(label, control, { doc, check, note } = {}) {
  const id = (control.id ||= `f${++ids}`);
  const isTick = control.type === "checkbox";
  const error = h("p", { class: "wrong", id: `${id}e` });
  const hint = doc && h("p", { class: "doc", id: `${id}d` }, typeof doc === "string" ? withCode(doc) : doc);
  control.setAttribute("aria-describedby", hint ? `${id}e ${id}d` : `${id}e`);
  const look = () => {
    const message = check?.(isTick ? control.checked : control.value);
    error.textContent = message || "";
    if (message) control.setAttribute("aria-invalid", "true");
    else control.removeAttribute("aria-invalid");
  };
  control.addEventListener("input", look);
  look();
  const title = h("label", { for: id }, label, note && h("small", null, note));
  return h("div", { class: isTick ? "field tick" : "field" }, title, control, error, hint);
}

/** @typedef {string | [value: string, text: string]} Choice */

/**
 * @param {Choice[]} choices
 * @param {string} value
 * @param {(value: string) => void} [onchange]
 * @param {Record<string, any>} [properties]
 */
export const select = (choices, value, onchange, properties) =>
  h(
    "select",
    { value, onchange: (/** @type {any} */ event) => onchange?.(event.target.value), ...properties },
    choices.map((choice) => {
      const [id, text] = Array.isArray(choice) ? choice : [choice, choice];
      return h("option", { value: id }, text);
    }),
  );

/**
 * @param {string} label
 * @param {string} value
 * @param {(text: string) => void} oninput
 */
export const search = (label, value, oninput) =>
  h(
    "label",
    { class: "search" },
    icon("search"),
    h("input", {
      type: "search",
      value,
      placeholder: label,
      "aria-label": label,
      "data-search": true,
      autocomplete: "off",
      spellcheck: "false",
      oninput: (/** @type {any} */ event) => oninput(event.target.value),
    }),
  );

/**
 * One of a few: buttons that are pressed or not.
 * @param {string} label
 * @param {[id: string, text: string, count?: number][]} choices
 * @param {string} value
 * @param {(id: string) => void} onchange
 * @returns {HTMLElement & { set: (value: string) => void, offer: (choices: [string, string, number?][]) => void }}
 */
export function choose(label, choices, value, onchange) {
  const group = h("div", { class: "choose", role: "group", "aria-label": label });
  const pick = (/** @type {string} */ id) => {
    group.set(id);
    onchange(id);
  };
  const draw = () => {
    const one = (/** @type {[string, string, number?]} */ [id, text, n]) =>
      h(
        "button",
        { type: "button", "aria-pressed": String(id === value), onclick: () => pick(id) },
        text,
        n != null && h("small", null, count(n)),
      );
    fill(group, choices.map(one));
  };
  group.set = (/** @type {string} */ next) => {
    value = next;
    draw();
  };
  group.offer = (/** @type {typeof choices} */ next) => {
    if (JSON.stringify(next) === JSON.stringify(choices)) return;
    choices = next;
    draw();
  };
  draw();
  return group;
}

// ── Shares and charts ──

/**
 * @param {number} part of 1
 * @param {boolean} [isBad]
 */
export const share = (part, isBad) => [
  h(
    "span",
    { class: isBad ? "bar bad" : "bar", "aria-hidden": "true" },
    h("i", { style: `width:${Math.min(100, part * 100)}%` }),
  ),
  h("span", { class: "share" }, `${Math.round(part * 100)} %`),
];

/**
 * A line over the last minutes, with its highest value as the scale.
 * @param {(number | null)[]} values null: nobody knows, and the line has a gap
 * @param {string} label what it says, for who doesn't see it
 * @param {{ room?: number, isBad?: boolean }} [options] room: for how many values
 */
export function chart(values, label, { room = values.length, isBad } = {}) {
  const [width, height] = [240, 48];
  const top = Math.max(...values, 1) * 1.12;
  const x = (/** @type {number} */ i) => ((room - values.length + i) / Math.max(1, room - 1)) * width;
  const y = (/** @type {number} */ v) => height - 1 - (v / top) * (height - 4);
  const point = (/** @type {number | null} */ v, /** @type {number} */ i) =>
    v == null ? "" : `${i && values[i - 1] != null ? "L" : "M"}${x(i).toFixed(1)} ${y(v).toFixed(1)}`;
  const line = values.map(point).join("");
  const under = values.map((v, i) => `L${x(i).toFixed(1)} ${y(v || 0).toFixed(1)}`).join("");
  return h(
    "svg",
    {
      class: isBad ? "chart bad" : "chart",
      viewBox: `0 0 ${width} ${height}`,
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": label,
    },
    h("path", { class: "under", d: values.length ? `M${x(0)} ${height}${under}L${width} ${height}Z` : "" }),
    h("path", { class: "over", d: line }),
  );
}

/**
 * What is known of a thing: names and values.
 * @param {Record<string, import("../dom.js").Kid>} values
 */
export const facts = (values) =>
  h(
    "dl",
    { class: "facts" },
    Object.entries(values)
      .filter(([, value]) => value != null && value !== false)
      .map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, value))),
  );

/** @param {Record<string, any>} labels */
export const labels = (labels) =>
  h(
    "span",
    { class: "labels" },
    Object.entries(labels || {}).map(([name, value]) => h("code", null, `${name}=${value}`)),
  );
