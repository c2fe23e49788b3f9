// From a draft to what runs, and back: publishing with a difference and a note, versions, rollback.

import { all, get, path, post } from "../api.js";
import { h } from "../dom.js";
import { clock, day } from "../numbers.js";
import { button, choose, field, state, withCode } from "../parts/controls.js";
import { diffView } from "../parts/code.js";
import { ask, attempt, dialog, toast } from "../parts/dialog.js";
import { forget } from "./draft.js";

const NAME = /^[A-Za-z0-9_][\w.-]{0,62}$/;

/**
 * @param {import("./draft.js").Draft} draft
 * @param {(name: string) => void} done
 */
export function publish(draft, done) {
  const { isNew, published, active } = draft;
  const diff = diffView(active.source.trimEnd(), draft.text.trimEnd());
  const note = h("input", { autocomplete: "off", placeholder: "Describe this change" });
  const name = h("input", {
    value: isNew && draft.name === "new" ? "" : draft.name,
    autocomplete: "off",
    spellcheck: "false",
    required: true,
  });
  const checkName = (/** @type {string} */ typed) =>
    NAME.test(typed) && typed !== "new" ? "" : "Use 1 to 63 letters, digits, dots, dashes and underscores.";
  // The text of a version that was rolled back is not published again. Its rollout is repeated instead.
  const isRepeated = active !== published && draft.text === published.source;
  const version = isRepeated ? published.version : published.version + 1;
  const labels = Object.entries(draft.plan.on || {})
    .map((pair) => pair.join("="))
    .join(", ");
  const where = labels
    ? `The workflow will run on daemons with the labels ${labels}.`
    : "The workflow will run on cluster nodes that are configured to allow published workflows.";
  let pace = "one";
  const paces = choose(
    "Rollout strategy",
    [
      ["one", "One daemon first"],
      ["all", "All at once"],
    ],
    pace,
    (id) => {
      pace = id;
    },
  );
  const rollout = h(
    "div",
    { class: "field" },
    h("span", { class: "label" }, "Rollout strategy"),
    paces,
    h(
      "p",
      { class: "doc" },
      "The new version runs on one daemon first. If it works there, the other daemons are updated. If not, it is rolled back automatically.",
    ),
  );
  const file = () => (isNew ? `${name.value}.${draft.file.split(".").pop()}` : draft.file);
  ask(
    isNew ? "Publish a new workflow" : `Publish version ${version}`,
    [
      h("p", null, isNew ? where : `Compared with version ${active.version}: ${diff.said}. ${where}`),
      draft.plan.warnings?.map((warning) => h("p", { class: "note" }, withCode(warning))),
      isNew && field("Name", name, { check: checkName }),
      field("Note", note),
      labels && !isNew && rollout,
      diff.view,
      h(
        "p",
        { class: "doc" },
        "In a terminal: ",
        h("code", null, `pulse workflow apply ${isNew ? "NAME.lua" : draft.file}`),
      ),
    ],
    {
      no: "Cancel",
      yes: isNew ? "Publish workflow" : `Publish version ${version}`,
      kind: "wide",
      async act() {
        if (isNew && checkName(name.value)) throw new Error("Enter a valid name.");
        const body = {
          path: `${file()}\n${draft.text}`,
          note: note.value || undefined,
          "if-version": published.version,
          "at-once": pace === "all",
        };
        const said = await post("/definitions", body);
        if (isRepeated && said.what === "unchanged")
          await post(`${path`/definitions/${said.name}`}/rollout`, { "at-once": pace === "all" });
        const before = active.version;
        forget(draft.name);
        const back = () =>
          attempt(() => rollback(said.name, before), "Restored the previous version.").then(() => done(said.name));
        toast(`Published version ${said.version} of ${said.name}.`, before ? back : undefined);
        done(said.name);
      },
    },
  );
}

/**
 * @param {string} name
 * @param {number} version
 */
const rollback = (name, version) => post(`${path`/definitions/${name}`}/rollback`, { to: version });

/**
 * @param {import("./draft.js").Draft} draft
 * @param {{ mayChange: boolean, done: (name: string) => void }} around
 */
export async function versions(draft, { mayChange, done }) {
  const found = await attempt(() => all(`${path`/definitions/${draft.name}`}/versions`));
  if (!found) return;
  const line = ({ version, note, author, time_ms: at }) => {
    const isNow = version === draft.active.version;
    const wasRolledBack = !isNow && version === draft.published.version;
    const take = () =>
      attempt(async () => {
        const { source } = await get(`${path`/definitions/${draft.name}`}?version=${version}`);
        draft.change(source);
        box.close();
      }, `Loaded version ${version} into the draft.`);
    const back = () =>
      ask(
        `Roll back to version ${version}?`,
        h(
          "p",
          null,
          `This version will be published again as version ${draft.published.version + 1}. The history is preserved.`,
          draft.isChanged && " Your draft is discarded, but Undo in the editor restores it.",
        ),
        {
          no: "Cancel",
          yes: "Roll back",
          async act() {
            await rollback(draft.name, version);
            draft.discard();
            box.close();
            toast(`Rolled back ${draft.name} to version ${version}.`);
            done(draft.name);
          },
        },
      );
    return h(
      "li",
      null,
      h("b", null, version),
      h(
        "div",
        null,
        note || "No note",
        wasRolledBack && [" ", state("failed", "rolled back")],
        h("small", null, [author || "unknown author", `${day(at)} ${clock(at)}`].join(", ")),
      ),
      isNow
        ? state("running", "active")
        : mayChange &&
            h(
              "div",
              { class: "row" },
              button("Load into draft", take, {
                kind: "small",
                "aria-label": `Load version ${version} into the draft`,
              }),
              !wasRolledBack &&
                button("Roll back", back, {
                  kind: "small",
                  changes: true,
                  "aria-label": `Roll back to version ${version}`,
                }),
            ),
    );
  };
  const box = dialog("Versions", h("ul", { class: "versions" }, found.reverse().map(line)), { kind: "wide" });
}
