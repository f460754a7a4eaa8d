"use strict";
// The times and sizes of pages over large data. The times include TLS on loopback.

const assert = require("node:assert/strict");
const { annals, append, call, session } = require("./support");

async function main() {
  const sold = { type: "Sold", data: { text: "x".repeat(200) } };
  const ends = [];
  for (let n = 0; n < 200; n++) {
    const appended = await append("long-1", Array(5_000).fill(sold));
    assert.equal(appended.status, 201);
    ends.push(appended.json.position);
  }
  const created = new Date().toISOString();
  const many = Array.from({ length: 200_000 }, (_, n) =>
    JSON.stringify({ ...sold, id: crypto.randomUUID(), created, stream: `many-${n}` }),
  );
  await annals(["log", "import", "--allow-new-times", "--no-verify", "--file", "-"], many.join("\n"));
  const { position } = (await append("huge-1", { type: "Scanned", data: "<".repeat(16_000_000) })).json;
  const headers = await session();
  console.log("| page | first, ms | median of nine, ms | bytes |\n|---|--:|--:|--:|");
  for (const path of [
    ...["/ping", "/", "/streams", "/streams?prefix=many-1999", "/streams?part=99999", "/streams/long-1"],
    ...[
      `/streams/long-1?at=${ends[99]}`,
      "/streams/$ce-many",
      "/streams/huge-1",
      `/events/${position}`,
      "/events/500000",
      "/events?log=true",
    ],
  ]) {
    let [times, bytes] = [[], 0];
    while (times.length < 9) {
      const began = performance.now();
      const { status, text } = await call(path, { headers });
      times.push(Math.round(performance.now() - began));
      bytes = Buffer.byteLength(text);
      assert.ok(status === 200 && bytes < 1_000_000, `${path}: ${status}, ${bytes} bytes`);
    }
    console.log(`| \`${path}\` | ${times[0]} | ${times.sort((a, b) => a - b)[4]} | ${bytes.toLocaleString("en")} |`);
  }
}

main();
