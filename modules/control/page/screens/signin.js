// The way in: a page of its own at first, and a dialog over the page when a session has ended.

import { h } from "../dom.js";
import { field, mark } from "../parts/controls.js";
import { signIn } from "../session.js";
import { threads } from "./threads.js";

/**
 * @param {string} title
 * @param {() => void} done
 */
function form(title, done) {
  const token = h("input", {
    type: "password",
    name: "token",
    autocomplete: "current-password",
    spellcheck: "false",
    required: true,
  });
  const wrong = h("p", { class: "wrong", role: "alert" });
  const go = h("button", { class: "button main" }, "Sign in");
  const enter = async (/** @type {Event} */ event) => {
    event.preventDefault();
    go.disabled = true;
    wrong.textContent = "";
    try {
      await signIn(token.value.trim());
      done();
    } catch (error) {
      const { message, code } = /** @type {import("../api.js").Problem} */ (error);
      wrong.textContent =
        code === "EDENIED" ? "This token is not valid, or has been revoked. Ask an operator for a new one." : message;
      token.focus();
      token.select();
    }
    go.disabled = false;
  };
  return h(
    "form",
    { onsubmit: enter },
    // Password managers keep a name with a secret; this one is the same for all.
    h("input", { type: "text", autocomplete: "username", hidden: true, value: "mycorrizal" }),
    h("p", { class: "home" }, mark(), "Mycorrizal"),
    title && h("h1", null, title),
    field("Your token", token),
    wrong,
    go,
    h("p", { class: "doc" }, "An operator can create a token under “Users and roles”, or with this command:"),
    h("code", { class: "line" }, "pulse user set NAME --role reader"),
  );
}

/** @param {() => void} done */
export const signInPage = (done) => h("div", { class: "signin" }, threads(), form("Sign in", done));

/**
 * Over the page, whose drafts stay as they are.
 * @returns {Promise<void>}
 */
export function signInAgain() {
  return new Promise((resolve) => {
    const done = () => {
      box.close(); // who was somewhere is there again
      box.remove();
      resolve();
    };
    const box = h(
      "dialog",
      {
        class: "again",
        "aria-label": "Sign in again",
        oncancel: (/** @type {Event} */ event) => event.preventDefault(),
      },
      h("h2", null, "Your session has ended"),
      h("p", null, "Sign in again to continue. Your unsaved work is still on this page."),
      form("", done),
    );
    document.body.append(box);
    box.showModal();
    box.querySelector("[name=token]").focus();
  });
}
