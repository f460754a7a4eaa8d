// Reads the corpus with the TypeScript package. test_libraries.py runs this in a copy of the package, and describes
// the corpus on standard input.

import assert from "node:assert/strict";
import { json } from "node:stream/consumers";

import { Annals, DecodeError } from "./src/index.js";

const expected = await json(process.stdin);
const annals = Annals.connect(undefined, { onWarning() {} });

const read = await annals.read([{ types: [expected.type] }]);
const events = new Map(read.events.map((event) => [event.id, event]));
for (const { id, name } of expected.events) {
  const event = events.get(id);
  assert.ok(event, `${name} is missing`);
  // An application must be able to log and to copy what it has read.
  if (!(event.data instanceof Uint8Array)) assert.doesNotThrow(() => JSON.stringify(event.data), name);
  assert.doesNotThrow(() => structuredClone(event.metadata), name);
  assert.equal(event.tags.length, /beside tags|the sentinel/.test(name) ? 1 : 0, `the tags of ${name}`);
  if (name === "raw-value as data") assert.deepEqual(event.data, { [expected.rawValueKey]: "1" });
}

const counter = {
  events: { [expected.type]: true },
  initial: () => 0,
  evolve: (count, event) => count + Math.sign(JSON.stringify(event.data).length),
  decide: () => [],
};

// A load either counts all events of a stream, or fails with the package's error.
for (const stream of new Set(expected.events.map((event) => event.stream))) {
  const [, name, id] = stream.match(/([^-]*)-(.*)/);
  try {
    const { state } = await annals.repository({ ...counter, name }).load(id);
    assert.equal(state, expected.events.filter((event) => event.stream === stream).length, stream);
  } catch (error) {
    if (!(error instanceof DecodeError) || id === "sentinel") throw error;
  }
}

for (const version of expected.snapshotVersions) {
  const snapshots = { version, every: 100, parse: (state) => state };
  const { state } = await annals.repository({ ...counter, name: "other", snapshots }).load("entity");
  assert.equal(state, 1, `the snapshot of version ${version}`);
}

assert.equal({}.polluted, undefined, "an event has changed Object.prototype");
await annals.official.dispose();
