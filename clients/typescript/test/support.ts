// The server of the tests, and a small bank account.

import { randomUUID } from "node:crypto";
import { after } from "node:test";

import { Annals, type AnnalsOptions, type Decider } from "../src/index.js";
import { startAnnals } from "../src/testing.js";

// With ANNALS_TEST_URL, the tests use a running cluster, for example one with TLS and accounts.
export const url = process.env.ANNALS_TEST_URL ?? (await startServer());

async function startServer(): Promise<string> {
  const server = await startAnnals();
  after(server.stop);
  return server.url;
}

export function connect(options?: AnnalsOptions): Annals {
  return Annals.connect(url, options);
}

/** Returns an id that no other test uses. It has no dash, so it can be a category too. */
export function unique(): string {
  return `x${randomUUID().replaceAll("-", "")}`;
}

export class Rejection extends Error {}

export type AccountEvent = { type: "Booked"; data: { amount: number } };

/** A command is a list of amounts, each of which becomes an event. The balance must not be negative. */
export const account: Decider<number, number[], AccountEvent> = {
  name: "account",
  events: { Booked: true },
  initial: () => 0,
  evolve: (balance, event) => balance + event.data.amount,
  decide(balance, amounts) {
    if (amounts.reduce((sum, amount) => sum + amount, balance) < 0) throw new Rejection("insufficient funds");
    return amounts.map((amount) => ({ type: "Booked", data: { amount } }));
  },
};

export function parseBalance(state: unknown): number {
  if (typeof state !== "number") throw new TypeError("the balance is not a number");
  return state;
}

/** Returns the number of fulfilled promises. All others must have failed with a `Rejection`. */
export async function countAccepted(commands: Promise<unknown>[]): Promise<number> {
  let accepted = 0;
  for (const result of await Promise.allSettled(commands)) {
    if (result.status === "fulfilled") accepted++;
    else if (!(result.reason instanceof Rejection)) throw result.reason;
  }
  return accepted;
}
