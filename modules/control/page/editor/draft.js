// What somebody writes: the text of a workflow, and what the API makes of it. Graph, form and text all show this, and
// change it here.
//
//     change(text) → the text, at once → POST /definitions/check → steps and problems → all who show it

import { get, path, post } from "../api.js";
import { loadDraft, saveDraft } from "../drafts.js";
import { toast } from "../parts/dialog.js";
import * as text from "./text.js";

/**
 * @typedef {object} Step
 * @property {number} index its place in the text, from 1 on
 * @property {string} name
 * @property {string} use
 * @property {"source" | "step" | "destination"} kind
 * @property {string[]} after
 * @property {Record<string, any>} options
 * @property {string} [doc]
 * @property {number} [line]
 */
/** @typedef {{ where: string, line?: number, message: string }} Wrong */
/** @typedef {{ name?: string, doc?: string, on?: Record<string, any>, steps: Step[], problems: Wrong[], warnings?: string[] }} Plan */
/** @typedef {{ version: number, source: string, file: string, active?: Publication }} Publication */
/** @typedef {{ name: string, after: string[] }} Wanted what a step is to be called, and to follow */

const TYPING_MS = 250;
const UNDO_MAX = 200;
const TOGETHER_MS = 1500; // changes of one field within this time are one
const NOTHING = "return {\n}\n";

/** @type {Map<string, Draft>} what was written stays, while somebody looks at other screens */
const drafts = new Map();

export class Draft {
  /** @param {string} name */
  constructor(name) {
    this.name = name;
    this.file = `${name}.lua`;
    this.text = NOTHING;
    /** @type {Publication} the newest version */
    this.published = { version: 0, source: "", file: this.file };
    /** @type {Plan} */
    this.plan = { steps: [], problems: [] };
    /** @type {string[]} */
    this.undone = [];
    /** @type {string[]} */
    this.before = [];
    this.base = 0; // The version from which the draft was started.
    this.changedAt = 0;
    this.isReadable = true;
    this.turn = 0;
    /** @type {Set<(what: "text" | "plan") => void>} */
    this.hearers = new Set();
  }

  get isNew() {
    return this.published.version === 0;
  }

  /** The version that runs. After an automatic rollback, it is not the newest one. */
  get active() {
    return this.published.active || this.published;
  }

  get isChanged() {
    return this.text !== this.active.source;
  }

  /** @param {"text" | "plan"} what */
  tell(what) {
    const isDraft = this.isChanged && this.text !== NOTHING;
    if (!isDraft) this.base = this.active.version;
    saveDraft(`workflow/${this.name}`, isDraft ? { text: this.text, file: this.file, base: this.base } : null);
    for (const f of this.hearers) f(what);
  }

  /** Returns to the version that runs, or to an empty workflow. Undo restores the draft. */
  discard() {
    this.file = this.active.file;
    this.change(this.active.source || NOTHING);
  }

  /**
   * Follows the publications and rollbacks that happen elsewhere. A draft stays.
   * @param {import("../routes.js").Context["watch"]} watch
   */
  watchPublished(watch) {
    if (this.name === "new") return;
    const versions = () => `${this.published.version} ${this.active.version}`;
    watch(path`/definitions/${this.name}`, (published, status) => {
      // The first response may be a cached one, which is older than what load() has read.
      if (status !== 200 || published.version < this.published.version) return;
      const [before, hasDraft] = [versions(), this.isChanged && this.text !== NOTHING];
      this.published = published;
      if (versions() === before) return;
      if (!hasDraft) this.discard();
      this.tell("text");
    });
  }

  /** Reads what is in force. A draft of it stays. */
  async load() {
    const saved = loadDraft(`workflow/${this.name}`);
    try {
      if (this.name !== "new") this.published = await get(path`/definitions/${this.name}`);
    } catch (error) {
      if (/** @type {import("../api.js").Problem} */ (error).code !== "ENOTFOUND") throw error;
    }
    const { source, file } = this.active;
    Object.assign(this, saved || { text: source || NOTHING, file });
    await this.check();
  }

