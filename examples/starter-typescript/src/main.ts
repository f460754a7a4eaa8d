// A task list with an HTTP API.

import type { AddressInfo } from "node:net";

import { Annals } from "annals-client";

import { createApi } from "./api.js";

const listen = process.env.LISTEN ?? "127.0.0.1:8080";
const [, host, port] = /^\[?(.+?)\]?:(\d+)$/.exec(listen) ?? [];
if (host === undefined) throw new Error(`LISTEN must have the form HOST:PORT, not ${listen}`);

const server = await createApi(Annals.connect());
server.listen(Number(port), host, () => {
  console.log(`listening on http://${host}:${(server.address() as AddressInfo).port}`);
});

// Complete the requests in flight, and exit.
for (const signal of ["SIGINT", "SIGTERM"]) {
  process.once(signal, () => server.close());
}
