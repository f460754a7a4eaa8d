"use strict";
// A reporter for node:test. It prints what the reporter `spec` prints, and appends each skipped test to
// the file that TEST_SKIPS names. scripts/test compares that file with tests/skips.toml.

const { appendFileSync } = require("node:fs");
const path = require("node:path");
const { Readable } = require("node:stream");
const { spec: Spec } = require("node:test/reporters");

const REPOSITORY = path.resolve(__dirname, "../..");

async function* recordSkips(events) {
  for await (const event of events) {
    const hasEnded = event.type === "test:pass" || event.type === "test:fail";
    // A test that is marked `todo` runs, but its failure is ignored.
    const skip = hasEnded && (event.data.skip ?? event.data.todo);
    if (skip && process.env.TEST_SKIPS) {
      const file = path.relative(REPOSITORY, event.data.file.replace(/^file:\/\//, ""));
      const reason = skip === true ? "no reason is given" : skip;
      appendFileSync(process.env.TEST_SKIPS, `${file}::${event.data.name}\t${reason}\n`);
    }
    yield event;
  }
}

module.exports = async function* report(events) {
  yield* Readable.from(recordSkips(events)).compose(new Spec());
};