  /** Has the text judged by the product; of several at once, the last one counts. */
  async check() {
    const own = ++this.turn;
    const checked = this.text;
    const plan = await post("/definitions/check", { path: `${this.file}\n${checked}` });
    if (own !== this.turn) return false;
    // JSON encodes an empty table as a list, whose `keys` and `length` would pass for options.
    for (const step of plan.steps) step.options = { ...step.options };
    // A text that can't be read leaves the picture as it was, and says where.
    this.isReadable = plan.steps.length > 0 || !plan.problems.length || text.read(checked)?.steps.length === 0;
    this.plan = this.isReadable ? plan : { ...this.plan, problems: plan.problems };
    this.tell("plan");
    return true;
  }

  /** Checks the last keystrokes now, so that the plan is that of the current text. */
  flush() {
    clearTimeout(this.typing);
    return this.check();
  }

  /**
   * @param {string} fresh
   * @param {boolean} [isTyped] it goes on what was typed a moment ago
   */
  change(fresh, isTyped) {
    if (fresh === this.text) return;
    const now = Date.now();
    if (!isTyped || now - this.changedAt > TOGETHER_MS) this.before.push(this.text);
    if (this.before.length > UNDO_MAX) this.before.shift();
    this.changedAt = isTyped ? now : 0;
    this.undone = [];
    this.text = fresh;
    this.tell("text");
    clearTimeout(this.typing);
    this.typing = setTimeout(() => this.check().catch((error) => toast(error.message)), isTyped ? TYPING_MS : 0);
  }

  undo() {
    if (!this.before.length) return;
    const { undone } = this;
    undone.push(this.text);
    const [fresh, before] = [this.before.pop(), this.before.slice()];
    this.change(fresh);
    [this.before, this.undone] = [before, undone];
    this.tell("text");
  }

  redo() {
    if (!this.undone.length) return;
    const undone = this.undone.slice(0, -1);
    this.change(this.undone.at(-1));
    this.undone = undone;
    this.tell("text");
  }

  // ── Steps ──

  /** @param {string} name */
  step(name) {
    return this.plan.steps.find((step) => step.name === name);
  }

  /** @param {string} name */
  next(name) {
    return this.plan.steps.filter((step) => step.after.includes(name));
  }

  /**
   * What is wrong within a step.
   * @param {Step} step
   */
  problemsOf(step) {
    const lines = text.linesOf(this.text, step.index - 1);
    return this.plan.problems.filter(({ line }) => line && lines && line >= lines[0] && line <= lines[1]);
  }

  /**
   * Changes the text, and then what steps are called and follow until that is as it is wanted: which step follows which
   * without being told is the product's to say.
   * @param {string} fresh
   * @param {Wanted[]} wanted in the order of the text
   */
  async rewire(fresh, wanted) {
    clearTimeout(this.typing);
    const inJson = text.isJson(fresh);
    this.before.push(this.text);
    this.undone = [];
    this.text = fresh;
    for (let round = 0; round < 3; round++) {
      if (!(await this.check())) return;
      let right = this.text;
      for (const { index, name, use, after } of this.plan.steps) {
        const wish = wanted[index - 1];
        if (!wish) continue;
        const isSame = after.length === wish.after.length && after.every((one) => wish.after.includes(one));
        const isNamed = name === wish.name;
        if (use === "function" && !(isSame && isNamed)) {
          toast("A function step always follows the previous step. To move it, edit the source text.");
          continue;
        }
        if (!isNamed) right = text.setOption(right, index - 1, "name", text.write(wish.name, inJson));
        if (!isSame) {
          const value = wish.after.length === 1 ? wish.after[0] : wish.after;
          right = text.setOption(right, index - 1, "after", text.write(value, inJson));
        }
      }
      if (right === this.text) break;
      this.text = right;
    }
    this.tell("text");
  }
}

/**
 * The draft of a workflow; the same one as before, when somebody comes back to it.
 * @param {string} name
 */
export function open(name) {
  if (!drafts.has(name)) drafts.set(name, new Draft(name));
  const draft = drafts.get(name);
  draft.hearers.clear();
  return draft;
}

/**
 * Deletes a draft that has been published.
 * @param {string} name
 */
export function forget(name) {
  drafts.delete(name);
  saveDraft(`workflow/${name}`, null);
}
