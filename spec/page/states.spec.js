// A workflow that delivers nothing is shown with its reason in the editor, in the list and on the overview.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, before, test } from "node:test";
import { barriers } from "./access.js";
import { openBrowser, openPage, screenshot, signIn } from "./browser.js";
import { Cluster } from "./cluster.js";

const cluster = new Cluster();
/** @type {import("playwright-core").Browser} */
let browser;
let status = 401;
const endpoint = createServer((request, response) =>
  request.resume().on("end", () => response.writeHead(status).end()),
);

const publish = (/** @type {string} */ name, /** @type {string} */ site, /** @type {string} */ destination) =>
  cluster.ask("POST", "/definitions", {
    path: `${name}.lua\nreturn { on = { site = "${site}" }, { "generate", rate = 1 }, ${destination} }`,
  });

before(async () => {
  await once(endpoint.listen(0, "127.0.0.1"), "listening");
  await cluster.startNodes(["n1"]);
  const hook = `hook = { "http-send", url = "http://127.0.0.1:${endpoint.address().port}/" }`;
  await cluster.startDaemon("berlin", "site=berlin", `return { name = "berlin", connections = { ${hook} } }`);
  await publish("rejected", "berlin", '{ "http-send", connection = "hook" }');
  await publish("broken", "berlin", '{ "file", connection = "missing" }');
  await publish("homeless", "oslo", '{ "stream", stream = "out" }');
  browser = await openBrowser();
});
after(() => Promise.all([browser?.close(), cluster.close(), endpoint.close().closeAllConnections()]));

const REASONS = {
  broken: /unknown connection 'missing'/,
  homeless: /a daemon with the labels site=oslo/,
  rejected: /http-send: .*401/,
};

test("failed, waiting and stalled workflows are shown with their reasons, until they recover", async () => {
  const { page } = await openPage(browser, cluster.url);
  await signIn(page, cluster.credential);
  for (const [name, reason] of Object.entries(REASONS)) {
    await page.goto(`${cluster.url}/#/workflow/${name}?dock=problems`);
    await page.locator(".problems").getByText(reason).waitFor();
    await page.locator(".notices").getByText(reason).waitFor();
  }
  await page.locator(".title .state.bad", { hasText: "stalled" }).waitFor();
  await screenshot(page, "stalled");
  assert.deepEqual(await barriers(page), []);

  await page.goto(`${cluster.url}/#/overview`);
  for (const reason of Object.values(REASONS)) await page.locator(".needs").getByText(reason).waitFor();
  await screenshot(page, "overview-with-problems");

  await page.goto(`${cluster.url}/#/workflows`);
  for (const [name, reason] of Object.entries(REASONS))
    await page.locator(`tr[data-key="${name}"]`).getByText(reason).waitFor();
  await screenshot(page, "workflows-with-problems");
  await page.getByRole("button", { name: /^Stalled/ }).click();
  await page.getByText("1 found").waitFor();

  status = 200;
  await page.getByText("No workflows match the filters.").waitFor();
  await page.context().close();
});

test("a draft is discarded, and none is left for the next user", async () => {
  const { page } = await openPage(browser, `${cluster.url}/#/workflow/homeless`);
  const description = page.getByLabel("Description");
  const isPublished = () => page.getByRole("button", { name: "Version 1", exact: true }).waitFor();
  await signIn(page, cluster.credential);
  await description.fill("discarded");
  await page.getByRole("button", { name: "Discard draft" }).click();
  await page.reload();
  await isPublished();

  // A draft that is restored after somebody else has published warns before it replaces that version.
  await description.fill("private");
  await publish("homeless", "bergen", '{ "stream", stream = "out" }');
  await page.reload();
  await page.getByText("Version 2 was published after you started this draft.").waitFor();
  assert.equal(await description.inputValue(), "private");

  await page.getByRole("button", { name: "Sign out" }).click();
  await signIn(page, cluster.credential);
  await page.getByRole("button", { name: "Version 2", exact: true }).waitFor();
  await page.context().close();
});
