// The way in: a page of its own at first, and a dialog over the page when a session has ended.

import { h } from "../dom.js";
import { field, mark } from "../parts/controls.js";
import { signIn } from "../session.js";
import { singleSignOn } from "./single-sign-on.js";
import { threads } from "./threads.js";

/** @typedef {{ has_users?: boolean, node?: string }} SignInState */

/**
 * Explains which token to enter.
 * @param {SignInState} state
 */
const tokenHelp = ({ has_users: hasUsers, node }) =>
  hasUsers === false
    ? {
        doc: `This cluster has no users yet. Enter the one-time token from the log of the node ${node}. It is at the end of this line:`,
        line: "no users exist yet: you can sign in once at … with the token TOKEN",
        more: "If the token was used or has expired, restart the node to get a new one.",
        rejected: `This is not the one-time token of the node ${node}, or the token was already used or has expired.`,
      }
    : {
        doc: "Enter the token that was shown when your user was created. It has this form:",
        line: "NAME:SECRET",
        more: "If you have no token, an administrator can create one under “Users and roles”, or with “pulse user set NAME --secret”.",
        rejected: "This token is not valid, or has been revoked. Ask an administrator for a new one.",
      };

/**
 * @param {string} title
 * @param {() => void} done
 * @param {SignInState} [state]
 */
function form(title, done, state = {}) {
  const help = tokenHelp(state);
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
      const { message, status } = /** @type {import("../api.js").Problem} */ (error);
      wrong.textContent = status === 401 ? help.rejected : message;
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
    field("Your token", token, { doc: [help.doc, h("code", { class: "line" }, help.line)] }),
    wrong,
    go,
    singleSignOn(),
    h("p", { class: "doc" }, help.more),
  );
}

/**
 * @param {() => void} done
 * @param {SignInState} state
 */
export const signInPage = (done, state) => h("div", { class: "signin" }, threads(), form("Sign in", done, state));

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
