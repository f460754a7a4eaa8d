// Snapshots, reads of the past, and histories from which events were removed.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { IncompleteHistoryError } from "../src/index.js";
import { account, connect, parseBalance, unique, url } from "./support.js";

const warnings: Error[] = [];
const annals = connect({ onWarning: (warning) => warnings.push(warning) });
const snapshots = { version: 1, every: 2, parse: parseBalance };
const accounts = annals.repository(account);
const cached = annals.repository({ ...account, snapshots });
const tolerant = annals.repository({ ...account, snapshots, incompleteHistory: "accept" });

async function redact(event: string): Promise<void> {
  const args = ["erasure", "create", "--event", event, "--reason", "test", "--yes"];
  await promisify(execFile)(process.env.ANNALS_BINARY ?? "annals", args, { env: { ...process.env, ANNALS_URL: url } });
}

test("a snapshot replaces the events that it covers, and remembers their commands", async () => {
  const id = unique();
  const first = await cached.execute(id, [1, 2, 3], { id: "first" });
  await cached.execute(id, [4]);
  const loaded = await cached.load(id);
  assert.deepEqual([loaded.state, loaded.replayed, loaded.revision], [10, 1, 3n]);
  assert.deepEqual(await cached.execute(id, [1], { id: "first" }), {
    ...first,
    state: 10,
    events: [],
    duplicate: true,
  });

  const nextVersion = annals.repository({ ...account, snapshots: { ...snapshots, version: 2 } });
  assert.equal((await nextVersion.load(id)).replayed, 4);
});

test("a snapshot has the format of the Rust toolkit", async () => {
  const id = unique();
  const done = await cached.execute(id, [1, 2, 3], { id: "first" });
  await cached.execute(id, []);
  const lastEvent = (await annals.read(cached.stream(id))).events.at(-1);
  const [snapshot] = (await annals.read(`$snapshot-account.v1@account-${id}`)).events;

  const position = Number(done.position);
  assert.deepEqual(snapshot?.data, { state: 6, position, commands: [[lastEvent?.id, { revision: 2, position }]] });
  assert.deepEqual([snapshot.type, snapshot.metadata], ["account.v1", { $through: 2 }]);
  assert.equal((await cached.load(id)).replayed, 0);
});

test("a snapshot that cannot be parsed is reported, ignored and replaced", async () => {
  const id = unique();
  await accounts.execute(id, [1, 2, 3]);
  const data = { state: { balance: 99 }, position: 1, commands: [] };
  const stream = `$snapshot-account.v1@account-${id}`;
  await annals.append([{ stream, type: "account.v1", data, metadata: { $through: 2 } }]);

  warnings.length = 0;
  assert.equal((await cached.execute(id, [4])).state, 10);
  assert.equal((await cached.load(id)).replayed, 1);
  assert.equal(warnings.length, 1);
});

test("a state that JSON would change is reported, and not saved", async () => {
  const amounts = annals.repository({
    ...account,
    initial: () => new Set<number>(),
    evolve: (seen, event) => seen.add(event.data.amount),
    decide: (_, command: number[]) => account.decide(0, command),
    snapshots: { ...snapshots, parse: (state) => state as Set<number> },
  });
  const id = unique();
  warnings.length = 0;
  await amounts.execute(id, [1, 2, 3]);
  await amounts.execute(id, [4]);
  assert.deepEqual((await amounts.load(id)).state, new Set([1, 2, 3, 4]));
  assert.equal(warnings.length, 1);
});

test("a load as of a position or a time ignores later events and snapshots", async () => {
  const id = unique();
  const before = await cached.execute(id, [1]);
  const created = (await annals.read(cached.stream(id))).events[0]!.created;
  await sleep(2); // A time covers its whole millisecond.
  await cached.execute(id, [2, 3]);
  await cached.execute(id, [4]);

  for (const repository of [accounts, cached]) {
    assert.equal((await repository.load(id, { asOf: before.position })).state, 1);
    assert.equal((await repository.load(id, { asOf: created })).state, 1);
    assert.equal((await repository.load(id, { asOf: new Date(created.getTime() - 1) })).revision, undefined);
  }
  const { events } = await annals.read(cached.stream(id), { after: created, backwards: true, limit: 2 });
  assert.deepEqual(
    events.map((event) => event.revision),
    [3n, 2n],
  );
});

