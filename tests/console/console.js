"use strict";
// The console in a real browser. The tests build on each other, and run in this order.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { after, before, test } = require("node:test");
const { startNodes } = require("../support/launcher");
const { cells, closeBrowser, inspect, openPage, surprises } = require("./browser");
const { HOSTILE, fill, fillHostile } = require("./shop");
const { NODES, PATIENCE, annals, append, call, session, shell, sleep, until } = require("./support");

const { ANNALS_BINARY, ANNALS_CLUSTER_DIR } = process.env;

const { PICTURES } = process.env;
/** Name, path, a text that it has, and the status for an ordinary account. */
const PAGES = [
  ["overview", "/", "leader", 200],
  ["streams", "/streams", "order-1042", 200],
  ["stream", "/streams/flightleg-123?at=2025-12-15T10:15:00Z", "StandAllocated", 200],
  ["event", "/streams/order-1042/1", "typewriter", 200],
  ["flow", "/correlations/checkout-1042", "Slowest step", 200],
  ["log", "/events?log=true", "OrderShipped", 403],
  ["search", "/events?category=order&since=2025-12&until=2025-12&text=ada", "OrderShipped", 200],
  ["catalog", "/catalog", "OrderShipped", 200],
  ["catalog-type", "/catalog?type=OrderPlaced", "JSON types", 200],
  ["groups", "/groups", "billing", 200],
  ["group", "/groups/order-1042/billing", "0@order-1042", 200],
  ["projections", "/projections", "totals", 200],
  ["projection", "/projections/totals", "grace", 200],
  ["undeclared", "/projections/totals/states", "declares no columns", 200],
  ["state", "/projections/totals/state?partition=ada&at=2025-12-15T11:01:00Z", "1250", 200],
  ["no-sql", "/sql", "scripts/start --sql", 200],
  ["connectors", "/connectors", "partners", 403],
  ["connector", "/connectors/partners", "neither true nor false", 403],
  ["operations", "/operations", "CA certificate", 403],
  ["node-log", "/operations/log", "listening", 403],
  ["configuration", "/operations/configuration", "flag --listen", 403],
  ["limits", "/operations/limits", "connections_max", 403],
  ["erasures", "/erasures", "Legal holds", 403],
  ["holds", "/holds", "Place a hold", 403],
  ["users", "/users", "Ann Example", 403],
  ["audit", "/audit", "users:create", 403],
  ["explain", "/explain/ANN-3008", "What to do", 200],
  ["remove", "/actions/remove-member?node=2", "a quorum of 2", 200],
];
let page, shop, follower;

const visitor = (login, password, options) => openPage(follower, login, password, options);
const look = (name, on = page) => inspect(name, on);
const sees = (text, on = page) => on.locator("main").getByText(text).filter({ visible: true }).first().waitFor();
const link = (name) => page.getByRole("link", { name, exact: true }).first().click();
const button = (name) => page.getByRole("button", { name, exact: true }).click();
const rows = () => page.locator("#events tbody tr").count();
const leader = async () => {
  const { members } = (await call("/gossip")).json;
  return `https://127.0.0.1:${members.find(({ state }) => state === "Leader").httpEndPointPort}`;
};

