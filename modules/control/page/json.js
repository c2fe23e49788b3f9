// Exact JSON. JSON.parse() rounds numbers, and JavaScript objects reorder and merge members. The page therefore shows
// and edits users' JSON as text, and parses the API's responses here.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:]+/g;
const INTEGER = /^-?\d+$/;

/** Splits JSON text into tokens. Throws a SyntaxError if it is invalid. @param {string} text */
function tokenize(text) {
  JSON.parse(text);
  return text.match(TOKEN);
}

/** @type {WeakMap<object, () => string>} the source text of each parsed array and object */
const sources = new WeakMap();

/**
 * Like JSON.parse(), but an integer that a number cannot hold becomes a bigint.
 * @param {string} text
 * @returns {any}
 */
export function parse(text) {
  const tokens = tokenize(text);
  let at = 0;
  const read = () => {
    const start = at;
    const token = tokens[at++];
    if (token !== "[" && token !== "{")
      return INTEGER.test(token) && !Number.isSafeInteger(+token) ? BigInt(token) : JSON.parse(token);
    const items = [];
    while (tokens[at] !== "]" && tokens[at] !== "}") {
      if (tokens[at] === "," || tokens[at] === ":") at++;
      items.push(read());
    }
    const end = ++at;
    const value = token === "[" ? items : Object.fromEntries(pairs(items));
    sources.set(value, () => tokens.slice(start, end).join(""));
    return value;
  };
  return read();
}

/**
 * Turns [a, b, c, d] into [[a, b], [c, d]].
 * @template T
 * @param {T[]} items
 * @returns {[T, T][]}
 */
const pairs = (items) => items.flatMap((item, i) => (i % 2 ? [] : [[item, items[i + 1]]]));

/** JSON text that stringify() writes as it is. */
export class Raw {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }

  toString() {
    return this.text;
  }
}

/**
 * Like JSON.stringify(), but also writes bigints and Raw text.
 * @param {any} value
 * @returns {string}
 */
export function stringify(value) {
  if (typeof value === "bigint" || value instanceof Raw) return String(value);
  if (value === null || typeof value !== "object") return JSON.stringify(value) ?? "null";
  if (Array.isArray(value)) return `[${value.map(stringify).join(",")}]`;
  const present = Object.entries(value).filter(([, item]) => item !== undefined);
  return `{${present.map(([name, item]) => `${JSON.stringify(name)}:${stringify(item)}`).join(",")}}`;
}

/**
 * Returns the members of an object, or the elements of an array, in their order. Returns null for other values.
 * @param {string} text
 * @returns {[name: string, json: string][] | null}
 */
export function members(text) {
  const tokens = tokenize(text);
  if (tokens.length === 1) return null;
  const items = tokens.length > 2 ? [""] : [];
  let depth = 0;
  for (const token of tokens.slice(1, -1)) {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if (!depth && (token === "," || token === ":")) items.push("");
    else items[items.length - 1] += token;
  }
  if (tokens[0] === "[") return items.map((item, i) => [String(i), item]);
  return pairs(items).map(([name, item]) => [JSON.parse(name), item]);
}

/**
 * Returns the JSON text that parse() read for an array or object, or for its member `name`. Unlike the parsed value,
 * the text has all digits, the difference between 1.0 and 1, and the order of members.
 * @param {object} parsed
 * @param {string | number} [name]
 * @returns {string | undefined}
 */
export function sourceOf(parsed, name) {
  const text = sources.get(parsed)?.() ?? stringify(parsed);
  return name == null ? text : members(text).findLast(([each]) => each === String(name))?.[1];
}

/** Removes the white space between tokens. @param {string} text */
export const compact = (text) => tokenize(text).join("");

/** Puts each member and element on a line of its own. @param {string} text */
export function indent(text) {
  const isOpening = (/** @type {string} */ token) => token === "{" || token === "[";
  const isClosing = (/** @type {string} */ token) => token === "}" || token === "]";
  let depth = 0;
  const pieces = tokenize(text).map((token, i, tokens) => {
    if (isClosing(token)) depth--;
    const startsLine = tokens[i - 1] === "," || isOpening(tokens[i - 1]) !== isClosing(token);
    const piece = (startsLine ? `\n${"  ".repeat(depth)}` : "") + (token === ":" ? ": " : token);
    if (isOpening(token)) depth++;
    return piece;
  });
  return pieces.join("");
}

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
