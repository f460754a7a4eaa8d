import { type DomainEvent, type EventStore, VersionConflict } from "./event-store.js";

/** The same interface on an array, for tests. It does not recognise repeated ids. */
export class MemoryStore implements EventStore {
  private readonly log: DomainEvent[] = [];

  async appendEvents(streamId: string, events: DomainEvent[], expectedVersion: number): Promise<void> {
    const actual = this.log.filter((event) => event.streamId === streamId).length;
    if (actual !== expectedVersion) throw new VersionConflict(expectedVersion, actual);
    for (const event of events) this.log.push({ ...structuredClone(event), streamId, position: this.log.length });
  }

  async readEvents(streamId: string, fromVersion = 0): Promise<DomainEvent[]> {
    return this.log.filter((event) => event.streamId === streamId).slice(fromVersion);
  }

  async readAllEvents(fromPosition = 0, maxCount = Infinity): Promise<DomainEvent[]> {
    return this.log.slice(fromPosition, fromPosition + maxCount);
  }
}
