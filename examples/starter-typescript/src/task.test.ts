import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test } from "node:test";

import { Annals } from "annals-client";
import { given, startAnnals } from "annals-client/testing";

import { createApi } from "./api.js";
import { Rejection, type TaskEvent, task } from "./task.js";

test("a task is completed once", () => {
  const added: TaskEvent = { type: "TaskAdded", data: { title: "Water the plants" } };
  const completed: TaskEvent = { type: "TaskCompleted", data: {} };
  assert.throws(() => given(task, []).when({ type: "Complete" }), Rejection);
  assert.deepEqual(given(task, [added]).when({ type: "Complete" }), [completed]);
  assert.deepEqual(given(task, [added, completed]).when({ type: "Complete" }), []);
});

test("the API lists the tasks that are not completed", async (t) => {
  const database = await startAnnals({ policy: "policies.json" });
  t.after(database.stop);
  const api = await createApi(Annals.connect(database.url));
  await once(api.listen(0, "127.0.0.1"), "listening");
  t.after(() => api.close());

  const tasks = `http://127.0.0.1:${(api.address() as AddressInfo).port}/tasks`;
  const post = async (path: string, body?: object, headers = {}) => {
    const response = await fetch(tasks + path, { method: "POST", body: JSON.stringify(body), headers });
    return response.status;
  };
  const key = { "Idempotency-Key": "first" };
  assert.equal(await post("/1", { title: "Water the plants" }, key), 200);
  assert.equal(await post("/1", { title: "Water the plants" }, key), 200);
  assert.equal(await post("/1", { title: "Water the plants" }), 409);
  assert.equal(await post("/2", {}), 400);
  assert.equal(await post("/2", { title: "Feed the cat" }), 200);
  assert.equal(await post("/1/completion"), 200);
  assert.deepEqual(await (await fetch(tasks)).json(), { 2: "Feed the cat" });
});
