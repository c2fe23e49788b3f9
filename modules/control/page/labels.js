// Daemon labels as people type them: "site=berlin, tier=edge".

/** @param {Record<string, any> | undefined} labels */
export const formatLabels = (labels) =>
  Object.entries(labels || {})
    .map((pair) => pair.join("="))
    .join(", ");

/**
 * @param {string} typed
 * @returns {Record<string, string> | null} null if the text is not a list of labels
 */
export function parseLabels(typed) {
  const items = typed.split(",").filter((item) => item.trim());
  const pairs = items.map((item) => item.split("=").map((side) => side.trim()));
  return pairs.every((pair) => pair.length === 2 && pair.every(Boolean)) ? Object.fromEntries(pairs) : null;
}

/**
 * The form in which the API takes labels.
 * @param {string} typed
 */
export function labelsArgument(typed) {
  const labels = parseLabels(typed);
  if (!labels) throw new Error(checkLabels(typed));
  return formatLabels(labels).replaceAll(", ", ",");
}

/** @param {string} typed */
export const checkLabels = (typed) => (parseLabels(typed) ? "" : "Enter comma-separated labels, such as site=berlin.");
