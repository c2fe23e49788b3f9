// Unpublished edits. They are stored for this browser tab, so that they survive a reload, and are deleted at sign-out.

const PREFIX = "draft:";

/** @type {Map<string, any>} serves the drafts of this page load, also when the browser provides no storage */
const loaded = new Map();
/** @type {Set<string>} the drafts that the browser refused to store */
const unsaved = new Set();

addEventListener("beforeunload", (event) => unsaved.size && event.preventDefault());

/** @param {string} name */
export function loadDraft(name) {
  if (loaded.has(name)) return loaded.get(name);
  try {
    return JSON.parse(sessionStorage.getItem(PREFIX + name));
  } catch {
    return null; // The browser has disabled storage.
  }
}

/**
 * @param {string} name
 * @param {any} value null deletes the draft
 */
export function saveDraft(name, value) {
  loaded.set(name, value);
  unsaved.delete(name);
  try {
    sessionStorage.removeItem(PREFIX + name);
    if (value) sessionStorage.setItem(PREFIX + name, JSON.stringify(value));
  } catch {
    if (value) unsaved.add(name); // Storage is disabled or full, so the browser asks before it leaves the page.
  }
}

export function clearDrafts() {
  loaded.clear();
  unsaved.clear();
  try {
    for (const key of Object.keys(sessionStorage)) if (key.startsWith(PREFIX)) sessionStorage.removeItem(key);
  } catch {
    // The browser has disabled storage, so it holds no drafts.
  }
}
