// Shows the data of a message or job exactly: a byte string as it is, and any other value as JSON.

import { escapeBytes, isBytes } from "../bytes.js";
import { h } from "../dom.js";
import { sourceOf } from "../json.js";
import { bytesEditor } from "./bytes.js";

const PREVIEW_MAX = 160; // characters; a multiple of 4, so that it also cuts base64 correctly

/** @typedef {{ data?: any, type?: string }} Carrier a message or job of an API response */

/** @param {Carrier} carrier @returns {import("../bytes.js").Bytes} */
const bytesOf = (carrier) =>
  isBytes(carrier.data) && carrier.type !== "table" ? carrier.data : (sourceOf(carrier, "data") ?? "");

/** The beginning of the data, for a table cell. @param {Carrier} carrier */
export function payloadPreview(carrier) {
  const bytes = bytesOf(carrier);
  const start =
    typeof bytes === "string" ? bytes.slice(0, PREVIEW_MAX) : { base64: bytes.base64.slice(0, PREVIEW_MAX) };
  return h("code", null, escapeBytes(start));
}

/** @param {Carrier} carrier */
export const payloadView = (carrier) =>
  bytesEditor(bytesOf(carrier), { label: "Data", readOnly: true, isWhole: true, rows: 20 });
