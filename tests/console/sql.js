"use strict";
// The SQL page, with a real annals-sql, as an ordinary account. The tests build on each other.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { after, before, test } = require("node:test");
const { cells, closeBrowser, exportCsv, inspect, openPage, surprises } = require("./browser");
const { FLIGHTS, appendFlights, createProjection } = require("./flights");
const { HOSTILE } = require("./shop");
const { NODES, annals, append, call, session, startSql } = require("./support");

let page, server;

/** Runs a statement with the keyboard. Returns the rows of the result. */
async function run(statement) {
  await page.getByLabel("Statement").fill(statement);
  await page.getByLabel("Statement").press("Control+Enter");
  await page.locator("#result[aria-busy=false]").waitFor();
  return cells(page, "#result");
}

before(async () => {
  await annals(["user", "create", "ann", "--password-stdin"], "a-long-password");
  await annals(["projection", "create", "private", "--file", "-"], "fromAll().when({ $any: () => ({}) })");
  await append("$$salary-1", { type: "$metadata", data: { $acl: { $r: "payroll" } } });
  await append("salary-1", { type: "Raised", data: {} });
  [server] = await Promise.all([startSql(), createProjection(), appendFlights()]);
  page = await openPage(NODES[0], "ann", "a-long-password");
});

after(async () => {
  server?.kill();
  await closeBrowser();
});

test("the editor lists the tables that the account may read, and queries them with its permissions", async () => {
  await page.goto("/sql");
  const tables = page.getByRole("region", { name: "Tables" });
  assert.deepEqual(await tables.locator("summary").allInnerTexts(), ["events", "flights", "streams", "system_events"]);
  await tables.getByText("flights").click();
  assert.match(await tables.locator("details[open]").innerText(), /delay\s+bigint/);
  await Promise.all([page.waitForNavigation(), tables.locator("details[open] a").click()]);
  assert.equal((await run(await page.getByLabel("Statement").inputValue())).length, 61);
  await inspect("query-table", page);
  assert.deepEqual(await run("SELECT current_user, count(*) FROM events WHERE type = 'Raised'"), [["ann", "0"]]);
});

test("a result is a table, a chart and a CSV file", async () => {
  await page.getByRole("region", { name: "Tables" }).getByText("flights").click();
  const hours = await run(
    "SELECT date_trunc('hour', departure) AS hour,\n       round(avg(delay), 1) AS average_delay,\n" +
      "       max(delay) AS longest_delay\nFROM flights\nWHERE departure IS NOT NULL\nGROUP BY hour\nORDER BY hour",
  );
  const longest = Math.max(...FLIGHTS.slice(0, 4).map(({ delay }) => delay));
  assert.deepEqual([hours.length, hours[0][0], hours[0][2]], [15, "2025-12-15 06:00:00+00", `${longest}`]);
  await page.getByRole("radio", { name: "Line chart" }).check();
  assert.equal(await page.locator(".plot circle:visible").count(), 2 * 15);
  await inspect("query", page);

  await page.getByRole("radio", { name: "Bar chart" }).check();
  const statuses = await run("SELECT status, count(*) AS flights FROM flights GROUP BY status ORDER BY status");
  assert.equal(await page.locator(".bars rect:visible").count(), 4);
  await inspect("query-bars", page);
  assert.deepEqual((await exportCsv(page)).lines, ["status,flights", ...statuses.map(String)]);
});

