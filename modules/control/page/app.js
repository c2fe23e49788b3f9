// The page begins here: somebody signs in, and sees the screen that the address names.

import { arrange, get } from "./api.js";
import { h, fill } from "./dom.js";
import { clearDrafts } from "./drafts.js";
import * as frame from "./frame.js";
import { listen as listenToKeys, openPalette } from "./shortcuts-and-palette.js";
import { close, live, watch } from "./live.js";
import { failure, head, notAllowed } from "./parts/controls.js";
import { attempt } from "./parts/dialog.js";
import { ROUTES, address, place } from "./routes.js";
import { signInAgain, signInPage } from "./screens/signin.js";
import { configureSingleSignOn } from "./screens/single-sign-on.js";
import { look, may, signOut } from "./session.js";

const app = document.getElementById("app");

/** @type {(() => void)[]} */
let leaving = [];
let shown = "";
let turn = 0;

/**
 * @param {ReturnType<typeof place>} at
 * @param {string} hash the address that opened the screen
 * @returns {import("./routes.js").Context}
 */
function contextOf({ name, part, query }, hash) {
  let keeping = 0;
  const own = leaving;
  const ownTurn = turn;
  const saveAddress = () => {
    // A navigation changes the address before go() runs, and must not be overwritten.
    if (ownTurn !== turn || location.hash !== hash) return;
    history.replaceState(null, "", address(name, part, query));
    hash = location.hash;
  };
  return {
    part,
    query,
    watch: (path, f) => own.push(watch(path, f)),
    leaving: (f) => own.push(f),
    keep(values) {
      for (const [key, value] of Object.entries(values)) value ? query.set(key, value) : query.delete(key);
      clearTimeout(keeping);
      keeping = setTimeout(saveAddress, 200);
    },
  };
}

// The screen before stays until the next one is there.
async function go() {
  const at = place();
  const { hash } = location;
  const { title, needs, load } = ROUTES[at.name];
  const own = ++turn;
  frame.openMenu(false);
  /** @type {HTMLElement} */
  let screen;
  const before = leaving;
  leaving = [];
  try {
    const made = (await load()).default;
    if (own !== turn) return;
    screen =
      !needs || may(needs)
        ? made(contextOf(at, hash))
        : h("div", { class: "sheetless" }, head(title), notAllowed(`open this screen, which uses “pulse ${needs}”`));
  } catch (error) {
    console.error(error);
    const advice = "Other screens may still work. Nothing in the cluster was changed.";
    screen = h(
      "div",
      { class: "sheetless" },
      h("h1", null, title),
      failure(`Cannot display this screen: ${error.message}`, advice, go),
    );
  } finally {
    for (const f of before) f();
  }
  frame.show(at.name);
  document.title = `${at.part || title} · Mycorrizal`;
  fill(frame.main, screen);
  const now = `${at.name}/${at.part}`;
  if (shown !== now) {
    document.querySelector(".toast:has(button)")?.remove(); // what it undoes is not in sight any more
    frame.main.scrollTop = 0;
    frame.main.focus({ preventScroll: true });
  }
  shown = now;
}

function begin() {
  frame.build({
    palette: openPalette,
    signOut: () =>
      attempt(signOut)
        .then(clearDrafts)
        .then(() => location.reload()),
  });
  addEventListener("hashchange", go);
  go();
}

/** @type {Promise<void> | null} several calls may find out at once that the session has ended */
let signingIn = null;
arrange({
  isLost: () => live.lost != null,
  signIn: () => (signingIn ||= signInAgain().finally(() => (signingIn = null))),
});

// The first click of a double click can put another row's button, or a new dialog, under the pointer.
addEventListener(
  "click",
  (/** @type {any} */ event) => {
    const { detail, target } = event;
    const isRisky = target.matches("dialog") || target.closest("button[data-changes], dialog footer");
    if (detail > 1 && isRisky) event.stopPropagation();
  },
  { capture: true },
);

listenToKeys();
try {
  const state = await get("/sign-in");
  configureSingleSignOn(state);
  if (state.signed_in) {
    await look();
    begin();
  } else {
    app.dataset.at = "signin";
    fill(app, h("main", { id: "main" }, signInPage(begin, state)));
    /** @type {HTMLElement} */ (app.querySelector("[name=token]")).focus();
  }
} catch (error) {
  const advice = "The node may be starting, or the cluster may have no quorum. For details, run: pulse doctor";
  fill(
    app,
    h(
      "main",
      { class: "sheetless" },
      failure(error.message, advice, () => location.reload()),
    ),
  );
}
addEventListener("pagehide", close);
