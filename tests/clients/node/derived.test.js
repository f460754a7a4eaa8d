"use strict";
// What Annals derives from streams: the log as it was, snapshots, projections.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { ANY, adminUrl, connect, event, events, fresh, makeLive, range, read, revisions, sleep } = require("./support");

const client = connect();

async function eventually(check, wanted) {
  for (const until = Date.now() + 30_000; ; await sleep(50)) {
    const found = await check();
    try {
      return assert.deepEqual(found, wanted);
    } catch (error) {
      if (Date.now() > until) throw error;
    }
  }
}

test("a stream is read as it was", async () => {
  const stream = await makeLive(client, 2);
  const second = (await read(client, stream))[1].event.position.commit;
  await client.appendToStream(stream, events(3), { streamState: ANY });
  assert.deepEqual(revisions(await read(client, `$at-${second}@${stream}`)), range(0, 2));
});

test("a stream is loaded from its snapshot on", async () => {
  const stream = await makeLive(client, 10);
  const snapshot = event("sum-1", { sum: 36 }, { metadata: { $through: 8 } });
  await client.appendToStream(`$snapshot-sum-1@${stream}`, snapshot, { streamState: ANY });
  const [first, ...behind] = await read(client, `$load-sum-1@${stream}`);
  assert.deepEqual(first.event.data, { sum: 36 });
  assert.deepEqual(revisions(behind), [9n]);
});

test("a projection folds, emits, and is read", async () => {
  const [stream, out, name] = [await makeLive(client, 3), fresh("out"), fresh()];
  const script = `fromStream('${stream}').when({
    $init: () => ({ n: 0 }),
    $any: (s, e) => { s.n++; emit('${out}', 'Seen', { at: e.sequenceNumber }); },
  })`;
  await client.createProjection(name, script, { emitEnabled: true });
  await eventually(() => client.getProjectionState(name), { n: 3 });
  assert.deepEqual(
    (await read(client, out)).map((e) => e.event.data.at),
    [0, 1, 2],
  );
  assert.match((await client.getProjectionStatus(name)).projectionStatus, /Running/);
  await client.disableProjection(name);
  await client.deleteProjection(name);
});

test("an application that enables $by_category reads its categories", async () => {
  await client.enableProjection("$by_category");
  const category = fresh().replaceAll("-", "");
  await client.appendToStream(`${category}-1`, events(2), { streamState: ANY });
  assert.equal((await read(client, `$ce-${category}`)).length, 2);
});

test("a projection is managed, and one partition fails alone", async () => {
  const [stream, name] = [fresh(), fresh()];
  const script = (statement) => `fromStream('${stream}').partitionBy((e) => e.sequenceNumber % 2).when({
    $init: () => ({ n: 0 }),
    $any: (s, e) => { ${statement}; s.n++; },
  }).transformBy((s) => ({ total: s.n }))`;
  await assert.rejects(client.createProjection(name, "fromAll("), /SyntaxError/);
  await client.createProjection(name, script("if (e.sequenceNumber === 3) throw new Error('no way')"));
  await assert.rejects(client.createProjection(name, script("")), /exists/);
  const { position } = await client.appendToStream(stream, events(6), { streamState: ANY });
  const result = (partition) => client.getProjectionResult(`$atleast-${position.commit}@${name}`, { partition });
  assert.deepEqual(await result("0"), { total: 3 });
  await assert.rejects(result("1"), /no way/);
  await client.updateProjection(name, script(""));
  assert.deepEqual(await result("1"), { total: 3 });
  await assert.rejects(client.deleteProjection(name), /Cannot delete/);
  await client.abortProjection(name);
  assert.match((await client.listProjections()).find((own) => own.name === name).projectionStatus, /Aborted/);
  await client.resetProjection(name);
  assert.deepEqual(await client.getProjectionState(name, { partition: "0" }), {});
  await client.enableProjection(name);
  await connect(adminUrl).restartSubsystem();
  assert.deepEqual(await result("0"), { total: 3 });
  await client.disableProjection(name);
  await client.deleteProjection(name);
  await assert.rejects(client.getProjectionStatus(name), /not found/);
});
