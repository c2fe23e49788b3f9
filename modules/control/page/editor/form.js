// The form of the chosen step, made of what its part says of itself; without one, of the workflow.

import { h, fill, keepPlace } from "../dom.js";
import { button, field, select, withCode } from "../parts/controls.js";
import { code } from "../parts/code.js";
import { connectionField, labelsField } from "./placement.js";
import * as edits from "./edits.js";
import * as text from "./text.js";

/** @typedef {import("./draft.js").Draft} Draft */
/** @typedef {import("./draft.js").Step} Step */
/** @typedef {{ name: string, type: string, doc: string, default?: any, required?: boolean, essential?: boolean, address?: boolean, choices?: string[], min?: number, max?: number }} Option */

const NAME = /^[A-Za-z_][\w.-]{0,62}$/;
const DIRECT_ADDRESS =
  'Select a connection, which provides the options below. To enter these options directly instead, the machine that runs the workflow must be configured with workflows = { published = "any" }.';
// An input removes line breaks, and a comma-separated list loses spaces. Other values are edited as source text.
const isPlain = (/** @type {any} */ value) => typeof value !== "object" && !/\p{Cc}/u.test(String(value));
const isWord = (/** @type {any} */ item) =>
  typeof item === "string" && isPlain(item) && /^(?!\s)[^,]+(?<!\s)$/.test(item);
const isWords = (/** @type {any} */ value) => Array.isArray(value) && value.every(isWord);

/**
 * @param {Draft} draft
 * @param {{ partOf: (step: Step) => import("./edits.js").Part | undefined, mayChange: boolean, addDestination: () => void }} around
 */
