// Requests for erasure, and their reports. See docs/guides/personal-data.md.

import { randomUUID } from "node:crypto";

import type { Connection } from "./connection.js";
import { type Erasure as WireErasure, ErasureCopy_State, Erasures } from "./generated/annals/v1/erasure_pb.js";
import { uuidOf } from "./ids.js";

const TICKS_PER_MS = 10_000n;

/** The details of a request to erase streams and events. */
export interface EraseOptions {
  /** For example, the number of a ticket. It is kept permanently, so it must not contain personal data. */
  reason: string;
  /** An idempotency key. Repeating a request has no further effect, and another request with its id is rejected. */
  id?: string | undefined;
  /** Closes the streams permanently. */
  tombstone?: boolean | undefined;
  /** Rebuilds the projections whose states cannot be corrected one partition at a time. */
  rebuild?: boolean | undefined;
  /** Also redacts the events that projections have emitted for the erased ones. Otherwise the report lists them. */
  emitted?: boolean | undefined;
  /** The positions of single events in other streams, which are erased too. */
  positions?: readonly bigint[] | undefined;
}

/** The report of an erasure. */
export interface Erasure {
  /** A UUID, for {@link Annals.erasure} and `annals erasure show`. */
  id: string;
  /** The position of the request. From there on, no read returns the events. */
  position: bigint;
  /** False while the job may still redact further events. */
  jobFinished: boolean;
  /** Pending while the job runs or any copy is pending, otherwise manual if any copy is, and otherwise done. */
  state: "done" | "pending" | "manual";
  /** When the cluster recorded that the report is done. Undefined in the other states. */
  completedAt: Date | undefined;
  /**
   * The cluster removes a `pending` copy automatically. For a `manual` one, `detail` says what to do, and `key` names
   * it for {@link Annals.confirmErasure}. If it is `shared`, that also closes it in the reports of other erasures.
   */
  copies: { kind: string; name: string; state: Erasure["state"]; detail: string; key: string; shared: boolean }[];
  /**
   * The values that the erasure does not remove, such as stream names and tags. It is undefined while the job runs.
   * If it is `truncated`, further values may be kept.
   */
  kept: { entries: { kind: string; value: string }[]; truncated: boolean } | undefined;
  /**
   * True unless the caller is an administrator. The report then names only what the caller may read. The other copies
   * have neither a name nor a key, but keep their state.
   */
  filtered: boolean;
}

/** Deletes streams, and starts the job that removes the copies of their events. */
export async function erase(connection: Connection, streams: string[], options: EraseOptions): Promise<Erasure> {
  const { id = randomUUID(), reason, tombstone, rebuild, emitted, positions = [] } = options;
  const events = positions.map((position) => ({ position }));
  const request = { id: uuidOf(id), streams, events, reason, tombstone, rebuild, emitted };
  return fromWire(await connection.unary("write", Erasures.method.start, request));
}

/** Returns the current report of an erasure. */
export async function erasure(connection: Connection, id: string): Promise<Erasure> {
  return fromWire(await connection.unary("read", Erasures.method.get, { id: uuidOf(id) }));
}

/** Closes manual rows of a report, and returns the report. */
export async function confirm(connection: Connection, id: string, rows: string[], reason: string): Promise<Erasure> {
  return fromWire(await connection.unary("write", Erasures.method.confirm, { id: uuidOf(id), rows, reason }));
}

function fromWire({ id, position, jobFinished, state, completedAt, copies, kept, filtered }: WireErasure): Erasure {
  return {
    id,
    position,
    jobFinished,
    state: stateOf(state),
    completedAt: completedAt === 0n ? undefined : new Date(Number(completedAt / TICKS_PER_MS)),
    copies: copies.map((copy) => {
      const { kind, name, detail, key, shared } = copy;
      return { kind, name, state: stateOf(copy.state), detail, key, shared };
    }),
    kept: kept && { entries: kept.entries.map(({ kind, value }) => ({ kind, value })), truncated: kept.truncated },
    filtered,
  };
}

function stateOf(state: ErasureCopy_State): "done" | "pending" | "manual" {
  if (state === ErasureCopy_State.DONE) return "done";
  if (state === ErasureCopy_State.PENDING) return "pending";
  // A state that a later release adds needs a person's attention too.
  return "manual";
}
