// Headless Chromium, as Debian packages it, with a page of the control plane.

import { chromium } from "playwright-core";

const FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

export const openBrowser = () =>
  chromium.launch({ executablePath: process.env.CHROMIUM || "/usr/bin/chromium", args: FLAGS });

/**
 * A page in a context of its own. What goes wrong in it is in `wrong`.
 * @param {import("playwright-core").Browser} browser
 * @param {string} url
 * @param {import("playwright-core").BrowserContextOptions} [options]
 */
export async function openPage(browser, url, options) {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(60000);
  /** @type {string[]} */
  const wrong = [];
  page.on("pageerror", (error) => wrong.push(error.message));
  page.on("console", (message) => {
    const isRefusal = message.text().startsWith("Failed to load resource"); // the page says what was refused itself
    if (message.type() === "error" && !isRefusal) wrong.push(message.text());
  });
  await page.goto(url);
  return { page, wrong };
}

/**
 * @param {import("playwright-core").Page} page
 * @param {string} credential
 */
export async function signIn(page, credential) {
  await page.getByLabel("Your token").fill(credential);
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.locator("#nav").waitFor({ state: "attached" }); // on a phone it is behind a button
}
