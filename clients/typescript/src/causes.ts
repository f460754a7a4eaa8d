// Passes the event that a handler is handling on to the commands that it executes.

import { AsyncLocalStorage } from "node:async_hooks";

import type { RecordedEvent } from "./events.js";

type Metadata = Record<string, unknown>;

const cause = new AsyncLocalStorage<RecordedEvent>();

/** Makes an event the cause of the commands that `work` executes. */
export function causedBy<Result>(event: RecordedEvent, work: () => Result): Result {
  return cause.run(event, work);
}

/** Adds the id and the correlation id of the current cause to the metadata of a command, unless it has its own. */
export function withCause(metadata: Metadata | undefined): Metadata | undefined {
  const event = cause.getStore();
  if (event === undefined) return metadata;
  const inherited = event.metadata.$correlationId;
  const isId = Number.isSafeInteger(inherited) || (typeof inherited === "string" && inherited !== "");
  return {
    ...metadata,
    $causationId: metadata?.$causationId ?? event.id,
    $correlationId: metadata?.$correlationId ?? (isId ? inherited : undefined),
  };
}
