import { Annals } from "annals-client";

import { coursesWithSeats, createDashboard } from "./dashboard.js";
import { Rejection } from "./rules.js";
import { openSchool } from "./school.js";

const emailSecret = process.env.EMAIL_SECRET;
if (!emailSecret) throw new Error("set EMAIL_SECRET");

const annals = Annals.connect();
await createDashboard(annals);
const school = openSchool(annals, emailSecret);

async function outcome(command: Promise<unknown>): Promise<string> {
  try {
    await command;
    return "ok";
  } catch (error) {
    if (error instanceof Rejection) return error.message;
    throw error;
  }
}

await school.define("c1", "Databases", 2);
await school.define("c2", "Compilers", 10);
await school.define("c3", "Networks", 30);
await school.register("s1", "Ada", "ada@example.com");
await school.register("s2", "Bob", "bob@example.com");
await school.register("s3", "Eve", "eve@example.com");

const race = await Promise.all(["s1", "s2", "s3"].map((student) => outcome(school.enrol("c1", student))));
console.log(`three students want two seats: ${race.sort().join(", ")}`);

await school.enrol("c2", "s2", "request-4711");
const retry = await school.enrol("c2", "s2", "request-4711");
console.log(`a retry is a duplicate: ${retry.duplicate}`);

for (const { title, free } of await coursesWithSeats(annals, 1)) {
  console.log(`${title} has ${free} free seats`);
}

console.log(`the same address again: ${await outcome(school.register("s4", "Ada", "ADA@example.com"))}`);
await school.forget("s1");
console.log(`events left in student-s1: ${(await annals.read("student-s1")).events.length}`);
console.log(`the same address now: ${await outcome(school.register("s4", "Ada", "ADA@example.com"))}`);
