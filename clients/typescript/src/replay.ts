// The state of an entity while its stream is read, and its format as a snapshot. The Rust toolkit uses the
// same format.

import type { Snapshots } from "./decider.js";
import type { RecordedEvent } from "./events.js";
import { isDerived } from "./ids.js";
import { decodeJson, encodeJson, isRecord } from "./json.js";

/** The revision and the position of an event. */
export interface Place {
  revision: bigint;
  position: bigint;
}

/** The number of commands with ids that a snapshot remembers. */
const COMMANDS_MAX = 256;

/** The progress of reading one stream. */
export class Replay<State> {
  /** The last event that the state includes. */
  last: Place | undefined;
  /** The number of events that were applied, not counting those in a snapshot. */
  replayed = 0;
  /** True if the state lacks an event that was not erased. */
  hasGaps = false;
  /** The last events of the latest commands that had an id, oldest first. */
  readonly commands = new Map<string, Place>();

  constructor(public state: State) {}

  /** Records that an event was applied, and has resulted in `state`. */
  advance({ id, revision, position }: RecordedEvent, state: State): void {
    if (this.last && revision !== this.last.revision + 1n) this.hasGaps = true;
    this.state = state;
    this.last = { revision, position };
    this.replayed++;

    if (isDerived(id)) {
      this.commands.set(id, this.last);
      if (this.commands.size > COMMANDS_MAX) this.commands.delete(this.commands.keys().next().value!);
    }
  }

  /** Returns the body of a snapshot. Throws if the state is not plain JSON. */
  toSnapshot(): unknown {
    const commands = [...this.commands].map(([id, { revision, position }]) => [
      id,
      { revision: Number(revision), position: Number(position) },
    ]);
    // The flag keeps a snapshot from hiding a gap from deciders that do not accept one.
    const incomplete = this.hasGaps ? true : undefined;
    const body = { state: this.state, position: Number(this.last?.position), commands, incomplete };
    // The copy is not affected if `evolve` modifies the state.
    return decodeJson(encodeJson(body, "the state"));
  }

  /** Continues from a snapshot. Throws if it is invalid. */
  restore({ data, metadata }: RecordedEvent, snapshots: Snapshots<State>): void {
    if (!isRecord(data) || !Array.isArray(data.commands)) throw new TypeError("the snapshot has an unknown format");
    this.state = snapshots.parse(data.state);
    this.last = placeOf(metadata.$through, data.position);
    this.hasGaps = data.incomplete === true;
    for (const [id, { revision, position }] of data.commands) {
      this.commands.set(id, placeOf(revision, position));
    }
  }
}

function placeOf(revision: unknown, position: unknown): Place {
  if (typeof revision !== "number" || typeof position !== "number") {
    throw new TypeError("the snapshot has an invalid revision or position");
  }
  return { revision: BigInt(revision), position: BigInt(position) };
}
