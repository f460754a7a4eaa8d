"use strict";
// The data that the pages show: a small shop, and one of everything with a hostile name.

const fs = require("node:fs");
const path = require("node:path");
const { createProjection } = require("./flights");
const { annals, append, background, caFile, call, until } = require("./support");

const HOSTILE = `<img src=x onerror=alert(1)>"'</script></textarea><a id=injected href=javascript:alert(1)>`;
const TOTALS = `fromCategory('order')
  .partitionBy((event) => event.data.customer)
  .when({
    $init: () => ({ orders: 0, cents: 0 }),
    OrderPlaced(state, event) {
      state.orders += 1;
      state.cents += event.data.cents;
    },
  });`;

/** Makes a group, and has its first messages parked. */
async function parkedGroup(source, group, count) {
  await annals(["group", "create", source, group, "--max-retries", 0, "--resolve-links"]);
  const consumer = background(["group", "consume", source, group, "--", "false"]);
  const parked = encodeURIComponent(`$persistentsubscription-${source}::${group}-parked`);
  await until("messages are parked", async () => (await call(`/api/streams/${parked}`)).json.events.length === count);
  consumer.kill();
}

/** Makes a connector that parks the events of a stream. */
async function parkingConnector(name, stream) {
  const file = path.join(path.dirname(caFile), `${name}.toml`);
  const source = `[source]\nstream = ${JSON.stringify(stream)}\nfrom = "start"\nwhere = ".type"`;
  const target = `[target]\nkind = "http"\nurl = "http://127.0.0.1:1"\nallow_private = true`;
  fs.writeFileSync(file, `name = "${name}"\n\n${source}\n\n${target}\n`);
  await annals(["connector", "apply", file]);
  await until("it parks", async () => (await call(`/api/streams/$connector-${name}-parked`)).json.events.length);
}

async function fill() {
  await annals(["user", "create", "ann", "--full-name", "Ann Example", "--password-stdin"], "a-long-password");
  await annals(["projection", "create", "totals", "--file", "-"], TOTALS);
  await annals(["projection", "grant", "totals", "ann"]);
  await createProjection();
  await append("$$salary-1", { type: "$metadata", data: { $acl: { $r: "payroll", $w: "payroll" } } });
  const metadata = { $correlationId: "pay" };
  const secret = (await append("salary-1", { type: "Raised", data: { to: "much" }, metadata })).json.position;
  background(["connector", "run"]);
  await Promise.all([parkedGroup("order-1042", "billing", 3), parkingConnector("partners", "mail-ada")]);
  return { secret };
}

/** Returns the pages that show the hostile text. */
async function fillHostile() {
  const [name, stream] = [encodeURIComponent(HOSTILE), `${HOSTILE}-1`];
  const metadata = { $correlationId: HOSTILE, $causationId: HOSTILE };
  const { position } = (await append(stream, { type: HOSTILE, data: { [HOSTILE]: [HOSTILE] }, metadata })).json;
  await append(`$$${stream}`, { type: "$metadata", data: { $acl: { $r: HOSTILE } } });
  await annals(["user", "create", "<img src=x>", "--full-name", HOSTILE, "--password-stdin"], "a-long-password");
  const script = `fromStream(${JSON.stringify(stream)}).partitionBy((e) => e.eventType).when({ $any(s, e) { throw e.eventType } })`;
  await annals(["projection", "create", "hostile", "--file", "-"], script);
  const source = `fromStream(${JSON.stringify(stream)}).partitionBy((e) => e.streamId)`;
  const handlers = ".when({ $any: (s, e) => ({ type: e.eventType, [e.eventType]: e.data }) })";
  await annals(["projection", "create", "hostile-fields", "--file", "-"], source + handlers);
  const columns = `options({ columns: { type: "text" } });`;
  await annals(["projection", "create", "hostile-columns", "--file", "-"], columns + source + handlers);
  await Promise.all([parkedGroup(stream, HOSTILE, 1), parkingConnector("hostile", stream)]);
  return [
    ...[
      "/",
      "/streams",
      "/events?log=true",
      "/groups",
      "/users",
      "/audit",
      "/projections/hostile",
      "/connectors/hostile",
    ],
    ...[`/streams/${name}-1?type=${name}`, `/correlations/${name}`, `/groups/${name}-1/${name}`],
    ...["/projections/hostile-fields", "/projections/hostile-columns", `/events?text=onerror&type=${name}`],
    ...[`/projections/hostile-columns/states?where=type=${name}`, `/streams/${name}-1?state=hostile-fields`],
    ...[`/events/${position}`, `/events/${position}?as=text`, `/actions/append?like=${position}`],
    ...[`/actions/delete?stream=${name}-1`, "/actions/edit-projection?name=hostile", `/groups/none/${name}`],
  ];
}

module.exports = { HOSTILE, fill, fillHostile };
