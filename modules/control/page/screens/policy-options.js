// The form for a policy's options, generated from their declarations.

import { h } from "../dom.js";
import { field, select } from "../parts/controls.js";

/** @typedef {{ name: string, type: string, doc: string, default?: any, value?: any }} Option */
/** @typedef {Record<string, string>} Settings the options that differ from their defaults */

const asText = (/** @type {any} */ value) => String(value ?? "");

/**
 * @param {Option[]} options
 * @returns {Settings}
 */
export const settingsOf = (options) =>
  Object.fromEntries(
    options.filter((one) => one.value !== one.default).map(({ name, value }) => [name, asText(value)]),
  );

/** As `pulse policy apply` takes them: NAME=VALUE. @param {Settings} settings */
export const asArguments = (settings) =>
  Object.entries(settings)
    .map((pair) => pair.join("="))
    .sort();

/**
 * @param {Option[]} options
 * @param {Settings} settings is changed in place
 * @param {{ disabled: boolean, onchange: () => void }} how
 */
export function optionsForm(options, settings, { disabled, onchange }) {
  const one = (/** @type {Option} */ { name, type, doc, default: usual }) => {
    const value = settings[name] ?? asText(usual);
    const set = (/** @type {string} */ typed) => {
      if (typed === asText(usual) || (typed === "" && type !== "string")) delete settings[name];
      else settings[name] = typed;
      onchange();
    };
    const control =
      type === "boolean"
        ? select(["true", "false"], value, set, { disabled })
        : h("input", {
            value,
            disabled,
            inputmode: type === "string" ? null : "decimal",
            spellcheck: "false",
            autocomplete: "off",
            oninput: () => set(control.value),
          });
    return field(name, control, { doc: asText(usual) ? `${doc} (default: ${usual})` : doc });
  };
  return options.length
    ? h("div", { class: "pair" }, options.map(one))
    : h("p", { class: "doc" }, "This policy has no options.");
}
