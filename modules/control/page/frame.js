// What is around every screen: navigation, the state of the connection, who is signed in.

import { h, fill, say } from "./dom.js";
import { clock, count, short } from "./numbers.js";
import { connect, live, onConnection, pause, watch } from "./live.js";
import { button, icon, mark } from "./parts/controls.js";
import { me, may } from "./session.js";
import { GROUPS, ROUTES, address } from "./routes.js";
import { turn } from "./theme.js";

const app = document.getElementById("app");
export const main = h("main", { id: "main", tabindex: "0" });
const nav = h("nav", { class: "nav", id: "nav", "aria-label": "Main" });
const banner = h("div", { class: "banner", role: "status", hidden: true });
const trouble = h("div", { class: "banner", role: "status", hidden: true });
const asking = h("p", { class: "asking", role: "status", hidden: true });
const holding = h("button", { type: "button", class: "pulse", onclick: () => hold(!live.isPaused) });
/** @type {Record<string, { count: number, label: string }>} */
const badges = {};

let at = "";

// ── The menu of narrow screens ──

const menu = button("Menu", () => openMenu(!app.classList.contains("open")), {
  sign: "menu",
  only: true,
  kind: "quiet menu",
  "aria-controls": "nav",
  "aria-expanded": "false",
});

/** @param {boolean} isOpen */
export function openMenu(isOpen) {
  app.classList.toggle("open", isOpen);
  menu.setAttribute("aria-expanded", String(isOpen));
  if (isOpen) nav.querySelector("a[aria-current]")?.focus();
  else if (nav.contains(document.activeElement) && menu.offsetParent) menu.focus();
}
export const isMenuOpen = () => app.classList.contains("open");

// ── The connection ──

/** @param {boolean} isPaused */
export function hold(isPaused) {
  pause(isPaused);
  say(isPaused ? "Live updates are paused." : "Live updates have resumed.");
}

let heldAt = 0;
onConnection(() => {
  const isLost = live.lost != null;
  if (live.isPaused && !heldAt) heldAt = Date.now();
  if (!live.isPaused) heldAt = 0;
  banner.hidden = !isLost;
  app.classList.toggle("stale", isLost);
  if (isLost) {
    const sentence = ` The data shown is from ${clock(live.lost)}. You cannot make changes until the page reconnects.`;
    const lost = h("strong", null, `The connection to ${me.node || "the node"} was lost.`);
    fill(
      banner,
      lost,
      h("span", null, sentence),
      button("Reconnect now", () => connect()),
    );
  }
  trouble.hidden = isLost || !live.trouble;
  fill(
    trouble,
    h("strong", null, `Some data cannot be loaded: ${live.trouble}.`),
    h("span", null, "This problem affects only the display, not the cluster. The page retries automatically."),
  );
  asking.hidden = isLost || !live.isSlow;
  asking.textContent = asking.hidden ? "" : `Waiting for ${me.node}…`;
  drawHolding();
});

function drawHolding() {
  const isLost = live.lost != null;
  holding.setAttribute("aria-pressed", String(live.isPaused));
  holding.className = `pulse ${isLost ? "lost" : live.isPaused ? "still" : ""}`.trim();
  holding.title = live.isPaused ? "Resume live updates" : "Pause live updates";
  const word = isLost ? "Not connected" : live.isPaused ? `Paused at ${clock(heldAt)}` : "Live";
  fill(holding, h("i", { "aria-hidden": "true" }), word);
}

// ── Navigation ──

/** @param {string} id */
function way(id) {
  const isHere = id === at || (id === "workflows" && at === "workflow");
  const badge = badges[id];
  const number = badge?.count
    ? h("small", { "aria-label": `${count(badge.count)} ${badge.label}` }, short(badge.count))
    : null;
  return h("li", null, h("a", { href: address(id), "aria-current": isHere ? "page" : null }, ROUTES[id].title, number));
}

/** @type {{ palette: () => void, signOut: () => void }} */
const does = { palette: () => {}, signOut: () => {} };

function drawNavigation() {
  const isAllowed = (/** @type {string} */ id) => !ROUTES[id].needs || may(ROUTES[id].needs);
  const groups = GROUPS.map((group) => group.filter(isAllowed)).filter((group) => group.length);
  fill(
    nav,
    h("a", { href: address("overview"), class: "home" }, mark(), "Mycorrizal"),
    h(
      "button",
      { type: "button", class: "find", onclick: () => does.palette() },
      icon("search"),
      "Search",
      h("kbd", null, "Ctrl K"),
    ),
    h(
      "div",
      { class: "threads" },
      groups.map((group) => h("ul", null, group.map(way))),
    ),
    h(
      "div",
      { class: "foot" },
      holding,
      h(
        "div",
        { class: "row" },
        h(
          "p",
          { class: "who", title: `Cluster ${me.cluster}, connected through ${me.node}` },
          me.name,
          h("small", null, `Cluster: ${me.cluster}`),
        ),
        button("Switch theme", () => say(`Switched to the ${turn()} theme`), {
          sign: "light",
          only: true,
          kind: "quiet",
        }),
        button("Sign out", () => does.signOut(), { sign: "out", only: true, kind: "quiet turned" }),
      ),
    ),
  );
  drawHolding();
}

/**
 * Says how many things wait somewhere.
 * @param {string} id of a route
 * @param {number} number
 * @param {string} label
 */
export function badge(id, number, label) {
  if (badges[id]?.count === number) return;
  badges[id] = { count: number, label };
  drawNavigation();
}

/** @param {string} name of the route that is shown */
export function show(name) {
  at = name;
  app.dataset.at = name;
  drawNavigation();
}

/**
 * Puts the frame into the page.
 * @param {typeof does} given
 */
export function build(given) {
  Object.assign(does, given);
  const veil = h("div", { class: "veil", onclick: () => openMenu(false) });
  const top = h(
    "header",
    { class: "top" },
    menu,
    h("a", { href: address("overview"), class: "home" }, mark(), "Mycorrizal"),
    button("Search", () => does.palette(), { sign: "search", only: true, kind: "quiet" }),
  );
  fill(app, nav, veil, h("div", { class: "page" }, top, banner, trouble, main, asking));
  if (may("failed list")) {
    watch("/failed/reasons?daemons=true", (reasons, status) => {
      if (status === 200)
        badge(
          "failed",
          reasons.reduce((sum, reason) => sum + reason.count, 0),
          "records",
        );
    });
  }
}
