// The sign-in button for OpenID Connect.

import { h } from "../dom.js";

// Single sign-on leaves the page and returns to its plain URL, so the screen that the user wanted is stored meanwhile.
const SCREEN = "mycorrizal.screen";

try {
  const remembered = sessionStorage.getItem(SCREEN);
  sessionStorage.removeItem(SCREEN);
  if (remembered && !location.hash) history.replaceState(null, "", remembered);
} catch {
  // The browser forbids storage, so the page opens at its first screen.
}

/** @type {string | undefined} */
let url;

/** @param {{ oidc_url?: string }} state the response of GET /sign-in */
export const configureSingleSignOn = (state) => (url = state.oidc_url);

/** Returns the button, if the node offers single sign-on. */
export const singleSignOn = () =>
  url &&
  h(
    "a",
    { class: "button", href: url, onclick: () => sessionStorage.setItem(SCREEN, location.hash) },
    "Use single sign-on",
  );
