// Handlers, which react to events through a consumer group.
//
// Invariants:
// - A consumer has one slot, so the next event proves that the server no longer waits for the previous one.
// - No event waits behind another one. If one arrives while the handler is busy, the consumer leaves the group
//   until it is free. The event is then delivered again without counting a retry.
// - An event is acknowledged only after its handler has returned.
// - A group is created only at the start. One that is deleted later is an error, because a new one would replay
//   history.

import { setTimeout as sleep } from "node:timers/promises";
import { inspect, types } from "node:util";

import type { MessageInitShape } from "@bufbuild/protobuf";
import { status } from "@grpc/grpc-js";

import { causedBy } from "./causes.js";
import { Codec } from "./codec.js";
import type { Connection, Duplex } from "./connection.js";
import type { DomainEvent, Rules } from "./decider.js";
import { AnnalsError } from "./errors.js";
import { type RecordedEvent, fromWire } from "./events.js";
import {
  PersistentSubscriptions as Groups,
  ReadReq_Nack_Action as NackAction,
  type ReadReqSchema,
  type ReadRespSchema,
  type ReadResp_ReadEvent as Message,
} from "./generated/event_store/client/persistent_pb.js";

/** What a handler knows about an event, besides its content. */
export interface Delivery {
  /** The event as it is stored, with its stream, position, time and metadata. */
  recorded: RecordedEvent;
  /** The account that appended the event. Undefined on a server without accounts. */
  author: string | undefined;
  /** The number of failed attempts. It starts again at 0 after a leader change. */
  retries: number;
  /**
   * An idempotency key, which is the same whenever this handler gets this event. Use it as the `id` of
   * a command, with a suffix for each if there are several.
   */
  key: string;
}

/** Reacts to the events of a source: at least once, and in order within each stream. Other types are skipped. */
export interface Handler<Event extends DomainEvent> extends Pick<Rules<unknown, unknown, Event>, "events" | "upcasts"> {
  /** The name of the consumer group. All processes that run a handler with this name and source share the work. */
  name: string;
  /** A stream, or an index such as `$ce-order`, `$et-OrderPaid` or `$tag-seat:12A`. */
  source: string;
  /** Handles an event. If it throws, the event is retried after a delay, and finally parked (dead-lettered). */
  handle(event: Event, delivery: Delivery): unknown;
}

/** How a handler is stopped. */
export interface ConsumeOptions {
  /** When it is aborted, the handler finishes its current event. */
  stop?: AbortSignal | undefined;
}

type Request = MessageInitShape<typeof ReadReqSchema>;

/** How long a stopping consumer waits for its last response to arrive. Otherwise that event is handled again. */
const LINGER_MS = 500;

/** The pause before a consumer connects again after an established call has ended. */
const RECONNECT_DELAY_MS = 100;

const RETRY_DELAY_HEADER = { "annals-retry-delay": "1s..1m" };
const REASON_LENGTH_MAX = 1_000;

const SETTINGS = {
  resolveLinks: true,
  consumerStrategy: "Pinned",
  maxRetryCount: 10,
  messageTimeout: { case: "messageTimeoutMs", value: 30_000 },
  // With a higher minimum, the last events of a quiet group would be handled again after every leader change.
  minCheckpointCount: 1,
  maxCheckpointCount: 1_000,
  checkpointAfter: { case: "checkpointAfterMs", value: 1_000 },
  liveBufferSize: 500,
  readBatchSize: 200,
  historyBufferSize: 500,
} as const;

/** Runs one handler. */
export class Consumer<Event extends DomainEvent> {
  readonly #codec: Codec<Event>;
  readonly #streamIdentifier: { streamName: Uint8Array };

  constructor(
    private readonly connection: Connection,
    private readonly handler: Handler<Event>,
    private readonly warn: (warning: Error) => void,
  ) {
    if (handler.source === "$all") throw new TypeError("the source of a handler is a stream or an index, not $all");
    // Calling it would not run its body, so every event would be acknowledged unhandled.
    if (types.isGeneratorFunction(handler.handle)) {
      throw new TypeError(`the handler ${handler.name} must not be a generator`);
    }
    this.#codec = new Codec(handler);
    this.#streamIdentifier = { streamName: Buffer.from(handler.source) };
  }

