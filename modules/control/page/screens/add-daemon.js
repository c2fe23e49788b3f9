// The "Add a daemon" dialog. It generates the daemon's configuration file and the command that starts it.

import { get, post } from "../api.js";
import { h, fill } from "../dom.js";
import { write } from "../editor/text.js";
import { checkLabels, labelsArgument } from "../labels.js";
import { watch } from "../live.js";
import { button, field, link, state } from "../parts/controls.js";
import { command, dialog } from "../parts/dialog.js";
import { address } from "../routes.js";
import { may } from "../session.js";
import { checkFile, connectionsForm } from "./connections-form.js";

const NAME = /^\w[\w.-]{0,62}$/;
const LOOPBACK = /^https?:\/\/(localhost|127\.[\d.]+|\[::1\])([:/]|$)/;

const input = (/** @type {object} */ properties) =>
  h("input", { spellcheck: "false", autocomplete: "off", ...properties });
const quote = (/** @type {string} */ word) =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
const checkName = (/** @type {string} */ typed) =>
  !typed || NAME.test(typed) ? "" : "Use only letters, digits, dots, dashes and underscores.";
const checkUrl = (/** @type {string} */ typed) =>
  /^https?:\/\/\S+$/.test(typed) ? "" : "Enter a URL that starts with http:// or https://.";

/**
 * Shell commands that write the configuration file and start the daemon.
 * @param {{ name: string, connections: string[], shareRecords: boolean, url: string, ca: string, token: string }} daemon
 */
function script({ name, connections, shareRecords, url, ca, token }) {
  return [
    `cat >${name}.lua <<'EOF'`,
    "return {",
    `  name = ${write(name, false)},`,
    "  connections = {",
    ...connections.map((line) => `    ${line},`),
    "  },",
    `  remote = { records = ${shareRecords} },`,
    "}",
    "EOF",
    `mycorrizal daemon --config ${name}.lua --control ${quote(url)}${ca ? ` --control-ca ${quote(ca)}` : ""} \\`,
    `  --token ${quote(token)}`,
  ].join("\n");
}

export function addDaemon() {
  const name = input({ placeholder: "office-1", required: true });
  const labels = input({ placeholder: "host=NAME" });
  const url = input({ value: new URL(".", location.href).href.replace(/\/$/, "") });
  const ca = input({ placeholder: "ca.pem" });
  const shareRecords = h("input", { type: "checkbox", checked: true });
  const connections = connectionsForm();
  const caField = field("CA certificate file", ca, {
    note: "optional",
    check: checkFile,
    doc: "Required if the control plane’s certificate is self-signed or from a private CA. Copy the CA’s PEM file to the daemon’s machine, and enter its path there.",
  });
  const reach = h("span");
  const adapt = () => {
    caField.hidden = !url.value.startsWith("https:");
    reach.textContent = LOOPBACK.test(url.value)
      ? "This address works only on the control node’s own machine. For another machine, enter an address that it can reach."
      : "The address at which the daemon’s machine reaches the control plane.";
    labels.placeholder = `host=${name.value || "NAME"}`;
  };
  const form = h(
    "div",
    { oninput: adapt },
    h(
      "div",
      { class: "pair" },
      field("Name", name, { check: checkName }),
      field("Labels", labels, {
        note: "optional",
        doc: "Workflows select their daemons by label.",
        check: checkLabels,
      }),
    ),
    connections.element,
    field("Let users run dry runs on this daemon and view its records", shareRecords, {
      doc: "Authorized users can then see sample records and failed records from this machine.",
    }),
    field("Control plane URL", url, { doc: reach, check: checkUrl }),
    caField,
  );
  adapt();

  const result = h("div", { class: "steps" });
  const wrong = h("p", { class: "wrong", role: "alert" });
  form.addEventListener("input", () => fill(wrong));
  let stopWatching = () => {};

  /** @param {string} commands */
  function showInstructions(commands) {
    const status = h("div", { role: "status" });
    fill(status, h("p", { class: "waiting" }, h("i", { "aria-hidden": "true" }), "Waiting for the daemon…"));
    form.hidden = go.parentElement.hidden = true;
    fill(
      result,
      h("h3", null, "1. Install mycorrizal on the machine that has the data, and run these commands there"),
      command(commands, "The command with its token"),
      h(
        "p",
        { class: "doc" },
        `The token is single-use, is valid for one day, and will not be shown again. To change the connections later, edit ${name.value}.lua and restart the daemon.`,
      ),
      h("h3", null, "2. Wait for the daemon to connect"),
      status,
    );
    result.querySelector("button").focus();
    const only = new URLSearchParams({ only: `name:${name.value}`, fields: "name,state" });
    stopWatching = watch(`/daemons?${only}`, (body, code) => {
      if (code === 403)
        fill(status, h("p", null, "You do not have permission to see whether the daemon has connected."));
      if (code !== 200 || body.items[0]?.state !== "connected") return;
      const next = may("workflow apply") && link("Create a workflow", address("workflow", "new"), "main");
      fill(status, h("div", { class: "row" }, state("connected", `${name.value} has connected.`), next));
      if (next) next.onclick = () => box.close();
    });
  }

  async function invite() {
    if (!NAME.test(name.value)) throw new Error(checkName(name.value) || "Enter a name for the daemon.");
    if (checkUrl(url.value)) throw new Error(checkUrl(url.value));
    const daemon = {
      name: name.value,
      connections: connections.toLua(),
      shareRecords: shareRecords.checked,
      url: url.value,
      ca: caField.hidden ? "" : ca.value.trim(),
    };
    if (may("daemon list")) {
      const [same] = (await get(`/daemons?only=name:${name.value}&fields=name,state`)).items;
      if (same?.state === "connected")
        throw new Error(`A daemon named ${name.value} is already connected. Choose another name.`);
    }
    const { token } = await post("/daemons/invitations", {
      labels: labelsArgument(labels.value.trim() || labels.placeholder),
    });
    showInstructions(script({ ...daemon, token }));
  }

  const submit = async () => {
    go.disabled = true;
    wrong.textContent = "";
    await invite().catch((error) => {
      wrong.textContent = error.message;
      wrong.scrollIntoView({ block: "nearest" });
    });
    go.disabled = false;
  };
  const go = button("Create the command", submit, { kind: "main", changes: true });
  const box = dialog("Add a daemon", [form, wrong, result], {
    kind: "wide",
    isSticky: true,
    actions: [go],
    onclose: () => stopWatching(),
  });
}
