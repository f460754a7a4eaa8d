"use strict";
// An application for the fault suite's scenario `minority` (jepsen-tests/suite/src/minority.rs).
// It appends, subscribes and consumes with default settings, and retries whatever fails.

const { randomUUID } = require("node:crypto");
const { setTimeout: sleep } = require("node:timers/promises");
const {
  KurrentDBClient,
  PersistentSubscriptionExistsError,
  START,
  jsonEvent,
  persistentSubscriptionToStreamSettingsFromDefaults,
} = require("@kurrent/kurrentdb-client");

const STREAM = `node-${randomUUID()}`;
const GROUP = "liveness";
const PAUSE_MS = 100; // between appends, and before a retry

async function append(client) {
  for (;;) {
    const result = await client.appendToStream(STREAM, jsonEvent({ type: "Counted", data: {} }));
    console.log(`append ${result.nextExpectedRevision}`);
    await sleep(PAUSE_MS);
  }
}

async function subscription(client) {
  for await (const { event } of client.subscribeToStream(STREAM)) {
    console.log(`subscription ${event.revision}`);
  }
}

async function group(client) {
  try {
    const settings = persistentSubscriptionToStreamSettingsFromDefaults({ startFrom: START });
    await client.createPersistentSubscriptionToStream(STREAM, GROUP, settings);
  } catch (error) {
    if (!(error instanceof PersistentSubscriptionExistsError)) throw error;
  }
  const consumer = client.subscribeToPersistentSubscriptionToStream(STREAM, GROUP);
  for await (const resolved of consumer) {
    await consumer.ack(resolved);
    console.log(`group ${resolved.event.revision}`);
  }
}

async function keepRunning(activity) {
  const client = KurrentDBClient.connectionString(process.env.ANNALS_URL);
  for (;;) {
    try {
      await activity(client);
    } catch (error) {
      console.error(`${new Date().toISOString()} ${activity.name}: ${error}`);
    }
    await sleep(PAUSE_MS);
  }
}

console.log("started");
[append, subscription, group].forEach(keepRunning);
