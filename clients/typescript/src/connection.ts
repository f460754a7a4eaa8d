// Calls to Annals' own gRPC services, on the channel of the official client. This is the only module that
// uses that client's protected members.
//
// Invariants:
// - Every request that passes through here is idempotent, so it can be retried.
// - Once an attempt of a write has had an unknown outcome, only a conflict is reported as a rejection. A
//   conflict proves that no attempt was applied, because the server would have recognised the retry.

import { setTimeout as sleep } from "node:timers/promises";

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { DescMessage, DescMethod, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { anyUnpack } from "@bufbuild/protobuf/wkt";
import { Client, Metadata, connectivityState, credentials, status } from "@grpc/grpc-js";
import type { CallOptions, ServiceError } from "@grpc/grpc-js";
import type { KurrentDBClient } from "@kurrent/kurrentdb-client";

import { AnnalsError, ConditionFailedError, UnavailableError, WrongRevisionError } from "./errors.js";
import { StatusSchema } from "./generated/google/rpc/status_pb.js";
import { AccessDeniedErrorDetailsSchema } from "./generated/kurrent/rpc/errors_pb.js";
import { AppendConsistencyViolationErrorDetailsSchema } from "./generated/kurrentdb/protocol/v2/streams/errors_pb.js";

/** How recent the result of a read must be. By default it includes every write that was acknowledged before. */
export interface Freshness {
  /** Requires only the writes up to this position, such as that of your last command. `0n` never waits. */
  atLeast?: bigint | undefined;
}

type Method<Input extends DescMessage, Output extends DescMessage> = DescMethod & { input: Input; output: Output };

/** An established call with messages in both directions. */
export interface Duplex<Input extends DescMessage, Output extends DescMessage> {
  send(request: MessageInitShape<Input>): void;
  /** Returns the next reply, or undefined once the call has ended for any reason. */
  next(): Promise<MessageShape<Output> | undefined>;
  /** Returns the error with which the call has ended. */
  failure(): ServiceError | undefined;
  cancel(): void;
}

/** The error codes that this module acts on. See docs/errors. */
const UNAVAILABLE = "ANN-2001";
const WRONG_REVISION = "ANN-2002";
const ACCESS_DENIED = "ANN-2005";
const CONDITION_FAILED = "ANN-2026";

/** The state that a failed check reports for a stream that was deleted permanently. */
const TOMBSTONED = -6n;

/** A broken connection or a timeout can end a call with any of these. */
const TRANSPORT_FAILURES = [
  status.UNAVAILABLE,
  status.DEADLINE_EXCEEDED,
  status.CANCELLED,
  status.INTERNAL,
  status.UNKNOWN,
];

const CONFIRMATION_TIMEOUT_MS = 10_000;

const BACKOFF_MS_MIN = 5;
const BACKOFF_MS_MAX = 500;

/** Sleeps before the next attempt, with exponential backoff and jitter. Attempts are counted from 0. */
export async function backOff(attempt: number): Promise<void> {
  const longest = Math.min(BACKOFF_MS_MIN * 2 ** attempt, BACKOFF_MS_MAX);
  await sleep(longest / 2 + (Math.random() * longest) / 2);
}

/** Returns a header or trailer that contains a position. */
export function positionIn(metadata: Metadata, name: string): bigint | undefined {
  const value = textIn(metadata, name);
  return value === undefined ? undefined : BigInt(value);
}

/** Separates the failure of a call from an error that the application's code throws while it consumes replies. */
class CallFailure extends Error {
  constructor(readonly error: ServiceError) {
    super(error.message);
  }
}

/** Sends requests, and retries them while the cluster is unavailable. */
export class Connection {
  constructor(
    private readonly official: KurrentDBClient,
    readonly timeoutMs: number,
  ) {}

  /** Calls a method that has one reply. Reads are linearizable. Each attempt has the client's default deadline. */
  async unary<Input extends DescMessage, Output extends DescMessage>(
    kind: "read" | "write",
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    extraHeaders: Record<string, string> = {},
  ): Promise<MessageShape<Output>> {
    const bytes = encode(method.input, request);
    const reply = await this.withRetries(kind, (client) => {
      const [headers, options] = this.callArguments(undefined);
      if (kind === "read") headers.set("annals-consistency", "linearizable");
      for (const [name, value] of Object.entries(extraHeaders)) headers.set(name, value);
      return new Promise<Buffer>((resolve, reject) => {
        client.makeUnaryRequest(pathOf(method), identity, identity, bytes, headers, options, (error, reply) =>
          error ? reject(new CallFailure(error)) : resolve(reply!),
        );
      });
    });
    return fromBinary(method.output, reply);
  }

  /**
   * Calls a method that streams its replies. `consume` must read all of them. It is called again for each
   * attempt, so it must start from nothing. The response headers are available from the first reply on.
   */
  async read<Input extends DescMessage, Output extends DescMessage, Result>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    freshness: Freshness,
    consume: (replies: AsyncIterable<MessageShape<Output>>, headers: () => Metadata) => Promise<Result>,
  ): Promise<Result> {
    const bytes = encode(method.input, request);
    return this.withRetries("read", async (client) => {
      const [requestHeaders, options] = this.callArguments(this.timeoutMs);
      if (freshness.atLeast === undefined) {
        requestHeaders.set("annals-consistency", "linearizable");
      } else {
        requestHeaders.set("annals-min-position", freshness.atLeast.toString());
      }

      const call = client.makeServerStreamRequest(pathOf(method), identity, identity, bytes, requestHeaders, options);
      let headers = new Metadata();
      let failure: ServiceError | undefined;
      call.on("metadata", (received) => (headers = received));
      call.on("error", (error) => (failure = error as ServiceError));

      // gRPC also ends the stream of a failed call, so the end alone does not prove that the result is complete.
      async function* replies() {
        try {
          for await (const reply of call) {
            yield fromBinary(method.output, reply);
          }
        } catch (error) {
          if (failure === undefined) throw error;
        }
        if (failure !== undefined) throw new CallFailure(failure);
      }
      try {
        return await consume(replies(), () => headers);
      } finally {
        call.cancel();
      }
    });
  }

  /**
   * Opens a call without a deadline, and consumes its first reply, which must be a confirmation. It waits for an
   * unavailable cluster without a limit. Returns undefined if `stop` is aborted first.
   */
  async duplex<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    first: MessageInitShape<Input>,
    stop: AbortSignal,
  ): Promise<Duplex<Input, Output> | undefined> {
    const open = async (client: Client) => {
      if (stop.aborted) return undefined;
      const [headers, options] = this.callArguments(Infinity);
      const call = client.makeBidiStreamRequest(pathOf(method), identity, identity, headers, options);
      let failure: ServiceError | undefined;
      call.on("error", (error) => (failure = error as ServiceError));
      const leaveIfBroken = (error: ServiceError) => this.leaveIfBroken(client, error);
      const replies = call[Symbol.asyncIterator]();
      const duplex: Duplex<Input, Output> = {
        send: (request) => call.write(encode(method.input, request)),
        async next() {
          const reply = await replies.next().catch(() => undefined);
          if (reply !== undefined && !reply.done) return fromBinary(method.output, reply.value);
          if (failure !== undefined) await leaveIfBroken(failure);
          return undefined;
        },
        failure: () => failure,
        cancel: () => call.cancel(),
      };

      // The call has no deadline, so a node that accepts connections and never responds needs a timer.
      let isSilent = false;
      const timer = setTimeout(() => {
        isSilent = true;
        call.cancel();
      }, CONFIRMATION_TIMEOUT_MS);
      stop.addEventListener("abort", duplex.cancel);
      duplex.send(first);
      const confirmation = await duplex.next();
      stop.removeEventListener("abort", duplex.cancel);
      clearTimeout(timer);

      if (isSilent) {
        const silence = { code: status.UNAVAILABLE, details: "", metadata: new Metadata() };
        throw new CallFailure(Object.assign(new Error("the node did not respond"), silence));
      }
      if (confirmation === undefined && failure !== undefined && !stop.aborted) throw new CallFailure(failure);
      return duplex;
    };
    try {
      return await this.withRetries("read", open, () => stop.aborted);
    } catch (error) {
      if (stop.aborted) return undefined;
      throw error;
    }
  }

  /** Retries until `givesUp` returns true. By default, that is after the timeout. */
  private async withRetries<Result>(
    kind: "read" | "write",
    send: (client: Client) => Promise<Result>,
    givesUp = after(this.timeoutMs),
  ): Promise<Result> {
    let mayBeApplied = false;
    for (let attempt = 0; ; attempt++) {
      let cause: Error;
      const client = await this.connect();
      if (client instanceof Error) {
        cause = client;
      } else {
        try {
          // A concurrent call may have closed the channel in the meantime.
          if (client.getChannel().getConnectivityState(false) === connectivityState.SHUTDOWN) continue;
          return await send(client);
        } catch (failure) {
          if (!(failure instanceof CallFailure)) throw failure;
          cause = failure.error;
          await this.leaveIfBroken(client, failure.error);

          const outcome = outcomeOf(failure.error);
          if (outcome === "rejected") throw rejection(failure.error, mayBeApplied);
          if (outcome === "unknown" && kind === "write") mayBeApplied = true;
        }
      }

      if (givesUp()) {
        throw new UnavailableError(`no result after ${this.timeoutMs} ms: ${cause.message}`, { cause });
      }
      await backOff(attempt);
    }
  }

  /** Makes the official client choose another node, if an error shows that its current one is of no use. */
  private async leaveIfBroken(client: Client, error: ServiceError): Promise<void> {
    // It fails if a concurrent discovery does.
    await this.official["handleError"](client, error).catch(() => {});
  }

  /** Returns a client on the official client's current channel, or the reason why no node was discovered. */
  private async connect(): Promise<Client | Error> {
    try {
      const channelOverride = await this.official["getChannel"]();
      // The address and the credentials are ignored in favour of those of the channel.
      return new Client("", credentials.createInsecure(), { channelOverride });
    } catch (error) {
      // The official client discards the reason for each node, so a wrong TLS option looks like an outage.
      const reason = error instanceof Error ? error.message : String(error);
      const hint = "Check the hosts and the options tls and tlsCaFile, for example with: annals doctor --server URL";
      return new Error(`${reason} ${hint}`, { cause: error });
    }
  }

  /** Returns the headers and the options that carry the credentials and the deadline. */
  private callArguments(deadline: number | undefined): [Metadata, CallOptions] {
    const [officialHeaders, options] = this.official["callArguments"]({ deadline });
    // gRPC checks the class of the headers, and the official client may use another copy of that library.
    const headers = new Metadata();
    headers.merge(officialHeaders);
    return [headers, options];
  }
}

