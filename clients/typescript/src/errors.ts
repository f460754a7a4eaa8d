// The errors of this package. Only `UnavailableError` leaves open whether something was written.

/** The base class of all errors below. A direct instance is a rejection by the server, such as a missing permission. */
export class AnnalsError extends Error {
  /** The server's error code, such as `ANN-2005`, if it sent one. `annals explain CODE` describes it. */
  readonly code: string | undefined;
  /** The gRPC status code, if the error is a rejection by the server. */
  readonly status: number | undefined;

  constructor(message: string, details: ErrorDetails = {}) {
    super(message, "cause" in details ? { cause: details.cause } : {});
    this.name = new.target.name;
    this.code = details.code;
    this.status = details.status;
  }
}

/** The optional parts of an {@link AnnalsError}. */
export interface ErrorDetails {
  code?: string | undefined;
  status?: number | undefined;
  cause?: unknown;
}

/** The outcome is unknown. A write may have been applied, so retry it only with the same command id or event ids. */
export class UnavailableError extends AnnalsError {}

/** A stream is not at the expected revision. */
export class WrongRevisionError extends AnnalsError {
  constructor(
    readonly stream: string,
    /** The last revision of the stream, or undefined if it has none. */
    readonly actual: bigint | undefined,
    details?: ErrorDetails,
    /** True if the stream was deleted permanently, so that no append to it can succeed. */
    readonly tombstoned = false,
  ) {
    const found = tombstoned ? "a tombstone" : (actual ?? "no stream");
    super(`wrong expected revision for stream ${stream}: found ${found}`, details);
  }
}

/** An event that matches the condition of an append was written after the condition's position. */
export class ConditionFailedError extends AnnalsError {
  constructor(
    /** The position of the newest match. The next attempt must not use a lower `after`. */
    readonly position: bigint,
    details?: ErrorDetails,
  ) {
    super(`the append condition failed: the event at position ${position} matches it`, details);
  }
}

/** A command had too many concurrency conflicts, or waited too long for other commands. Retry it later. */
export class BusyError extends AnnalsError {}

/** A state would lack events that were truncated or deleted, or that have expired. */
export class IncompleteHistoryError extends AnnalsError {
  constructor(subject: string) {
    super(
      `the history of ${subject} is incomplete, because events were removed or hidden; ` +
        `set incompleteHistory to "accept" if a result without them is valid`,
    );
  }
}

/** An event has an unknown type or an invalid body. A newer version of the application may have written it. */
export class DecodeError extends AnnalsError {}
