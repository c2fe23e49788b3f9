// What changes, as it changes: one stream of the API for the whole page (GET /watch). Screens say which answers they
// want; each comes at once, as it was last, and then whenever it is another.

import { API, call } from "./api.js";
import { parse } from "./json.js";

/** @typedef {(body: any, status: number) => void} Hearer */

/** @type {Map<string, Set<Hearer>>} */
const wanted = new Map();
/** @type {Map<string, { body: any, status: number }>} */
const last = new Map();
/** @type {Set<() => void>} */
const onState = new Set();

/** @type {EventSource | null} */
let stream = null;
let open = "";
let opening = 0;
let retry = 0;

export const live = {
  /** @type {number | null} since when there is no connection */
  lost: null,
  isPaused: false,
  /** somebody waits for an answer that never came yet */
  isSlow: false,
  /** why the cluster can't say something that somebody wants to see */
  trouble: "",
};

const RETRY_MS = 1000;
const SLOW_MS = 400;
const TROUBLE_MS = 1500; // a shorter one is over before it is read
const KEPT_MAX = 32; // answers that nobody wants now, for who comes back
const wish = () => [...wanted.keys()].sort().join(" ");

function tell() {
  for (const f of onState) f();
}

const isWaiting = () => [...wanted].some(([path, hearers]) => hearers.size && !last.has(path));

let slow = 0;
function judge() {
  clearTimeout(slow);
  const set = () => {
    if (live.isSlow === isWaiting()) return;
    live.isSlow = !live.isSlow;
    tell();
  };
  if (live.isSlow || !isWaiting()) set();
  else slow = setTimeout(set, SLOW_MS);
}

let troubling = 0;
let heard = ""; // of a trouble that may still be a short one
function judgeTrouble() {
  const wrong = [...wanted.keys()].map((path) => last.get(path)).find((said) => said?.status >= 500);
  const why = wrong?.body.detail || "";
  if (why === heard) return;
  heard = why;
  clearTimeout(troubling);
  const set = () => {
    live.trouble = why;
    tell();
  };
  if (why) troubling = setTimeout(set, TROUBLE_MS);
  else set();
}

/** @param {() => void} f */
export const onConnection = (f) => onState.add(f);

/** @param {boolean} isPaused */
export function pause(isPaused) {
  live.isPaused = isPaused;
  tell();
  if (!isPaused) for (const [path, said] of last) for (const f of wanted.get(path) || []) f(said.body, said.status);
}

/** @param {MessageEvent} event */
function hear(event) {
  const said = parse(event.data);
  const isFirst = !last.has(said.call);
  last.set(said.call, said);
  if (isFirst) judge();
  judgeTrouble();
  if (!live.isPaused) for (const f of wanted.get(said.call) || []) f(said.body, said.status);
}

function found() {
  if (live.lost == null) return;
  live.lost = null;
  tell();
}

function lose() {
  if (live.lost != null) return;
  live.lost = Date.now();
  tell();
}

// The browser tries again by itself, unless it was refused: perhaps the session has ended, and somebody signs in.
function miss() {
  if (stream?.readyState !== EventSource.CLOSED) return lose();
  clearTimeout(retry);
  retry = setTimeout(connect, RETRY_MS, true);
}

/**
 * Connects anew, now.
 * @param {boolean} [wasRefused]
 */
export async function connect(wasRefused) {
  stream?.close();
  stream = null;
  open = wish();
  if (!open) return;
  try {
    // Every role may read /session. If the session has ended, the user signs in again first.
    if (wasRefused || live.lost != null) await call("GET", "/session", undefined, true);
  } catch {
    lose();
    clearTimeout(retry);
    retry = setTimeout(connect, RETRY_MS);
    return;
  }
  stream?.close(); // somebody else was quicker
  stream = new EventSource(`${API}/watch?calls=${encodeURIComponent(open)}`);
  stream.onopen = found;
  stream.onmessage = hear;
  stream.onerror = miss;
}

// Screens come and go within a moment: the stream is opened once for all of them.
function settle() {
  clearTimeout(opening);
  opening = setTimeout(() => {
    for (const [path, hearers] of wanted) if (!hearers.size) wanted.delete(path);
    const idle = [...last.keys()].filter((path) => !wanted.has(path));
    for (const path of idle.slice(0, -KEPT_MAX)) last.delete(path);
    if (wish() !== open) connect();
    judge();
    judgeTrouble();
  }, 20);
}

/**
 * Calls f(body, status) with what a call answers, now and whenever that changes.
 * @param {string} path below /api/v1
 * @param {Hearer} f
 * @returns {() => void} ends it
 */
export function watch(path, f) {
  if (!wanted.has(path)) wanted.set(path, new Set());
  wanted.get(path).add(f);
  const known = last.get(path);
  if (known) f(known.body, known.status);
  settle();
  return () => {
    wanted.get(path)?.delete(f);
    settle();
  };
}

/** Forgets everything, when somebody signs out. */
export function close() {
  stream?.close();
  stream = null;
  open = "";
  wanted.clear();
  last.clear();
}
