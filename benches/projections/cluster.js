"use strict";
// Three nodes on this machine, and the calls whose latency is measured.

const { execFile } = require("node:child_process");
const { randomBytes, randomUUID } = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs");
const http2 = require("node:http2");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");
const { KurrentDBClient } = require("@kurrent/kurrentdb-client");
const { launcher, startNodes } = require("../../tests/support/launcher");

const READY_TIMEOUT_SECONDS = 300;

/** Repeats an attempt until it gives something, and returns that. */
async function until(what, attempt, pause = 20) {
  let last;
  for (const end = Date.now() + 300_000; Date.now() < end; await sleep(pause)) {
    const found = await attempt().catch((error) => void (last = error));
    if (found) return found;
  }
  throw new Error(`never: ${what}`, { cause: last });
}

const proc = (pid, file) => fs.readFileSync(`/proc/${pid}/${file}`, "utf8");
const sum = (numbers) => numbers.reduce((all, number) => all + number, 0);

/** CPU seconds of processes: the fields 14 and 15 of their `stat`. */
const cpu = (pids) =>
  sum(pids.flatMap((pid) => proc(pid, "stat").split(") ")[1].split(" ", 13).slice(11).map(Number))) / 100;

/** A field of a protobuf message: a number below 128, or parts that are shorter than 16 KiB together. */
function field(number, ...parts) {
  if (typeof parts[0] === "number") return Buffer.from([number << 3, parts[0]]);
  const bytes = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.from([(number << 3) | 2, (bytes.length & 127) | 128, bytes.length >> 7]), bytes]);
}

class Cluster {
  nodes = [];

  constructor(directory) {
    this.directory = directory;
  }

  async start() {
    const settings = (process.env.SET ?? "").split(" ").filter(Boolean);
    const options = ["--nodes", 3, "--timeout", READY_TIMEOUT_SECONDS, ...settings.flatMap((one) => ["--set", one])];
    this.started = await startNodes("start", process.env.ANNALS, this.directory, ...options);
    this.nodes = this.started.nodes;
    this.hosts = this.nodes.map((node) => node.address);
    await this.connect();
  }

  async stop() {
    await this.started?.kill();
  }

  /** Finds the leader, and connects to it. */
  async connect() {
    const leads = async (host) =>
      /^annals_node_info.*role="leader"/m.test(await (await fetch(`http://${host}/metrics`)).text());
    this.leader = await until("a leader", async () => {
      const roles = await Promise.all(this.hosts.map((host) => leads(host).catch(() => false)));
      return this.hosts[roles.indexOf(true)];
    });
    this.session?.destroy();
    this.session = http2.connect(`http://${this.leader}`).on("error", () => {});
    this.client = KurrentDBClient.connectionString(`kurrentdb://${this.leader}?tls=false`);
  }

  /**
   * Kills the leader and returns its index. It sends the signal itself and does not wait, because the
   * start-up time of the launcher would distort the measurements.
   */
  killLeader() {
    const index = this.hosts.indexOf(this.leader);
    process.kill(this.nodes[index].pid, "SIGKILL");
    return index;
  }

  /** Waits for a killed node to exit, restarts it, and connects to the new leader. */
  async restart(index) {
    await launcher("kill", this.directory, "--node", index + 1);
    await launcher("restart", this.directory, "--timeout", READY_TIMEOUT_SECONDS);
    this.nodes = await launcher("nodes", this.directory);
    await this.connect();
  }

  pids() {
    return this.nodes.map((node) => node.pid);
  }

  /** The processes in which scripts run. */
  engines() {
    const children = (pid) => fs.readdirSync(`/proc/${pid}/task`).map((task) => proc(pid, `task/${task}/children`));
    return this.pids().flatMap(children).join(" ").split(" ").filter(Boolean).map(Number);
  }

  /** Runs a command, and returns what it prints. */
  async lines(...words) {
    const line = [...words.map(String), "--server", `kurrentdb://${this.hosts}?tls=false`, "-o", "json"];
    const { stdout } = await promisify(execFile)(process.env.ANNALS, line, { maxBuffer: 2 ** 28 });
    return stdout
      .trim()
      .split("\n")
      .map((own) => JSON.parse(own));
  }

  /** Writes events with some 250 bytes of JSON, each with the amount 1, to the streams of a category in turn. */
  async fill(category, events, streams) {
    const file = `${this.directory}/events.ndjson`;
    const out = fs.openSync(file, "w");
    for (let at = 0; at < events; at++) {
      const data = { amount: 1, customer: `c${at % streams}`, currency: "EUR", paid: true, lines: [at, 2, 3] };
      data.note = randomBytes(84).toString("hex");
      const place = { stream: `${category}-${at % streams}`, revision: Math.floor(at / streams), id: randomUUID() };
      fs.writeSync(out, `${JSON.stringify({ ...place, type: "Sold", created: new Date(), data })}\n`);
    }
    fs.closeSync(out);
    const before = cpu(this.pids());
    await this.lines("log", "import", "--file", file, "--allow-new-times", "--no-verify");
    return (cpu(this.pids()) - before) / this.nodes.length;
  }

  /** A call to the leader without a client library, which would take longer than the server. Returns its headers. */
  async call(method, messages, more) {
    const kind = { ":method": "POST", ":path": `/event_store.client.${method}`, "content-type": "application/grpc" };
    const call = this.session.request({ ...kind, ...more });
    const headers = {};
    for (const part of ["response", "trailers"]) call.on(part, (told) => Object.assign(headers, told));
    call.end(Buffer.concat(messages.flatMap((own) => [Buffer.from([0, 0, 0, own.length >> 8, own.length]), own])));
    await once(call.resume(), "close");
    if (headers["grpc-status"] !== "0") throw new Error(`${method}: ${headers["grpc-message"]}`);
    return headers;
  }

  async append(stream, awaited) {
    const entry = (key, value) => field(2, field(1, key), field(2, value));
    const kind = [entry("type", "Measured"), entry("content-type", "application/octet-stream")];
    const event = field(2, field(1, field(2, randomUUID())), ...kind, field(4, randomBytes(250)));
    const options = field(1, field(1, field(3, stream)), field(4));
    const headers = await this.call("streams.Streams/Append", [options, event], awaited && { "annals-await": awaited });
    if (awaited && headers["annals-awaited"] !== "reached") throw new Error(`${awaited} is behind`);
  }

  readOne(stream) {
    const options = [field(1, field(1, field(3, stream)), field(3)), field(5, 1), field(8), field(9, field(1))];
    return this.call("streams.Streams/Read", [field(1, ...options)]);
  }

  state(name, headers) {
    return this.call("projections.Projections/State", [field(1, field(1, name))], headers);
  }

  /** Returns when a projection holds all that was acknowledged. */
  caughtUp(name) {
    return until(`${name} catches up`, () => this.state(name, { "annals-consistency": "linearizable" }));
  }

  async remove(...names) {
    for (const name of names) {
      await this.client.disableProjection(name);
      await this.client.deleteProjection(name);
    }
  }
}

module.exports = { Cluster, cpu, proc, sleep, sum, until };
