"use strict";
// The parts of the benchmark. Each has a new cluster, checks the states that it has measured, and prints
// rows of a table.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { jsonEvent } = require("@kurrent/kurrentdb-client");
const { Cluster, cpu, proc, sleep, sum, until } = require("./cluster");
const { fold, withPostgres } = require("./postgres");

const EVENTS = 300_000;
const STREAMS = 10_000;

const script = (category, statements, partitions = "") =>
  `fromCategory('${category}')${partitions}.when({ $init: () => ({ n: 0 }), $any(s, e) { ${statements} } })`;
const inline = (category) =>
  JSON.stringify({ inline: { category, key: "/streamId", on: { Sold: { n: { add: "/data/amount" } } } } });
const SUM = "s.n += e.data.amount";
const EACH = ".foreachStream()";

/** Statements that the engine cannot interrupt, or only late. */
const RUNAWAYS = [
  "'x'.repeat(1e7).indexOf('x'.repeat(5e6) + 'y')",
  "new Array(1e8) + ''",
  "'a'.repeat(3e7).replaceAll('a', 'b')",
  "JSON.parse('[' + '1,'.repeat(1e7) + '1]')",
  "Array(1e6).fill().map(Math.random).sort()",
  "'a'.repeat(3e7).split('')",
  "3n ** (10n ** 7n)",
];

const shown = (number) => number.toLocaleString("en", { maximumSignificantDigits: 3 });
const row = (...cells) =>
  console.log(`| ${cells.map((cell) => (typeof cell === "number" ? shown(cell) : cell)).join(" | ")} |`);
const quantile = (numbers, share) => numbers.toSorted((a, b) => a - b)[Math.floor(numbers.length * share)];
const median = (numbers) => quantile(numbers, 0.5);
const peakMiB = (pids) => Math.max(...pids.map((pid) => (/VmHWM:\s*(\d+)/.exec(proc(pid, "status"))?.[1] ?? 0) / 1024));
const written = (pids) => sum(pids.map((pid) => Number(/^write_bytes: (\d+)/m.exec(proc(pid, "io"))[1]))) / pids.length;
const appends = (cluster, seconds, ...more) =>
  cluster
    .lines("cluster", "bench", "append", "--seconds", seconds, "--warm-up", 1, ...more)
    .then((lines) => lines.at(-1));

async function milliseconds(work) {
  const began = performance.now();
  await work();
  return performance.now() - began;
}

async function times(count, work) {
  const found = [];
  for (let at = 0; at < count; at++) found.push(await work(at));
  return found;
}

async function catchUp(cluster) {
  await cluster.fill("sale", EVENTS, STREAMS);
  for (const [bar, what, source, wanted] of [
    ["B1", "one state, body read", script("sale", SUM), "60,000"],
    ["B2", "one state, body not read", script("sale", "s.n++"), "150,000"],
    ["B3", "10,000 partitions", script("sale", SUM, EACH), "40,000"],
    ["", "10,000 partitions, two engines", `options({ engines: 2 }); ${script("sale", SUM, EACH)}`, ""],
    ["", "10,000 partitions, inline", inline("sale"), ""],
    ["B4", "one event emitted for each", script("sale", `${SUM}; emit('out', 'Seen', { n: s.n })`), "25,000"],
  ]) {
    const before = [cpu(cluster.pids()), written(cluster.pids())];
    const took = await milliseconds(async () => {
      await cluster.client.createProjection("p", source, { emitEnabled: source.includes("emit(") });
      await cluster.caughtUp("p");
    });
    const partition = what.includes("partitions") ? "sale-7" : "";
    assert.deepEqual(await cluster.client.getProjectionState("p", { partition }), {
      n: partition ? EVENTS / STREAMS : EVENTS,
    });
    const [nodes, engines] = [cpu(cluster.pids()) - before[0], cpu(cluster.engines())].map((own) =>
      shown((own / EVENTS) * 1e6),
    );
    const bytes = Math.round((written(cluster.pids()) - before[1]) / EVENTS);
    row(
      bar,
      `${what}: events/s`,
      (EVENTS / took) * 1000,
      wanted,
      `${nodes} µs in nodes, ${engines} in engines; ${bytes} bytes`,
    );
    if (bar === "B3") row("B11", "its engine: MiB", peakMiB(cluster.engines()), "64", "");
    await cluster.remove("p");
  }
  await withPostgres(`${cluster.directory}/postgres`, async (database) => {
    for (const [what, events, batch, key] of [
      ["one state, 1,000 events a transaction", 100_000, 1_000, () => ""],
      ["10,000 partitions, 1,000 events a transaction", 100_000, 1_000, (event) => event.streamId],
      ["10,000 partitions, a transaction each", 5_000, 1, (event) => event.streamId],
    ]) {
      const rate = await fold(cluster.client, database, { category: "sale", events, batch, key });
      row("", `Node and PostgreSQL, ${what}: events/s`, rate, "", "");
    }
  });
  await cluster.client.createProjection("p", script("sale", SUM));
  const shares = await times(3, async () => {
    await cluster.caughtUp("p");
    const alone = await appends(cluster, 2);
    await cluster.client.resetProjection("p");
    const beside = await appends(cluster, 2);
    assert.notDeepEqual(await cluster.client.getProjectionState("p"), { n: EVENTS }, "it was done too early");
    return beside.events_per_second / alone.events_per_second;
  });
  row(
    "B7",
    "appends beside B1, of those alone",
    median(shares),
    "0.75 on the same cores",
    shares.map(shown).join(", "),
  );
}

