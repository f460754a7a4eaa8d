"use strict";
// A reporter for node:test. It prints what the reporter `spec` prints, and appends each skipped test to
// the file that TEST_SKIPS names. scripts/test compares that file with tests/skips.toml.

const { appendFileSync } = require("node:fs");
const path = require("node:path");
const { spec: Spec } = require("node:test/reporters");

const REPOSITORY = path.resolve(__dirname, "../..");

function recordSkip({ type, data }) {
  if (type !== "test:pass" && type !== "test:fail") return;
  // A test that is marked `todo` runs, but its failure is ignored.
  const skip = data.skip ?? data.todo;
  if (!skip || !process.env.TEST_SKIPS) return;
  const file = path.relative(REPOSITORY, data.file.replace(/^file:\/\//, ""));
  const reason = skip === true ? "no reason is given" : skip;
  appendFileSync(process.env.TEST_SKIPS, `${file}::${data.name}\t${reason}\n`);
}

// The events are intercepted synchronously. With a further stream before this one, --test-force-exit would
// end the process before the last events have arrived.
const reporter = new Spec();
const write = reporter.write.bind(reporter);
reporter.write = (event, ...rest) => {
  recordSkip(event);
  return write(event, ...rest);
};

module.exports = reporter;
