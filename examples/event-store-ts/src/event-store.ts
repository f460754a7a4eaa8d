export interface DomainEvent {
  type: string;
  data: Record<string, unknown>;
  /** A UUID. With it, an append whose answer was lost can be repeated. */
  id?: string;
  /** Set on events that were read. */
  streamId?: string;
  position?: number;
}

/** A version is the number of events that the caller has seen: 0 for a new stream. */
export interface EventStore {
  /** Appends all events or none. Throws VersionConflict if the stream has another version. */
  appendEvents(streamId: string, events: DomainEvent[], expectedVersion: number): Promise<void>;
  /** Leaves out the first `fromVersion` events. */
  readEvents(streamId: string, fromVersion?: number): Promise<DomainEvent[]>;
  /** Reads all streams in one order, from a position on, inclusive. */
  readAllEvents(fromPosition?: number, maxCount?: number): Promise<DomainEvent[]>;
}

export class VersionConflict extends Error {
  constructor(
    readonly expected: number,
    readonly actual: number,
  ) {
    super(`expected version ${expected}, but the stream has ${actual}`);
  }
}
