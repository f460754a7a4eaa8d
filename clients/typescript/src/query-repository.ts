// Read by query, decide, and append on a condition (dynamic consistency boundaries).
//
// Invariants:
// - Events are appended only if no event that matches the query was written since the decision.
// - The last event of a command has a tag that identifies the command, as in the Rust toolkit, and the append
//   requires that no event has this tag. So a command is appended at most once, even if its events were erased.
// - The read that builds the state also looks for that tag. So a command is never decided on a state that
//   already has its events.

import { randomUUID } from "node:crypto";

import { withCause } from "./causes.js";
import { Codec } from "./codec.js";
import { CONFLICT, type CommandOptions, CommandRunner, type Done, type TakeTurn, checkMetadata } from "./commands.js";
import type { Connection } from "./connection.js";
import type { DomainEvent, QueryDecider } from "./decider.js";
import { ConditionFailedError, WrongRevisionError } from "./errors.js";
import { type NewEvent, type Query, type QueryItem, type RecordedEvent, append, fold } from "./events.js";
import { derivedUuid, uuidOf } from "./ids.js";
import type { LoadOptions } from "./repository.js";
import { evolve } from "./rules.js";

/** The parts of a command that are the same in all attempts. */
interface Execution<Command> {
  command: Command;
  query: Query;
  /** The tag that identifies the command. */
  tag: string;
  metadata: CommandOptions["metadata"];
}

interface Reading<State> {
  state: State;
  /** The position of the event with the tag of the command, if there is one. */
  executedAt?: bigint;
}

const COMMAND_TAG_PREFIX = "es.command:";

/**
 * Executes the commands of a {@link QueryDecider}. {@link Annals.queryRepository} creates it. Keep it for the
 * life of the application. There are no snapshots: each command reads all events that match its query.
 */
export class QueryRepository<State, Command, Event extends DomainEvent> {
  readonly #codec: Codec<Event>;
  readonly #runner: CommandRunner;

  constructor(
    private readonly connection: Connection,
    private readonly decider: QueryDecider<State, Command, Event>,
  ) {
    this.#codec = new Codec(decider);
    this.#runner = new CommandRunner(connection.timeoutMs);
  }

  /**
   * Returns the state on which a command would be decided, and the position of the log that it reflects.
   *
   * @throws {@link DecodeError}.
   */
  async load(command: Command, { asOf, atLeast }: LoadOptions = {}): Promise<{ state: State; asOf: bigint }> {
    const loaded = await this.#load(command, this.#queryOf(command), undefined, { asOf, atLeast });
    return { state: loaded.state, asOf: loaded.asOf };
  }