export function makeForm(draft, { partOf, mayChange, addDestination }) {
  const form = h("div", { class: "form" });
  /** @type {Map<string, HTMLElement>} */
  const drawn = new Map();
  // Who chooses by typing "ledger" is at the same field until the last letter.
  const held = (/** @type {string} */ name, /** @type {() => HTMLElement} */ make) => {
    const before = drawn.get(name);
    const box = before?.contains(document.activeElement) ? before : make();
    drawn.set(name, box);
    return box;
  };

  /**
   * Writes an option as it was typed.
   * @param {Step} step
   * @param {string} name
   * @param {any} value undefined: it is not said
   */
  const give = (step, name, value) => {
    const source = value === undefined ? null : text.write(value, text.isJson(draft.text));
    draft.change(text.setOption(draft.text, step.index - 1, name, source), true);
  };

  /**
   * An option that is a table, or a program: it is edited as it stands in the text.
   * @param {Step} step
   * @param {Option} option
   */
  function sourceControl(step, option) {
    const source = text.sourceOf(draft.text, step.index - 1, option.name);
    const set = (/** @type {string} */ fresh) => {
      if (fresh.trim() && !text.isWhole(fresh)) return; // the text has it once it is
      draft.change(text.setOption(draft.text, step.index - 1, option.name, fresh.trim() || null), true);
    };
    const check = (/** @type {string} */ typed) =>
      !typed.trim() || text.isWhole(typed) ? "" : "Enter a single value, and close all brackets and quotes.";
    const rows = Math.min(12, Math.max(2, source.split("\n").length));
    const editor = code(source, { label: option.name, rows, oninput: set, readOnly: !mayChange });
    const note = text.isJson(draft.text) ? "JSON" : "Lua";
    const box = field(option.name, editor.area, { doc: option.doc, note, check });
    box.insertBefore(editor, box.querySelector(".wrong")); // the label is for the text area within it
    editor.querySelector(".layers").append(editor.area);
    return box;
  }

  /**
   * @param {Step} step
   * @param {Option} option
   */
  function control(step, option) {
    const { name, doc, type, choices } = option;
    const value = step.options[name];
    const note = option.required || option.essential ? undefined : "optional";
    const disabled = !mayChange;
    const usual = option.default == null || option.default === "" ? "" : String(option.default);
    if (["table", "function", "any"].includes(type) || (value !== undefined && !isPlain(value) && !isWords(value))) {
      return sourceControl(step, option);
    }
    if (type === "boolean") {
      const checked = value ?? option.default ?? false;
      const set = (/** @type {any} */ event) =>
        give(step, name, event.target.checked === option.default ? undefined : event.target.checked);
      return field(name, h("input", { type: "checkbox", checked, disabled, onchange: set }), { doc });
    }
    if (choices) {
      const set = (/** @type {string} */ chosen) => give(step, name, chosen || undefined);
      return field(
        name,
        select([["", usual ? `${usual} (default)` : "–"], ...choices], value ?? "", set, { disabled }),
        { doc, note },
      );
    }
    const isNumber = type === "integer" || type === "number";
    const read = (/** @type {string} */ typed) => {
      if (typed === "") return undefined;
      if (type === "list")
        return typed
          .split(",")
          .map((word) => word.trim())
          .filter(Boolean);
      return isNumber && typed.trim() !== "" && !Number.isNaN(+typed) ? text.number(typed) : typed;
    };
    const digits = typeof value === "number" && text.sourceOf(draft.text, step.index - 1, name);
    const input = h("input", {
      value: isWords(value) ? value.join(", ") : digits && +digits === value ? digits : String(value ?? ""),
      placeholder: usual,
      inputmode: isNumber ? "decimal" : null,
      spellcheck: "false",
      autocomplete: "off",
      disabled,
      oninput: (/** @type {any} */ event) => give(step, name, read(event.target.value)),
    });
    const check = (/** @type {string} */ typed) => {
      if (typed === "") return option.required && !step.options.connection ? "This option is required." : "";
      if (isNumber && Number.isNaN(+typed)) return "Enter a number.";
      if (type === "duration" && !/^\d+(\.\d+)?(ms|s|m|h|d)?$/.test(typed))
        return "Enter a number with the unit ms, s, m, h or d, such as 30s.";
      return "";
    };
    return field(name, input, { doc: type === "list" ? [doc, " (comma-separated)"] : doc, check, note });
  }

  const problems = h("div", { class: "errors" });
  /** @type {Set<string>} the steps whose further options are expanded */
  const expanded = new Set();

  /**
   * Updates the chosen step's errors, and leaves alone the field in which somebody is typing.
   * @param {string | null} name
   */
  function drawProblems(name) {
    const step = name && draft.step(name);
    fill(
      problems,
      step && draft.problemsOf(step).map(({ message }) => h("p", { class: "note bad" }, withCode(message))),
    );
  }

  /** @param {Step} step */
  function follows(step) {
    if (step.kind === "source") return null;
    const can = draft.plan.steps.filter((other) => !edits.refusal(draft, other.name, step.name));
    const chip = (/** @type {string} */ from) =>
      h(
        "span",
        { class: "chip" },
        from,
        mayChange &&
          step.after.length > 1 &&
          button(`Disconnect ${from}`, () => edits.disconnect(draft, from, step.name), {
            sign: "close",
            only: true,
            kind: "quiet",
          }),
      );
    const more = select(
      [["", "Add…"], ...can.map(({ name }) => name)],
      "",
      (from) => from && edits.connect(draft, from, step.name),
      {
        "aria-label": "Add an input from another step",
      },
    );
    return h(
      "div",
      { class: "field" },
      h("span", { class: "label" }, "Inputs"),
      h("div", { class: "chips" }, step.after.map(chip), mayChange && can.length ? more : null),
    );
  }

  /** @param {Step} step */
  function drawStep(step) {
    const part = partOf(step);
    const isFunction = step.use === "function";
    const isSet = (/** @type {Option} */ option) => step.options[option.name] !== undefined;
    const isAddress = (/** @type {Option} */ option) => option.address && part.connection;
    const options = (part?.options || []).filter((option) => !isAddress(option));
    // A connection provides the address. Without one, the step must contain it.
    const addresses = (part?.options || []).filter(
      (option) => isAddress(option) && (isSet(option) || !step.options.connection),
    );
    const isMain = (/** @type {Option} */ option) => option.required || option.essential || isSet(option);
    const one = (/** @type {Option} */ option) => held(`${step.name} ${option.name}`, () => control(step, option));
    const [main, rest] = [options.filter(isMain), [...options, ...addresses].filter((option) => !isMain(option))];
    const ontoggle = (/** @type {any} */ event) => expanded[event.target.open ? "add" : "delete"](step.name);
    const rename = (/** @type {any} */ event) => {
      const fresh = event.target.value.trim();
      if (NAME.test(fresh) && !draft.step(fresh)) edits.rename(draft, step.name, fresh);
    };
    const checkName = (/** @type {string} */ name) => {
      if (name !== step.name && draft.step(name)) return "Another step already has this name.";
      return NAME.test(name) ? "" : "Use only letters, digits, dots, dashes and underscores.";
    };
    const name = h("input", { value: step.name, spellcheck: "false", disabled: !mayChange, onchange: rename });
    fill(
      form,
      h(
        "header",
        { class: "row" },
        h("h2", null, part?.title || (isFunction ? "Function" : step.use)),
        mayChange && button("Remove", () => edits.remove(draft, step.name), { kind: "quiet small" }),
      ),
      h(
        "p",
        { class: "doc" },
        isFunction ? "A Lua function that processes each record. Edit it in the Text tab." : withCode(part?.doc),
      ),
      problems,
      !isFunction && field("Step name", name, { check: checkName }),
      part?.connection && held(`${step.name} connection`, () => connectionField(draft, step, part, mayChange)),
      addresses.some(isMain) && !step.options.connection && h("p", { class: "doc direct" }, DIRECT_ADDRESS),
      addresses.filter(isMain).map(one),
      main.toSorted((a, b) => Number(a.type === "boolean") - Number(b.type === "boolean")).map(one),
      rest.length
        ? h(
            "details",
            { open: rest.length < 4 || expanded.has(step.name), ontoggle },
            h("summary", null, `${rest.length} more options`),
            rest.map(one),
          )
        : null,
      follows(step),
      mayChange &&
        step.kind !== "destination" &&
        !draft.next(step.name).length &&
        button("Add a destination…", addDestination, { sign: "plus", kind: "next" }),
    );
  }

  function drawWorkflow() {
    const { doc } = draft.plan;
    const inJson = text.isJson(draft.text);
    const set = (/** @type {string} */ key, /** @type {any} */ value) =>
      draft.change(text.setField(draft.text, key, value ? text.write(value, inJson) : null), true);
    const about = h("textarea", {
      rows: 3,
      disabled: !mayChange,
      value: doc || "",
      oninput: (/** @type {any} */ event) => set("doc", event.target.value),
    });
    fill(form, h("h2", null, "Workflow settings"), field("Description", about), labelsField(draft, mayChange));
  }

  /** @param {string | null} name of the chosen step */
  function draw(name) {
    const step = name && draft.step(name);
    const back = keepPlace(form);
    drawProblems(name);
    if (step) drawStep(step);
    else drawWorkflow();
    back();
  }
  return { element: form, draw, drawProblems };
}
