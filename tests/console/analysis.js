"use strict";
// States, time ranges, searches and exports, as an ordinary account. console.js runs this, once the shop is there.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { cells, exportCsv, inspect } = require("./browser");
const { FLIGHTS, appendFlights } = require("./flights");
const { NODES, append, call } = require("./support");

module.exports = (visitor) => {
  let page;
  const link = (name) => page.getByRole("link", { name, exact: true }).first();
  const follow = (name) => Promise.all([page.waitForNavigation(), link(name).click()]);
  const submit = (name) => Promise.all([page.waitForNavigation(), page.getByRole("button", { name }).click()]);
  const column = async (index) => (await cells(page, "main")).map((row) => row[index]);

  async function addFilter(name, comparison, value) {
    await page.getByLabel("Column").selectOption(name);
    await page.getByLabel("Comparison").selectOption({ label: comparison });
    await page.getByLabel("Value").fill(value);
    await submit("Filter");
  }

  test("the slider shows the state at its time to an ordinary account", async () => {
    page = await visitor("ann", "a-long-password");
    await page.goto("/streams/flightleg-123");
    assert.match(await page.locator("#state").innerText(), /"Boarding"[^]*"B12"/);
    await page.getByLabel("Time travel").fill(`${Date.parse("2025-12-15T10:15:00Z")}`);
    await page.waitForURL(/at=2025-12-15T10%3A15/);
    const state = await page.locator("#state").innerText();
    assert.match(state, /"Scheduled"[^]*"42A"/);
    assert.doesNotMatch(state, /B12/);
    assert.equal((await exportCsv(page)).lines.length, 1 + 3);

    // The partitions of this projection are customers, not streams.
    await page.goto("/streams/order-1042?at=2025-12-15T11:01:00Z&state=totals&partition=grace");
    assert.match(await page.locator("#state").innerText(), /orders: 1\s+cents: 2500/);
    await page.goto("/streams/order-1042?state=hostile");
    assert.equal(await page.locator("#state [role=alert]").count(), 1);
    assert.equal((await cells(page, "#events")).length, 3);
  });

  test("states are paged, filtered, sorted, counted and exported", async () => {
    const position = await appendFlights();
    for (const node of NODES) await call(`/api/projections/flights/state?minPosition=${position}`, { node });
    await page.goto("/projections/flights");
    await follow("Browse and export");
    assert.match(await page.locator("#count").innerText(), /^61 states,/);
    const firstPage = await column(0);
    await follow("Next page");
    assert.deepEqual([...firstPage, ...(await column(0))], ["flightleg-123", ...FLIGHTS.map(({ stream }) => stream)]);

    // No index starts with the delay. flightleg-123 has none, which is the greatest value.
    await follow("delay");
    assert.match(await page.locator("#unindexed").innerText(), /No index supports this order.*\["delay"\]/);
    const delays = FLIGHTS.map(({ delay }) => delay).sort((left, right) => left - right);
    const shortest = await column(3);
    await follow("Next page");
    assert.deepEqual([...shortest, ...(await column(3))], [...delays.map(String), "–"]);
    assert.equal((await exportCsv(page)).lines.length, 1 + 61);
    await follow("delay");
    await follow("Hide them");
    assert.match(await page.locator("#count").innerText(), /^60 states,/);
    await follow("Remove the filter delay is not null");

    await addFilter("status", "is", "Delayed");
    await addFilter("delay", "is at least", "70");
    const expected = delays.filter((delay) => delay >= 70).reverse();
    assert.deepEqual(await column(3), expected.map(String));
    assert.equal(await page.locator("#unindexed").count(), 0);
    await inspect("states", page);
    const { name, lines } = await exportCsv(page);
    assert.deepEqual([name, lines.shift()], ["flights.csv", "partition,number,status,delay,gate,departure,state"]);
    assert.deepEqual(
      lines.map((line) => Number(line.split(",")[3])),
      expected,
    );

    await addFilter("delay", "is", "soon");
    assert.match(await page.getByRole("alert").innerText(), /delay/);
    await follow("Remove the filter delay = soon");
    assert.equal((await column(3)).length, expected.length);
  });

  test("a projection without columns shows its fields, and how to declare them", async () => {
    await page.goto("/projections/totals/states?prefix=g");
    assert.deepEqual(await page.locator("th").allInnerTexts(), ["partition", "orders", "cents"]);
    assert.deepEqual(await column(0), ["grace"]);
    const declaration = 'options({ columns: { orders: "bigint", cents: "bigint" } });';
    assert.equal(await page.locator("details pre").textContent(), declaration);
    assert.equal((await page.goto("/projections/totals/states?order=cents")).status(), 400);
  });

  test("lists of events have two time bounds, combine their filters and are exported", async () => {
    const range = "since=2025-12-15T10:01Z&until=2025-12-15T10:30Z";
    await page.goto(`/streams/flightleg-123?${range}`);
    assert.deepEqual(await column(1), ["StatusChanged", "CrewAssigned", "StandAllocated"]);
    assert.equal((await exportCsv(page)).lines.length, 1 + 3);

    await page.goto("/events");
    await page.getByLabel("Type").fill("FlightLegCreated");
    await page.getByLabel("Category").fill("flightleg");
    await submit("Search");
    assert.equal((await column(2)).length, 50);
    assert.equal((await exportCsv(page)).lines.length, 1 + 61);
    await page.getByLabel("Since").fill("2025-12");
    await page.getByLabel("Until").fill("2025-12");
    await submit("Search");
    assert.deepEqual(await column(2), ["flightleg-123"]);
    const december = "Events from 2025-12-01 00:00:00.000 up to 2025-12-31 23:59:59.999.";
    assert.equal(await page.locator("#range").innerText(), december);
    assert.equal((await page.goto("/events?since=yesterday")).status(), 400);

    const admin = await visitor("admin", "changeit");
    await admin.goto(`/events?log=true&${range}&prefix=flight&type=CrewAssigned`);
    assert.deepEqual([(await cells(admin, "#log")).length, await admin.locator("[data-tail]").count()], [1, 0]);
    assert.equal((await exportCsv(admin)).lines.length, 1 + 1);
    assert.equal((await admin.goto("/events?log=true&tag=a")).status(), 400);
    await admin.goto("/events?log=true&type=CrewAssigned");
    await admin.getByRole("link", { name: "Indexed search" }).click();
    assert.match(await admin.locator("#plan").innerText(), /1 event from \$et-CrewAssigned/);
    await admin.close();
  });

  test("a search includes metadata, continues automatically and can be stopped", async () => {
    // A step of a search also ends after 4 MiB, so each finds two of these events on any machine.
    const event = { type: "Scanned", data: "x".repeat(2_200_000), metadata: { note: "needle" } };
    for (let n = 0; n < 5; n++) await append("document-1", event);
    const url = "/events?category=document&text=needle";

    // Hold back the third step.
    let steps = 1;
    await page.route(/partial=true/, (route) => (++steps === 3 ? undefined : route.continue()));
    await page.goto(url);
    await page.locator("#found tbody tr").nth(3).waitFor();
    assert.ok(await page.getByRole("progressbar").evaluate(({ value, max }) => value > 0 && value < max));
    await inspect("searching", page);
    await page.getByRole("button", { name: "Stop" }).click();
    assert.deepEqual(await column(0), ["4", "3", "2", "1"]);

    await page.unrouteAll();
    await link("Continue searching").click();
    await page.getByRole("progressbar").waitFor({ state: "detached" });
    assert.deepEqual(await column(0), ["4", "3", "2", "1", "0"]);
    assert.equal(await page.locator("#nothing:visible, #pages a").count(), 0);

    await page.goto("/streams/document-1?text=needle");
    await page.locator("#found tbody tr").nth(4).waitFor();
    await page.close();
  });
};
