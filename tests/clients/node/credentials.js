"use strict";
// Tokens, API keys and LDAP passwords. tests/identity/test_clients.py describes the cases, and runs this file.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { AccessDeniedError, START } = require("@kurrent/kurrentdb-client");
const { connect, events, range, read, rejection, revisions, subscribed } = require("./support");

const { accepted, rejected } = JSON.parse(process.env.ANNALS_CREDENTIALS);
const GROUP = "readers";

/** Returns the first three events of a subscription, or throws its error. */
async function firstThree(subscriber) {
  await subscriber.until(() => subscriber.events.length >= 3 || subscriber.error, "three events");
  if (subscriber.error) throw subscriber.error;
  return subscriber.events;
}

function application({ url, token }) {
  const client = connect(url);
  const options = token ? { credentials: { bearerToken: token } } : {};
  return {
    append: (stream) => client.appendToStream(stream, events(3), options),
    read: (stream) => read(client, stream, options),
    subscribe: (stream) =>
      subscribed(client.subscribeToStream(stream, { fromRevision: START, ...options }), firstThree),
    consume: (stream) =>
      subscribed(client.subscribeToPersistentSubscriptionToStream(stream, GROUP, options), async (consumer) => {
        const delivered = await firstThree(consumer);
        await consumer.subscription.ack(...delivered);
        return delivered;
      }),
  };
}

for (const { name, stream, forbidden, ...credentials } of accepted) {
  test(`${name}: grants what the prefix rule allows`, async () => {
    const operations = application(credentials);
    await operations.append(stream);
    // The subscription comes before the read, because it waits until a follower has the events.
    assert.deepEqual(revisions(await operations.subscribe(stream)), range(0, 3));
    assert.deepEqual(revisions(await operations.read(stream)), range(0, 3));
    assert.deepEqual(revisions(await operations.consume(stream)), range(0, 3));

    for (const operation of Object.values(operations)) {
      await rejection(() => operation(forbidden), AccessDeniedError);
    }
  });
}

// This client has one error for both UNAUTHENTICATED and PERMISSION_DENIED.
for (const { name, stream, ...credentials } of rejected) {
  test(`${name}: is rejected`, async () => {
    const operations = application(credentials);
    await rejection(() => operations.append(stream), AccessDeniedError);
    await rejection(() => operations.read(stream), AccessDeniedError);
  });
}