/** Fills in the form of an act, sees its preview, confirms, and finds it in the audit trail. */
async function act({ fields = {}, preview, confirm = {} } = {}) {
  await page.waitForURL(/\/actions\//);
  const name = new URL(page.url()).pathname.split("/")[2];
  for (const [field, value] of Object.entries(fields)) await page.locator(`main [name=${field}]`).fill(value);
  if (Object.keys(fields).length > 0) await button("Preview");
  await sees(preview ?? "What will happen");
  for (const [field, value] of Object.entries(confirm)) await page.locator(`[name=${field}]`).fill(value);
  const [answer] = await Promise.all([page.waitForNavigation(), page.locator("[name=confirm]").click()]);
  assert.equal(answer.status(), 200, await page.locator("main").innerText());
  await until(
    name,
    async () => (await call(`/api/streams/$audit?text=console:${name}%22`)).json.events.at(-1).data.who === "admin",
  );
}

before(async () => {
  shop = await fill();
  const leads = await leader();
  follower = NODES.find((node) => node !== leads);
  page = await visitor("admin", "changeit");
});

after(closeBrowser);

test("every page has its content, fits two widths, and is accessible", async () => {
  for (const [name, path, text] of PAGES) {
    const answer = await page.goto(path);
    assert.equal(answer.status(), 200, await page.locator("main").innerText());
    assert.match(answer.headers()["content-security-policy"], /^default-src 'self';/);
    assert.doesNotMatch(await answer.text(), /<style|style=|<script>/);
    await sees(text);
    await look(name);
  }
});

test("every page can be read without JavaScript, and the slider works", async () => {
  const plain = await visitor("admin", "changeit", { javaScriptEnabled: false });
  for (const [, path, text] of PAGES) await plain.goto(path).then(() => sees(text, plain));
  await plain.goto("/streams/flightleg-123");
  await plain.getByLabel("Time travel").press("Home");
  await plain.getByRole("button", { name: "Go there" }).press("Enter");
  await sees("as it was at 2025-12-15 10:00", plain);
  await plain.close();
});

test("a stranger sees the sign-in, and an ordinary account what it may read", async () => {
  const [stranger, ann] = [await visitor(), await visitor("ann", "a-long-password")];
  for (const [name, path, , status] of PAGES) {
    assert.deepEqual([(await stranger.goto(path)).status(), (await ann.goto(path)).status()], [401, status], name);
  }
  await look("sign-in", stranger);
  for (const path of [
    ...["/streams", "/streams/$et-Raised", "/correlations/pay", `/events/${shop.secret}`],
    ...["/events?type=Raised", "/events?text=pay", "/events.csv?type=Raised", "/streams/salary-1/events.csv"],
  ]) {
    const text = await ann.evaluate(async (url) => (await fetch(url)).text(), path);
    // An error may repeat a name from the URL.
    assert.doesNotMatch(text, path.includes("salary") ? /much/ : /salary|much/, path);
  }
  await ann.goto("/actions/disable-projection?name=totals");
  await ann.locator("[name=confirm]").click();
  await sees("access denied", ann);
  await Promise.all([stranger.close(), ann.close()]);
});

test("the slider moves a stream back to 10:15, in the reader's zone", async () => {
  const berlin = await visitor("admin", "changeit", { timezoneId: "Europe/Berlin" });
  await page.goto("/streams/flightleg-123");
  assert.equal(await rows(), 5);
  await page.getByLabel("Time travel").fill(`${Date.parse("2025-12-15T10:15:00Z")}`);
  await page.waitForURL(/at=2025-12-15T10%3A15/);
  assert.equal(await rows(), 3);
  await berlin.goto(page.url());
  await sees("as it was at 2025-12-15 11:15", berlin);
  await berlin.close();
});

test("the keyboard alone leads from a search to an event", async () => {
  await page.goto("/streams");
  await page.keyboard.type("/checkout-1042\n");
  await page.waitForURL(/correlations/);
  await page.keyboard.type("jjjk\n");
  await page.waitForURL(/events/);
  assert.equal(await page.locator("h1").innerText(), "StockReserved");
  await page.keyboard.type("?");
  await page.locator("#keys").waitFor();
});

test("a projection is written, tried, saved, and repaired", async () => {
  const script = (item) =>
    `fromCategory('order').foreachStream().when({\n  OrderPlaced: (state, event) => ({ item: ${item} }),\n});`;
  await page.goto("/projections");
  await link("New projection");
  // The last events have lines, the older ones none.
  await act({
    fields: { name: "items", script: script("event.data.lines[0].item"), last: "1" },
    preview: '{"item":"typewriter"}',
  });
  await sees("Running, with failures");
  await link("Edit");
  await act({
    fields: { script: script("event.data.lines?.[0].item ?? 'unknown'") },
    preview: "The current script fails",
  });
  await sees(/^unknown$/);
  await page.getByRole("heading", { name: "Failures" }).waitFor({ state: "detached" });
  for (const [name, confirm] of [
    ["Disable"],
    ["Enable"],
    ["Reset", { typed: "items" }],
    ["Delete", { typed: "items" }],
  ]) {
    await link(name).then(() => act({ confirm }));
  }
  await page.goto("/projections/totals");
  await link("Rebuild");
  const field = page.locator("[name=script]");
  await field.fill((await field.inputValue()).replace("event.data.cents", "Math.min(event.data.cents, 14000)"));
  await button("Preview");
  await sees("States that differ: 1.");
  await page.locator("[name=confirm]").scrollIntoViewIfNeeded();
  await look("dry-run");
  await act();
  await sees(/^36500$/);
});

test("the editor highlights and indents, and does not trap the keyboard", async () => {
  const violations = [];
  const record = (message) => message.text().includes("Content Security Policy") && violations.push(message.text());
  page.on("console", record);
  await page.goto("/actions/create-projection");
  await page.locator(".prism-code-editor").waitFor();
  const script = page.getByLabel("Script");
  await script.fill("");
  await script.pressSequentially("if (a) {\nreturn");
  assert.equal(await script.inputValue(), "if (a) {\n  return\n}");
  assert.deepEqual(await page.locator(".token.keyword").allInnerTexts(), ["if", "return"]);
  await script.fill(HOSTILE);
  await script.press("Tab");
  assert.equal(await page.locator("textarea:focus, main img, #injected").count(), 0);
  page.off("console", record);
  assert.deepEqual(violations, []);
});

test("a parked message is replayed, and the others are dropped", async () => {
  await page.goto("/groups/order-1042/billing");
  await sees("OrderPlaced").then(() => sees("cents"));
  await link("Replay up to here");
  await act({ preview: "1 parked message" });
  assert.match(await annals(["group", "consume", "order-1042", "billing", "--limit", 1]), /OrderPlaced/);
  await page.getByText("0@order-1042").waitFor({ state: "detached" });
  await link("Drop all");
  // The drop is bound to the count and to the end of the previewed messages.
  await page.waitForURL(/\/actions\//);
  assert.match(await page.locator("[name=seen]").inputValue(), /^2 [1-9]\d*$/);
  await act({ preview: "2 parked messages", confirm: { typed: "billing" } });
  await sees("Nothing is parked");
  await link("Settings");
  await act({ fields: { retries: "77" }, preview: "77" });
  await sees(/^77$/);
});

test("a connector is paused, resumed and replayed", async () => {
  await page.goto("/connectors/partners");
  await link("Pause")
    .then(act)
    .then(() => sees(/^paused$/));
  await link("Resume")
    .then(act)
    .then(() => sees(/^running$/));
  await link("Replay all");
  await act({ preview: "2 parked events" });
  // They fail again, and are parked behind the old ones.
  await page.locator("a[href$='through=0']").first().waitFor({ state: "detached" });
  await link("Drop all");
  await act({ confirm: { typed: "partners" } });
  await sees("Nothing is parked");
});

test("the live tail follows 1,000 events a second, and counts while it is paused", async () => {
  await page.goto("/events?log=true&prefix=load-");
  const load = async (seconds) => {
    for (let n = 0; n < 10 * seconds; n++)
      await Promise.all([
        sleep(100),
        append("load-1", Array(100).fill({ type: "Ticked", data: n }), { node: follower }),
      ]);
  };
  await load(3).then(() => sees("Live · 3,000 new"));
  await button("Pause");
  await load(2).then(() => sees("Paused · 2,000 new"));
  const newest = page.locator("tbody td").first();
  assert.equal(await newest.innerText(), "2,999");
  await button("Resume");
  assert.deepEqual([await newest.innerText(), await page.locator("tbody tr").count()], ["4,999", 50]);
  if (PICTURES)
    await Promise.all([
      load(8),
      sleep(6_000)
        .then(() => page.goto("/"))
        .then(() => look("overview")),
    ]);
});

test("each member shows whether it limits background work, and which work it has done", async () => {
  const region = (name) => page.getByRole("region", { name, exact: true });
  const leaderCard = page.locator(".member.leader");

  // Appends continue until both pages have shown the limit.
  let isAppending = true;
  const writers = Array.from({ length: 4 }, async (_, n) => {
    while (isAppending) await append(`busy-${n}`, [{ type: "Ticked", data: n }]);
  });
  try {
    await page.goto("/");
    await leaderCard.getByText(/^limited to [\d.,]+ ms\/s$/).waitFor();
    await page.goto("/operations");
    await region("Limits of the members").getByText("limited to").first().waitFor();
  } finally {
    isAppending = false;
    await Promise.all(writers);
  }

  // A backup is background work on an idle node, too.
  await annals(["backup", "create", "--to", `${ANNALS_CLUSTER_DIR}/throttled-backup`]);
  await region("Background work").getByText("Backups").first().waitFor();
  assert.equal(await region("Limits of the members").getByText("not overloaded").count(), NODES.length);
  await look("throttling");
  await page.goto("/");
  await leaderCard.getByText("unlimited").waitFor();
});

test("a flow grows while it is open, and is folded beyond 1,000 events", async () => {
  await page.goto("/correlations/long");
  const ids = Array.from({ length: 1_200 }, () => randomUUID());
  const step = (id, n) => ({
    id,
    type: '"'.repeat(200),
    data: n,
    metadata: { $correlationId: "long", $causationId: ids[n - 1] },
  });
  await append('"'.repeat(200), ids.map(step));
  await sees("200 events");
  assert.equal(await page.locator(".flow a").count(), 1_000);
  assert.ok((await (await page.reload()).body()).length < 1_000_000);
  assert.match((await call("/correlations/long/flow.svg", { headers: await session() })).text, /^<svg xmlns/);
});

test("the tags of an event lead to their events, whose pages skip the gaps", async () => {
  const tag = "room:<b>/1?";
  const booked = (_, n) => ({ type: "Booked", data: n, tags: n % 3 ? [] : [tag] });
  const { position } = (await append("booking-1", Array.from({ length: 300 }, booked), { node: follower })).json;
  await page.goto(`/events/${position - 2}`);
  await link(tag);
  await sees("its position in the log");
  const data = () => page.locator("#events tbody .excerpt").allInnerTexts();
  const shown = await data();
  await link("Next page");
  await page.waitForURL(/from=/);
  shown.push(...(await data()));
  assert.deepEqual(
    shown,
    Array.from({ length: 100 }, (_, n) => `${297 - 3 * n}`),
  );
  assert.equal(await page.getByRole("link", { name: "Next page" }).count(), 0);

  await page.goto("/streams");
  await page.keyboard.type(`/${tag}\n`);
  await page.waitForURL(/tag-room/);
  await page.goto(`/events?tag=${encodeURIComponent(tag)}`);
  await sees(`$tag-${tag}`);
});

test("a stream is made, limited, truncated, deleted and ended", async () => {
  const confirm = { typed: "note-1" };
  await page.goto("/streams");
  await link("New stream");
  await act({ fields: { stream: "note-1", type: "Noted", data: '{"a": 1}' } });
  await link("Noted").then(() => link("Append a similar event"));
  await act({ fields: { data: '{"a": 2}' } });
  await link("Metadata");
  await act({ fields: { metadata: '{"$maxCount": 9}' }, preview: "latest 9 events", confirm });
  await link("Truncate");
  await act({ fields: { keep: "1" }, preview: "hides 1 event", confirm });
  await sees("latest 9 events");
  assert.equal(await rows(), 1);
  await link("Delete");
  await page.locator("[name=typed]").fill("note-2");
  await button("Delete").then(() => sees("the name that you typed"));
  await append("note-1", { type: "Noted", data: 3 }, { node: follower });
  await call("/api/streams/note-1", { node: follower });
  await page.locator("[name=typed]").fill("note-1");
  await button("Delete").then(() => sees("changed since the preview"));
  await act({ preview: "2 events", confirm });
  assert.equal((await call("/api/streams/note-1")).status, 404);
  await page.goto("/actions/tombstone?stream=note-1").then(() => act({ confirm }));
  assert.equal((await call("/api/streams/note-1")).status, 410);
});

test("a hold rejects a redaction, and after it is lifted an event and its stream are erased", async () => {
  const events = [1, 2].map((data) => ({ type: "Noted", data }));
  const { position } = (await append("person-1", events, { node: follower })).json;
  await page.goto("/holds").then(() => link("Place a hold"));
  await act({ fields: { name: "case-17", scope: "person-1", reason: HOSTILE }, preview: "no scavenge and no erasure" });
  await sees("<img src=x").then(() => look("hold"));
  await link("person-1").then(() => sees("under the legal hold"));
  await page.goto(`/events/${position}`).then(() => link("Redact"));
  await page.locator("[name=reason]").fill("ticket 1");
  await button("Preview").then(() => sees("ANN-2016"));
  await page.goto("/holds").then(() => link("Lift"));
  await act({ preview: "The hold covers", confirm: { typed: "case-17" } });

  // The report follows the job without a reload.
  await page.goto(`/events/${position}`).then(() => link("Redact"));
  await act({ fields: { reason: HOSTILE }, preview: "1 event", confirm: { typed: `${position}` } });
  await page.locator("#erasure dd .badge", { hasText: /done|manual/ }).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await look("erasure");
  assert.equal((await call(`/api/events/${position}`)).status, 404);
  await link("Retry").then(() => button("Preview"));
  await act({ preview: "searches again" });

  // An event that is appended after the preview is not erased unseen.
  await page.goto("/streams/person-1").then(() => link("Erase"));
  await page.locator("[name=reason]").fill("ticket 2");
  await button("Preview").then(() => sees("What remains"));
  await look("erase");
  await append("person-1", { type: "Noted", data: 3 }, { node: follower });
  await page.locator("[name=typed]").fill("person-1");
  await button("Erase").then(() => sees("changed since the preview"));
  await act({ confirm: { typed: "person-1" } });
  assert.equal((await call("/api/streams/person-1")).status, 404);
  await page.goto("/streams/person-1").then(() => sees("deleted or erased"));
  assert.doesNotMatch(await page.locator("main").innerText(), /Append/);
  await link("Erasures").then(() => sees("ticket 2"));
  await look("erased");
});

test("policies are shown as rules", async () => {
  const archive = { $r: ["auditors"], $w: [], $d: [], $mr: [], $mw: [] };
  const policies = { streamPolicies: { archive }, streamRules: [{ startsWith: "archived-", policy: "archive" }] };
  const { position } = (await append("$policies", { type: "$policy-updated", data: policies }, { node: follower }))
    .json;
  for (const path of [`/events/${position}`, "/users"]) {
    await page.goto(path);
    const [rule] = await cells(page, "[aria-label=Rules]");
    assert.deepEqual(rule.slice(0, 4), ["archived-…", "archive", "auditors", "nobody"]);
  }
  await look("policies");
});

test("forged forms are rejected, and a sign-in leads to no other site", async () => {
  const [headers, path] = [await session(), "/actions/disable-projection?name=totals"];
  const [, previewed] = /name="previewed" value="(\d+)"/.exec((await call(path, { headers })).text);
  const form = `confirm=true&previewed=${previewed}&token=`;
  assert.equal((await call(path, { headers, body: `${form}other` })).status, 403);
  assert.equal(
    (await call(path, { headers: { ...headers, "sec-fetch-site": "same-site" }, body: `${form}t` })).status,
    403,
  );
  assert.equal((await call(`${path}&${form}t`, { headers })).status, 200);
  assert.equal((await call(`${path}&confirm=true&previewed=${previewed}`, { headers, body: "token=t" })).status, 403);
  assert.match(await annals(["projection", "show", "totals"]), /Running/);
  const signedIn = await call("/sign-in", {
    headers,
    body: "token=t&login=admin&password=changeit&back=/%5Cevil.example",
  });
  assert.equal(signedIn.headers.location, "/");
  assert.match(signedIn.headers["set-cookie"][0], /HttpOnly; SameSite=Strict; Secure/);
});

test("a new password ends the page that an account has open", async () => {
  await page.goto("/actions/create-user");
  await act({ fields: { login: "bob" }, confirm: { password: "the-first-password" } });
  const bob = await visitor("bob", "the-first-password");
  await bob.goto("/projections");
  await page.goto("/actions/password?login=bob").then(() => act({ confirm: { password: "the-second-password" } }));
  await bob.getByRole("heading", { name: "Sign in" }).waitFor();
  const again = await visitor("bob", "the-second-password");
  await again.goto("about:blank");
  await page.goto("/actions/disable-user?login=bob").then(() => act({ confirm: { typed: "bob" } }));
  await link("Enable").then(act);
  assert.equal((await again.goto("/streams")).status(), 401, "an old session has come back");
  await Promise.all([bob.close(), again.close()]);
});

require("./api")(() => shop);
require("./analysis")(visitor);

test("markup and script in names, types and data are text on every page", async () => {
  for (const path of await fillHostile()) {
    await page.goto(path);
    await until(path, async () => (await page.locator("main").textContent()).includes("<img src=x"));
    assert.equal(await page.locator("main img, main script, #injected, a[href^=javascript]").count(), 0, path);
  }
  await page.goto("/events?log=true&prefix=live");
  await append("live-1", { type: HOSTILE, data: HOSTILE });
  await sees("<img src=x");
  assert.equal(await page.locator("main img").count(), 0);
});

test("open pages go on when the leader is killed, also one that the leader serves", async () => {
  const [leads, tail] = [await leader(), await page.context().newPage()];
  const other = NODES.find((node) => node !== leads);
  tail.setDefaultTimeout(PATIENCE);
  await Promise.all([page.goto(other), tail.goto(`${leads}/events?log=true&prefix=failover`)]);
  await shell(process.env.ANNALS_KILL_LEADER_CMD);
  try {
    await Promise.all([sees(/^unreachable$/), sees("not up to date", tail)]);
    await sees(/^leader$/);
    assert.match(await tail.locator("#offline a").first().getAttribute("href"), /\?log=true&prefix=failover$/);
    if (PICTURES) await look("failover");
    const event = { id: randomUUID(), type: "Meanwhile", data: {} };
    await until("an append", async () => (await append("failover-1", event, { node: other })).status === 201);
  } finally {
    await shell(process.env.ANNALS_RESTART_CMD);
  }
  await Promise.all([sees("3 of 3 voters up"), sees("Meanwhile", tail)]);
  await tail.close();
});

test("an operator drains, hands over, scavenges and changes the log level", async () => {
  for (const name of ["Drain", "Resume", "Make leader"]) await link(name).then(act);
  await page.goto("/operations");
  await link("Start").then(() => act({ confirm: { typed: "scavenge" } }));
  await sees("Space reclaimed");
  await link("Node log").then(() => link("Change the level"));
  await act({ fields: { level: "warn" } });
  await sees(/until/);
});

test("a member is added and removed", async () => {
  const certs = ["--certs", `${ANNALS_CLUSTER_DIR}/certs`];
  const spare = await startNodes("start-spare", ANNALS_BINARY, `${ANNALS_CLUSTER_DIR}/spare`, ...certs);
  const { address } = spare.nodes[0];
  await page.goto("/actions/add-member").then(() => act({ fields: { address }, preview: "4 voters, a quorum of 3" }));
  await sees("4 of 4 voters up");
  await page.locator(".member", { hasText: address }).getByText("Remove").click();
  await act({ confirm: { typed: address } });
  await sees("3 of 3 voters up");
  await spare.kill();
});

test("without accounts nobody is asked, and options take actions, pages and API away", async () => {
  const dev = async (name, ...settings) => {
    const options = ["--dev", ...settings.flatMap((setting) => ["--set", setting])];
    const started = await startNodes("start", ANNALS_BINARY, `${ANNALS_CLUSTER_DIR}/${name}`, ...options);
    return [started, `http://${started.nodes[0].address}`];
  };
  const status = (url, more = "") => shell(`curl -so /dev/null -w '%{http_code}' ${more} ${url}`);
  const [[one, open], [other, closed]] = await Promise.all([
    dev("read-only", "console_read_only=true", "console_name=production", "console_colour=red"),
    dev("disabled", "console_enabled=false", "http_api_enabled=false"),
  ]);
  await page.goto(`${open}/web/index.html`);
  await link("Streams").then(() => sees("no streams yet"));
  await look("empty");
  assert.deepEqual(
    [await page.locator(".cluster.red").innerText(), await page.locator("a[href^='/actions']").count()],
    ["production", 0],
  );
  const found = [
    status(`${open}/actions/append`),
    status(`${open}/api/all`, "-H Host:evil.example"),
    status(`${closed}/streams`),
    status(`${closed}/api/all`),
  ];
  assert.deepEqual(await Promise.all(found), ["403", "403", "404", "404"]);
  await Promise.all([one.kill(), other.kill()]);
});

test("no script has failed, no dialog was opened, and axe has found nothing serious", () =>
  assert.deepEqual(surprises, []));