  /** Handles events until `stop` is aborted. */
  async run(stop: AbortSignal): Promise<void> {
    await this.#prepare();

    const streamOption = { case: "streamIdentifier" as const, value: this.#streamIdentifier };
    const options = { streamOption, groupName: this.handler.name, bufferSize: 1 };
    const first: Request = { content: { case: "options", value: options } };
    while (!stop.aborted) {
      const call = await this.connection.duplex(Groups.method.read, first, stop);
      if (call === undefined) return;
      try {
        await this.#serve(call, stop);
      } finally {
        call.cancel();
      }
      if (stop.aborted) return;

      // If the reason lasts, such as a revoked permission, the next attempt is rejected.
      const failure = call.failure();
      const reason = failure?.code === status.CANCELLED ? "it was too slow, or the group was changed" : failure;
      this.warn(new AnnalsError(`the handler ${this.handler.name} is reconnecting: ${reason ?? "it was too slow"}`));
      await sleep(RECONNECT_DELAY_MS);
    }
  }

  /** Creates the group unless it exists, and checks that its settings suit a handler. */
  async #prepare(): Promise<void> {
    const { name, source } = this.handler;
    const { subscriptionInfo: info } = await this.#findOrCreate().catch((error) => {
      if (hasStatus(error, status.PERMISSION_DENIED)) {
        error.message += `; a handler needs $r on ${source}, and $manage to create its group or $consume to join it`;
      }
      throw error;
    });

    // Otherwise the handler would skip every link as an event of another type, or get events out of order.
    if (!info?.resolveLinkTos || !["Pinned", "PinnedByCorrelation"].includes(info.namedConsumerStrategy)) {
      const remedy = `annals group update '${source}' ${name} --resolve-links --strategy Pinned`;
      throw new AnnalsError(`the group ${name} must resolve links and have a pinned strategy; run: ${remedy}`);
    }
  }

  async #findOrCreate() {
    const streamOption = { case: "streamIdentifier" as const, value: this.#streamIdentifier };
    const request = { options: { streamOption, groupName: this.handler.name } };

    // Look first, because an account that may consume from a group need not be allowed to create it.
    try {
      return await this.connection.unary("read", Groups.method.getInfo, request);
    } catch (error) {
      if (!hasStatus(error, status.NOT_FOUND)) throw error;
    }
    await this.#create();
    return this.connection.unary("read", Groups.method.getInfo, request);
  }

  async #create(): Promise<void> {
    const stream = { streamIdentifier: this.#streamIdentifier, revisionOption: { case: "start" as const, value: {} } };
    const streamOption = { case: "stream" as const, value: stream };
    const options = { streamOption, groupName: this.handler.name, settings: SETTINGS };
    try {
      await this.connection.unary("write", Groups.method.create, { options }, RETRY_DELAY_HEADER);
    } catch (error) {
      // Another process, or an earlier attempt, may have created it.
      if (!hasStatus(error, status.ALREADY_EXISTS)) throw error;
    }
  }

  /** Handles events until the call ends. After a stop, it ends with the next event, or when none has come in time. */
  async #serve(call: Duplex<typeof ReadReqSchema, typeof ReadRespSchema>, stop: AbortSignal): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    const cancelSoon = () => (timer = setTimeout(call.cancel, LINGER_MS));
    try {
      let next = call.next();
      for (;;) {
        if (stop.aborted) cancelSoon();
        stop.addEventListener("abort", cancelSoon);
        const reply = await next;
        stop.removeEventListener("abort", cancelSoon);
        if (reply === undefined || stop.aborted) return;
        next = call.next();
        if (reply.content.case !== "event") continue;

        // If another event or the end of the call comes first, the server no longer waits for this response.
        const handled = this.#respond(reply.content.value);
        const response = await Promise.race([handled, next.then(() => undefined)]);
        if (response === undefined) {
          call.cancel();
          await handled;
          return;
        }
        call.send(response);
      }
    } finally {
      clearTimeout(timer);
    }
  }

  /** Handles a message, and returns the response to it. */
  async #respond({ event, link, count }: Message): Promise<Request> {
    const id = (link ?? event)?.id;
    const ids = id === undefined ? [] : [id];
    const ack: Request = { content: { case: "ack", value: { ids } } };

    // Skip an event of another type, and a link whose event is gone.
    if (event === undefined || !this.#codec.knows(event.metadata.type ?? "")) return ack;

    const { name, source } = this.handler;
    const recorded = fromWire(event);
    const delivery = {
      recorded,
      author: event.metadata["created-by"],
      retries: count.case === "retryCount" ? count.value : 0,
      key: `${source}::${name}::${recorded.position}:${recorded.id}`,
    };
    try {
      await causedBy(recorded, () => this.handler.handle(this.#codec.decode(recorded), delivery));
      return ack;
    } catch (cause) {
      const reason = describe(cause).slice(0, REASON_LENGTH_MAX);
      const where = `revision ${recorded.revision} of ${recorded.stream}`;
      this.warn(new AnnalsError(`the handler ${name} failed at ${where}: ${reason}`, { cause }));
      return { content: { case: "nack", value: { ids, action: NackAction.Retry, reason } } };
    }
  }
}

function hasStatus(error: unknown, expected: status): boolean {
  return error instanceof AnnalsError && error.status === expected;
}

/** A handler can throw any value, also one that cannot be converted to a string. */
function describe(thrown: unknown): string {
  return thrown instanceof Error ? `${thrown.name}: ${thrown.message}` : inspect(thrown);
}
