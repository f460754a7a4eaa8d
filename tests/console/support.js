"use strict";
// The cluster that tests/support/launcher.py has started, over HTTP and from the command line.

const assert = require("node:assert/strict");
const { execFile, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const https = require("node:https");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");

const [, hosts, caFile] = /@(.*)\?.*tlsCaFile=(.*)/.exec(process.env.ANNALS_URL);
const NODES = hosts.split(",").map((host) => `https://${host}`);
const ADMIN = "admin:changeit";
/** Only a failure uses this up. */
const PATIENCE = 90_000;

async function annals(words, input = "") {
  const running = promisify(execFile)(process.env.ANNALS_BINARY, words.map(String), { maxBuffer: 1 << 26 });
  running.child.stdin.on("error", () => {}).end(input);
  return (await running).stdout;
}

/** Starts a command that runs until it is killed, or until this process ends. */
function background(words) {
  const child = spawn(process.env.ANNALS_BINARY, words.map(String), { stdio: "ignore" });
  child.unref();
  process.on("exit", () => child.kill());
  return child;
}

const shell = async (command) => (await promisify(execFile)("bash", ["-ec", command])).stdout;

function open(path, { auth = ADMIN, node = NODES[0], json, body = JSON.stringify(json), headers, method } = {}) {
  headers = { "content-type": "application/json", "annals-consistency": "linearizable", ...headers };
  const options = { auth, headers, method: method ?? (body ? "POST" : "GET"), ca: fs.readFileSync(caFile) };
  return new Promise((resolve, reject) =>
    https
      .request(node + path, options, resolve)
      .on("error", reject)
      .end(body),
  );
}

async function call(path, options) {
  const answer = await open(path, options);
  const text = Buffer.concat(await answer.toArray()).toString();
  const json = answer.headers["content-type"]?.includes("json") ? JSON.parse(text) : undefined;
  return { status: answer.statusCode, headers: answer.headers, text, json };
}

const append = (stream, json, options) => call(`/api/streams/${encodeURIComponent(stream)}`, { json, ...options });

async function until(what, attempt) {
  for (const end = Date.now() + PATIENCE; Date.now() < end; await sleep(100)) {
    const found = await attempt().catch(() => null);
    if (found) return found;
  }
  throw new Error(`it did not happen: ${what}`);
}

/** Returns the cookies of a session, and its token against forgery. */
async function session() {
  const headers = { cookie: "annals-token=t" };
  const answer = await call("/sign-in", { auth: null, headers, body: "token=t&login=admin&password=changeit" });
  return { cookie: `annals-token=t; ${answer.headers["set-cookie"][0].split(";")[0]}`, accept: "text/html" };
}

/** Starts the annals-sql that tests/console/run was given, and returns its process. */
async function startSql() {
  const { ANNALS_CLUSTER_DIR, SQL_ADDRESS, SQL_BINARY } = process.env;
  const certificate = `${ANNALS_CLUSTER_DIR}/certs/node-127.0.0.1`;
  const flags = [
    ...["--server", `kurrentdb://${new URL(NODES[0]).host}?tlsCaFile=${caFile}`, "--listen", SQL_ADDRESS],
    ...["--tls-cert", `${certificate}.crt`, "--tls-key", `${certificate}.key`],
    ...["--log", "warn", "--print-address", "--until-stdin-ends"],
  ];
  const server = spawn(SQL_BINARY, flags, { stdio: ["pipe", "pipe", "inherit"] });
  const [address] = await Promise.race([once(server.stdout, "data"), once(server, "exit")]);
  assert.equal(String(address).trim(), SQL_ADDRESS, "annals-sql did not start");
  return server;
}

module.exports = {
  ADMIN,
  NODES,
  PATIENCE,
  annals,
  append,
  background,
  caFile,
  call,
  open,
  session,
  shell,
  sleep,
  startSql,
  until,
};