test("a link restores the statement, its time and its view, but does not run it", async () => {
  const statement = "SELECT status, 1 AS n FROM flights WHERE partition = 'flightleg-123'";
  assert.deepEqual(await run(statement), [["Boarding", "1"]]);
  await page.getByLabel("As of").fill("2025-12-15 10:15Z");
  assert.deepEqual(await run(statement), [["Scheduled", "1"]]);

  const plain = await openPage(NODES[0], "admin", "changeit", { javaScriptEnabled: false });
  for (const reader of [plain, page]) {
    await reader.goto(page.url());
    assert.match(await reader.locator("#result").innerText(), /^This statement comes from a link/);
    await reader.getByRole("button", { name: "Run" }).press("Enter");
    await reader.locator(".bars").getByText("Scheduled").waitFor();
  }
  await plain.close();

  const headers = await session();
  const post = async (token, more) =>
    (await call("/sql", { headers: { ...headers, ...more }, body: `q=SELECT+1&token=${token}` })).status;
  const statuses = [await post("t"), await post("other"), await post("t", { "sec-fetch-site": "cross-site" })];
  assert.deepEqual(statuses, [200, 403, 403]);
});

test("an error has its SQLSTATE, and a statement can be stopped", async () => {
  await page.goto("/sql");
  await run("SELECT nope\nFROM flights");
  assert.match(await page.getByRole("alert").innerText(), /^SQLSTATE 42703: .*nope/);
  await inspect("query-error", page);
  await run("DROP TABLE flights");
  assert.match(await page.getByRole("alert").innerText(), /^SQLSTATE 25006/);

  await page
    .getByLabel("Statement")
    .fill("SELECT count(*) FROM generate_series(1, 1000000000000) AS n WHERE n % 7 = 9");
  await page.getByRole("button", { name: "Run" }).click();
  await page.getByRole("button", { name: "Stop" }).click();
  assert.equal(await page.locator("#result").innerText(), "The statement was stopped.");
  assert.deepEqual(await run("SELECT NULL, '', '  a  b'"), [["NULL", "", "  a  b"]]);
  assert.equal(await page.locator("#result td").last().innerText(), "  a  b");
});

test("a result that is cut says so, and is not exported", async () => {
  assert.equal((await run("SELECT * FROM generate_series(1, 10000)")).length, 1_000);
  assert.match(await page.locator("#result .warning").innerText(), /only the first 1,000 rows/);
  assert.equal((await exportCsv(page)).lines.length, 1 + 10_000);
  await run("SELECT * FROM generate_series(1, 10001)");
  assert.match(await page.locator("#result .warning").innerText(), /cut after 10,000 rows/);
  await page.getByText("Export CSV").click();
  assert.match(await page.getByRole("alert").innerText(), /too large/);
});

test("a result with a warning is exported only after the warning has been shown", async () => {
  await page.goto("/sql");
  await page.getByLabel("Statement").fill("SELECT count(*) FROM flights AS OF now()");
  await page.getByText("Export CSV").click();
  assert.match(await page.locator("#result .warning").innerText(), /events that you may read/);
  assert.deepEqual((await exportCsv(page, "Export despite the warnings")).lines, ["count", "61"]);
});

test("markup in values, names and statements is text in every view", async () => {
  await append("hostile-1", { type: HOSTILE, data: { text: "<script>alert(1)</script>" } });
  const name = `"${HOSTILE.slice(0, 40).replaceAll('"', '""')}"`;
  const statement = `SELECT type, revision AS ${name}, data->>'text' FROM events WHERE stream = 'hostile-1'`;
  assert.deepEqual(await run(statement), [[HOSTILE, "0", "<script>alert(1)</script>"]]);
  const injected = page.locator("main img, main script, #injected");
  assert.equal(await injected.count(), 0);
  await page.goto(`/sql?${new URLSearchParams({ q: HOSTILE, at: HOSTILE, view: HOSTILE })}`);
  assert.deepEqual([await page.getByLabel("Statement").inputValue(), await injected.count()], [HOSTILE, 0]);
});

test("the page reports that annals-sql is down", async () => {
  server.kill();
  await once(server, "exit");
  await page.goto("/sql");
  await run("SELECT 1");
  assert.match(await page.locator("#result").innerText(), /ANN-2020/);
});

test("no script has failed, no dialog was opened, and axe has found nothing serious", () =>
  assert.deepEqual(surprises, []));
