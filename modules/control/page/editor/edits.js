// What is done to a workflow by its picture: steps are added, removed, renamed and connected.

import { say } from "../dom.js";
import { toast } from "../parts/dialog.js";
import * as text from "./text.js";

/** @typedef {import("./draft.js").Draft} Draft */
/** @typedef {{ use: string, kind: "source" | "step" | "destination", title: string, doc: string, id: string, connection?: string, options: any[] }} Part */

/** As it is now: what each step is called, and follows. */
const asIs = (/** @type {Draft} */ { plan }) => plan.steps.map(({ name, after }) => ({ name, after: [...after] }));

/**
 * @param {Draft} draft
 * @param {string} base
 */
function freeName(draft, base) {
  let name = base;
  for (let i = 2; draft.step(name); i++) name = `${base}-${i}`;
  return name;
}

/**
 * Adds a step: behind the chosen one, between two, or at the end.
 * @param {Draft} draft
 * @param {Part} part
 * @param {{ after?: string, before?: string | null }} [where] before: the step that is to follow it; null: none
 * @returns {Promise<string>} its name
 */
export async function add(draft, part, { after, before } = {}) {
  const name = freeName(draft, part.use);
  const source = text.writeStep({ use: part.use, ...(name === part.use ? {} : { name }) }, text.isJson(draft.text));
  const behind = part.kind === "source" || draft.step(after)?.kind === "destination" ? null : after;
  const wanted = asIs(draft);
  const at = behind ? draft.step(behind).index : part.kind === "source" ? 0 : wanted.length;
  // A step between takes over what followed the one before it.
  const takesAll = before === undefined && part.kind === "step" && behind;
  const follows = takesAll ? draft.next(behind).map((step) => step.name) : [before].filter(Boolean);
  for (const one of wanted) {
    if (follows.includes(one.name)) one.after = one.after.map((from) => (from === behind ? name : from));
  }
  wanted.splice(at, 0, { name, after: behind ? [behind] : [] });
  await draft.rewire(text.addStep(draft.text, at - 1, source), wanted);
  say(`Added ${part.title}${behind ? ` after ${behind}` : ""}.`);
  return name;
}

/**
 * Takes a step away: what followed it follows the one before.
 * @param {Draft} draft
 * @param {string} name
 */
export async function remove(draft, name) {
  const step = draft.step(name);
  const wanted = asIs(draft).filter((one) => one.name !== name);
  for (const one of wanted)
    one.after = [...new Set(one.after.flatMap((from) => (from === name ? step.after : [from])))];
  await draft.rewire(text.removeStep(draft.text, step.index - 1), wanted);
  toast(`Removed ${name}.`, () => draft.undo());
}

/**
 * @param {Draft} draft
 * @param {string} from
 * @param {string} to
 */
const reaches = (draft, from, to) => from === to || draft.next(from).some((step) => reaches(draft, step.name, to));

/**
 * Why one can't follow the other; null: it can.
 * @param {Draft} draft
 * @param {string} from
 * @param {string} to
 */
export function refusal(draft, from, to) {
  const [a, b] = [draft.step(from), draft.step(to)];
  if (!a || !b || a === b || b.after.includes(from)) return "These steps are already connected, or are the same step.";
  if (b.kind === "source") return `${to} is a source, so it cannot receive records.`;
  if (a.kind === "destination") return `${from} is a destination, so it cannot send records to another step.`;
  return reaches(draft, to, from) ? "This connection would create a cycle." : null;
}

/**
 * @param {Draft} draft
 * @param {string} from
 * @param {string} to
 */
export async function connect(draft, from, to) {
  const no = refusal(draft, from, to);
  if (no) return toast(no);
  const wanted = asIs(draft);
  wanted.find((one) => one.name === to).after.push(from);
  await draft.rewire(draft.text, wanted);
  say(`Connected ${from} to ${to}.`);
}

/**
 * @param {Draft} draft
 * @param {string} from
 * @param {string} to
 */
export async function disconnect(draft, from, to) {
  const wanted = asIs(draft);
  const step = wanted.find((one) => one.name === to);
  if (step.after.length === 1)
    return toast(`This is the only input of ${to}. Remove that step, or connect another input first.`);
  step.after = step.after.filter((one) => one !== from);
  return draft.rewire(draft.text, wanted);
}

/**
 * Leads a connection from another step, or to another one.
 * @param {Draft} draft
 * @param {[from: string, to: string]} edge
 * @param {0 | 1} end 0: where it begins
 * @param {string} name
 */
export async function reconnect(draft, [from, to], end, name) {
  const [a, b] = end ? [from, name] : [name, to];
  if (a === from && b === to) return;
  const no = refusal(draft, a, b);
  if (no) return toast(no);
  const wanted = asIs(draft);
  const before = wanted.find((one) => one.name === to);
  before.after = before.after.filter((one) => one !== from);
  if (b !== to && !before.after.length) return toast(`This is the only input of ${to}. Connect another input first.`);
  wanted.find((one) => one.name === b).after.push(a);
  await draft.rewire(draft.text, wanted);
  say(`Connected ${a} to ${b}.`);
}

/**
 * Puts a step between two others: what followed it follows the one before it.
 * @param {Draft} draft
 * @param {string} name
 * @param {[from: string, to: string]} edge
 */
export async function putBetween(draft, name, [from, to]) {
  const step = draft.step(name);
  const wanted = asIs(draft);
  for (const one of wanted) {
    if (one.name === name) one.after = [from];
    else one.after = [...new Set(one.after.flatMap((other) => (other === name ? step.after : [other])))];
    if (one.name === to) one.after = one.after.map((other) => (other === from ? name : other));
  }
  await draft.rewire(draft.text, wanted);
  say(`Moved ${name} between ${from} and ${to}.`);
}

/**
 * @param {Draft} draft
 * @param {string} name
 * @param {string} fresh
 */
export async function rename(draft, name, fresh) {
  const wanted = asIs(draft);
  for (const one of wanted) {
    one.after = one.after.map((from) => (from === name ? fresh : from));
    if (one.name === name) one.name = fresh;
  }
  const { index } = draft.step(name);
  await draft.rewire(text.setOption(draft.text, index - 1, "name", text.write(fresh, text.isJson(draft.text))), wanted);
}
