"use strict";
// Calls that time out together, because the node stalls. The test stops the node, so it needs one of its own.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { DeadlineExceededError } = require("@kurrent/kurrentdb-client");
const { ANY, connect, event, fresh, makeLive, range, subscribed } = require("./support");

const node = Number(process.env.ANNALS_NODE_PID);
assert.ok(node, "ANNALS_NODE_PID must name the process of the only node");
const client = connect();

// Not reads: those go over a connection that this client does not share.
test("calls that time out together end nobody else's subscription", async () => {
  const stream = await makeLive(client, 1);
  await subscribed(client.subscribeToStream(stream), async (subscriber) => {
    await subscriber.untilEvents(1);
    process.kill(node, "SIGSTOP");
    let ended;
    try {
      ended = await Promise.allSettled(range(0, 40).map(() => client.deleteStream(fresh(), { deadline: 200 })));
    } finally {
      process.kill(node, "SIGCONT");
    }
    for (const { reason } of ended) assert.ok(reason instanceof DeadlineExceededError, `${reason}`);
    await client.appendToStream(stream, event(), { streamState: ANY });
    assert.equal((await subscriber.untilEvents(2)).length, 2);
  });
});