async function lag(cluster) {
  await cluster.client.createProjection("p", script("live", "s.n++"));
  // It has come to its node by then.
  await sleep(3_000);
  const inTurn = async (...calls) => {
    const rounds = await times(1_000, () => times(calls.length, (at) => milliseconds(calls[at])));
    return calls.map((_, at) => median(rounds.map((round) => round[at])));
  };
  const [plain, awaited] = await inTurn(
    () => cluster.append("other-a"),
    () => cluster.append("live-a", "p"),
  );
  row("B6", "awaited append, of a plain one: p50", awaited / plain, "2.5", `${shown(awaited)} and ${shown(plain)} ms`);
  const [state, read] = await inTurn(
    () => cluster.state("p"),
    () => cluster.readOne("live-a"),
  );
  row("B12", "reading a state, of reading an event: p50", state / read, "1", `${shown(state)} and ${shown(read)} ms`);

  const [load, lags] = [appends(cluster, 10, "--rate", 5_000, "--prefix", "live"), []];
  await sleep(1_000);
  for (const end = Date.now() + 9_000; Date.now() < end; await sleep(5)) {
    const tail = (await cluster.readOne("live-a"))["annals-as-of"];
    lags.push(await milliseconds(() => cluster.state("p", { "annals-min-position": tail })));
  }
  const { p50_ms, events_per_second } = await load;
  row("B5", "lag under load: p50, ms", median(lags), 2 * p50_ms + 2, `${shown(events_per_second)} appends/s`);
  row("B5", "lag under load: p99, ms", quantile(lags, 0.99), "50", "");
}

async function inApply(cluster) {
  const events = 100_000;
  await cluster.fill("warm", events, STREAMS);
  const micros = async (category, definitions) => {
    const names = definitions.map((_, at) => `p${at}`);
    for (const [at, name] of names.entries()) {
      await cluster.client.createProjection(name, definitions[at]);
      await until(
        "it is inline",
        async () => (await cluster.client.getProjectionStatus(name)).projectionStatus === "Running",
      );
    }
    const seconds = await cluster.fill(category, events, STREAMS);
    await cluster.remove(...names);
    return (seconds / events) * 1e6;
  };
  const rounds = await times(3, async (at) => [
    await micros(`plain${at}`, []),
    await micros(`own${at}`, [inline(`own${at}`)]),
    await micros(`other${at}`, Array(16).fill(inline("none"))),
  ]);
  const [plain, own, other] = [0, 1, 2].map((at) => median(rounds.map((round) => round[at])));
  row(
    "B8",
    "inline, an event that it selects: µs on each node",
    own - plain,
    "1.5",
    `beside ${shown(plain)} for the event`,
  );
  row("B8", "inline, another event: µs on each node", (other - plain) / 16, "0.1", "");
}

async function idle(cluster) {
  const percent = async () => {
    await sleep(3_000);
    const pids = [...cluster.pids(), ...cluster.engines()];
    const before = cpu(pids);
    await sleep(10_000);
    return (cpu(pids) - before) * 10;
  };
  const without = await percent();
  await times(200, (at) => cluster.client.createProjection(`p${at}`, script("live", "s.n++")));
  row(
    "B9",
    "200 idle projections: % of a core",
    (await percent()) - without,
    "1",
    `beside ${shown(without)} for three nodes`,
  );
  cluster.killLeader();
  await cluster.connect();
  const again = await milliseconds(async () => {
    await until("an append", () => cluster.append("live-a").then(() => true));
    await times(200, (at) => cluster.caughtUp(`p${at}`));
  });
  row("B10", "all 200 fold again behind a new leader: ms", again, "2,000", "");
}

