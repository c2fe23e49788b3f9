// A form for the connections in a daemon's configuration, generated from the connectors' address options.

import { h, fill } from "../dom.js";
import { parts } from "../editor/parts.js";
import { number, write } from "../editor/text.js";
import { button, field, select } from "../parts/controls.js";
import { may } from "../session.js";

/** @typedef {import("../editor/form.js").Option & { secret?: boolean }} Option */
/** @typedef {{ use: string, title: string, options: Option[] }} Connector */

const NAME = /^[A-Za-z_][\w-]{0,62}$/;
const FILE_OPTIONS = new Set(["path", "directory", "folder", "ca", "certificate", "key"]);

/**
 * Returns an error message if the text is a URL, and otherwise an empty string.
 * @param {string} typed
 */
export const checkFile = (typed) =>
  /(^|,)\s*[a-z][a-z\d+.-]*:\/\//i.test(typed) ? "Enter a path on the daemon’s machine, not a URL." : "";

/**
 * One entry for each kind of connection. A connection serves a connector's source and its destination.
 * @param {import("../editor/edits.js").Part[]} known
 * @returns {Connector[]}
 */
function connectorsOf(known) {
  /** @type {Map<string, Connector>} */
  const found = new Map();
  const ofKind = (/** @type {string} */ wanted) =>
    known.filter(({ use, connection, kind }) => use === connection && kind === wanted);
  for (const part of ["source", "destination", "step"].flatMap(ofKind)) {
    const connector = found.get(part.use) || { use: part.use, title: part.title, options: [] };
    found.set(part.use, connector);
    for (const option of part.options.filter(({ address, type }) => address && type !== "table")) {
      const same = connector.options.find(({ name }) => name === option.name);
      if (!same) connector.options.push({ ...option });
      else if (same.doc !== option.doc) same.doc = `As a source: ${same.doc}. As a destination: ${option.doc}.`;
      if (same && option.type === "string") same.type = "string"; // A list option also accepts one string.
    }
  }
  return [...found.values()].sort((a, b) => a.title.localeCompare(b.title));
}

/**
 * @param {Option} option
 * @param {string} typed
 */
function toLua({ name, type, secret }, typed) {
  if (secret) return `secret ${write(typed, false)}`;
  if (type === "list")
    return write(
      typed.split(",").map((word) => word.trim()),
      false,
    );
  if (type === "boolean") return typed;
  if (type !== "integer" && type !== "number") return write(typed, false);
  if (!Number.isFinite(+typed)) throw new Error(`The option ${name} must be a number.`);
  return write(number(typed), false);
}

/** @param {Option} option */
function optionField(option) {
  const { name, doc, type, secret, required } = option;
  const choices = type === "boolean" ? ["true", "false"] : option.choices;
  const control = choices
    ? select([["", "–"], ...choices], "")
    : h("input", { spellcheck: "false", autocomplete: "off", placeholder: option.default });
  const hint = secret ? `A file on the daemon’s machine that contains this secret: ${doc}` : doc;
  const element = field(secret ? `${name} (file)` : name, control, {
    doc: type === "list" ? `${hint} (comma-separated)` : hint,
    note: required ? undefined : "optional",
  });
  return { option, control, element };
}

/**
 * @param {Connector} connector
 * @param {string} suggested a name that no other connection has
 * @param {() => void} remove
 */
function connectionForm({ use, title, options }, suggested, remove) {
  const name = h("input", { value: suggested, spellcheck: "false", autocomplete: "off" });
  const fields = options.map(optionField);
  const element = h(
    "fieldset",
    { class: "connection" },
    h("legend", null, title),
    button("Remove", remove, { kind: "quiet small", "aria-label": `Remove this ${title} connection` }),
    h(
      "div",
      { class: "pair" },
      field("Connection name", name),
      fields.map((one) => one.element),
    ),
  );
  const source = () => {
    if (!NAME.test(name.value))
      throw new Error(
        `The name of the ${title} connection must start with a letter, and contain only letters, digits, dashes and underscores.`,
      );
    const entries = fields.flatMap(({ option, control }) => {
      const typed = control.value.trim();
      if (!typed && option.required) throw new Error(`Enter the ${option.name} of the connection ${name.value}.`);
      const wrong = (option.secret || FILE_OPTIONS.has(option.name)) && checkFile(typed);
      if (wrong) throw new Error(`The ${option.name} of the connection ${name.value} is a URL. ${wrong}`);
      return typed ? [`${option.name} = ${toLua(option, typed)}`] : [];
    });
    return `[${write(name.value, false)}] = { ${[write(use, false), ...entries].join(", ")} }`;
  };
  return { element, name, source };
}

/** @returns {{ element: HTMLElement, toLua: () => string[] }} toLua() gives a line for each connection, or throws */
export function connectionsForm() {
  /** @type {Set<ReturnType<typeof connectionForm>>} */
  const added = new Set();
  const names = () => [...added].map(({ name }) => name.value);
  const list = h("div");
  const adder = h("div");

  /** @param {Connector} connector */
  function add(connector) {
    let name = connector.use;
    for (let i = 2; names().includes(name); i++) name = `${connector.use}-${i}`;
    const one = connectionForm(connector, name, () => {
      added.delete(one);
      one.element.remove();
      adder.querySelector("select").focus();
    });
    added.add(one);
    list.append(one.element);
    one.name.focus();
  }

  /** @param {Connector[]} connectors */
  function offer(connectors) {
    const kind = select(
      connectors.map(({ use, title }) => /** @type {[string, string]} */ ([use, title])),
      "file",
      undefined,
      { "aria-label": "Connection type" },
    );
    const chosen = () => connectors.find(({ use }) => use === kind.value);
    fill(
      adder,
      h(
        "div",
        { class: "row" },
        kind,
        button("Add connection", () => add(chosen()), { sign: "plus" }),
      ),
    );
  }
  const explain = (/** @type {string} */ why) =>
    fill(
      adder,
      h(
        "p",
        { class: "note" },
        `Cannot list the connection types: ${why}. Add the connections to the generated file instead.`,
      ),
    );
  if (may("workflow connectors"))
    parts().then(
      (known) => offer(connectorsOf(known)),
      (error) => explain(error.message),
    );
  else explain("you do not have the permission hypha:read:workflows");

  const element = h(
    "div",
    { class: "connections" },
    h("h3", null, "Connections"),
    h(
      "p",
      { class: "doc" },
      "Workflows on this daemon can access only the files and servers that you add here. Add one connection for each source and each destination. These settings are not sent to the cluster.",
    ),
    list,
    adder,
  );
  const lines = () => {
    const repeated = names().find((name, i, all) => all.indexOf(name) !== i);
    if (repeated) throw new Error(`Two connections are named ${repeated}. Rename one of them.`);
    return [...added].map(({ source }) => source());
  };
  return { element, toLua: lines };
}
