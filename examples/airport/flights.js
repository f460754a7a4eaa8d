// One state for each leg, as a table with an index for "the most delayed flights".
options({
  columns: { flight: "text", status: "text", delay: "bigint", stand: "text", gate: "text" },
  indexes: [["status", "delay"]],
});

fromCategory("flightleg")
  .foreachStream()
  .when({
    FlightLegCreated: (_, { data }) => ({ flight: data.flightNumber, status: "Scheduled", delay: 0 }),
    StandAllocated: (leg, { data }) => ({ ...leg, stand: data.stand }),
    StandChanged: (leg, { data }) => ({ ...leg, stand: data.to }),
    GateAssigned: (leg, { data }) => ({ ...leg, gate: data.gate }),
    StatusChanged: (leg, { data }) => ({ ...leg, status: data.to }),
    FlightDelayed: (leg, { data }) => ({ ...leg, status: "Delayed", delay: data.minutes }),
    FlightCancelled: (leg) => ({ ...leg, status: "Cancelled" }),
    FlightLegUpdated: (leg, { data }) => ({ ...leg, ...data.changes }),
  });
