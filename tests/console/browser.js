"use strict";
// The browser, and the checks that apply to every page.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { AxeBuilder } = require("@axe-core/playwright");
const { chromium } = require("playwright-core");
const { PATIENCE } = require("./support");

const { PICTURES } = process.env;
/** The screenshots in docs/console, with their colour schemes. */
const IN_DOCS = {
  overview: "light",
  flow: "dark",
  stream: "light",
  event: "light",
  log: "dark",
  "dry-run": "light",
  search: "light",
  states: "light",
  query: "light",
};

/** Script errors, dialogs and accessibility violations. The last test of a suite expects none. */
const surprises = [];
let browser;

/** Opens a page in a new profile, and signs in if there is a login. */
async function openPage(baseURL, login, password, options) {
  browser ??= await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--ignore-certificate-errors"] });
  const context = await browser.newContext({ baseURL, ignoreHTTPSErrors: true, timezoneId: "UTC", ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(PATIENCE);
  page.on("dialog", (dialog) => surprises.push(dialog.message()));
  page.on("pageerror", (error) => surprises.push(error.stack));
  if (!login) return page;
  await page.goto("/streams");
  await page.getByLabel("User name").fill(login);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "Streams" }).waitFor();
  return page;
}

const closeBrowser = () => browser?.close();

/** Checks the page that is open at two widths. */
async function inspect(name, on) {
  for (const colorScheme of PICTURES || name in IN_DOCS ? ["light", "dark"] : ["light"]) {
    await on.emulateMedia({ colorScheme });
    for (const width of [390, 1280]) {
      await on.setViewportSize({ width, height: 800 });
      assert.equal(await on.evaluate("document.documentElement.scrollWidth"), width, `${name} is too wide`);
      if (PICTURES) await on.screenshot({ path: `${PICTURES}/${name}-${colorScheme}-${width}.png` });
    }
    if (!PICTURES && !(name in IN_DOCS)) continue;
    const { violations } = await new AxeBuilder({ page: on }).setLegacyMode().analyze();
    const grave = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
    surprises.push(...grave.map(({ id, nodes }) => `${name}, ${colorScheme}: ${id}: ${nodes[0].html}`));
  }
  if (PICTURES && name in IN_DOCS)
    fs.copyFileSync(`${PICTURES}/${name}-${IN_DOCS[name]}-1280.png`, `${__dirname}/../../docs/console/${name}.png`);
}

/** Returns the text of the cells of the tables within an element, row by row. */
const cells = (page, selector) =>
  page
    .locator(`${selector} tbody tr`)
    .evaluateAll((rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent)));

/** Clicks "Export CSV". Returns the name of the file, and its lines. */
async function exportCsv(page, button = "Export CSV") {
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByText(button).click()]);
  const lines = fs
    .readFileSync(await download.path(), "utf8")
    .trimEnd()
    .split("\n");
  return { name: download.suggestedFilename(), lines };
}

module.exports = { cells, closeBrowser, exportCsv, inspect, openPage, surprises };
