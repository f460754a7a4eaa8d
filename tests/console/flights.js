"use strict";
// A projection with columns and an index, and more flights than fit on one page.

const { annals, append } = require("./support");

const SCRIPT = `options({
  columns: { number: "text", status: "text", delay: "bigint", gate: "text", departure: "timestamptz" },
  indexes: [["status", "delay"]],
});
fromCategory("flightleg").foreachStream().when({
  FlightLegCreated: (_, { data: { flightNumber, ...rest } }) => ({ number: flightNumber, status: "Scheduled", ...rest }),
  StatusChanged: (state, { data }) => ({ ...state, status: data.to }),
  $any: (state, { data }) => ({ ...state, ...data }),
});`;

/** The flights besides flightleg-123, which is in the history. Each has another delay. */
const FLIGHTS = Array.from({ length: 60 }, (_, n) => {
  const delay = (n * 37) % 101;
  return {
    stream: `flightleg-${200 + n}`,
    flightNumber: `${["SK", "LH", "BA", "AF", "KL", "UA", "AY"][n % 7]}${1_000 + 13 * n}`,
    status: delay > 60 ? "Delayed" : ["Scheduled", "Boarding", "Departed"][n % 3],
    delay,
    gate: `${"ABC"[n % 3]}${1 + (n % 20)}`,
    departure: new Date(Date.parse("2025-12-15T06:00:00Z") + n * 900_000).toISOString(),
  };
});

/** Creates the projection `flights`, which the account ann may read. */
async function createProjection() {
  await annals(["projection", "create", "flights", "--file", "-"], SCRIPT);
  await annals(["projection", "grant", "flights", "ann"]);
}

/** Appends the flights, and returns the position of the last one. */
async function appendFlights() {
  const appending = FLIGHTS.map(({ stream, ...data }) => append(stream, { type: "FlightLegCreated", data }));
  return Math.max(...(await Promise.all(appending)).map(({ json }) => json.position));
}

module.exports = { FLIGHTS, appendFlights, createProjection };