  /**
   * Reads the events that match the command's query, decides, and appends unless another such event was written
   * in the meantime. After a conflict it decides again on the latest state, up to ten times.
   *
   * @throws whatever `decide` throws, {@link BusyError}, or the errors of {@link load}. After
   * {@link UnavailableError} the command may have been executed, so retry it only if it has an id.
   */
  async execute(command: Command, { id = randomUUID(), metadata }: CommandOptions = {}): Promise<Done<State, Event>> {
    checkMetadata(metadata);

    // A command without an id gets one too, because the server remembers event ids only for a limited time.
    const tag = COMMAND_TAG_PREFIX + derivedUuid(uuidOf(id), this.decider.name);
    const execution = { command, query: this.#queryOf(command), tag, metadata: withCause(metadata) };
    return this.#runner.run((takeTurn) => this.#attempt(execution, takeTurn));
  }

  async #attempt(execution: Execution<Command>, takeTurn: TakeTurn): Promise<Done<State, Event> | typeof CONFLICT> {
    const { command, query, tag, metadata } = execution;

    // The load is linearizable, so it also covers the position of an earlier attempt's conflict.
    const loaded = await this.#load(command, query, tag, {});
    if (loaded.executedAt !== undefined) {
      return { state: loaded.state, events: [], duplicate: true, position: loaded.executedAt };
    }
    const events = this.decider.decide(loaded.state, command).map((event) => this.#codec.copy(event));
    if (events.length === 0) return { state: loaded.state, events, duplicate: false, position: loaded.asOf };

    // Apply the events before they are written, so that none is stored on which a later load would fail.
    let state = loaded.state;
    const newEvents: NewEvent[] = [];
    for (const [index, event] of events.entries()) {
      const tags = [...this.decider.tags(event)];
      if (index === events.length - 1) tags.push(tag);
      const newEvent = { stream: this.decider.stream(event), type: event.type, data: event.data, tags, metadata };
      const decoded = this.#codec.roundTrip(event);
      if (matches(query, newEvent)) state = evolve(this.decider, state, decoded, command);
      newEvents.push(newEvent);
    }
    checkTags(this.decider.name, query, newEvents);

    // Let this process's other commands on the same events go first. If there was one, the decision is out of
    // date. An item that the command only reads, such as a price list, must not make all commands wait.
    const contended = query.filter((item) => newEvents.some((event) => itemMatches(item, event)));
    const hasWaited = await takeTurn(contended.map(({ tags = [] }) => JSON.stringify(tags.toSorted())));
    if (hasWaited) return this.#attempt(execution, takeTurn);

    const tagIndex = `$tag-${tag}`;
    try {
      const { position } = await append(this.connection, newEvents, {
        checks: [{ stream: tagIndex, expected: "no_stream" }],
        condition: { failIfEventsMatch: query, after: loaded.asOf },
      });
      return { state, events, duplicate: false, position };
    } catch (error) {
      if (error instanceof ConditionFailedError) return CONFLICT;
      if (!(error instanceof WrongRevisionError) || error.stream !== tagIndex || error.actual === undefined)
        throw error;

      // A concurrent duplicate was faster, or the events of the original can no longer be read. In the index of
      // a tag, the revision is the position.
      const current = await this.#load(command, query, undefined, {});
      return { state: current.state, events: [], duplicate: true, position: error.actual };
    }
  }

  async #load(command: Command, query: Query, commandTag: string | undefined, options: LoadOptions) {
    const add = (reading: Reading<State>, event: RecordedEvent) => {
      // The event of the command is read even if it does not belong to the state.
      if (commandTag !== undefined && event.tags.includes(commandTag)) {
        reading.executedAt = event.position;
        if (!matches(query, event)) return;
      }
      reading.state = evolve(this.decider, reading.state, this.#codec.decode(event), command);
    };
    const start = (): Reading<State> => ({ state: this.decider.initial() });
    const source = { query: commandTag === undefined ? query : [...query, { tags: [commandTag] }] };
    const { result, asOf } = await fold(this.connection, source, options, start, add);
    return { ...result, asOf };
  }

  #queryOf(command: Command): Query {
    const query = this.decider.query(command);
    // A query without items matches everything, but would match almost nothing once the command's tag is added.
    if (query.length === 0) throw new TypeError(`the query of ${this.decider.name} must have at least one item`);
    return this.#codec.withOldTypes(query);
  }
}

/** Returns true if the server would return this event for a query that has items. */
export function matches(query: Query, event: Pick<NewEvent, "type" | "tags">): boolean {
  return query.some((item) => itemMatches(item, event));
}

/**
 * Throws a `TypeError` if the query of a command would overlook its new events.
 *
 * An item that accepts the type of a new event must match one. Items that differ only in the values of their tags
 * count together, because a command may choose among several seats. So that those hide no typo, an item must not
 * have a tag that is spelled almost like one of such an event, or whose value a type that the item lists has only
 * under a key that the query does not know.
 */
