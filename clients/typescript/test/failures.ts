// Broken connections, through a proxy that passes or replaces the responses of the server.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type IncomingHttpHeaders, type ServerHttp2Stream, connect as connectHttp2, createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { type TestContext, test } from "node:test";

import { Annals, AnnalsError, UnavailableError } from "../src/index.js";
import { startAnnals } from "../src/testing.js";
import { account, connect, unique, url } from "./support.js";

/** What the proxy does with a call after the server has executed it. */
type Fault = "lose the reply" | "cut the reply" | "deny";

const options = { skip: url.includes("tls=false") ? false : "the proxy does not speak TLS" };
const direct = connect();

/** Returns a client whose next calls of a method have these faults. */
async function withFaults(t: TestContext, method: "Append" | "Read", faults: Fault[]): Promise<Annals> {
  const server = connectHttp2(url.replace(/^kurrentdb:\/\/([^,?]+).*/, "http://$1"));
  const proxy = createServer().listen(0, "127.0.0.1");
  proxy.on("session", (session) => t.after(() => session.destroy()));
  t.after(() => proxy.close());
  t.after(() => server.destroy());

  proxy.on("stream", async (call: ServerHttp2Stream, headers: IncomingHttpHeaders) => {
    const fault = headers[":path"] === `/annals.v1.Events/${method}` ? faults.shift() : undefined;
    const upstream = call.pipe(server.request(headers));
    let trailers = {};
    upstream.on("trailers", (received) => (trailers = received));
    const [responseHeaders] = await once(upstream, "response");
    let body = Buffer.concat(await upstream.toArray());

    // A message has a flag and its length in 5 bytes. The gRPC status 14 is UNAVAILABLE, and 7 PERMISSION_DENIED.
    if (fault) {
      body = body.subarray(0, fault === "cut the reply" ? 5 + body.readUInt32BE(1) : 0);
      trailers = { "grpc-status": fault === "deny" ? "7" : "14" };
    }
    if ("grpc-status" in responseHeaders) return call.respond(responseHeaders, { endStream: true });
    call.respond(responseHeaders, { waitForTrailers: true });
    call.on("wantTrailers", () => call.sendTrailers(trailers));
    call.end(body);
  });
  await once(proxy, "listening");
  return Annals.connect(`kurrentdb://127.0.0.1:${(proxy.address() as AddressInfo).port}?tls=false`);
}

test("a command whose reply is lost is written once", options, async (t) => {
  const faults: Fault[] = ["lose the reply", "lose the reply"];
  const accounts = (await withFaults(t, "Append", faults)).repository(account);
  const id = unique();
  const done = await accounts.execute(id, [1, 2]);
  assert.deepEqual([done.state, done.duplicate, faults], [3, false, []]);
  assert.equal((await direct.read(accounts.stream(id))).events.length, 2);
});

test("a rejection after a lost reply is reported as an unknown outcome", options, async (t) => {
  const annals = await withFaults(t, "Append", ["deny", "lose the reply", "deny"]);
  const event = { stream: unique(), type: "Noted", data: {} };
  await assert.rejects(annals.append([event]), { name: AnnalsError.name, status: 7 });
  await assert.rejects(annals.append([event]), UnavailableError);
});

test("a command that was written is not reported as rejected if its entity cannot be loaded", options, async (t) => {
  const annals = await withFaults(t, "Append", ["lose the reply"]);
  // The event is valid before it is appended, but not when it is read back.
  let parsed = 0;
  const Booked = () => (parsed++ === 0 ? { amount: 1 } : assert.fail("invalid"));
  const accounts = annals.repository({ ...account, events: { Booked } });
  const id = unique();
  await assert.rejects(accounts.execute(id, [1], { id: "key" }), UnavailableError);
  assert.equal((await direct.read(accounts.stream(id))).events.length, 1);
});

test("a read that breaks off starts again, and applies no event twice", options, async (t) => {
  const id = unique();
  await direct.repository(account).execute(id, [1, 2, 4]);
  const faults: Fault[] = ["cut the reply"];
  const annals = await withFaults(t, "Read", faults);
  assert.deepEqual([(await annals.repository(account).load(id)).state, faults], [7, []]);
});

test("without a reachable node, concurrent requests end with UnavailableError", async () => {
  for (const hosts of ["127.0.0.1:1", "127.0.0.1:1,127.0.0.1:2"]) {
    const annals = Annals.connect(`kurrentdb://${hosts}?tls=false&maxDiscoverAttempts=1`, { timeoutMs: 50 });
    await Promise.all([1, 2, 3].map(() => assert.rejects(annals.read("a"), UnavailableError)));
  }
});

test("a failed discovery names the options to check", async () => {
  const url = "kurrentdb://127.0.0.1:1,127.0.0.1:2?tls=false&maxDiscoverAttempts=1&discoveryInterval=1";
  await assert.rejects(Annals.connect(url, { timeoutMs: 1 }).read("a"), /tlsCaFile.*annals doctor/);
});

test("startAnnals explains why a node did not start", async () => {
  await assert.rejects(startAnnals({ binary: "/nonexistent/annals" }), /ANNALS_BINARY/);
  await assert.rejects(startAnnals({ settings: { no_such_option: 1 } }), /no_such_option/);
});
