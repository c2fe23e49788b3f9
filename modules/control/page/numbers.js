// Numbers and times as people read them.

const whole = new Intl.NumberFormat("en-GB", { maximumFractionDigits: 0 });

/** @param {number | bigint | null | undefined} n */
export const count = (n) => (n == null ? "–" : whole.format(n));

/** @param {number | null | undefined} n */
export function short(n) {
  if (n == null) return "–";
  if (n < 10000) return count(n);
  return n < 1e6 ? `${(n / 1e3).toFixed(n < 1e5 ? 1 : 0)} k` : `${(Number(n) / 1e6).toFixed(1)} M`;
}

/** @param {number | null | undefined} n */
export function bytes(n) {
  if (n == null) return "–";
  for (const unit of ["B", "KiB", "MiB", "GiB"]) {
    if (n < 1024) return `${unit === "B" || n >= 100 ? Math.round(n) : n.toFixed(1)} ${unit}`;
    n = Number(n) / 1024;
  }
  return `${n.toFixed(1)} TiB`;
}

/**
 * A length of time.
 * @param {number | null | undefined} seconds
 */
export function span(seconds) {
  if (seconds == null) return "–";
  const s = Math.max(0, seconds);
  if (s < 1) return `${Math.round(s * 1000)} ms`;
  if (s < 60) return `${s < 10 ? s.toFixed(1) : Math.round(s)} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  if (s < 86400) return `${Math.floor(s / 3600)} h` + (s % 3600 >= 60 ? ` ${Math.floor((s % 3600) / 60)} min` : "");
  const hours = Math.floor((s % 86400) / 3600);
  return `${Math.floor(s / 86400)} d` + (s < 864000 && hours ? ` ${hours} h` : "");
}

/**
 * How long ago that was.
 * @param {number} ms
 */
export const ago = (ms) => `${span((Date.now() - ms) / 1000)} ago`;

// In the reader's own time zone.
/** @param {number} ms */
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");
/** @param {number} ms */
export const day = (ms) => new Date(ms).toLocaleDateString("sv-SE");

/**
 * "1 record", "2 records".
 * @param {number} n
 * @param {string} thing
 * @param {string} [things]
 */
export const some = (n, thing, things = `${thing}s`) => `${count(n)} ${n === 1 ? thing : things}`;

/**
 * "orders@n1", as the cluster tells apart what each machine runs for itself: "orders on n1".
 * @param {string} workflow
 */
export const placed = (workflow) => workflow.replace("@", " on ");
