// What floats: dialogs, words at the bottom of the page, and commands to copy.

import { h, fill, focusMain, keepPlace, say } from "../dom.js";
import { button, withCode } from "./controls.js";

/**
 * @param {string} title
 * @param {import("../dom.js").Kid} body
 * @param {{ actions?: import("../dom.js").Kid[], kind?: "" | "wide" | "side", onclose?: () => void, isSticky?: boolean }} [options]
 *   isSticky: a stray click beside the dialog does not close it, because its content would be lost
 * @returns {HTMLDialogElement}
 */
export function dialog(title, body, { actions = [], kind = "", onclose, isSticky } = {}) {
  const back = keepPlace(document.getElementById("app"));
  const box = h(
    "dialog",
    {
      class: kind,
      "aria-label": title,
      onclose: () => {
        document.body.append(...box.querySelectorAll(".toast"));
        box.remove();
        onclose?.();
        back(); // what it was opened by may have been drawn anew
      },
      onclick: (/** @type {MouseEvent} */ event) => event.target === box && !isSticky && box.close(),
    },
    h(
      "div",
      { class: "sheet" },
      h(
        "header",
        null,
        h("h2", null, title),
        button("Close", () => box.close(), { sign: "close", only: true, kind: "quiet" }),
      ),
      h("div", { class: "inside", tabindex: "-1" }, body),
      actions.length ? h("footer", null, actions) : null,
    ),
  );
  document.body.append(box);
  box.showModal();
  const first = [".inside :is(input, select, textarea)", "footer button:not(:disabled, .danger)", "header button"]
    .map((where) => box.querySelector(where))
    .find(Boolean);
  first?.focus();
  return box;
}

/**
 * Asks before something is done that can't be undone, or that others will see.
 * @param {string} title
 * @param {import("../dom.js").Kid} body
 * @param {{ no: string, yes: string, isDanger?: boolean, kind?: "" | "wide", act: () => Promise<any> | void }} options
 *   act: what is done; what it raises is said in the dialog, which stays
 */
export function ask(title, body, { no, yes, isDanger, kind, act }) {
  const wrong = h("p", { class: "wrong", role: "alert" });
  const go = button(
    yes,
    async () => {
      go.disabled = true;
      try {
        await act();
        box.close();
      } catch (error) {
        const { message } = /** @type {Error} */ (error);
        if (!box.open) return toast(message);
        fill(wrong, withCode(message));
        go.disabled = false;
        go.focus();
      }
    },
    { kind: isDanger ? "danger" : "main", changes: true },
  );
  // The question belongs to the screen behind it, which the browser's Back button replaces. A redraw is not trusted.
  const leave = (/** @type {Event} */ event) => event.isTrusted && box.close();
  addEventListener("hashchange", leave);
  const box = dialog(title, [body, wrong], {
    kind,
    actions: [button(no, () => box.close()), go],
    onclose: () => removeEventListener("hashchange", leave),
  });
  box.addEventListener("keydown", (/** @type {any} */ event) => {
    const isLine = event.target.matches("input:not([type=checkbox])");
    if (event.key === "Enter" && isLine && !isDanger) go.click();
  });
  return box;
}

/** @param {Element | null} box */
function removeToast(box) {
  if (box?.contains(document.activeElement)) focusMain();
  box?.remove();
}

/**
 * A word at the bottom, for a moment.
 * @param {string} text
 * @param {() => void} [undo]
 */
export function toast(text, undo) {
  removeToast(document.querySelector(".toast"));
  const take = () => {
    removeToast(box);
    undo();
  };
  const box = h(
    "section",
    { class: "toast", "aria-label": "Notification" },
    h("span", null, withCode(text)),
    undo && button("Undo", take, { kind: "quiet" }),
  );
  (document.querySelector("dialog[open]") || document.body).append(box);
  say(text);
  setTimeout(() => removeToast(box), undo ? 9000 : 4500);
}

/**
 * Does something, and says so; or what went wrong.
 * @param {() => Promise<any>} act
 * @param {string} [done]
 */
export async function attempt(act, done) {
  try {
    const result = await act();
    if (done) toast(done);
    return result;
  } catch (error) {
    toast(/** @type {Error} */ (error).message);
    return undefined;
  }
}

/**
 * @param {string} text
 * @param {string} what
 */
export async function copy(text, what) {
  try {
    await navigator.clipboard.writeText(text);
    toast(`${what} was copied.`);
  } catch {
    toast("The browser blocked access to the clipboard. Select and copy the text manually.");
  }
}

/** Joins the words of a command, and quotes those that a shell would change. @param {...string | number} words */
export const shellWords = (...words) =>
  words
    .map(String)
    .map((word) => (/^[\w.:@/=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`))
    .join(" ");

/**
 * A command for a terminal, to be copied.
 * @param {string} text
 * @param {string} [what]
 */
export const command = (text, what = "The command") =>
  h(
    "div",
    { class: "command" },
    h("code", null, text),
    button("Copy", () => copy(text, what), { sign: "copy", only: true, kind: "quiet" }),
  );
