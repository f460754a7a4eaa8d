import static org.jooq.impl.DSL.*;

import com.zaxxer.hikari.HikariDataSource;
import io.r2dbc.spi.ConnectionFactories;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import java.math.BigDecimal;
import java.sql.*;
import java.time.OffsetDateTime;
import java.util.*;
import org.hibernate.cfg.Configuration;
import org.jdbi.v3.core.Jdbi;
import org.jooq.meta.jaxb.CatalogMappingType;
import org.jooq.meta.jaxb.SchemaMappingType;
import org.jooq.meta.postgres.PostgresDatabase;
import reactor.core.publisher.Flux;

/** Uses one tool, and prints what it finds. Arguments: the tool's name, and the JDBC URL. */
public class Tools {
  static final String LARGE = "SELECT partition FROM orders WHERE status = ? AND total > ? ORDER BY 1";
  static String url;

  public static void main(String[] arguments) throws Exception {
    url = arguments[1];
    Tools.class.getDeclaredMethod(arguments[0]).invoke(null);
    System.exit(0); // Connections and their threads are still open.
  }

  static void metadata() throws SQLException {
    DatabaseMetaData metadata = DriverManager.getConnection(url).getMetaData();
    print("schemas", metadata.getSchemas(), "TABLE_SCHEM");
    print("tables", metadata.getTables(null, "public", "%", new String[] {"TABLE"}), "TABLE_NAME");
    print("columns", metadata.getColumns(null, "public", "orders", "%"), "COLUMN_NAME");
    print("key", metadata.getPrimaryKeys(null, "public", "orders"), "COLUMN_NAME");
    print("key", metadata.getBestRowIdentifier(null, "public", "orders", 0, false), "COLUMN_NAME");
    print("indexed", metadata.getIndexInfo(null, "public", "orders", false, false), "COLUMN_NAME");
    print("none", metadata.getImportedKeys(null, "public", "orders"), "FK_NAME");
    print("none", metadata.getExportedKeys(null, "public", "orders"), "FK_NAME");
    print("none", metadata.getCrossReference(null, "public", "orders", null, "public", "events"), "FK_NAME");
    print("none", metadata.getProcedures(null, "public", "%"), "PROCEDURE_NAME");
    print("none", metadata.getProcedureColumns(null, "public", "%", "%"), "COLUMN_NAME");
    print("none", metadata.getFunctions(null, "public", "%"), "FUNCTION_NAME");
    print("none", metadata.getFunctionColumns(null, "public", "%", "%"), "COLUMN_NAME");
    print("none", metadata.getUDTs(null, "public", "%", null), "TYPE_NAME");

    // These describe the server, and only must not fail.
    metadata.getColumns(null, null, "%", "%");
    metadata.getTablePrivileges(null, "public", "orders");
    metadata.getColumnPrivileges(null, "public", "orders", "%");
    metadata.getVersionColumns(null, "public", "orders");
    metadata.getTypeInfo();
    metadata.getCatalogs();
    metadata.getClientInfoProperties();
    metadata.getMaxColumnNameLength();
    metadata.getMaxColumnsInIndex();
    metadata.getDefaultTransactionIsolation();
  }

  static void parameters() throws SQLException {
    Connection connection = DriverManager.getConnection(url);
    PreparedStatement large = connection.prepareStatement(LARGE);
    large.getParameterMetaData().getParameterTypeName(2);
    large.setString(1, "open");

    // From its fifth use on, the driver names the statement and uses the binary format.
    for (int use = 0; use < 7; use++) {
      large.setFloat(2, 6.25f);
      print("large", large.executeQuery(), "partition");
    }
    for (Object total : List.of((short) 6, 6, 6L, 6.25, new BigDecimal("6.25"))) {
      large.setObject(2, total);
      print("large", large.executeQuery(), "partition");
    }

    String others = "SELECT * FROM orders WHERE items = ANY(?) AND paid = ? AND placed BETWEEN ? AND ? ORDER BY 1";
    PreparedStatement statement = connection.prepareStatement(others);
    statement.setArray(1, connection.createArrayOf("bigint", new Long[] {1L, 7L, 9L}));
    statement.setBoolean(2, false);
    statement.setTimestamp(3, Timestamp.valueOf("2025-01-01 00:00:00"));
    statement.setObject(4, OffsetDateTime.now());
    print("large", statement.executeQuery(), "partition");

    // A table viewer asks for the type and the value of each column.
    ResultSet events = connection.createStatement().executeQuery("SELECT * FROM events");
    events.next();
    for (int column = 1; column <= events.getMetaData().getColumnCount(); column++) {
      events.getMetaData().getColumnTypeName(column);
      events.getMetaData().isNullable(column);
      events.getObject(column);
    }
  }

