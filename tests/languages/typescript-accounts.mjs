// The generated project on a node with TLS and accounts. tests/languages/typescript runs this file in that project.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Annals } from "annals-client";

import { createOpenTasks, openTasks } from "./dist/open-tasks.js";
import { task } from "./dist/task.js";

const app = Annals.connect(process.env.APP_URL);
const guest = Annals.connect(process.env.GUEST_URL);
const anonymous = Annals.connect(process.env.ANONYMOUS_URL);

test("the account of the guide can create a projection, execute commands and select", async () => {
  await createOpenTasks(app);
  await createOpenTasks(app);
  await app.repository(task).execute("1", { type: "Add", title: "Water the plants" });
  assert.deepEqual(await openTasks(app), { 1: "Water the plants" });
});

test("a denial names the account, the operation and its subject", async () => {
  const denial = (message) => ({ name: "AnnalsError", code: "ANN-2005", message });
  await assert.rejects(guest.read("$settings"), denial(/"guest" has no permission for streams:read on "\$settings": /));
  await assert.rejects(openTasks(guest), denial(/"guest" has no permission for projections:read/));

  const append = guest.append([{ stream: "$settings", type: "Noted", data: {} }]);
  await assert.rejects(append, denial(/"guest" has no permission for streams:write.*\$settings.*: /));
  await assert.rejects(anonymous.read("task-1"), denial(/a caller without credentials has no permission/));
});

test("an account that may not create a projection learns what it needs", async () => {
  const message = /the projection totals.*"guest".*\$deployers/;
  await assert.rejects(guest.deployProjection("totals", "fromAll().when({})"), { code: "ANN-2005", message });
});
