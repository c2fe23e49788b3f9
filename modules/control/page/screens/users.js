// Who may do what.

import { all, call, get, path } from "../api.js";
import { h } from "../dom.js";
import { connect } from "../live.js";
import { button, empty, field, head } from "../parts/controls.js";
import { ask, attempt, command, dialog, toast } from "../parts/dialog.js";
import { list } from "../parts/list.js";
import { address } from "../routes.js";
import { may, me, signIn } from "../session.js";

const IN_SHORT = {
  admin: "has full access",
  operator: "operates the cluster",
  writer: "writes data and messages",
  reader: "has read-only access",
};
const words = (/** @type {string} */ text) => text.split(",").filter(Boolean);

/**
 * @param {any[]} roles
 * @param {string[]} own
 */
function ticks(roles, own) {
  const one = ({ name }) =>
    h(
      "label",
      { class: "switch" },
      h("input", { type: "checkbox", value: name, checked: own.includes(name) }),
      h("span", null, name, IN_SHORT[name] && h("small", null, IN_SHORT[name])),
    );
  const box = h("fieldset", null, h("legend", null, "Roles"), roles.map(one));
  return { box, chosen: () => [...box.querySelectorAll(":checked")].map((input) => input.value).join(",") };
}

/**
 * @param {string} name
 * @param {string} credential
 * @param {() => void} [onclose]
 */
function showCredential(name, credential, onclose) {
  const box = dialog(
    `Token for ${name}`,
    [
      h("p", null, `${name} signs in with this token. Save it now, for example in a password manager.`),
      command(credential, "The token"),
      h("p", { class: "doc" }, "The cluster stores only a hash of the token, so it cannot be shown again."),
    ],
    { onclose, isSticky: true, actions: [button("I have saved the token", () => box.close(), { kind: "main" })] },
  );
}

/**
 * Replaces a session that the user's own change has ended. The token is shown first, so that it is never lost.
 * @param {string} name
 * @param {string} credential
 * @param {() => void} [onclose]
 */
async function continueAs(name, credential, onclose) {
  const signedIn = Promise.withResolvers();
  showCredential(name, credential, () => signedIn.promise.then(onclose));
  await attempt(() => signIn(credential).then(() => connect()), `You are signed in as ${name}.`);
  signedIn.resolve(true);
}

const checkName = (/** @type {string} */ typed) =>
  !typed || /^[\w.-]{1,63}$/.test(typed) ? "" : "Use only letters, digits, dots, dashes and underscores.";

/**
 * Creates a user, and returns the user's token. The cluster rejects a name that is taken.
 * @param {string} name
 * @param {string} role
 * @returns {Promise<string>}
 */
const create = async (name, role) => (await call("PUT", path`/users/${name}`, { role, "if-version": 0 })).credential;

// Creating the first user ends the session of the one-time token, so that user must be able to manage users.
function addFirst() {
  const name = h("input", { autocomplete: "off", spellcheck: "false", required: true });
  const why =
    "The first user gets the admin role, which has full access. You then continue as that user, and can add users with other roles.";
  ask("Create the administrator", [h("p", null, why), field("Name", name, { check: checkName })], {
    no: "Cancel",
    yes: "Create administrator",
    async act() {
      if (!name.value) throw new Error("Enter a name.");
      const credential = await create(name.value, "admin");
      continueAs(name.value, credential, () => (location.hash = address("overview")));
    },
  });
}

async function add() {
  const users = await attempt(() => get("/users?limit=1"));
  if (!users) return;
  if (!users.items.length) return addFirst();
  const roles = await attempt(() => all("/roles"));
  if (!roles) return;
  const name = h("input", { autocomplete: "off", spellcheck: "false", required: true });
  const { box, chosen } = ticks(roles, ["reader"]);
  ask("Add a user", [field("Name", name, { check: checkName }), box], {
    no: "Cancel",
    yes: "Create user",
    async act() {
      if (!name.value) throw new Error("Enter a name.");
      showCredential(name.value, await create(name.value, chosen()));
    },
  });
}

