"use strict";
// The tests of tests/catalog/run. They share one cluster, and run in order.

const assert = require("node:assert/strict");
const { spawnSync } = require("node:child_process");
const { randomUUID } = require("node:crypto");
const fs = require("node:fs");
const path = require("node:path");
const { test } = require("node:test");

const { TypeScriptFileGenerator } = require("@asyncapi/modelina");
const { DiagnosticSeverity, Parser } = require("@asyncapi/parser");
const Ajv = require("ajv/dist/2020");
const addFormats = require("ajv-formats");

const invoices = require("./invoices");

const { ADMIN_URL, ANNALS_BINARY, ANNALS_CLUSTER_DIR, NODE_PATH, SEED } = process.env;
const ROOT = path.join(__dirname, "../..");
const AS_ADMIN = ["--server", ADMIN_URL];
const HISTORIES = ["docs/projections/shop.ndjson", "examples/airport/history.ndjson", "examples/bank/history.ndjson"];
const ODD_TYPES = ["a/b", "a b", "Order.v2", "urn:shop:paid#1", "Größe geändert", "注文", "3DSecure", "class"];

/** Runs a program, checks its exit code, and returns its output. */
function run(program, words, { input, status = 0 } = {}) {
  const result = spawnSync(program, words, { input, encoding: "utf8", maxBuffer: Infinity });
  assert.equal(result.status, status, `${words.slice(0, 3).join(" ")}: ${result.stdout}${result.stderr}`);
  return result.stdout;
}

/** Runs a command as the ordinary account, unless the words include AS_ADMIN. */
const annals = (words, options) => run(ANNALS_BINARY, words, options);
const parseLines = (text) =>
  text
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));

/** Imports events without their times, because the histories overlap. */
function store(events) {
  const lines = events.map((event) => JSON.stringify({ id: randomUUID(), ...event, created: undefined }));
  annals(["log", "import", "--file", "-", ...AS_ADMIN], { input: lines.join("\n") });
}

function check(type, schema, status = 0) {
  return JSON.parse(annals(["schema", "check", type, "-", "-o", "json"], { input: JSON.stringify(schema), status }));
}

function compile(schema) {
  // ajv-formats also accepts an offset without a colon, and any whitespace for the T. RFC 3339 does not.
  const dateTime = addFormats.get("date-time").validate;
  const ajv = addFormats(new Ajv({ strict: false }));
  ajv.addFormat("date-time", (text) => dateTime(text) && /T.*(Z|[+-]\d\d:\d\d)$/i.test(text));
  return ajv.compile(schema);
}

test("the inferred schema of each type in the examples accepts all its events", () => {
  const flights = run(`${ROOT}/examples/flights/python`, [`${ROOT}/examples/flights/history.py`, "--events", "6000"]);
  const files = HISTORIES.map((file) => fs.readFileSync(path.join(ROOT, file), "utf8"));
  const history = [flights, ...files].flatMap(parseLines);
  store(history);

  const types = parseLines(annals(["catalog", "ls", "-o", "json"])).map((listed) => listed.type);
  assert.deepEqual(new Set(types), new Set(history.map((event) => event.type)));
  for (const type of types) {
    const schema = JSON.parse(annals(["schema", "infer", type]));
    const events = history.filter((event) => event.type === type);
    assert.equal(check(type, schema).events, events.length, type);

    const isValid = compile(schema);
    for (const event of events) assert.ok(isValid(event.data), `ajv rejects ${JSON.stringify(event)}`);
  }
});

let exported;

test("the AsyncAPI parser accepts the export", async () => {
  const stock = Object.fromEntries(Array.from({ length: 150 }, (_, number) => [`sku${number}`, { count: number }]));
  store([
    ...ODD_TYPES.map((type) => ({ stream: "odd name/x-1", type, data: { "a b": 1, "x/y~": [null, "z"] } })),
    { stream: "{tenant}-1", type: "NumbersDrawn", data: [1, 2.5] },
    { stream: "photo-1", type: "PhotoTaken", json: false, dataBase64: "/wA=" },
    { stream: "warehouse", type: "StockCounted", data: { stock } },
    ...invoices.valid.map((data) => ({ stream: "invoice-1", type: "InvoiceIssued", data })),
  ]);
  annals(["schema", "apply", "InvoiceIssued", "-", ...AS_ADMIN], { input: JSON.stringify(invoices.schema) });
  annals(["stream", "meta", "set", "$schemas", JSON.stringify({ $acl: { $r: "app" } }), ...AS_ADMIN]);
  exported = annals(["catalog", "export", "--asyncapi"]);

  const { document, diagnostics } = await new Parser().parse(exported);
  const errors = diagnostics.filter((diagnostic) => diagnostic.severity === DiagnosticSeverity.Error);
  assert.deepEqual(errors, []);

  // The parser finds each type through a channel, and resolves the references of its payload.
  const messages = new Map(
    document
      .channels()
      .all()
      .flatMap((channel) => channel.messages().all())
      .map((message) => [message.name(), message]),
  );
  const payload = (type) => messages.get(type).payload().json();
  for (const type of ODD_TYPES) assert.ok(messages.has(type), type);
  assert.equal(messages.get("PhotoTaken").contentType(), "application/octet-stream");
  assert.equal(payload("StockCounted").properties.stock.additionalProperties.properties.count.type, "integer");
  assert.equal(payload("InvoiceIssued").properties.payment.oneOf[1].properties.kind.const, "transfer");
});

test("Modelina generates TypeScript from the export, and tsc compiles it", async () => {
  const directory = path.join(ANNALS_CLUSTER_DIR, "models");
  const generator = new TypeScriptFileGenerator({ modelType: "interface" });
  const models = await generator.generateToFiles(JSON.parse(exported), directory, { exportType: "named" });
  const names = models.map((model) => model.modelName);
  assert.ok(names.includes("InvoiceIssued") && names.includes("FlightDeparted"), names.join());

  fs.writeFileSync(`${directory}/tsconfig.json`, JSON.stringify({ compilerOptions: { strict: true, noEmit: true } }));
  run(`${NODE_PATH}/.bin/tsc`, ["--project", directory]);
});

test(`ajv agrees with the check on 10,000 mutated events (seed ${SEED})`, () => {
  const isValid = compile(invoices.schema);
  const events = invoices.mutated(10_000, Number(SEED)).map((data, number) => {
    return { stream: `mutation-${number % 100}`, type: isValid(data) ? "AjvAccepts" : "AjvRejects", data };
  });
  const accepted = events.filter((event) => event.type === "AjvAccepts").length;
  const rejected = events.length - accepted;
  assert.ok(Math.min(accepted, rejected) > 1_000, `ajv accepts ${accepted} events`);
  store(events);

  assert.equal(check("AjvAccepts", invoices.schema).events, accepted);
  assert.equal(check("AjvRejects", invoices.schema, 4).invalidEvents, rejected, "Annals accepts what ajv rejects");
});
