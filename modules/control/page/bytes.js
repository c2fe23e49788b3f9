// Byte strings, such as keys, values and messages, and their notations.

/** @typedef {string | { base64: string }} Bytes The API's form: a string if the bytes are UTF-8, and base64 if not. */

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** One character for each byte. @param {Uint8Array} array */
const latin1 = (array) => Array.from(array, (byte) => String.fromCharCode(byte)).join("");
const hex = (/** @type {number} */ byte) => byte.toString(16).padStart(2, "0");

/** @param {any} value @returns {value is Bytes} */
export const isBytes = (value) =>
  typeof value === "string" || (typeof value?.base64 === "string" && Object.keys(value).length === 1);

/** @param {Bytes} bytes */
export const toArray = (bytes) =>
  typeof bytes === "string" ? encoder.encode(bytes) : Uint8Array.from(atob(bytes.base64), (c) => c.charCodeAt(0));

/**
 * @param {Uint8Array} array
 * @returns {Bytes}
 */
export function fromArray(array) {
  try {
    return decoder.decode(array);
  } catch {
    return { base64: btoa(latin1(array)) };
  }
}

/** Encodes bytes for a query string. @param {Bytes} bytes */
export const percentEncode = (bytes) =>
  typeof bytes === "string"
    ? encodeURIComponent(bytes)
    : Array.from(toArray(bytes), (byte) => `%${hex(byte)}`).join("");

// Characters that a browser changes or hides, spaces at either end, and a backslash that would start an escape.
const HIDDEN = /[\p{Cc}\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]|^ | $|\\(?=x[\da-fA-F]{2})/gu;
const escapeAll = (/** @type {Iterable<number>} */ array) => Array.from(array, (byte) => `\\x${hex(byte)}`).join("");

/**
 * Returns one line of text in which \xNN stands for each byte that is not visible text. unescapeBytes() reverses it.
 * @param {Bytes} bytes
 */
export function escapeBytes(bytes) {
  if (typeof bytes === "string") return bytes.replace(HIDDEN, (found) => escapeAll(encoder.encode(found)));
  return atob(bytes.base64).replace(/[^ -~]|^ | $|\\(?=x[\da-fA-F]{2})/g, (found) => escapeAll([found.charCodeAt(0)]));
}

/** @param {string} text */
export function unescapeBytes(text) {
  const parts = text.split(/\\x([\da-fA-F]{2})/);
  return fromArray(
    Uint8Array.from(parts.flatMap((part, i) => (i % 2 ? parseInt(part, 16) : [...encoder.encode(part)]))),
  );
}

/** Returns 16 bytes on each line. @param {Bytes} bytes */
export const toHex = (bytes) =>
  Array.from(toArray(bytes), (byte, i) => (i ? (i % 16 ? " " : "\n") : "") + hex(byte)).join("");

/** @param {string} text */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^\da-f]/i.test(digits)) throw new Error("Enter two hexadecimal digits for each byte.");
  return fromArray(Uint8Array.from(digits.match(/../g) || [], (pair) => parseInt(pair, 16)));
}
