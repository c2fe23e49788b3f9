// Tests the workflow and policy editors after a rollback. Catches an editor that shows the wrong version as active.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { openBrowser, openPage, screenshot, signIn } from "./browser.js";
import { Cluster, until } from "./cluster.js";

const cluster = new Cluster();
/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  browser = await openBrowser();
  await cluster.startNodes(["n1"]);
  await cluster.startDaemon("berlin", "site=berlin", 'return { name = "berlin" }');
});
after(() => Promise.all([browser?.close(), cluster.close()]));

const source = (doc, end = '{ "stream", stream = "out" }') =>
  `return { doc = "${doc}", on = { site = "berlin" }, { "generate", rate = 1 }, ${end} }\n`;
const publish = (name, text, more = {}) =>
  cluster.ask("POST", "/definitions", { path: `${name}.lua\n${text}`, ...more });
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

async function openEditor(name) {
  const { page } = await openPage(browser, `${cluster.url}/#/workflow/${name}?side=text`);
  await signIn(page, cluster.credential);
  const text = page.getByRole("textbox", { name: "Workflow source text" });
  async function shows(title, wanted) {
    await page.getByRole("button", { name: title, exact: true }).waitFor();
    await until(`the text of ${title}`, async () => (await text.inputValue()) === wanted);
  }
  return { page, text, shows };
}

test("after an automatic rollback, the editor shows the version that runs", async () => {
  const broken = source("broken", '{ "file", connection = "missing" }');
  await publish("auto", source("good"));
  await until("version 1", async () => (await cluster.ask("GET", "/daemons/berlin")).workflows[0]?.state === "running");
  const { page, shows } = await openEditor("auto");
  await shows("Version 1", source("good"));
  await publish("auto", broken);
  await page.getByText("Version 1 is active, and the editor shows it.").waitFor();
  await shows("Version 1", source("good"));
  await page.reload();
  await shows("Version 1", source("good"));
  await screenshot(page, "rolled-back");
  await press(page, "Version 1");
  await page.locator(".versions").waitFor();
  const versions = await page.locator(".versions li").allTextContents();
  assert.match(versions.join("\n"), /^2.*rolled back.*\n1.*active$/);
  await press(page, "Load version 2 into the draft");
  await shows("Draft of version 3", broken);
  await press(page, "Publish…");
  await press(page, "Publish version 2");
  await until("another rollout", async () =>
    JSON.stringify(await cluster.ask("GET", "/audit?limit=1000")).includes("workflow rollout"),
  );
  await page.context().close();
});

test("a manual rollback updates the editor in every browser tab, but retains another tab's draft", async () => {
  await publish("manual", source("first"));
  await publish("manual", source("second"), { "at-once": true });
  const [own, idle, busy] = [await openEditor("manual"), await openEditor("manual"), await openEditor("manual")];
  await own.text.fill(source("mine"));
  await busy.text.fill(source("theirs"));
  await idle.shows("Version 2", source("second"));
  await press(own.page, "Draft of version 3");
  await press(own.page, "Roll back to version 1");
  await press(own.page, "Roll back");
  await own.shows("Version 3", source("first"));
  await idle.shows("Version 3", source("first"));
  await busy.shows("Draft of version 4", source("theirs"));
  await busy.page.getByText("Version 3 was published after you started this draft.").waitFor();
  await Promise.all([own, idle, busy].map(({ page }) => page.context().close()));
});

test("the policy editor updates when another client changes or rolls back the policy", async () => {
  const { page } = await openPage(browser, `${cluster.url}/#/policies/balance`);
  await signIn(page, cluster.credential);
  await page.getByText("The default policy is active.").waitFor();
  const text = page.getByRole("textbox", { name: "Lua source of the balance policy" });
  const original = await text.inputValue();
  const apply = (note) => cluster.ask("POST", "/policies/apply", { file: `own\n-- ${note}\n${original}` });
  const { version } = await apply("first");
  await apply("second");
  await until("the second version", async () => (await text.inputValue()).startsWith("-- second"));
  await cluster.ask("POST", "/policies/balance/rollback", { to: version });
  await until("the first version", async () => (await text.inputValue()).startsWith("-- first"));
  await page.context().close();
});

const PICKY = `return {
  kind = "placement", doc = "Fails for one septum.",
  place = function(world)
    if world.septum == "orders" then error "no plan" end
    return rendezvous(world, world.members, world.copies)
  end,
  examples = { { given = { septum = "s", hyphae = 1, copies = 1, members = { { id = "a" } } }, expect = { { "a" } } } },
}`;

test("the policy editor updates after an automatic rollback, and doctor's advice is formatted as code", async () => {
  await cluster.ask("POST", "/policies/apply", { file: `picky\n${PICKY}` });
  const { page } = await openPage(browser, `${cluster.url}/#/policies/placement`);
  await signIn(page, cluster.credential);
  const text = page.getByRole("textbox", { name: "Lua source of the placement policy" });
  assert.match(await text.inputValue(), /no plan/);
  await cluster.ask("POST", "/septa", { name: "orders" });
  await until("the previous policy", async () => !(await text.inputValue()).includes("no plan"));
  await page.getByRole("link", { name: "Overview" }).click();
  await page.locator(".needs code", { hasText: "pulse policy apply FILE" }).waitFor();
  assert.doesNotMatch(await page.locator(".needs").textContent(), /`/);
  await screenshot(page, "findings");
  await page.context().close();
});

test("the keyboard focus stays in the editor when the button that has it is disabled or removed", async () => {
  await publish("focus", source("first"));
  const { page, text, shows } = await openEditor("focus");
  const hasFocus = () => page.evaluate(() => document.activeElement.matches("main :not(:disabled, [hidden]), main"));
  await text.fill(source("second"));
  await shows("Draft of version 2", source("second"));
  // After the dialog of a publication closes, the new version can arrive while this button has the focus.
  await page.getByRole("button", { name: "Publish…" }).focus();
  await publish("focus", source("second"), { "at-once": true });
  await shows("Version 2", source("second"));
  assert.ok(await hasFocus(), "after the new version");
  await text.fill(source("third"));
  for (const name of ["Undo", "Redo"]) await page.getByRole("button", { name, exact: true }).press("Enter");
  assert.equal(await page.evaluate(() => document.activeElement.tagName), "MAIN", "no other button gets the focus");
  await page.getByRole("button", { name: "Discard draft" }).press("Enter");
  assert.ok(await hasFocus(), "after the draft is discarded");
  await page.locator(".toast button").press("Enter");
  assert.ok(await hasFocus(), "after the notification is removed");
  await page.context().close();
});
