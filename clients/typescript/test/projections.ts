import assert from "node:assert/strict";
import { test } from "node:test";

import { type Filter, IncompleteHistoryError } from "../src/index.js";
import { connect, unique } from "./support.js";

const annals = connect();

function scriptFor(category: string): string {
  return `
    options({ columns: { name: "text", total: "bigint", paid: "boolean", due: "timestamptz" }, indexes: [["total"]] });
    fromCategory("${category}").foreachStream().when({ Set: (_, event) => event.data.state.valueOf() });`;
}

function set(category: string, id: string, state: unknown) {
  return annals.append([{ stream: `${category}-${id}`, type: "Set", data: { state } }]);
}

test("a select filters, sorts and pages, and sees earlier writes", async () => {
  const name = unique();
  await annals.deployProjection(name, scriptFor(name));
  await set(name, "a", { name: "Ada", total: 10, paid: true, due: "2026-01-01T00:00:00Z" });
  await set(name, "b", { name: "Bob", total: 30, paid: false, due: "2026-03-01T00:00:00Z" });
  await set(name, "c", { name: "Adam", total: 20 });

  const cases: [Filter, string[]][] = [
    [["total", "=", 20], ["Adam"]],
    [["total", "!=", 20n], ["Ada", "Bob"]],
    [["total", "<", 20], ["Ada"]],
    [["total", "<=", 20], ["Ada", "Adam"]],
    [["total", ">=", 20], ["Adam", "Bob"]],
    [["due", ">", new Date("2026-01-01")], ["Bob"]],
    [["paid", "=", false], ["Bob"]],
    [["name", "prefix", "Ad"], ["Ada", "Adam"]],
    [["name", "in", ["Bob", "Ada"]], ["Ada", "Bob"]],
    [["paid", "is null"], ["Adam"]],
    [["paid", "is not null"], ["Ada", "Bob"]],
  ]; // prettier-ignore
  const names = ({ rows }: { rows: { state: { name: string } }[] }) => rows.map((row) => row.state.name);
  for (const [filter, expected] of cases) {
    assert.deepEqual(names(await annals.select(name, { where: [filter], orderBy: [["total", "asc"]] })), expected);
    assert.equal(await annals.count(name, { where: [filter] }), expected.length);
  }

  const page = { orderBy: [["total", "desc"]], limit: 2 } as const;
  const first = await annals.select<{ name: string }>(name, page);
  const second = await annals.select<{ name: string }>(name, { ...page, after: first.next });
  assert.deepEqual([names(first), names(second), second.next], [["Bob", "Adam"], ["Ada"], undefined]);

  await assert.rejects(annals.select(name, { where: [["total", "=", 1.5]] }), { code: "ANN-2009" });
  await assert.rejects(annals.select(name, { where: [["name", "=", undefined as never]] }), TypeError);
});

test("instances can deploy a script at the same time, and an older or a failing one is not deployed", async () => {
  const name = unique();
  const other = unique();
  await set(name, "a", { total: 1 });
  await set(other, "a", { total: 2 });
  const partitions = async () => (await annals.select(name)).rows.map((row) => row.partition);

  const deploy = (version: number, category: string) => annals.deployProjection(name, scriptFor(category), { version });

  await Promise.all([deploy(1, name), deploy(1, name), deploy(1, name)]);
  assert.deepEqual(await partitions(), [`${name}-a`]);
  await assert.rejects(deploy(1, other), /pass { version: 2 }/);

  // Old instances start beside the new ones, and after them.
  await Promise.all([deploy(2, other), deploy(1, name), deploy(2, other)]);
  await deploy(1, name);
  assert.deepEqual(await partitions(), [`${other}-a`]);

  await set(name, "b", null);
  await assert.rejects(deploy(3, name), /the old one keeps running/);
  await deploy(2, other);
  assert.deepEqual(await partitions(), [`${other}-a`]);
  await assert.rejects(annals.deployProjection(unique(), "not a script("), { code: "ANN-2013" });
});

test("a deployment rebuilds the states that an update has kept", async () => {
  const name = unique();
  const other = unique();
  await set(name, "a", { total: 1 });
  await set(other, "a", { total: 2 });
  await annals.deployProjection(name, scriptFor(name));
  await annals.official.updateProjection(name, scriptFor(other));
  await annals.deployProjection(name, scriptFor(other));
  const { rows } = await annals.select(name);
  assert.deepEqual(
    rows.map((row) => row.partition),
    [`${other}-a`],
  );
});

test("a projection that has missed events is selected only on request", async () => {
  const name = unique();
  await set(name, "a", { total: 1 });
  await set(name, "a", { total: 2 });
  await annals.official.setStreamMetadata(`${name}-a`, { truncateBefore: 1 });
  await annals.deployProjection(name, scriptFor(name));

  await assert.rejects(annals.select(name), IncompleteHistoryError);
  await assert.rejects(annals.count(name), IncompleteHistoryError);
  assert.equal((await annals.select(name, { incompleteHistory: "accept" })).incomplete, true);
});

test("a failed projection is not selected as if it were current", async () => {
  const name = unique();
  await annals.deployProjection(name, scriptFor(name));
  const before = await set(name, "a", { total: 1 });
  const failing = await set(name, "b", null);

  await assert.rejects(annals.select(name), { name: "AnnalsError" });
  await assert.rejects(annals.select(name, { atLeast: failing.position }), { name: "AnnalsError" });
  await assert.rejects(annals.deployProjection(name, scriptFor(name)), { name: "AnnalsError" });
  const stale = await annals.select(name, { atLeast: before.position });
  assert.deepEqual([stale.rows.length, stale.healthy], [1, false]);
});