/** Returns a function that returns true once this time has passed. */
function after(ms: number): () => boolean {
  const deadline = performance.now() + ms;
  return () => performance.now() >= deadline;
}

function outcomeOf(error: ServiceError): "rejected" | "try later" | "unknown" {
  if (textIn(error.metadata, "annals-retry-after-ms") !== undefined) return "try later";
  if (textIn(error.metadata, "exception") === "not-leader") return "try later";
  const code = textIn(error.metadata, "annals-error-code");
  if (code === UNAVAILABLE) return "unknown";
  if (code === undefined && TRANSPORT_FAILURES.includes(error.code)) return "unknown";
  return "rejected";
}

function rejection(error: ServiceError, mayBeApplied: boolean): AnnalsError {
  const code = textIn(error.metadata, "annals-error-code");
  const details = { code, status: error.code, cause: error };

  const conflictPosition = positionIn(error.metadata, "annals-conflict-position");
  if (code === CONDITION_FAILED && conflictPosition !== undefined) {
    return new ConditionFailedError(conflictPosition, details);
  }
  const violation = code === WRONG_REVISION ? firstViolation(error) : undefined;
  if (violation !== undefined) {
    const { stream = "", actualState = -1n } = violation;
    const actual = actualState >= 0n ? actualState : undefined;
    return new WrongRevisionError(stream, actual, details, actualState === TOMBSTONED);
  }

  const reason = code === ACCESS_DENIED ? describeDenial(error) : error.details;
  if (mayBeApplied) {
    const message = `a retry was rejected, but an earlier attempt may have been applied: ${reason}`;
    return new UnavailableError(message, { cause: error });
  }
  return new AnnalsError(code === undefined ? reason : `${reason} [${code}]`, details);
}

