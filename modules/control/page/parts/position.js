// Chooses a position in a stream: its start, its end, an offset or a time.

import { h } from "../dom.js";
import { clock, day } from "../numbers.js";
import { select } from "./controls.js";

/** @param {string} position */
const kindOf = (position) =>
  /^\d+$/.test(position) ? "offset" : position === "start" || position === "end" ? position : "time";

/**
 * read() returns the position as the API takes it, or "" while the offset or time is incomplete.
 * @param {string} label
 * @param {string} position
 * @param {() => void} onchange is called when the position is complete
 * @returns {HTMLElement & { read: () => string }}
 */
export function positionInput(label, position, onchange) {
  const ms = (kindOf(position) === "time" && Date.parse(position)) || Date.now();
  const offset = h("input", {
    "aria-label": "Offset",
    placeholder: "Offset",
    inputmode: "numeric",
    value: kindOf(position) === "offset" ? position : "",
    oninput: changed,
  });
  const time = h("input", {
    "aria-label": "Local time",
    type: "datetime-local",
    step: 1,
    value: `${day(ms)}T${clock(ms)}`,
    oninput: changed,
  });
  const kind = select(
    [
      ["end", "End of the stream"],
      ["start", "Start of the stream"],
      ["offset", "An offset"],
      ["time", "A time"],
    ],
    kindOf(position),
    changed,
    { "aria-label": label },
  );

  function read() {
    if (kind.value === "offset") return /^\d+$/.test(offset.value.trim()) ? offset.value.trim() : "";
    if (kind.value === "time") return time.value && new Date(time.value).toISOString().replace(/\.\d+/, "");
    return kind.value;
  }
  function showInput() {
    offset.hidden = kind.value !== "offset";
    time.hidden = kind.value !== "time";
  }
  function changed() {
    showInput();
    if (read()) onchange();
  }
  showInput();
  return Object.assign(h("div", { class: "position" }, kind, offset, time), { read });
}
