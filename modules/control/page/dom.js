// Elements, made by a function: h("a", { href: "#/data", onclick }, "text", [more], null).
//
// Text is put in as text, whoever wrote it: nothing in this page makes HTML of strings.

/** @typedef {Node | string | number | boolean | null | undefined | Kid[]} Kid */

const SVG = new Set(["svg", "g", "path", "circle", "line", "rect", "text", "title"]);
const PROPERTIES = new Set(["checked", "disabled", "selected", "indeterminate", "readOnly", "open"]);

/** @param {Kid[]} kids */
const present = (kids) =>
  /** @type {(Node | string)[]} */ (kids.flat(9).filter((kid) => kid != null && kid !== false && kid !== true));

/**
 * @param {Element} element
 * @param {string} name
 * @param {any} value
 */
function give(element, name, value) {
  if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
  // As an attribute, the page's security policy would refuse it.
  else if (name === "style") /** @type {HTMLElement} */ (element).style.cssText = value;
  else if (PROPERTIES.has(name) && element instanceof HTMLElement) /** @type {any} */ (element)[name] = value;
  else element.setAttribute(name, value === true ? "" : String(value));
}

/**
 * Makes an element. Properties and children that are null or false are left out.
 * @param {string} tag
 * @param {Record<string, any> | null} [properties]
 * @param {...Kid} kids
 * @returns {any}
 */
export function h(tag, properties, ...kids) {
  const element = SVG.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  const { value, ...rest } = properties || {};
  for (const [name, given] of Object.entries(rest)) if (given != null && given !== false) give(element, name, given);
  element.append(...present(kids));
  if (value != null) /** @type {any} */ (element).value = value; // a select has it once its options are there
  return element;
}

// ── Who works by keys stays where they are, whatever is drawn anew ──

const STOPS = "a[href], button, input, select, textarea, summary, [tabindex]";

/** @param {Element} element */
const stopsIn = (element) =>
  /** @type {HTMLElement[]} */ ([...element.querySelectorAll(STOPS)]).filter(
    (stop) => stop.getClientRects().length && !stop.matches(":disabled"),
  );

/** By what it is known when it comes again. @param {HTMLElement} stop */
const nameOf = (stop) =>
  stop.dataset.step ||
  stop.closest("tr")?.dataset.key ||
  stop.getAttribute("href") ||
  stop.getAttribute("aria-label") ||
  stop.textContent;

/**
 * Remembers where in an element the focus is.
 * @param {Element} element
 * @returns {() => void} puts it there again, or near it
 */
export function keepPlace(element) {
  const held = /** @type {HTMLElement} */ (document.activeElement);
  if (held === element || !element.contains(held)) return () => {};
  const [at, name] = [stopsIn(element).indexOf(held), nameOf(held)];
  return () => {
    const stops = stopsIn(element);
    if (stops.includes(/** @type {HTMLElement} */ (document.activeElement))) return;
    const same = stops.includes(held) ? held : name && stops.find((stop) => nameOf(stop) === name);
    const next = same || stops[at] || stops.at(-1) || element.closest("[tabindex]");
    /** @type {HTMLElement} */ (next)?.focus({ preventScroll: true });
  };
}

/** Moves the focus to the page's main area, where a key press activates nothing. */
export function focusMain() {
  document.querySelector("main")?.focus({ preventScroll: true });
}

/**
 * Replaces what is in an element.
 * @template {Element} T
 * @param {T} element
 * @param {...Kid} kids
 */
export function fill(element, ...kids) {
  const back = keepPlace(element);
  element.replaceChildren(...present(kids));
  back();
  return element;
}

/**
 * Says it to screen readers.
 * @param {string} text
 */
export function say(text) {
  const place = document.getElementById("said");
  if (place) place.textContent = text;
}

export const isNarrow = () => matchMedia("(max-width: 760px)").matches;
