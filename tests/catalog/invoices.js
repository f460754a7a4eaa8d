"use strict";
// A schema with references and alternatives, valid invoices, and random mutations of them.

const ref = (name) => ({ $ref: `#/$defs/${name}` });
const object = (properties, required = Object.keys(properties)) => ({ type: "object", properties, required });

const schema = {
  $schema: "https://json-schema.org/draft/2020-12/schema",
  $defs: {
    money: object({ cents: { type: "integer", minimum: 0 }, currency: { enum: ["EUR", "USD"] } }),
    line: object({ sku: { type: "string", pattern: "^[A-Z]{2}-\\d+$" }, price: ref("money") }),
    card: object({ kind: { const: "card" }, expires: { type: "string", format: "date" } }),
    transfer: { ...object({ kind: { const: "transfer" }, bank: { maxLength: 4 } }), additionalProperties: false },
  },
  ...object(
    {
      id: { type: "string", format: "uuid" },
      issued: { type: "string", format: "date-time" },
      lines: { type: "array", items: ref("line"), minItems: 1, uniqueItems: true },
      payment: { oneOf: [ref("card"), ref("transfer")] },
      discount: { type: ["number", "null"], exclusiveMaximum: 1, multipleOf: 0.25 },
      location: { type: "array", prefixItems: [{ type: "number" }, { type: "number" }], maxItems: 2 },
      coupon: { type: "string", minLength: 2 },
    },
    ["id", "issued", "lines", "payment"],
  ),
  dependentRequired: { coupon: ["discount"] },
  unevaluatedProperties: false,
};

const line = (sku) => ({ sku, price: { cents: 250, currency: "EUR" } });
const common = { id: "0415aab6-d78a-4d9f-8443-5d3745f4efdc", issued: "2024-02-29T10:17:00.5+01:00" };
const optional = { discount: 0.25, location: [52.5, 13.4], coupon: "😀!" };
const valid = [
  { ...common, lines: [line("AB-1")], payment: { kind: "card", expires: "2028-02-29" } },
  { ...common, lines: [line("AB-1"), line("AB-2")], payment: { kind: "transfer", bank: "Bä😀k" }, ...optional },
];

const VALUES = [null, true, 0, -1, 1, 0.5, 0.3, 2 ** 53, 1e21, "", "USD", "card", [], {}, line("AB-1")];
const CHARACTERS = ["", ..."01239aAZ-:.\n٣é😀"];

/** Returns `[parent, key]` for each value inside a value. */
function places(value) {
  if (value === null || typeof value !== "object") return [];
  return Object.keys(value).flatMap((key) => [[value, key], ...places(value[key])]);
}

/** Returns invoices with one or two random changes each. The same seed gives the same invoices. */
function mutated(count, seed) {
  // The Park-Miller generator.
  let state = seed;
  const below = (limit) => (state = (state * 48271) % 0x7fffffff) % limit;
  const pick = (choices) => choices[below(choices.length)];

  function mutate(invoice) {
    const [parent, key] = pick(places(invoice));
    const kind = pick(["replace", "add", "remove", "edit", "edit"]);
    if (kind === "add") {
      parent[Array.isArray(parent) ? parent.length : pick(["extra", "coupon"])] = structuredClone(parent[key]);
    } else if (kind === "remove" && Array.isArray(parent)) {
      parent.splice(key, 1);
    } else if (kind === "remove") {
      delete parent[key];
    } else if (kind === "edit" && typeof parent[key] === "string") {
      const characters = [...parent[key]];
      characters[below(characters.length + 1)] = pick(CHARACTERS);
      parent[key] = characters.join("");
    } else {
      parent[key] = structuredClone(pick(VALUES));
    }
  }

  return Array.from({ length: count }, () => {
    const invoice = structuredClone(pick(valid));
    for (let changes = pick([1, 1, 2]); changes > 0; changes--) mutate(invoice);
    return invoice;
  });
}

module.exports = { schema, valid, mutated };
