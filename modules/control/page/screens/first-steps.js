// The overview's checklist for a new cluster. It disappears when the first workflow exists.

import { h, fill } from "../dom.js";
import { flowsWith } from "../flows.js";
import { link, state } from "../parts/controls.js";
import { address } from "../routes.js";
import { may } from "../session.js";

const STEPS = [
  {
    needs: "user set",
    path: "/users?skip=0&limit=1&fields=name",
    action: "Create the administrator",
    href: address("users", "", { add: "1" }),
    why: "The token from the node’s log works only once. Create a user, so that you can sign in again.",
  },
  {
    needs: "daemon invite",
    path: "/daemons?skip=0&limit=1&fields=name",
    action: "Add a daemon",
    href: address("daemons", "", { add: "1" }),
    why: "A daemon runs workflows on the machine that has your files, and connects to your databases.",
  },
  {
    needs: "workflow apply",
    path: flowsWith({ skip: "0", limit: "1", fields: "name" }),
    action: "Create a workflow",
    href: address("workflow", "new"),
    why: "A workflow moves records, for example from a CSV file into a database table.",
  },
];

/** @param {import("../routes.js").Context["watch"]} watch */
export function firstSteps(watch) {
  const list = h("ol");
  const section = h("section", { class: "first-steps", hidden: true }, h("h2", null, "Get started"), list);
  const steps = STEPS.filter(({ needs }) => may(needs));
  /** @type {Map<object, boolean>} */
  const done = new Map();
  const draw = () => {
    const next = steps.find((step) => !done.get(step));
    // The administrator is still needed if somebody created a workflow first.
    const isOpen = [STEPS[0], STEPS[2]].some((step) => done.get(step) === false);
    section.hidden = done.size < steps.length || !isOpen;
    const item = (/** @type {(typeof STEPS)[number]} */ step) =>
      h(
        "li",
        null,
        done.get(step)
          ? state("done", `${step.action}: done`)
          : link(step.action, step.href, step === next ? "main" : ""),
        h("p", null, step.why),
      );
    fill(list, steps.map(item));
  };
  for (const step of steps) {
    watch(step.path, (body, status) => {
      if (status !== 200 || done.get(step) === body.found > 0) return;
      done.set(step, body.found > 0);
      draw();
    });
  }
  return section;
}