const removals: [name: string, remove: (stream: string) => Promise<unknown>, balance: number][] = [
  ["truncated", (stream) => annals.official.setStreamMetadata(stream, { truncateBefore: 1 }), 6],
  ["truncated completely", (stream) => annals.official.setStreamMetadata(stream, { truncateBefore: 3 }), 0],
  ["deleted", (stream) => annals.official.deleteStream(stream), 0],
];
for (const [name, remove, balance] of removals) {
  test(`a stream that was ${name} is used only by a decider that accepts that`, async () => {
    const id = unique();
    const { position } = await accounts.execute(id, [1, 2, 4]);
    await remove(accounts.stream(id));
    for (const repository of [accounts, cached]) {
      await assert.rejects(repository.execute(id, [8]), IncompleteHistoryError);
      await assert.rejects(repository.load(id, { asOf: position }), IncompleteHistoryError);
    }

    warnings.length = 0;
    assert.equal((await tolerant.execute(id, [8, 0, 0])).state, balance + 8);
    assert.equal((await tolerant.execute(id, [16])).state, balance + 24);
    assert.equal((await tolerant.load(id)).incomplete, true);
    assert.deepEqual(warnings, []);

    // The snapshot that the tolerant decider may have saved must not hide the gap.
    await assert.rejects(cached.load(id), IncompleteHistoryError);
  });
}

const erasures: typeof removals = [
  ["erased", (stream) => annals.erase(stream, { reason: "test" }), 0],
  ["redacted at the start", (stream) => redact(`${stream}@0`), 6],
  ["redacted in the middle", (stream) => redact(`${stream}@1`), 5],
  ["redacted at the end", (stream) => redact(`${stream}@2`), 3],
];
for (const [name, erase, balance] of erasures) {
  test(`a stream that was ${name} is complete until it is truncated`, async () => {
    const id = unique();
    await accounts.execute(id, [1, 2, 4]);
    await erase(accounts.stream(id));

    const done = await accounts.execute(id, [8]);
    assert.deepEqual([done.state, done.revision], [balance + 8, 3n]);
    for (const repository of [accounts, cached]) {
      const loaded = await repository.load(id);
      assert.deepEqual([loaded.state, loaded.incomplete], [balance + 8, false]);
    }

    await annals.official.setStreamMetadata(accounts.stream(id), { truncateBefore: 4 });
    await assert.rejects(accounts.load(id), IncompleteHistoryError);
  });
}

test("a truncated stream is complete if a snapshot covers the removed events", async () => {
  const id = unique();
  await cached.execute(id, [1, 2, 4]);
  await cached.execute(id, [8]);
  await annals.official.setStreamMetadata(cached.stream(id), { truncateBefore: 2 });
  assert.equal((await cached.load(id)).state, 15);
});

test("a repeated erasure request has no further effect, and its report can be read", async () => {
  const stream = unique();
  const event = { stream, type: "Noted", data: {} };
  await annals.append([event]);
  const first = await annals.erase(stream, { reason: "test", id: stream });
  await annals.append([event]);
  assert.equal((await annals.erase(stream, { reason: "test", id: stream })).position, first.position);
  assert.equal((await annals.read(stream)).events.length, 1);

  const report = await annals.erasure(first.id);
  assert.ok(report.copies.some((copy) => copy.kind === "events"));

  const confirmed = await annals.confirmErasure(first.id, ["backup"], { reason: "test" });
  assert.ok(confirmed.state === "done" || confirmed.completedAt === undefined);
  assert.ok(confirmed.copies.some((copy) => copy.key === "events"));
});
