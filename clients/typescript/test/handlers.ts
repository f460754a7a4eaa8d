import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { persistentSubscriptionToStreamSettingsFromDefaults as settingsWith } from "@kurrent/kurrentdb-client";

import type { Handler } from "../src/index.js";
import { type AccountEvent, account, connect, unique } from "./support.js";

const annals = connect({ onWarning: () => {} });

function book(stream: string, amounts: number[], metadata?: Record<string, unknown>) {
  return annals.append(amounts.map((amount) => ({ stream, type: "Booked", data: { amount }, metadata })));
}

/** Runs a handler until it has succeeded this many times. */
function consume(source: string, name: string, count: number, handle: Handler<AccountEvent>["handle"]) {
  const stop = new AbortController();
  const handler: Handler<AccountEvent> = {
    name,
    source,
    events: account.events,
    async handle(event, delivery) {
      await handle(event, delivery);
      if (--count === 0) stop.abort();
    },
  };
  return annals.consume(handler, { stop: stop.signal });
}

test("a failed event is retried after a delay, and is not overtaken", async () => {
  const category = unique();
  await annals.append([{ stream: `${category}-1`, type: "OfAnotherType", data: new Uint8Array(1) }]);
  await book(`${category}-1`, [1, 2]);

  const calls: string[] = [];
  const times: number[] = [];
  await consume(`$ce-${category}`, "g", 2, ({ data }, { retries }) => {
    calls.push(`${data.amount} after ${retries}`);
    times.push(performance.now());
    if (calls.length === 1) throw Object.create(null);
  });
  assert.deepEqual(calls, ["1 after 0", "1 after 1", "2 after 0"]);
  assert.ok(times[1]! - times[0]! >= 1000);
});

test("a handler that is stopped finishes its event", async () => {
  const stream = unique();
  await book(stream, [1, 2, 3]);
  const handled: number[] = [];
  for (let run = 0; run < 3; run++) await consume(stream, "g", 1, ({ data }) => handled.push(data.amount));
  assert.deepEqual(handled, [1, 2, 3]);
});

test("the commands of a handler have its event as their cause", async () => {
  const stream = unique();
  const accounts = annals.repository(account);
  await book(stream, [5], { $correlationId: "checkout-1" });

  // Each handler has its own key, so the second command is no duplicate.
  for (const name of ["first", "second"]) {
    await consume(stream, name, 1, ({ data }, { key }) => accounts.execute(stream, [data.amount], { id: key }));
  }
  await accounts.execute(stream, [1]);

  const [cause] = (await annals.read(stream)).events;
  const { events } = await annals.read(accounts.stream(stream));
  const expected = { $causationId: cause?.id, $correlationId: "checkout-1" };
  const metadata = events.map((event) => event.metadata);
  assert.deepEqual(metadata, [expected, expected, {}]);
});

function createGroup(source: string, settings: Parameters<typeof settingsWith>[0]) {
  const defaults = { resolveLinkTos: true, consumerStrategyName: "Pinned", startFrom: "start" } as const;
  return annals.official.createPersistentSubscriptionToStream(source, "g", settingsWith({ ...defaults, ...settings }));
}

test("a group that does not resolve links or keep the order is an error", async () => {
  for (const settings of [{ resolveLinkTos: false }, { consumerStrategyName: "RoundRobin" }]) {
    const stream = unique();
    await createGroup(stream, settings);
    const consuming = consume(stream, "g", 1, () => {});
    await assert.rejects(consuming, /annals group update/);
  }
});

test("no event fails because it waits behind a slow one", async () => {
  const category = unique();
  const source = `$ce-${category}`;
  for (const amount of [1, 2]) await book(`${category}-${amount}`, [amount]);
  await createGroup(source, { messageTimeout: 1000, maxRetryCount: 0 });
  const info = () => annals.official.getPersistentSubscriptionToStreamInfo(source, "g");

  // The first event is busy until the consumer has left the group, or the second event is parked too.
  await consume(source, "g", 2, async ({ data }) => {
    while (data.amount === 1) {
      const { connections, stats } = await info();
      if (connections.length === 0 || stats.parkedMessageCount > 1n) return;
      await sleep(50);
    }
  });
  assert.ok((await info()).stats.parkedMessageCount <= 1n);
});

test("a group that is deleted is not created again", async () => {
  const stream = unique();
  await book(stream, [1]);
  const deleting = consume(stream, "g", 2, () => annals.official.deletePersistentSubscriptionToStream(stream, "g"));
  await assert.rejects(deleting, /does not exist/);
});
