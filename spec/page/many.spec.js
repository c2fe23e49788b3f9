// Thousands of workflows. Would catch: a list that ends at a thousand, a browser that holds all of them, a search that
// finds only what was there already.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { openBrowser, openPage, signIn } from "./browser.js";
import { BIN, Cluster } from "./cluster.js";

const MANY = 5000;
const HELD_MAX = 200; // rows, in the page or on their way to it

const cluster = new Cluster();
/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  browser = await openBrowser();
  await cluster.startNodes(["n1"]);
  await cluster.ask("POST", "/definitions", {
    path: 'flow-0000.lua\nreturn { on = { site = "none" }, { "generate" }, { "file", connection = "out" } }',
  });
  const { source } = await cluster.ask("GET", "/definitions/flow-0000");
  const named = (/** @type {string} */ name) => ({ name, file: `${name}.lua`, source, version: 1, time_ms: 1 });
  const records = Array.from({ length: MANY - 1 }, (_, i) => {
    const name = `flow-${String(i + 1).padStart(4, "0")}`;
    return JSON.stringify({ key: name, value: { ...named(name), on: { site: "none" } } });
  });
  const file = cluster.write("definitions.jsonl", `${records.join("\n")}\n`);
  const socket = join(cluster.folder, "n1.myco/pulse.sock");
  const credential = cluster.write("mira.token", cluster.credential);
  execFileSync(join(BIN, "pulse"), ["--connect", socket, "--token", credential, "load", "definitions", file]);
});
after(() => Promise.all([browser?.close(), cluster.close()]));

test("five thousand workflows are looked through, and the page holds those in sight", async () => {
  const { page, wrong } = await openPage(browser, cluster.url);
  await signIn(page, cluster.credential);
  await page.goto(`${cluster.url}/#/workflows`);
  const table = page.getByRole("table", { name: "Workflows" });
  const row = (/** @type {number} */ i) => table.getByRole("link", { name: `flow-${String(i).padStart(4, "0")}` });
  const held = () => table.locator("tbody tr[data-key]").count();
  await page.getByText("5,000 workflows").waitFor();
  await row(0).waitFor();
  assert.equal(await table.getAttribute("aria-rowcount"), String(MANY + 1));
  assert.ok((await held()) <= HELD_MAX);

  // To the end, and into the middle: those rows come, and the others go.
  const scroll = (/** @type {number} */ part) =>
    page.locator(".scroll.tall").evaluate((box, to) => box.scrollTo(0, box.scrollHeight * to), part);
  await scroll(1);
  await row(MANY - 1).waitFor();
  assert.equal(await row(0).count(), 0);
  await scroll(0.5);
  await row(MANY / 2).waitFor();
  assert.ok((await held()) <= HELD_MAX);

  // Turned round, and found among all of them.
  await table.getByRole("button", { name: "Workflow", exact: true }).click();
  await table.getByRole("button", { name: "Workflow", exact: true }).click();
  await row(MANY - 1).waitFor();
  await page.getByRole("searchbox", { name: "Name, node or daemon" }).fill("flow-43");
  await page.getByText("100 found").waitFor();
  await row(4399).waitFor();
  await page.getByRole("searchbox", { name: "Name, node or daemon" }).fill("nothing like it");
  await page.getByText("No workflows match the filters.").waitFor();

  // Other lists ask the API, too.
  await page.goto(`${cluster.url}/#/users`);
  await page.getByRole("searchbox", { name: "Name or role" }).fill("mir");
  await page.getByText("1 found").waitFor();
  await page.getByRole("searchbox", { name: "Role or permission" }).fill("mycel:read");
  await page.getByRole("table", { name: "Roles" }).getByText("operator").waitFor({ state: "detached" });
  await page.getByRole("table", { name: "Roles" }).getByText("reader").waitFor();
  assert.deepEqual(wrong, []);
  await page.context().close();
});
