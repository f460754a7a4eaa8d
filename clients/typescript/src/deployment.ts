// Deploys a projection: creates it, or rebuilds it with a changed script.
//
// Instances of an application start in any order, so a script replaces only one of a lower version. The version is stored
// in a comment on the last line of the script, and the server enforces that rule. A script without one has version 1.

import assert from "node:assert";
import { setTimeout as sleep } from "node:timers/promises";

import { status } from "@grpc/grpc-js";

import type { Connection } from "./connection.js";
import { AnnalsError, UnavailableError } from "./errors.js";
import { type DescribeReply_Rebuilding as Rebuilding, Projections } from "./generated/annals/v1/projections_pb.js";
import { Projections as OfficialProjections } from "./generated/event_store/client/projections_pb.js";

const POLL_INTERVAL_MS = 100;
const STALL_MS_MAX = 60_000;
const VERSION_COMMENT = "// Deployed as version ";

/** The options of {@link Annals.deployProjection}. */
export interface DeployOptions {
  /** Increase it whenever the script changes. Default: 1. */
  version?: number | undefined;
}

/** Returns once the projection exists and its states are those of this script, or of a later version. */
export async function deployProjection(
  connection: Connection,
  name: string,
  source: string,
  { version = 1 }: DeployOptions,
  warn: (warning: Error) => void,
): Promise<void> {
  if (!Number.isSafeInteger(version) || version < 1) {
    throw new TypeError(`the version of a projection is an integer from 1 on: ${version}`);
  }
  if (versionOf(source) !== 1) {
    throw new TypeError(
      `remove the comment with a version from the script of ${name}, and pass that version as an option`,
    );
  }
  // The same file may have been checked out on Windows.
  const text = source.replace(/^\uFEFF/, "").replaceAll("\r\n", "\n");
  const script = version === 1 ? text : `${text.trimEnd()}\n${VERSION_COMMENT}${version}`;

  try {
    await createIfMissing(connection, name, script);
    await rebuildIfOlder(connection, name, script, warn);
    await checkRunning(connection, name);
  } catch (error) {
    if (!(error instanceof AnnalsError) || error.status !== status.PERMISSION_DENIED) throw error;
    // The server denies the read whether or not the projection exists, so name the remedy for both cases.
    throw new AnnalsError(
      `cannot deploy the projection ${name}: ${error.message}. ` +
        `To create or change it, the account needs $r on its source, and the group $deployers or $manage in a ` +
        `rule for $projections-${name}. ` +
        `If another account owns it, an administrator can run: annals projection grant ${name} ACCOUNT`,
      { code: error.code, status: error.status, cause: error.cause },
    );
  }
}

async function createIfMissing(connection: Connection, name: string, script: string): Promise<void> {
  // Look first, because an account that may read a projection need not be allowed to create it.
  if (await exists(connection, name)) return;
  try {
    const mode = { case: "continuous" as const, value: { name } };
    await connection.unary("write", OfficialProjections.method.create, { options: { query: script, mode } });
  } catch (error) {
    // Another instance of the application, or an earlier attempt, may have created it.
    if (!(await exists(connection, name))) throw error;
  }
}

/** Throws if the projection fails on the stored events, or is paused. It does not wait for the end of a long history. */
async function checkRunning(connection: Connection, name: string): Promise<void> {
  const { tail } = await connection.unary("read", Projections.method.describe, { name });
  try {
    await connection.unary("read", Projections.method.wait, { names: [name], position: tail });
  } catch (error) {
    const hasTimedOut = error instanceof AnnalsError && error.status === status.DEADLINE_EXCEEDED;
    if (!hasTimedOut && !(error instanceof UnavailableError)) throw error;
  }
}

async function exists(connection: Connection, name: string): Promise<boolean> {
  try {
    await connection.unary("read", Projections.method.describe, { name });
    return true;
  } catch (error) {
    if (error instanceof AnnalsError && error.status === status.NOT_FOUND) return false;
    throw error;
  }
}

function versionOf(script: string): number {
  const found = [...script.matchAll(new RegExp(`${VERSION_COMMENT}([0-9]+)`, "g"))];
  return found.length === 0 ? 1 : Math.max(...found.map(([, digits]) => Number(digits)));
}

async function rebuildIfOlder(
  connection: Connection,
  name: string,
  script: string,
  warn: (warning: Error) => void,
): Promise<void> {
  const version = versionOf(script);
  // Set once this call has requested a rebuild: the error if none with this script is running afterwards.
  let failure: unknown;
  let scriptsAtRequest: string | undefined;
  let position: bigint | undefined;
  let advancedAt = performance.now();
  for (;;) {
    // The scripts are read after the rebuild, so they show one that has switched in between.
    const { rebuild } = await connection.unary("read", Projections.method.describe, { name });
    const { versions: saved } = await connection.unary("read", Projections.method.versions, { name });
    const current = saved.find((entry) => entry.current);
    const live = current?.script;
    const latest = saved[0]?.script;
    assert(live !== undefined && latest !== undefined, "the server always lists the live script");

    // A live script of the same or a later version stays, and so does any rebuild beside it.
    const isLive = live.trim() === script.trim();
    if (isLive && !current?.hasEarlierStates) return;
    if (versionOf(live) > version) {
      warn(new AnnalsError(`the projection ${name} keeps version ${versionOf(live)}, which is later than ${version}`));
      return;
    }
    if (versionOf(live) === version && !isLive) {
      throw new AnnalsError(
        `version ${version} of the projection ${name} is deployed with another script; ` +
          `to replace it, pass { version: ${version + 1} }`,
      );
    }

    // Start a rebuild, unless another process already runs one with this script or a later one.
    const isWanted = latest.trim() === script.trim() || (versionOf(latest) > version && !rebuild?.fault);
    if (rebuild === undefined || !isWanted) {
      // Try again only if an earlier version has got in the way.
      const scripts = JSON.stringify([live, latest]);
      const isOvertaken = versionOf(latest) < version && scripts !== scriptsAtRequest;
      if (failure !== undefined && !isOvertaken) throw failure;
      scriptsAtRequest = scripts;
      try {
        await connection.unary("write", Projections.method.rebuild, { name, script });
        failure = new AnnalsError(`the rebuild of the projection ${name} was cancelled or replaced`);
      } catch (error) {
        // Another process may have started the same rebuild at the same time.
        failure = error;
      }
      continue;
    }

    checkRebuild(name, rebuild);
    if (rebuild.position !== position) {
      position = rebuild.position;
      advancedAt = performance.now();
    }
    if (performance.now() - advancedAt > STALL_MS_MAX) {
      throw new UnavailableError(`the rebuild of ${name} makes no progress; see: annals projection show ${name}`);
    }
    await sleep(POLL_INTERVAL_MS);
  }
}

function checkRebuild(name: string, { fault, needsConfirmation }: Rebuilding): void {
  if (fault) throw new AnnalsError(`the new script of ${name} has failed, and the old one keeps running: ${fault}`);
  if (needsConfirmation) {
    throw new AnnalsError(
      `the new states of ${name} lack events that were removed, so the old script keeps running; ` +
        `to accept that, run: annals projection rebuild ${name} --confirm`,
    );
  }
}
