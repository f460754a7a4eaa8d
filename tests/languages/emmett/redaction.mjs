// The framework Emmett continues a stream of which an event was redacted. `tests/languages/typescript` runs this.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";

import { CommandHandler } from "@event-driven-io/emmett";
import { getEventStoreDBEventStore } from "@event-driven-io/emmett-esdb";
import { EventStoreDBClient } from "@eventstore/db-client";

const client = EventStoreDBClient.connectionString(process.env.ANNALS_URL.replace(/^kurrentdb:/, "esdb:"));
after(() => client.dispose());
const store = getEventStoreDBEventStore(client);

// As in Emmett's documentation, `evolve` ignores the types that it does not know.
const handle = CommandHandler({
  initialState: () => 0,
  evolve: (minutes, event) => (event.type === "TimeLogged" ? minutes + event.data.minutes : minutes),
});
const logTime = (stream, minutes) => handle(store, stream, () => ({ type: "TimeLogged", data: { minutes } }));

for (const [name, revisions, remaining] of [
  ["the first event", [0], 110],
  ["a middle event", [1], 101],
  ["the last event", [2], 11],
  ["every event", [0, 1, 2], 0],
]) {
  test(`a command succeeds after ${name} was redacted`, async () => {
    const stream = `task-emmett${revisions.join("")}`;
    for (const minutes of [1, 10, 100]) await logTime(stream, minutes);
    const events = revisions.map((revision) => `${stream}@${revision}`);
    execFileSync("annals", ["erasure", "create", "--event", ...events, "--reason", "test", "--yes"]);

    const done = await logTime(stream, 1000);
    assert.deepEqual([done.newState, done.nextExpectedStreamVersion], [remaining + 1000, 3n]);
  });
}
