// One state for each flight, as a table. The events of a flight share a correlation id.
options({
  columns: {
    carrier: "text",
    number: "bigint",
    aircraft: "text",
    origin: "text",
    destination: "text",
    scheduled: "timestamptz",
    status: "text",
    departure_delay: "bigint",
    arrival_delay: "bigint",
  },
  indexes: [["scheduled"], ["status", "departure_delay"], ["carrier", "scheduled"]],
});

function flight(data, status) {
  return {
    carrier: data.carrier,
    number: data.flight,
    aircraft: data.tailnum,
    origin: data.origin,
    destination: data.dest,
    scheduled: new Date(Date.parse(data.time_hour) + data.minute * 60_000).toISOString(),
    status,
    departure_delay: data.dep_delay,
  };
}

fromCategories(["aircraft", "unassigned"])
  .partitionBy((event) => event.metadata.$correlationId)
  .when({
    FlightCancelled: (_, { data }) => flight(data, "Cancelled"),
    FlightDeparted: (_, { data }) => flight(data, "Departed"),
    FlightDiverted: (state) => ({ ...state, status: "Diverted" }),
    FlightArrived: (state, { data }) => ({ ...state, status: "Arrived", arrival_delay: data.arr_delay }),
  });
