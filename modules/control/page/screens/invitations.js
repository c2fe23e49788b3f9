// The invitations with which a daemon can still enrol.

import { call, path } from "../api.js";
import { h } from "../dom.js";
import { clock, count, day } from "../numbers.js";
import { button, empty, labels } from "../parts/controls.js";
import { ask, dialog, toast } from "../parts/dialog.js";
import { list } from "../parts/list.js";
import { may } from "../session.js";

/** @param {{ id: string }} invitation */
const withdraw = ({ id }) =>
  ask(
    `Withdraw invitation ${id}?`,
    h(
      "p",
      null,
      "The invitation’s token will stop working. Daemons that have already enrolled with it are not affected.",
    ),
    {
      no: "Cancel",
      yes: "Withdraw invitation",
      isDanger: true,
      async act() {
        await call("DELETE", path`/invitations/${id}`);
        toast(`Withdrew invitation ${id}.`);
      },
    },
  );

const COLUMNS = [
  { id: "id", title: "Invitation", width: 140, thin: 90, cell: (row) => h("code", null, row.id) },
  { id: "labels", title: "Labels", grow: true, cell: (row) => [labels(row.labels), row.ephemeral && " (ephemeral)"] },
  { id: "uses", title: "Uses left", num: true, width: 84, wide: true, cell: (row) => count(row.uses) },
  {
    id: "expires",
    title: "Expires",
    width: 166,
    wide: true,
    by: "expires_ms",
    cell: (row) => (row.expires_ms ? `${day(row.expires_ms)} ${clock(row.expires_ms)}` : "–"),
  },
  {
    id: "withdraw",
    title: "",
    width: 116,
    cell: (row) =>
      may("daemon withdraw") &&
      button("Withdraw…", () => withdraw(row), {
        kind: "small",
        changes: true,
        "aria-label": `Withdraw invitation ${row.id}`,
      }),
  },
];

/** @param {import("../routes.js").Context} context */
export function showInvitations(context) {
  let stop = () => {};
  const rows = list({
    path: "/invitations",
    thing: "invitation",
    hint: "ID or label",
    as: "invitation",
    options: {
      tall: false,
      label: "Invitations",
      columns: COLUMNS,
      key: (row) => row.id,
      sort: "expires",
      blank: "No invitations match your search.",
    },
    nothing: empty("No open invitations", "An invitation is listed here until it is used up, expires or is withdrawn."),
    context: { ...context, leaving: (f) => (stop = f) },
  });
  const box = dialog("Invitations", rows, { kind: "wide", onclose: () => stop() });
  context.leaving(() => box.close());
}