/** Says who was denied what, and why. The server's own message is only "Access Denied", as official clients expect. */
function describeDenial(error: ServiceError): string {
  // An append has the account and the operation in its details, and every other call in its trailers.
  const detail = detailOf(error, AccessDeniedErrorDetailsSchema);
  const operation = detail?.operation ?? textIn(error.metadata, "operation");
  if (operation === undefined) return error.details;
  const login = detail?.username ?? textIn(error.metadata, "login-name");
  const stream = textIn(error.metadata, "stream-name");
  const rule = textIn(error.metadata, "denied-by");

  const caller = login ? `the account "${login}"` : "a caller without credentials";
  let description = `access denied: ${caller} has no permission for ${operation}`;
  if (stream) description += ` on "${stream}"`;
  if (rule) description += `: ${rule}`;
  return description;
}

/** Returns the first failed check of an append. */
function firstViolation(error: ServiceError) {
  const violation = detailOf(error, AppendConsistencyViolationErrorDetailsSchema)?.violations[0]?.type;
  return violation?.case === "streamState" ? violation.value : undefined;
}

/** Returns the detail of an error that has this type. See docs/reference/protocol.md#rich-errors. */
function detailOf<Detail extends DescMessage>(error: ServiceError, schema: Detail): MessageShape<Detail> | undefined {
  const [bytes] = error.metadata.get("grpc-status-details-bin");
  if (!(bytes instanceof Uint8Array)) return undefined;
  for (const packed of fromBinary(StatusSchema, bytes).details) {
    const detail = anyUnpack(packed, schema);
    if (detail !== undefined) return detail;
  }
  return undefined;
}

function textIn(metadata: Metadata, name: string): string | undefined {
  return metadata.get(name)[0]?.toString();
}

/** Encodes a request before the call, because gRPC would report an invalid value as a failure of the transport. */
function encode<Input extends DescMessage>(schema: Input, request: MessageInitShape<Input>): Buffer {
  return Buffer.from(toBinary(schema, create(schema, request)));
}

function pathOf(method: DescMethod): string {
  return `/${method.parent.typeName}/${method.name}`;
}

function identity(bytes: Buffer): Buffer {
  return bytes;
}
