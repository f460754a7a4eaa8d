// The code of docs/guides/typescript.md. tests/languages/typescript checks that the page and this file agree.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Annals, type Decider, type QueryDecider } from "annals-client";
import { given, startAnnals } from "annals-client/testing";
import { KurrentDBClient } from "@kurrent/kurrentdb-client";

import { setTimeout as sleep } from "node:timers/promises";
import { type RecordedEvent, START } from "@kurrent/kurrentdb-client";

type Event = { type: "Deposited"; data: { amount: number } } | { type: "Withdrawn"; data: { amount: number } };
type Command = { type: "Deposit" | "Withdraw"; amount: number };

class InsufficientFunds extends Error {}

const account: Decider<number, Command, Event> = {
  name: "account", // Its streams are account-<id>.
  events: { Deposited: true, Withdrawn: true },
  initial: () => 0,
  evolve: (balance, { type, data }) => (type === "Deposited" ? balance + data.amount : balance - data.amount),
  decide(balance, { type, amount }) {
    if (type === "Deposit") return [{ type: "Deposited", data: { amount } }];
    if (amount > balance) throw new InsufficientFunds();
    return [{ type: "Withdrawn", data: { amount } }];
  },
};

test("a withdrawal needs funds", () => {
  const history: Event[] = [{ type: "Deposited", data: { amount: 10 } }];
  assert.throws(() => given(account, history).when({ type: "Withdraw", amount: 11 }), InsufficientFunds);
});

test("with a server", async (t) => {
  const server = await startAnnals({ policy: "test/policies.json" });
  t.after(server.stop);
  const annals = Annals.connect(server.url);

  await followTheGuide(annals);
  await subscribe(annals);
  await actOnADeadline(annals);
  await shareAClient(server.url);
});

async function shareAClient(url: string) {
  const official = KurrentDBClient.connectionString(url);
  const annals = new Annals(official);

  assert.equal((await annals.read("account-ada")).events.length, 2);
}

async function followTheGuide(annals: Annals) {
  const accounts = annals.repository(account);
  const deposit = await accounts.execute("ada", { type: "Deposit", amount: 100 });
  assert.equal(deposit.state, 100);

  const options = { id: "request-4711", metadata: { $correlationId: "checkout-1" } };
  await accounts.execute("ada", { type: "Withdraw", amount: 70 }, options);
  const again = await accounts.execute("ada", { type: "Withdraw", amount: 70 }, options);
  assert.equal(again.duplicate, true); // It is neither rejected nor executed twice.

  type Claim = { seat: string; guest: string };
  const seating: QueryDecider<{ isTaken: boolean }, Claim, { type: "SeatClaimed"; data: Claim }> = {
    name: "seating",
    events: { SeatClaimed: true },
    query: ({ seat }) => [{ types: ["SeatClaimed"], tags: [`seat:${seat}`] }],
    stream: ({ data }) => `guest-${data.guest}`,
    tags: ({ data }) => [`seat:${data.seat}`],
    initial: () => ({ isTaken: false }),
    evolve: () => ({ isTaken: true }),
    decide({ isTaken }, claim) {
      if (isTaken) throw new Error("the seat is taken");
      return [{ type: "SeatClaimed", data: claim }];
    },
  };
  const seats = annals.queryRepository(seating);
  await seats.execute({ seat: "12A", guest: "7f3a" });
  await assert.rejects(seats.execute({ seat: "12A", guest: "90c1" }), /the seat is taken/);

  const claimed = given(seating, []).when({ seat: "1A", guest: "7f3a" });
  assert.throws(() => given(seating, claimed).when({ seat: "1A", guest: "90c1" }), /the seat is taken/);

  const query = [{ tags: ["seat:12B"] }];
  const { events, asOf } = await annals.read(query);
  if (events.length === 0) {
    const event = { stream: "guest-90c1", type: "SeatClaimed", data: { seat: "12B", guest: "90c1" } };
    await annals.append([{ ...event, tags: ["seat:12B"] }], { condition: { failIfEventsMatch: query, after: asOf } });
  }

  const mine = await accounts.load("ada", { atLeast: again.position });
  assert.equal(mine.state, 30);

  const earlier = await accounts.load("ada", { asOf: deposit.position });
  assert.equal(earlier.state, 100);
  const lastHour = await annals.read("account-ada", { after: new Date(Date.now() - 3_600_000) });
  assert.equal(lastHour.events.length, 2);

  const withSnapshots = annals.repository({
    ...account,
    snapshots: {
      version: 1,
      every: 500,
      parse(state) {
        if (typeof state !== "number") throw new TypeError("the balance is not a number");
        return state;
      },
    },
  });

  assert.equal((await withSnapshots.load("ada")).state, 30);

  await annals.deployProjection(
    "balances",
    `options({ columns: { balance: "bigint" }, indexes: [["balance"]] });
    fromCategory("account").foreachStream().when({
      $init: () => ({ balance: 0 }),
      Deposited: (state, { data }) => ({ balance: state.balance + data.amount }),
      Withdrawn: (state, { data }) => ({ balance: state.balance - data.amount }),
    });`,
  );
  const { rows } = await annals.select<{ balance: number }>("balances", {
    where: [["balance", ">", 0]],
    orderBy: [["balance", "desc"]],
    limit: 10,
  });
  assert.deepEqual(rows, [{ partition: "account-ada", state: { balance: 30 } }]);

  await annals.append([{ stream: "account-bob", type: "Credited", data: { euros: 2 } }]);

  const withUpcasts = annals.repository({
    ...account,
    upcasts: { Credited: { to: "Deposited", convert: (old) => ({ amount: old.euros * 100 }) } },
  });

  assert.equal((await withUpcasts.load("bob")).state, 200);

  const { id } = await annals.erase("guest-7f3a", { reason: "TICKET-4711" });
  const report = await annals.erasure(id);
  const remaining = report.copies.filter((copy) => copy.state !== "done");

  assert.ok(remaining.every((copy) => copy.state === "pending"));
  await seats.execute({ seat: "12A", guest: "90c1" });
}