  static void hikari() throws SQLException {
    HikariDataSource pool = new HikariDataSource();
    pool.setJdbcUrl(url);
    pool.setMaximumPoolSize(2);
    pool.setReadOnly(true);
    pool.setSchema("public");
    pool.setTransactionIsolation("TRANSACTION_REPEATABLE_READ");
    PreparedStatement large = pool.getConnection().prepareStatement(LARGE);
    large.setString(1, "open");
    large.setInt(2, 6);
    print("large", large.executeQuery(), "partition");
  }

  static void jdbi() {
    print("large", Jdbi.create(url).inTransaction(handle -> handle.select(LARGE, "open", 6f).mapTo(String.class).list()));
  }

  static void jooq() throws SQLException {
    var context = using(DriverManager.getConnection(url));
    var orders = context.meta().filterSchemas(schema -> schema.getName().equals("public")).getTables("orders").get(0);
    print("columns", orders.fieldStream().map(field -> field.getName()).toList());
    print("key", orders.getPrimaryKey().getFields().stream().map(field -> field.getName()).toList());
    var isLarge = field("status").eq("open").and(field("total").gt(6.0));
    print("large", context.selectFrom(orders).where(isLarge).orderBy(1).limit(5).fetch("partition"));
  }

  /** Reads the schema as jOOQ's code generator does. */
  static void jooqGenerator() throws SQLException {
    var database = new PostgresDatabase();
    database.setConnection(DriverManager.getConnection(url));
    var schemas = new SchemaMappingType().withInputSchema("public");
    database.setConfiguredCatalogs(List.of(new CatalogMappingType().withInputCatalog("").withSchemata(schemas)));
    database.setIncludes(new String[] {".*"});
    var schema = database.getSchema("public");
    print("tables", database.getTables(schema).stream().map(table -> table.getName()).toList());
    var orders = database.getTable(schema, "orders");
    print("columns", orders.getColumns().stream().map(column -> column.getName()).toList());
    print("key", orders.getPrimaryKey().getKeyColumns().stream().map(column -> column.getName()).toList());
    orders.getIndexes();
    print("none", database.getRoutines(schema));
    print("none", database.getSequences(schema));
    print("none", database.getEnums(schema));
    print("none", database.getDomains(schema));
    print("none", database.getUDTs(schema));
  }

  @Entity(name = "orders")
  public static class Order {
    @Id String partition;
    String status;
    double total;
    OffsetDateTime placed;
  }

  static void hibernate() {
    var configuration = new Configuration().addAnnotatedClass(Order.class);
    configuration.setProperty("hibernate.connection.url", url).setProperty("hibernate.hbm2ddl.auto", "validate");
    var session = configuration.buildSessionFactory().openSession();
    var query = session.createQuery("from orders where status = ?1 and total > ?2 order by id", Order.class);
    query.setParameter(1, "open").setParameter(2, 6.0).setMaxResults(5);
    print("large", query.list().stream().map(order -> order.partition).toList());
  }

  static void r2dbc() {
    var variables = System.getenv();
    String address = "r2dbc:postgresql://%s:%s@%s:%s/annals?sslMode=verify-full&sslRootCert=%s".formatted(
        variables.get("PGUSER"), variables.get("PGPASSWORD"), variables.get("PGHOST"), variables.get("PGPORT"),
        variables.get("PGSSLROOTCERT"));
    var connection = Flux.from(ConnectionFactories.get(address).create()).blockLast();
    var statement = connection.createStatement("SELECT * FROM orders WHERE status = $1 AND total > $2 ORDER BY 1");
    var results = Flux.from(statement.bind("$1", "open").bind("$2", 6f).fetchSize(1).execute());
    print("large", results.flatMap(result -> result.map(row -> row.get("partition"))).collectList().block());
  }

  static void print(String label, ResultSet rows, String column) throws SQLException {
    List<String> values = new ArrayList<>();
    while (rows.next()) {
      values.add(rows.getString(column));
    }
    print(label, values);
  }

  static void print(String label, List<?> values) {
    System.out.println(label + ": " + String.join(" ", values.stream().map(String::valueOf).toList()));
  }
}
