// Uses one tool, and prints what it finds as JSON. Its argument is the tool's name.
// The connection comes from libpq's variables, and the CA from NODE_EXTRA_CA_CERTS.

const { PGHOST, PGPORT, PGUSER, PGPASSWORD } = process.env;
const url = `postgres://${PGUSER}:${PGPASSWORD}@${PGHOST}:${PGPORT}/annals?sslmode=verify-full`;
const partitions = (rows) => rows.map((row) => row.partition);
const names = (objects) => objects.map((object) => object.name);

const tools = {
  async pg() {
    const { Pool } = await import("pg");
    const { default: Cursor } = await import("pg-cursor");
    const pool = new Pool({ connectionString: url });
    const text = "SELECT * FROM orders WHERE status = ANY($1) AND total > $2 AND placed < $3 ORDER BY partition";
    const { rows, fields } = await pool.query({ name: "large", text, values: [["open"], 6, new Date()] });
    const client = await pool.connect();
    const events = await client.query(new Cursor("SELECT * FROM events")).read(100);
    return { columns: names(fields), large: partitions(rows), events: events.length };
  },

  async postgres() {
    const { default: postgres } = await import("postgres");
    const sql = postgres(url);
    const rows = await sql`SELECT * FROM ${sql("orders")}
      WHERE status IN ${sql(["open"])} AND total > ${6} AND paid = ${false} AND placed < ${new Date()}
      ORDER BY partition`;
    let events = 0;
    await sql.begin("read only", (sql) => sql`SELECT * FROM events`.cursor(3, (page) => (events += page.length)));
    return { columns: names(rows.columns), large: partitions(rows), events };
  },

  async knex() {
    const { default: knex } = await import("knex");
    const db = knex({ client: "pg", connection: url, searchPath: ["public"] });
    const rows = await db("orders").where({ status: "open" }).where("total", ">", 6).orderBy("partition").limit(5);
    const { count } = await db.transaction((transaction) => transaction("events").count().first());
    return {
      exists: (await db.schema.hasTable("orders")) && (await db.schema.hasColumn("orders", "total")),
      columns: Object.keys(await db("orders").columnInfo()),
      large: partitions(rows),
      events: Number(count),
    };
  },

  async sequelize() {
    const { DataTypes, Op, Sequelize } = await import("sequelize");
    const db = new Sequelize(url, { logging: false });
    await db.authenticate();
    const schema = db.getQueryInterface();
    const columns = await schema.describeTable("orders");
    const attributes = { partition: { type: DataTypes.TEXT, primaryKey: true }, total: DataTypes.DOUBLE };
    const orders = db.define("orders", { ...attributes, status: DataTypes.TEXT }, { timestamps: false });
    const rows = await orders.findAll({ where: { status: "open", total: { [Op.gt]: 6 } }, order: ["partition"] });
    return {
      schemas: await db.showAllSchemas(),
      tables: (await schema.showAllTables()).sort(),
      columns: Object.keys(columns),
      key: Object.keys(columns).filter((name) => columns[name].primaryKey),
      indexes: names(await schema.showIndex({ schema: "public", tableName: "orders" })),
      foreignKeys: await schema.getForeignKeyReferencesForTable("orders"),
      large: partitions(rows),
    };
  },

  async typeorm() {
    const { DataSource, EntitySchema, MoreThan } = await import("typeorm");
    const columns = { partition: { type: "text", primary: true }, status: { type: "text" }, total: { type: "float8" } };
    const entities = [new EntitySchema({ name: "orders", columns })];
    const db = await new DataSource({ type: "postgres", url, entities }).initialize();
    const query = { where: { status: "open", total: MoreThan(6) }, order: { partition: "ASC" }, take: 5 };
    const [rows] = await db.getRepository("orders").findAndCount(query);
    const runner = db.createQueryRunner();
    const table = await runner.getTable("orders");
    return {
      exists: await runner.hasTable("orders"),
      columns: names(table.columns),
      key: names(table.primaryColumns),
      large: partitions(rows),
    };
  },

  async kysely() {
    const { Kysely, PostgresDialect } = await import("kysely");
    const { jsonArrayFrom } = await import("kysely/helpers/postgres");
    const { Pool } = await import("pg");
    const db = new Kysely({ dialect: new PostgresDialect({ pool: new Pool({ connectionString: url }) }) });
    const tables = (await db.introspection.getTables()).filter((table) => table.schema === "public");
    const large = db.selectFrom("orders").where("status", "=", "open").where("total", ">", 6);
    const events = (query) => query.selectFrom("events").select("type").whereRef("stream", "=", "partition");
    const rows = await large
      .select((query) => ["partition", jsonArrayFrom(events(query)).as("events")])
      .orderBy("partition")
      .execute();
    return {
      exists: names(await db.introspection.getSchemas()).includes("projections"),
      tables: names(tables).sort(),
      columns: names(tables.find((table) => table.name === "orders").columns),
      large: partitions(rows),
      nested: rows[0].events,
    };
  },

  async drizzle() {
    const { and, eq, gt, relations } = await import("drizzle-orm");
    const { drizzle } = await import("drizzle-orm/node-postgres");
    const { doublePrecision, pgTable, text } = await import("drizzle-orm/pg-core");
    const orders = pgTable("orders", { partition: text().primaryKey(), status: text(), total: doublePrecision() });
    const events = pgTable("events", { stream: text(), type: text() });
    const schema = {
      orders,
      events,
      ofOrders: relations(orders, ({ many }) => ({ events: many(events) })),
      ofEvents: relations(events, ({ one }) => ({
        order: one(orders, { fields: [events.stream], references: [orders.partition] }),
      })),
    };
    const db = drizzle(url, { schema });
    const rows = await db.query.orders.findMany({
      where: and(eq(orders.status, "open"), gt(orders.total, 6)),
      orderBy: orders.partition,
      with: { events: { columns: { type: true } } },
    });
    return { large: partitions(rows), nested: rows[0].events, events: await db.$count(events) };
  },
};

console.log(JSON.stringify(await tools[process.argv[2]]()));
process.exit(); // The pools are still open.
