// Calls of the API. Whoever is not signed in, or not any more, signs in over the page, and the call goes on.

import { parse, stringify } from "./json.js";

/** The path of the API. It is relative to the page, which a reverse proxy may serve below any path. */
export const API = new URL("../api/v1", import.meta.url).pathname;

/** What the API says is wrong; `code` is as in programs: EINVAL, ENOTFOUND, … */
export class Problem extends Error {
  /**
   * @param {string} message
   * @param {string} [code]
   * @param {number} [status]
   */
  constructor(message, code, status) {
    super(message);
    this.code = code;
    this.status = status;
  }
}

/** @type {{ signIn: () => Promise<void>, isLost: () => boolean }} */
const around = {
  signIn: () => Promise.reject(new Problem("You are not signed in.", "EDENIED", 401)),
  isLost: () => false,
};

/**
 * What the frame of the page does for calls.
 * @param {Partial<typeof around>} given
 */
export const arrange = (given) => Object.assign(around, given);

let session = 0; // counts up with each that begins over the page

/** @param {Response} response */
async function read(response) {
  const text = await response.text();
  if (response.ok) return text ? parse(text) : null;
  let said = { detail: `${response.status} ${response.statusText}`, code: "EPROTO" };
  try {
    said = JSON.parse(text);
  } catch {
    // A proxy answered, and not the API: its status is all there is to say.
  }
  throw new Problem(said.detail || response.statusText, said.code, response.status);
}

/**
 * @param {string} method
 * @param {string} path below /api/v1
 * @param {object} [body]
 * @param {boolean} [prompts] whether status 401 opens the sign-in dialog
 * @returns {Promise<any>}
 */
export async function call(method, path, body, prompts = path !== "/session") {
  if (method !== "GET" && path !== "/session" && around.isLost())
    throw new Problem("The page is not connected, so nothing was changed.", "ENOTCONN");
  const own = session;
  let response;
  try {
    response = await fetch(API + path, {
      method,
      // The node recognises its own page by X-Requested-With, because browsers do not let other sites send that header.
      headers: { "X-Requested-With": "mycorrizal", ...(body && { "Content-Type": "application/json" }) },
      body: body && stringify(body),
    });
  } catch {
    throw new Problem("The node did not respond. The request may or may not have been applied.", "ENOTCONN");
  }
  if (response.status !== 401 || !prompts) return read(response);
  // What was sent before somebody signed in again may be refused after that.
  if (own === session) {
    await around.signIn();
    session++;
  }
  return call(method, path, body, prompts);
}

/** @param {string} path */
export const get = (path) => call("GET", path);
/**
 * @param {string} path
 * @param {object} [body]
 */
export const post = (path, body) => call("POST", path, body || {});

/**
 * All rows of a list, page after page.
 * @param {string} path
 * @returns {Promise<any[]>}
 */
export async function all(path) {
  const rows = [];
  const begun = path + (path.includes("?") ? "&" : "?");
  for (let after = null; ;) {
    const page = await get(`${begun}limit=1000${after ? `&after=${encodeURIComponent(after)}` : ""}`);
    rows.push(...page.items);
    if (!page.next) return rows;
    after = page.next;
  }
}

/**
 * A part of a path.
 * @param {TemplateStringsArray} words
 * @param {...string | number} names
 */
export const path = (words, ...names) =>
  words.reduce((said, word, i) => said + encodeURIComponent(names[i - 1]) + word);
