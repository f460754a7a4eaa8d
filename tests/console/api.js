"use strict";
// The HTTP API. console.js runs this, once the shop is there.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const fs = require("node:fs");
const readline = require("node:readline");
const { test } = require("node:test");
const { ADMIN, NODES, annals, append, caFile, call, open, session, shell, until } = require("./support");

const event = (n) => ({ type: n % 2 ? "Odd" : "Even", data: { n } });
const numbers = ({ json }) => json.events.map(({ data }) => data.n);

/** Reads server-sent events up to the next one that is an event of the log. */
async function next(answer) {
  let id;
  for await (const line of readline.createInterface(answer)) {
    if (line.startsWith("id: ")) id = line.slice(4);
    if (!line.startsWith('data: {"')) continue;
    answer.destroy();
    return { id, ...JSON.parse(line.slice(6)) };
  }
}

module.exports = (shop) => {
  test("API: an append has its conditions, and is written once with one key", async () => {
    const headers = { "if-none-match": "*", "idempotency-key": "k" };
    const first = await append("api/ü-1", [event(0), event(1)], { headers });
    assert.deepEqual([first.status, first.json.firstRevision, first.headers.etag], [201, 0, '"1"']);
    for (const node of NODES)
      assert.equal((await append("api/ü-1", [event(0), event(1)], { headers, node })).text, first.text);
    const late = await append("api/ü-1", event(2), { headers: { "if-match": '"0"' } });
    assert.deepEqual([late.status, late.json.code, late.json.actualRevision], [412, "ANN-2002", 1]);
    assert.equal(late.headers["content-type"], "application/problem+json");
    assert.equal((await append("api/ü-1", event(2), { headers: { "if-match": '"1"' } })).json.revision, 2);
  });

  test("API: each caller has its own idempotency keys", async () => {
    const headers = { "idempotency-key": "k" };
    const first = await append("keyed-1", event(0), { headers, auth: "ann:a-long-password" });
    const second = await append("keyed-1", event(0), { headers });
    assert.deepEqual([first.json.revision, second.json.revision], [0, 1]);
  });

  test("API: a condition rejects an append exactly if a later event matches its query", async () => {
    const query = { items: [{ types: ["Even"], tags: ["seat:1"] }] };
    const send = (n, tags, after, options) => {
      const events = [{ stream: "seats-1", tags, ...event(n) }];
      return call("/api/append", { json: { events, condition: { failIfEventsMatch: query, after } }, ...options });
    };
    const { asOf } = (await call("/api/query", { json: query })).json;
    await append("seats-2", [
      { ...event(1), tags: ["seat:1"] },
      { ...event(2), tags: ["seat:2"] },
    ]);

    const headers = { "idempotency-key": "k" };
    const first = await send(4, ["seat:1", "ü"], asOf, { headers });
    assert.deepEqual([first.status, first.json.revisions], [201, { "seats-1": 0 }], first.text);
    for (const node of NODES) assert.equal((await send(4, ["seat:1", "ü"], asOf, { headers, node })).text, first.text);
    for (const after of [asOf, undefined]) {
      const late = await send(6, ["seat:1"], after, { node: NODES[1] });
      assert.deepEqual([late.status, late.json.code, late.json.position], [412, "ANN-2026", first.json.position]);
    }

    const read = await call("/api/query", { json: query, node: NODES[2] });
    assert.deepEqual([numbers(read), read.json.events[0].tags], [[4], ["seat:1", "ü"]]);
    assert.equal((await send(6, ["seat:1"], read.json.asOf)).status, 201);
  });

  test("API: an append to several streams is written only if all checks hold", async () => {
    const events = [0, 1].map((n) => ({ stream: `checked-${n}`, ...event(n) }));
    const send = (expected) => call("/api/append", { json: { events, checks: [{ stream: "checked-1", expected }] } });
    assert.equal((await send("exists")).status, 412);
    assert.deepEqual((await send("no-stream")).json.revisions, { "checked-0": 0, "checked-1": 0 });
    const { status, json } = await send(5);
    assert.deepEqual([status, json.code, json.stream, json.actualRevision], [412, "ANN-2002", "checked-1", 0]);
    assert.deepEqual((await send(0)).json.revisions, { "checked-0": 1, "checked-1": 1 });
  });

  test("API: the pages of a query and of a tag have each event once", async () => {
    const tagged = (n) => ({ ...event(n), tags: n % 3 ? ["page:a", `page:${n}`] : [] });
    await append("queried-1", [0, 1, 2, 3, 4, 5, 6, 7, 8, 9].map(tagged));
    const items = [{ types: ["Even"], tags: ["page:a"] }, { tags: ["page:a", "page:7"] }];
    const queried = (direction) => (from) => call("/api/query", { json: { items, direction, from, limit: 2 } });
    const fetched = (path) => (from) => call(`/api/${path}&limit=2&from=${from ?? ""}`);
    for (const [read, expected] of [
      [queried("forwards"), [2, 4, 7, 8]],
      [queried("backwards"), [8, 7, 4, 2]],
      [fetched("streams/$tag-page:a?"), [1, 2, 4, 5, 7, 8]],
      [fetched("streams/$tag-page:a?direction=backwards"), [8, 7, 5, 4, 2, 1]],
      [fetched("events?tag=page:a&type=Odd"), [1, 5, 7]],
      [fetched("events?tag=page:a&tag=page:7"), [7]],
    ]) {
      const found = [];
      for (let from; from !== null;) {
        const page = await read(from);
        assert.equal(page.status, 200, page.text);
        found.push(...numbers(page));
        from = page.json.next;
      }
      assert.deepEqual(found, expected);
    }

    // A decision that is based on the first page alone does not succeed.
    const condition = { failIfEventsMatch: { items }, after: (await queried("forwards")()).json.asOf };
    const hasty = await call("/api/append", { json: { events: [{ stream: "queried-1", ...event(0) }], condition } });
    assert.equal(hasty.status, 412);
  });

  test("API: queries and conditions have the limits of gRPC", async () => {
    const names = (count) => Array.from({ length: count }, (_, n) => `limit:${n}`);
    const events = (fields) => [{ stream: "limited-1", ...event(0), ...fields }];
    const status = async (path, json, headers) => (await call(`/api/${path}`, { json, headers })).status;
    for (const [max, items] of [
      [64, (count) => names(count).map((tag) => ({ tags: [tag] }))],
      [64, (count) => [{ types: names(count) }]],
      [16, (count) => [{ tags: names(count) }]],
    ]) {
      const query = (count) => status("query", { items: items(count) });
      const send = (count) =>
        status("append", { events: events(), condition: { failIfEventsMatch: { items: items(count) } } });
      assert.deepEqual(await Promise.all([query(max), query(max + 1), send(max), send(max + 1)]), [200, 400, 201, 400]);
    }
    const { position } = (await call("/api/append", { json: { events: events({ tags: names(32) }) } })).json;

    const large = events({ data: "x".repeat(9 << 20) });
    for (const [json, expected, headers] of [
      [{ events: [] }, 400],
      [{ events: events({ tags: names(33) }) }, 400],
      [{ events: events({ tags: [""] }) }, 400],
      [{ events: events({ metadata: { $tags: 5 } }) }, 400],
      [{ events: events({ tags: ["a"], metadata: { $tags: ["b"] } }) }, 400],
      [{ events: events({ tags: ["a"], metadata: 5 }) }, 400],
      [{ events: events({ tags: ["a"], stream: "$limited" }) }, 400],
      [{ events: events(), condition: { failIfEventsMatch: { items: [] }, after: 2 ** 40 } }, 400],
      [{ events: events() }, 400, { "if-match": '"0"' }],
      [{ events: events() }, 415, { "content-type": "text/plain" }],
      [{ events: [...large, ...large] }, 413],
    ])
      assert.equal(await status("append", json, headers), expected, JSON.stringify(json).slice(0, 200));
    assert.equal((await call("/api/streams/limited-1?direction=backwards")).json.events[0].position, position);
  });

  test("API: pages have each event once, in both directions, filtered and in the past", async () => {
    const { position } = (await append("paged-1", [0, 1, 2].map(event))).json;
    await append("paged-1", [3, 4].map(event));
    assert.equal((await call(`/api/all?at=${position - 1}`)).status, 400, "it is inside an append");
    for (const [query, expected] of [
      ["streams/paged-1?", [0, 1, 2, 3, 4]],
      ["streams/$ce-paged?direction=backwards", [4, 3, 2, 1, 0]],
      ["all?prefix=paged&type=Even", [0, 2, 4]],
      [`all?prefix=paged&direction=backwards&at=${position}`, [2, 1, 0]],
    ]) {
      const found = [];
      for (let from = ""; from !== null;) {
        const page = await call(`/api/${query}&limit=2&from=${from}`, { node: NODES[1] });
        assert.equal(page.headers["annals-position"], `${page.json.asOf}`, page.text);
        found.push(...numbers(page));
        from = page.json.next;
      }
      assert.deepEqual(found, expected, query);
    }
  });

  test("API: bytes and digits come back as they were, by id and by position", async () => {
    const body = `[{"type":"T","data":9007199254740993},{"type":"T","dataBase64":"AP8="}]`;
    const { position } = (await call("/api/streams/exact-1", { body })).json;
    const first = await call(`/api/events/${position - 1}`);
    assert.match(first.text, /"data":9007199254740993/);
    assert.equal((await call(`/api/events/${first.json.id}`)).text, first.text);
    assert.equal((await call(`/api/events/${position}`)).json.dataBase64, "AP8=");
  });

  test("API: a category reports the deletion of its streams", async () => {
    await append("removed-soft", [event(0)]);
    await append("removed-hard", [event(0)]);
    await annals(["stream", "delete", "removed-soft", "--yes"]);
    await annals(["stream", "tombstone", "removed-hard", "--yes"]);
    const { position } = (await append("removed-not", [event(0)])).json;
    const { events } = (await call(`/api/streams/$ce-removed?at=${position}`)).json;
    assert.deepEqual(
      events.map(({ metadata }) => metadata),
      [{ $o: "removed-soft", $deleted: -1 }, { $o: "removed-hard", $deleted: -1 }, undefined],
    );
  });

  test("API: a subscription goes on behind its last event on another node", async () => {
    for (const [n, query] of ["stream=followed-0", "prefix=followed-1"].entries()) {
      const waiting = await open(`/api/subscribe?${query}`);
      const [first] = await Promise.all([next(waiting), append(`followed-${n}`, [event(0), event(1)])]);
      const place = n ? first.position : first.revision;
      const second = await next(
        await open(`/api/subscribe?${query}`, { node: NODES[2], headers: { "last-event-id": place } }),
      );
      assert.deepEqual([first.data.n, second.data.n], [0, 1]);
    }
  });

  test("API: states are listed, and a partition that fails at its first event is not up to date", async () => {
    const { position } = (await append("tally-1", [event(0), event(1), event(2)])).json;
    const script =
      "fromStream('tally-1').partitionBy((e) => `p${e.data.n}`).when({ Even: () => ({}), Odd: () => a.b })";
    await annals(["projection", "create", "tally", "--file", "-"], script);
    const page = async (more) => (await call(`/api/projections/tally/states?minPosition=${position}&${more}`)).json;
    const first = await page("limit=1");
    const names = [first, await page(`after=${first.next}`)].map(({ states }) => states.map((own) => own.partition));
    assert.deepEqual(names, [["p0"], ["p2"]]);
    const failed = await call("/api/projections/tally/state?partition=p1", {
      headers: { "annals-consistency": "local" },
    });
    assert.deepEqual([failed.json.state, failed.json.asOf], [null, position - 2]);

    for (const select of ["count=true", "format=csv", "order=partition"]) {
      const selected = await call(`/api/projections/tally/states?${select}`, {
        headers: { "annals-consistency": "local" },
      });
      assert.equal(selected.headers["annals-failed-partitions"], "1", select);
    }
  });

  test("API: an empty name does not select all events", async () => {
    assert.equal((await call("/api/events?stream=")).status, 400);
  });

  test("API: permissions are those of gRPC, and a cookie gives none", async () => {
    const auth = "ann:a-long-password";
    const bearer = { authorization: `Bearer ${btoa(auth)}` };
    for (const [path, options, status] of [
      ["streams/order-1042", { auth: null, headers: bearer }, 200],
      ["streams/order-1042", { auth: null, headers: await session() }, 401],
      ["streams/order-1042", { auth: "ann:wrong" }, 401],
      ["streams/salary-1", { auth }, 403],
      ["streams/salary-1", { auth, json: event(0) }, 403],
      ["subscribe?stream=salary-1", { auth }, 403],
      ["all", { auth }, 403],
      ["query", { auth, json: { items: [{ types: ["Raised"] }] } }, 403],
      ["query", { auth, json: { items: [{ types: ["Raised"] }], skipUnreadable: true } }, 200],
      [`events/${shop().secret}`, { auth }, 404],
      ["streams/$ce-salary", { auth }, 404],
    ])
      assert.equal((await call(`/api/${path}`, options)).status, status, path);
  });

  test("API: bad input gets a problem, and writes nothing", async () => {
    for (const [path, options, status] of [
      ["streams/bad-1", { body: "{" }, 400],
      ["streams/bad-1", { body: "[]" }, 400],
      ["streams/bad-1", { json: [event(0), { type: "", data: 1 }] }, 400],
      ["streams/bad-1", { json: event(0), headers: { "if-match": "18446744073709551614" } }, 400],
      ["streams/bad-1", { json: event(0), headers: { "content-type": "text/plain" } }, 415],
      ["streams/bad-1", { json: { type: "T", data: "x".repeat(17 << 20) } }, 413],
      ["streams/bad-1", { json: { type: "T", data: "x".repeat(16_770_000) } }, 413],
      ["streams/bad-1", { method: "DELETE" }, 405],
      ["streams/bad-1?limt=1", {}, 400],
      ["streams/bad-1?from=18446744073709551616", {}, 400],
      ["streams/%ff", {}, 400],
      ["all", { method: "POST" }, 405],
      ["streams/bad-1/0", {}, 404],
      ["streams/bad-1", {}, 404],
    ])
      assert.equal((await call(`/api/${path}`, options)).json.status, status, `${path} ${status}`);
  });

  test("API: an erasure has a preview, starts once with one id, and has a report", async () => {
    await append("person-2", [0, 1, 2].map(event));
    const json = { id: randomUUID(), reason: "ticket 3", events: ["person-2@1"] };
    const preview = await call("/api/erasures", { json: { ...json, dryRun: true } });
    assert.deepEqual([preview.status, preview.json.eventCount, preview.json.events[0].type], [200, 1, "Odd"]);
    assert.deepEqual(numbers(await call("/api/streams/person-2")), [0, 1, 2]);

    const path = `/api/erasures/${json.id}`;
    for (const node of NODES) {
      const started = await call("/api/erasures", { json, node });
      assert.deepEqual([started.status, started.headers.location, started.json.requestedBy], [202, path, "admin"]);
    }
    assert.deepEqual(numbers(await call("/api/streams/person-2")), [0, undefined, 2]);
    assert.equal((await call("/api/streams/person-2")).json.events[1].type, "$erased");
    assert.equal((await call("/api/erasures")).json.erasures.filter(({ id }) => id === json.id).length, 1);
    await until("no copy is pending", async () => ["done", "manual"].includes((await call(path)).json.state));

    for (const [target, options, status] of [
      ["/api/erasures", { json: { ...json, events: ["person-2@2"] } }, 409],
      ["/api/erasures", { json: { reason: "r", events: ["person-2@9"] } }, 404],
      ["/api/erasures", { json: { reason: "r", streams: ["person-2"], dry_run: true } }, 400],
      ["/api/erasures?dryRun=true", { json: { reason: "r", streams: ["person-2"] } }, 400],
      [
        "/api/erasures",
        { json: { reason: "r", streams: ["person-2"] }, headers: { "content-type": "text/plain" } },
        415,
      ],
      [`/api/erasures/${randomUUID()}`, {}, 404],
      [`${path}/confirm`, { json: { rows: ["unknown"], reason: "r" } }, 404],
      [`${path}/confirm`, { json: { rows: [], reason: "r" } }, 400],
      [`${path}/confirm`, { json: { rows: ["events"], reason: "r" } }, 200],
      [`${path}/retry`, { json: {} }, 202],
    ])
      assert.equal((await call(target, options)).status, status, `${target} ${JSON.stringify(options)}`);
    assert.deepEqual(numbers(await call("/api/streams/person-2")), [0, undefined, 2]);
  });

  test("API: what a hold or an erasure forbids is a conflict, with its code", async () => {
    const rejection = ({ status, json }) => [status, json.code];
    const path = "/api/holds/case%2F18";
    const hold = { prefix: "invoice-", reason: "tax law", immutable: true };
    await append("invoice-1", event(0));
    assert.equal((await call(path, { method: "PUT", json: hold })).status, 200);
    assert.equal((await call(path, { method: "PUT", json: hold })).status, 200);
    assert.equal((await call(path, { method: "PUT", json: { ...hold, immutable: false } })).status, 409);
    assert.deepEqual((await call(path)).json, { ...hold, name: "case/18", stream: null });

    const limit = () => append("$$invoice-1", { type: "$metadata", data: { $maxCount: 1 } });
    const erase = (json) => call("/api/erasures", { json: { reason: "r", ...json } });
    assert.deepEqual(rejection(await erase({ streams: ["invoice-1"] })), [409, "ANN-2016"]);
    assert.deepEqual(rejection(await limit()), [409, "ANN-2016"]);
    assert.equal((await call(path, { method: "DELETE" })).status, 200);
    assert.equal((await call(path)).status, 404);

    const { position } = (await limit()).json;
    assert.deepEqual(rejection(await erase({ events: [position] })), [409, "ANN-2017"]);
    await append("invoice-1", event(1));
    assert.equal((await erase({ events: ["invoice-1@0"] })).status, 202);
    const snapshot = { type: "s", data: {}, metadata: { $through: 1 } };
    assert.deepEqual(rejection(await append("$snapshot-s@invoice-1", snapshot)), [409, "ANN-2018"]);
  });

  test("API: the commands of its page work, and it is described as checked in", async () => {
    const docs = (name) => fs.readFileSync(`${__dirname}/../../docs/${name}`, "utf8");
    assert.deepEqual((await call("/openapi.json")).json, JSON.parse(docs("openapi.json")));
    const commands = [...docs("reference/http-api.md").matchAll(/```sh\n(.*?)```/gs)].map(([, text]) => text).join("");
    const curl = `curl() { command curl -fsS -u ${ADMIN} --cacert ${caFile} -H annals-consistency:linearizable "$@"; }\n`;
    const printed = await shell(curl + commands.replaceAll("localhost:2113", NODES[0]));
    assert.match(printed, /"state":\{"orders":\d+/);
  });
};
