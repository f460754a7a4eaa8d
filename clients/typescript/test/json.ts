// The limit on the depth of JSON. These tests need no server.

import assert from "node:assert/strict";
import { test } from "node:test";

import { decodeJson, decodeMetadata, encodeJson } from "../src/json.js";

function nested(levels: number): string {
  return "[".repeat(levels) + "]".repeat(levels);
}

test("JSON of 256 levels is written and read, and deeper JSON is neither", () => {
  const deepest = decodeJson(Buffer.from(nested(256)));
  assert.equal(encodeJson(deepest, "the data").toString(), nested(256));
  assert.equal(decodeJson(Buffer.from(nested(257))), undefined);
  assert.throws(() => encodeJson([deepest], "the data"), TypeError);
});

test("brackets in strings are not levels", () => {
  const value = ["\\", `"${"[".repeat(300)}`];
  assert.deepEqual(decodeJson(encodeJson(value, "the data")), value);
});

test("a deep value does not hide the other keys of metadata", () => {
  const metadata = decodeMetadata(Buffer.from(`{"before":${nested(5000)},"$tags":["a"],"after":${nested(5000)}}`));
  assert.deepEqual(metadata.$tags, ["a"]);
  assert.equal(JSON.stringify(metadata.after), `${"[".repeat(255)}null${"]".repeat(255)}`);
});