async function subscribe(annals: Annals) {
  type Handler = (event: RecordedEvent, checkpoint: bigint) => Promise<void>;

  /** Handles the events of all accounts after a checkpoint, in order, until the signal is aborted. */
  async function followAccounts(after: bigint | undefined, handle: Handler, signal: AbortSignal) {
    while (!signal.aborted) {
      const options = { fromRevision: after ?? START, resolveLinkTos: true } as const;
      const subscription = annals.official.subscribeToStream("$ce-account", options, { signal });
      try {
        for await (const { event, link } of subscription) {
          if (!event || !link) continue;
          await handle(event, link.revision);
          after = link.revision;
        }
      } catch (error) {
        if (!signal.aborted) console.error(`the subscription failed after checkpoint ${after}: ${error}`);
      }
      // This fails if the subscription never had a connection.
      await subscription.unsubscribe().catch(() => {});
      if (!signal.aborted) await sleep(1000);
    }
  }

  // The log has two events of Ada and one of Bob. A fourth is written while the subscription runs.
  const handled: RecordedEvent[] = [];
  const checkpoints: bigint[] = [];
  const first = new AbortController();
  let hasFailed = false;
  const failOnce: Handler = async (event, checkpoint) => {
    if (event.type === "Withdrawn" && !hasFailed) {
      hasFailed = true;
      throw new Error("a failure that the test expects");
    }
    handled.push(event);
    checkpoints.push(checkpoint);
    if (handled.length === 3) await annals.repository(account).execute("eve", { type: "Deposit", amount: 1 });
    if (event.streamId === "account-eve") first.abort();
  };
  await followAccounts(undefined, failOnce, first.signal);
  const names = handled.map(({ streamId, revision }) => `${streamId}@${revision}`);
  assert.deepEqual(names, ["account-ada@0", "account-ada@1", "account-bob@0", "account-eve@0"]);

  // After a restart, it resumes with the event after the stored checkpoint.
  const second = new AbortController();
  await followAccounts(checkpoints[2], async (event) => second.abort(event.streamId), second.signal);
  assert.equal(second.signal.reason, "account-eve");
}

async function actOnADeadline(annals: Annals) {
  type HoldEvent = { type: "Held"; data: { until: string } } | { type: "Confirmed" | "Expired"; data: object };
  type HoldCommand = { type: "Hold" | "Confirm" | "Expire"; now: Date };

  const hold: Decider<{ until?: string }, HoldCommand, HoldEvent> = {
    name: "hold",
    events: { Held: true, Confirmed: true, Expired: true },
    initial: () => ({}),
    evolve: (_, event) => (event.type === "Held" ? event.data : {}),
    decide({ until }, { type, now }) {
      if (type === "Hold") return [{ type: "Held", data: { until: new Date(now.getTime() + 60_000).toISOString() } }];
      const isDue = until !== undefined && new Date(until) <= now;
      if (type === "Expire") return isDue ? [{ type: "Expired", data: {} }] : [];
      if (until === undefined || isDue) throw new Error("there is no open hold");
      return [{ type: "Confirmed", data: {} }];
    },
  };

  await annals.deployProjection(
    "deadlines",
    `options({ columns: { until: "timestamptz" }, indexes: [["until"]] });
    fromCategory("hold").foreachStream().when({
      Held: (state, { streamId, data }) => ({ id: streamId.slice("hold-".length), until: data.until }),
      Confirmed: () => null,
      Expired: () => null,
    });`,
  );
  const holds = annals.repository(hold);

  async function expireHolds(now: Date) {
    const due = await annals.select<{ id: string }>("deadlines", { where: [["until", "<=", now]], limit: 1000 });
    for (const { state } of due.rows) await holds.execute(state.id, { type: "Expire", now });
  }

  const at = (seconds: number) => new Date(seconds * 1000);
  await holds.execute("confirmed", { type: "Hold", now: at(0) });
  await holds.execute("due", { type: "Hold", now: at(0) });
  await holds.execute("open", { type: "Hold", now: at(30) });
  await holds.execute("confirmed", { type: "Confirm", now: at(59) });
  await assert.rejects(holds.execute("due", { type: "Confirm", now: at(60) }), /no open hold/);

  await Promise.all([expireHolds(at(60)), expireHolds(at(60))]);
  const expired = await annals.read([{ types: ["Expired"] }]);
  const expiredStreams = expired.events.map((event) => event.stream);
  assert.deepEqual(expiredStreams, ["hold-due"]);
  assert.equal(await annals.count("deadlines"), 1);
}
