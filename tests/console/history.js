"use strict";
// Prints the events with which the cluster begins.

const { randomUUID } = require("node:crypto");

/** Stream, type, milliseconds, index of the cause. */
const CHECKOUT = [
  ["order-1042", "OrderPlaced", 0],
  ["stock-typewriter", "StockReserved", 180, 0],
  ["payment-771", "PaymentRequested", 240, 0],
  ["mail-ada", "ConfirmationSent", 620, 0],
  ["stock-typewriter", "ReorderSuggested", 700, 1],
  ["payment-771", "RiskAssessed", 910, 2],
  ["payment-771", "PaymentCaptured", 3_400, 5],
  ["order-1042", "OrderPaid", 3_560, 6],
  ["invoice-310", "InvoiceIssued", 3_900, 7],
  ["parcel-88", "LabelPrinted", 4_300, 7],
  ["mail-ada", "InvoiceSent", 4_500, 8],
  ["order-1042", "OrderShipped", 5_200, 9],
  ["parcel-88", "CarrierNotified", 5_600, "lost"],
];

function history() {
  const at = (time, ms = 0) => new Date(Date.parse(`2025-12-15T${time}:00Z`) + ms).toISOString();
  const flight = [
    ["10:00", "FlightLegCreated", { flightNumber: "SK1234" }],
    ["10:05", "StandAllocated", { stand: "42A" }],
    ["10:12", "CrewAssigned", { captain: "Lindqvist", cabin: 4 }],
    ["10:30", "StatusChanged", { from: "Scheduled", to: "Boarding" }],
    ["10:35", "GateAssigned", { gate: "B12" }],
  ].map(([time, type, data]) => ({ stream: "flightleg-123", type, data, created: at(time) }));
  const orders = Array.from({ length: 12 }, (_, n) => {
    const data = { customer: ["ada", "grace", "edsger"][n % 3], cents: 1_250 * (n + 1) };
    return { stream: `order-${1030 + n}`, type: "OrderPlaced", data, created: at("11:00", n * 47_311) };
  });
  const ids = CHECKOUT.map(() => randomUUID());
  const checkout = CHECKOUT.map(([stream, type, ms, cause], n) => {
    const data = { customer: "ada", cents: 12_000, lines: [{ item: "typewriter", count: 1 }] };
    const metadata = { $correlationId: "checkout-1042", $causationId: ids[cause] ?? cause };
    return { id: ids[n], stream, type, data, metadata, created: at("12:00", ms) };
  });
  return [...flight, ...orders, ...checkout].map((event) => JSON.stringify({ id: randomUUID(), ...event })).join("\n");
}

console.log(history());