/**
 * Each change applies only to the version that the dialog shows, so it cannot undo another administrator's change.
 * @param {any} row
 */
async function edit(row) {
  const resource = path`/users/${row.name}`;
  const [user, roles] = (await attempt(() => Promise.all([get(resource), all("/roles")]))) || [];
  if (!user) return;
  const { box, chosen } = ticks(roles, words(user.roles));
  const set = (/** @type {object} */ body) => call("PUT", resource, { ...body, "if-version": user.version });
  const remove = () =>
    ask(`Remove ${user.name}?`, h("p", null, "The user will lose all access immediately."), {
      no: "Cancel",
      yes: `Remove ${user.name}`,
      isDanger: true,
      async act() {
        await call("DELETE", resource, { "if-version": user.version });
        form.close();
      },
    });
  const renew = () =>
    ask(`Create a new token for ${user.name}?`, h("p", null, "The user’s current token will stop working."), {
      no: "Cancel",
      yes: "Create token",
      async act() {
        const { credential } = await set({ secret: true });
        form.close();
        if (user.name === me.name) continueAs(user.name, credential);
        else showCredential(user.name, credential);
      },
    });
  const form = ask(
    user.name,
    [
      box,
      may("user remove") &&
        h(
          "div",
          { class: "row" },
          button("New token…", renew, { changes: true }),
          user.name !== me.name && button("Remove…", remove, { kind: "danger", changes: true }),
        ),
    ],
    {
      no: "Cancel",
      yes: "Save",
      async act() {
        if (user.name === me.name && words(user.roles).includes("admin") && !words(chosen()).includes("admin"))
          throw new Error("You cannot remove your own admin role here. Ask another administrator to remove it.");
        await set({ role: chosen() });
        toast(`Updated the roles of ${user.name}.`);
      },
    },
  );
}

/** @param {import("../routes.js").Context} context */
export default function users(context) {
  const mayChange = may("user set");
  const make = () => mayChange && button("Add a user", add, { kind: "main", changes: true });
  const people = list({
    path: "/users",
    thing: "user",
    hint: "Name or role",
    options: {
      tall: false,
      label: "Users",
      key: (user) => user.name,
      open: mayChange ? edit : undefined,
      sort: "name",
      blank: "No users match your search.",
      columns: [
        { id: "name", title: "User", width: 180, thin: 130, by: "name", cell: (user) => user.name },
        { id: "roles", title: "Roles", grow: true, by: "roles", cell: (user) => words(user.roles).join(", ") },
        { id: "by", title: "Created by", width: 140, wide: true, by: "by", cell: (user) => user.by || "–" },
      ],
    },
    nothing: empty(
      "No users yet",
      "While the cluster has no users, the person who started the first node has full access. Add users to give each person a token and a role.",
      make(),
    ),
    context,
  });
  const rights = list({
    path: "/roles",
    thing: "role",
    hint: "Role or permission",
    as: "role",
    options: {
      tall: false,
      label: "Roles",
      key: (role) => role.name,
      sort: "name",
      blank: "No roles match your search.",
      columns: [
        { id: "name", title: "Role", width: 150, thin: 92, by: "name", cell: (role) => role.name },
        { id: "short", title: "Summary", width: 220, thin: 170, cell: (role) => IN_SHORT[role.name] || "custom role" },
        {
          id: "rights",
          title: "Permissions",
          grow: true,
          wide: true,
          cell: (role) =>
            h(
              "span",
              { class: "labels", title: role.rights },
              words(role.rights).map((right) => h("code", null, right)),
            ),
        },
      ],
    },
    nothing: empty("No roles yet", "A role is a set of permissions that you assign to users."),
    context,
  });
  if (context.query.get("add") && mayChange) {
    context.keep({ add: "" });
    add();
  }
  return h(
    "div",
    { class: "sheetless" },
    head("Users and roles", null, make()),
    people,
    h("section", null, h("h2", null, "Roles"), rights),
  );
}