export function checkTags(name: string, query: Query, events: readonly Pick<NewEvent, "type" | "tags">[]): void {
  const matched = new Set(query.filter((item) => events.some((event) => itemMatches(item, event))).map(keysOf));
  for (const item of query) {
    if (item.readOnly) continue;
    const alternatives = query.filter((other) => keysOf(other) === keysOf(item));
    for (const event of events) {
      if (!itemMatches({ types: item.types }, event)) continue;
      const tags = (event.tags ?? []).filter((tag) => !tag.startsWith(COMMAND_TAG_PREFIX));
      const foundBy = alternatives.filter((other) => itemMatches(other, event)).flatMap((other) => other.tags ?? []);
      const lacking = (item.tags ?? []).filter((tag) => !tags.includes(tag));
      const unqueried = tags.filter((tag) => !foundBy.includes(tag));
      const hasTypo = areAlmostAlike(lacking, unqueried);
      const ofType = events.filter(({ type }) => type === event.type).flatMap((other) => other.tags ?? []);
      const isListed = item.types?.includes(event.type) ?? false;
      if (hasTypo || (isListed && hasOtherKey(query, item, ofType)) || !matched.has(keysOf(item))) {
        throw new TypeError(
          `the query of ${name} looks for ${event.type} with the tags ${JSON.stringify(item.tags)}, but the new ` +
            `event has ${JSON.stringify(tags)}; spell them alike, query the event's tag too, or set readOnly if ` +
            `the command only reads that item`,
        );
      }
    }
  }
}

/** True if no written tag has the key of one of an item's tags, but one has its value under a key that no item has. */
function hasOtherKey(query: Query, item: QueryItem, written: readonly string[]): boolean {
  const queriedKeys = query.flatMap(({ tags = [] }) => tags.map((tag) => split(tag).key));
  const parts = written.filter((tag) => !tag.startsWith(COMMAND_TAG_PREFIX)).map(split);
  const unqueried = parts.filter(({ key, value }) => value !== "" && !queriedKeys.includes(key));
  return (item.tags ?? []).map(split).some((wanted) => {
    return !parts.some(({ key }) => key === wanted.key) && unqueried.some(({ value }) => value === wanted.value);
  });
}

/** Divides a tag at its first colon. */
function split(tag: string): { key: string; value: string } {
  const [key = "", ...value] = tag.split(":");
  return { key, value: value.join(":") };
}

/** Returns the tags of an item without their values, which follow the first colon. */
function keysOf({ tags = [] }: QueryItem): string {
  return JSON.stringify([...new Set(tags.map((tag) => split(tag).key))].toSorted());
}

/** True if a tag of each list is spelled almost alike. `1-12` is like `1.12` and `112`, but not like `11-2`. */
function areAlmostAlike(some: string[], others: string[]): boolean {
  const isSubset = (first: Spelling, second: Spelling) => first.breaks.every((at) => second.breaks.includes(at));
  const candidates = others.flatMap(spellings);
  return some.flatMap(spellings).some((one) => {
    return candidates.some((other) => one.text === other.text && (isSubset(one, other) || isSubset(other, one)));
  });
}

/** The letters and digits of a tag, and the offsets at which punctuation was between two digits. */
interface Spelling {
  text: string;
  breaks: number[];
}

/** Returns a tag without case, accents and punctuation, also without leading zeros and with a singular key. */
function spellings(tag: string): Spelling[] {
  // Only these marks are accents. In other scripts, a mark can be a vowel.
  const decomposed = tag.normalize("NFKD").toLowerCase();
  const plain = decomposed.replace(/[\u0300-\u036f]/g, "");
  return [plain, plain.replace(/(?<![0-9])0+(?=[0-9])/g, "")].map(split).flatMap(({ key, value }) => {
    const keys = [key, key.replace(/s$/, ""), key.replace(/es$/, ""), key.replace(/ies$/, "y")];
    return keys.map((spelled) => {
      const spelling: Spelling = { text: "", breaks: [] };
      for (const piece of (spelled + value).split(/(?<=[0-9])[^\p{L}\p{N}]+(?=[0-9])/u)) {
        spelling.text += piece.replace(/[^\p{L}\p{N}\p{M}]/gu, "");
        spelling.breaks.push(spelling.text.length);
      }
      return spelling;
    });
  });
}

function itemMatches({ types = [], tags = [] }: QueryItem, event: Pick<NewEvent, "type" | "tags">): boolean {
  const hasType = types.length === 0 || types.includes(event.type);
  return hasType && tags.every((tag) => event.tags?.includes(tag));
}
