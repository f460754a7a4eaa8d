import assert from "node:assert/strict";
import { test } from "node:test";

import { Annals } from "annals-client";
import { given, startAnnals } from "annals-client/testing";

import type { Event } from "./events.js";
import { rules } from "./rules.js";
import { openSchool } from "./school.js";

test("a forgotten student cannot enrol", () => {
  const history: Event[] = [
    { type: "CourseDefined", data: { courseId: "c1", title: "Databases", capacity: 2 } },
    { type: "StudentRegistered", data: { studentId: "s1", name: "Ada", email: "ada@example.com", emailHash: "1f" } },
    { type: "StudentForgotten", data: { studentId: "s1" } },
  ];
  const enrol = () => given(rules, history).when({ type: "Enrol", data: { courseId: "c1", studentId: "s1" } });
  assert.throws(enrol, /student not found/);
});

test("a student gets three courses, even from five instances at once", async (t) => {
  const server = await startAnnals({ policy: "policies.json" });
  t.after(server.stop);
  const instance = () => openSchool(Annals.connect(server.url), "a secret for tests");

  const school = instance();
  const courses = ["c1", "c2", "c3", "c4", "c5"];
  for (const course of courses) await school.define(course, "A course", 10);
  await school.register("s1", "Ada", "ada@example.com");

  const results = await Promise.allSettled(courses.map((course) => instance().enrol(course, "s1")));
  const rejections = results.flatMap((result) => (result.status === "rejected" ? [result.reason.message] : []));
  assert.deepEqual(rejections, ["the student has too many courses", "the student has too many courses"]);
});
