"use strict";
// Calls that come together: one password for all of them, and one connection.

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { randomUUID } = require("node:crypto");
const { test } = require("node:test");
const { adminUrl, connect, fresh, makeLive, read, url } = require("./support");

const binary = process.env.ANNALS_USERS && process.env.ANNALS_BINARY;
const skip = binary ? false : "this server has no accounts";
const client = connect();

/** The connection string of an account that nobody has used yet. */
function account() {
  const [login, password] = [fresh(), randomUUID()];
  execFileSync(binary, ["user", "create", login, "--password-stdin", "--server", adminUrl], { input: password });
  return url.replace(/\/\/[^@]*@/, `//${login}:${password}@`);
}

test("two hundred first calls of an account wait for one check", { skip }, async () => {
  const stream = await makeLive(client, 1);
  const first = connect(account());
  const calls = Array.from({ length: 200 }, () => read(first, stream));
  for (const found of await Promise.all(calls)) assert.equal(found.length, 1);
});
