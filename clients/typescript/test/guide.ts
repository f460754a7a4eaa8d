// The code of docs/guides/typescript.md. tests/languages/typescript checks that the page and this file agree.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Annals, type Decider, type Handler, type QueryDecider, cancelTimer, setTimer } from "annals-client";
import { given, startAnnals } from "annals-client/testing";
import { KurrentDBClient } from "@kurrent/kurrentdb-client";

type Amount = { amount: number; event_version?: 2 };
type Event = { type: "Deposited"; data: Amount } | { type: "Withdrawn"; data: Amount };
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
  await react(annals);
  await addAVersion(annals);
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
    tags: { SeatClaimed: { seat: "seat" } }, // The field, and the key of its tag: seat:12A.
    query: ({ seat }) => [{ types: ["SeatClaimed"], tags: { seat } }],
    stream: ({ data }) => `guest-${data.guest}`,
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
    const event = { stream: "guest-7f3a", type: "SeatClaimed", data: { seat: "12B", guest: "7f3a" } };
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

async function react(annals: Annals) {
  const stop = new AbortController(); // A service aborts it on SIGTERM.
  const accounts = annals.repository(account);

  const bonus: Handler<Extract<Event, { type: "Deposited" }>> = {
    name: "bonus",
    source: "$ce-account",
    events: { Deposited: true },
    async handle({ data }, { recorded, author, key }) {
      if (data.amount < 100) return;
      console.log(`${author} has deposited into ${recorded.stream}`);
      await accounts.execute("bonuses", { type: "Deposit", amount: 5 }, { id: key });
      stop.abort(); // This example ends here.
    },
  };
  await annals.consume(bonus, { stop: stop.signal });
  assert.equal((await accounts.load("bonuses")).state, 5);

  const [paid] = (await annals.read("account-bonuses")).events;
  assert.equal(paid?.metadata.$causationId, (await annals.read("account-ada")).events[0]?.id);
}

async function addAVersion(annals: Annals) {
  await annals.repository(account).execute("eve", { type: "Deposit", amount: 2 });

  const inCents = annals.repository({
    ...account,
    upcasts: {
      Deposited: {
        to: "Deposited",
        convert: (body) => ((body.event_version ?? 1) === 1 ? { event_version: 2, amount: body.amount * 100 } : body),
      },
    },
    decide: (_, { amount }: Command): Event[] => [{ type: "Deposited", data: { event_version: 2, amount } }],
  });

  await inCents.execute("eve", { type: "Deposit", amount: 50 });
  assert.equal((await inCents.load("eve")).state, 250);
}

async function actOnADeadline(annals: Annals) {
  type HoldEvent = { type: "Held" | "Confirmed" | "Expired"; data: object };
  type HoldCommand = { type: "Hold"; forMs: number } | { type: "Confirm" };

  const hold: Decider<{ isOpen: boolean }, HoldCommand, HoldEvent> = {
    name: "hold",
    events: { Held: true, Confirmed: true, Expired: true },
    initial: () => ({ isOpen: false }),
    evolve: (_, { type }) => ({ isOpen: type === "Held" }),
    decide({ isOpen }, command) {
      if (command.type === "Hold") {
        const expiry = setTimer("expiry", { afterMs: command.forMs }, { type: "Expired", data: {} });
        return [{ type: "Held", data: {} }, expiry];
      }
      if (!isOpen) throw new Error("there is no open hold");
      return [{ type: "Confirmed", data: {} }, cancelTimer("expiry")];
    },
  };
  const holds = annals.repository(hold);
  await holds.execute("seat-1", { type: "Hold", forMs: 60_000 });
  await holds.execute("seat-1", { type: "Confirm" });

  await holds.execute("seat-2", { type: "Hold", forMs: 0 });
  const stop = new AbortController();
  const handle = () => stop.abort();
  const expiries: Handler<{ type: "Expired"; data: object }> = {
    name: "expiries",
    source: "$ce-hold",
    events: { Expired: true },
    handle,
  };
  await annals.consume(expiries, { stop: stop.signal });
  await assert.rejects(holds.execute("seat-2", { type: "Confirm" }), /no open hold/);
}