async function hostile(cluster) {
  await cluster.client.createProjection("well", script("live", "s.n++"));
  await times(500, () => cluster.append("bad-a"));
  const p99 = async () => (await appends(cluster, 5, "--rate", 1_000)).p99_ms;
  for (const [what, statements] of [
    ["loops", "for (;;);"],
    ["eats memory", "for (const all = []; ; ) all.push(new Uint8Array(1e6).fill(1));"],
    ["has its engine killed", RUNAWAYS[0]],
  ]) {
    const rounds = await times(3, async () => {
      const alone = await p99();
      // It skips, so that it does its worst all the time and not once.
      await cluster.client.createProjection("bad", `options({ onError: 'skip' }); ${script("bad", statements)}`);
      const beside = await p99();
      await cluster.append("live-a", "well");
      await cluster.remove("bad");
      await until("it has ended", async () => {
        const before = cpu(cluster.engines());
        await sleep(200);
        return cpu(cluster.engines()) === before;
      });
      return [alone, beside];
    });
    const [alone, beside] = [0, 1].map((at) => median(rounds.map((round) => round[at])));
    row(
      "",
      `p99 of appends beside a script that ${what}`,
      beside / alone,
      "1.2",
      `${shown(beside)} and ${shown(alone)} ms`,
    );
  }
}

async function large(cluster) {
  const events = 1_000_000;
  await cluster.fill("sale", events, events);
  for (const [behaviour, source] of [
    [44, script("sale", SUM, EACH)],
    [104, inline("sale")],
  ]) {
    const load = appends(cluster, 20, "--rate", 500);
    await cluster.client.createProjection("p", source);
    const took = await milliseconds(() => cluster.caughtUp("p"));
    const states = await cluster.lines("projection", "state", "--all", "p");
    assert.equal(states.filter(({ state }) => state.n === 1).length, events);
    const memory = behaviour === 44 ? `engine: ${shown(peakMiB(cluster.engines()))} MiB` : "inline";
    row(`${behaviour}`, "a million partitions: s", took / 1000, "", memory);
    await load;
    await cluster.remove("p");
  }
  await times(3, () => cluster.append("bad-a"));
  for (const statement of RUNAWAYS) {
    await cluster.client.createProjection("p", script("bad", `if (++s.n == 2) ${statement}`));
    await until(
      `${statement} fails`,
      async () => (await cluster.client.getProjectionStatus("p")).projectionStatus === "Faulted",
    );
    assert.deepEqual(await cluster.client.getProjectionState("p"), { n: 1 });
    await cluster.remove("p");
  }
  row("91", "scripts that run on, stopped at the right event", RUNAWAYS.length, "", "");
}

async function kills(cluster) {
  // Slow enough to be at work when the leader dies.
  const linking = script("sale", "for (let i = 0; i < 2000; i++); linkTo('links', e)");
  await cluster.client.createProjection("p", linking, { emitEnabled: true });
  await times(100, async () => {
    const events = Array.from({ length: 1_000 }, () => jsonEvent({ type: "Sold", data: {} }));
    await until("an append", () => cluster.client.appendToStream("sale-1", events).catch(() => cluster.connect()));
    await sleep(Math.random() * 60);
    await cluster.restart(cluster.killLeader());
  });
  await cluster.caughtUp("p");
  let links = 0;
  for await (const { event } of cluster.client.readStream("links"))
    assert.equal(`${Buffer.from(event.data)}`, `${links++}@sale-1`);
  assert.equal(links, 100_000);
  row("58", "links in order, after 100 leaders were killed", links, "", "");
}

async function main(asked) {
  const bars = { "catch-up": catchUp, lag, inline: inApply, idle, hostile };
  const parts = { ...bars, large, kills };
  for (const name of asked) assert.ok(name in parts, `the parts are: ${Object.keys(parts).join(" ")}`);
  console.log("| | | measured | bar | |\n|---|---|--:|--:|---|");
  for (const name of asked.length > 0 ? asked : Object.keys(bars)) {
    const cluster = new Cluster(fs.mkdtempSync(`${process.env.TMPDIR ?? "/var/tmp"}/annals-projections-`));
    fs.chmodSync(cluster.directory, 0o711);
    try {
      await cluster.start();
      await parts[name](cluster);
    } finally {
      await cluster.stop();
      fs.rmSync(cluster.directory, { recursive: true });
    }
  }
  process.exit(0);
}

main(process.argv.slice(2));
