// Selects the states of projections by their columns.

import type { Connection, Freshness } from "./connection.js";
import { AnnalsError, IncompleteHistoryError } from "./errors.js";
import { Condition_Operator as Operator, Projections } from "./generated/annals/v1/projections_pb.js";
import { decodeJson } from "./json.js";

/** A value to compare a column with. The server rejects it if it does not fit the type of the column. */
export type ColumnValue = string | number | bigint | boolean | Date;

/** A condition on a declared column or on `partition`, such as `["total", ">=", 30]`. */
export type Filter =
  | readonly [column: string, operator: "=" | "!=" | "<" | "<=" | ">" | ">=", value: ColumnValue]
  | readonly [column: string, operator: "prefix", value: string]
  | readonly [column: string, operator: "in", values: readonly ColumnValue[]]
  | readonly [column: string, operator: "is null" | "is not null"];

/** The states to count. */
export interface CountOptions extends Freshness {
  /** All of these must hold. */
  where?: readonly Filter[] | undefined;
  /** What to do if the projection has missed events. The default is to throw {@link IncompleteHistoryError}. */
  incompleteHistory?: "reject" | "accept" | undefined;
}

/** The states to return, and their order. */
export interface SelectOptions extends CountOptions {
  /** An order that no index has needs a `limit`. */
  orderBy?: readonly (readonly [column: string, direction: "asc" | "desc"])[] | undefined;
  limit?: number | undefined;
  /** `next` of the previous page, which must have had the same `where` and `orderBy`. */
  after?: string | undefined;
}

/** The result of a select. All rows are from one point in time. */
export interface Selected<State> {
  rows: { partition: string; state: State }[];
  /** The token for the next page, if there may be one. */
  next: string | undefined;
  /** The states include all events up to this position, except in failed partitions. */
  asOf: bigint;
  /** False if the projection is stopped or suspended, or it or a partition has failed. */
  healthy: boolean;
  /** True if the projection has missed events. */
  incomplete: boolean;
}

const OPERATORS = {
  "=": Operator.EQUAL,
  "!=": Operator.NOT_EQUAL,
  "<": Operator.LESS,
  "<=": Operator.LESS_OR_EQUAL,
  ">": Operator.GREATER,
  ">=": Operator.GREATER_OR_EQUAL,
  prefix: Operator.PREFIX,
  in: Operator.IN,
  "is null": Operator.IS_NULL,
  "is not null": Operator.IS_NOT_NULL,
};

/** Returns the matching states, or only their number. */
export async function select<State>(
  connection: Connection,
  name: string,
  options: SelectOptions,
  wanted: "rows" | "count",
): Promise<{ selected: Selected<State>; count: number }> {
  const request = {
    name,
    conditions: options.where?.map(conditionOf),
    order: options.orderBy?.map(orderOf),
    limit: options.limit === undefined ? undefined : BigInt(options.limit),
    after: options.after === undefined ? undefined : Buffer.from(options.after, "base64url"),
    withState: wanted === "rows",
    countOnly: wanted === "count",
  };
  const replies = await connection.read(Projections.method.select, request, options, async (replies) => {
    const all = [];
    for await (const reply of replies) all.push(reply);
    return all;
  });

  // The first reply has the status of the projection, and the last one the totals.
  const first = replies.at(0);
  const last = replies.at(-1);
  if (!first || !last) throw new AnnalsError(`the select of ${name} had no reply`);
  const incomplete = first.firstMissing !== 0n;
  if (incomplete && options.incompleteHistory !== "accept") throw new IncompleteHistoryError(`the projection ${name}`);

  const rows = replies.flatMap((reply) => reply.rows);
  const selected = {
    rows: rows.map(({ partition, state }) => ({ partition, state: stateOf<State>(partition, state) })),
    next: last.next.length > 0 ? Buffer.from(last.next).toString("base64url") : undefined,
    asOf: last.asOf,
    healthy: first.running && first.failedPartitions === 0,
    incomplete,
  };
  return { selected, count: Number(last.count) };
}

function conditionOf([column, operator, ...operands]: Filter) {
  if (!Object.hasOwn(OPERATORS, operator)) throw new TypeError(`unknown operator ${operator} for ${column}`);
  const values = operands.flat().map((value) => ({ kind: { case: "literal" as const, value: literalOf(value) } }));
  return { column, operator: OPERATORS[operator], values };
}

/** Formats a value for the server, which parses it as the type of its column. */
function literalOf(value: ColumnValue): string {
  if (value instanceof Date) return value.toISOString();
  if (["string", "number", "bigint", "boolean"].includes(typeof value)) return String(value);
  throw new TypeError(`cannot compare a column with ${value}; to find missing values, use "is null"`);
}

function orderOf([column, direction]: readonly [string, string]) {
  if (direction !== "asc" && direction !== "desc") throw new TypeError(`unknown direction ${direction} for ${column}`);
  return { column, descending: direction === "desc" };
}

function stateOf<State>(partition: string, bytes: Uint8Array): State {
  const state = decodeJson(bytes);
  if (state === undefined) throw new AnnalsError(`the state of ${partition} is not JSON`);
  return state as State;
}
