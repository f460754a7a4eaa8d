import java.sql.*;
import java.time.OffsetDateTime;
import java.util.*;

/** Prints what PostgreSQL's JDBC driver sees. Arguments: the URL, and the number of rows to stream. */
public class Jdbc {
  public static void main(String[] arguments) throws SQLException {
    try (Connection connection = DriverManager.getConnection(arguments[0])) {
      DatabaseMetaData metadata = connection.getMetaData();
      print("schemas", metadata.getSchemas(), "TABLE_SCHEM");
      print("tables", metadata.getTables(null, null, "departures", new String[] {"TABLE"}), "TABLE_SCHEM");
      print("columns", metadata.getColumns(null, "public", "departures", "%"), "COLUMN_NAME", "TYPE_NAME");
      print("key", metadata.getPrimaryKeys(null, "public", "departures"), "COLUMN_NAME", "KEY_SEQ");
      print("indexes", metadata.getIndexInfo(null, "public", "departures", false, true), "INDEX_NAME", "COLUMN_NAME");
      print("foreign keys", metadata.getImportedKeys(null, "public", "departures"), "FK_NAME");
      print("catalogs", metadata.getCatalogs(), "TABLE_CAT");
      System.out.println("keywords: " + metadata.getSQLKeywords().contains("ilike"));

      // From its fifth use on, the driver names the statement and uses the binary format.
      String byRevision = "SELECT (data->>'delay')::int, created, id FROM events WHERE stream = ? AND revision = ?";
      try (PreparedStatement statement = connection.prepareStatement(byRevision)) {
        List<Integer> delays = new ArrayList<>();
        for (int flight = 0; flight < 10; flight++) {
          statement.setString(1, "departure-" + flight);
          statement.setLong(2, 7);
          ResultSet row = statement.executeQuery();
          row.next();
          delays.add(row.getInt(1));
          Objects.requireNonNull(row.getObject(2, OffsetDateTime.class));
          Objects.requireNonNull(row.getObject(3, UUID.class));
        }
        System.out.println("delays: " + delays);
      }

      connection.setAutoCommit(false);
      try (PreparedStatement statement =
          connection.prepareStatement("SELECT n, repeat('x', 300) || n FROM generate_series(1, ?) AS n")) {
        statement.setInt(1, Integer.parseInt(arguments[1]));
        statement.setFetchSize(1000);
        ResultSet rows = statement.executeQuery();
        long sum = 0;
        while (rows.next()) {
          sum += rows.getLong(1);
        }
        System.out.println("sum: " + sum);
      }
      connection.commit();
    }
  }

  static void print(String label, ResultSet rows, String... columns) throws SQLException {
    List<String> lines = new ArrayList<>();
    while (rows.next()) {
      StringJoiner line = new StringJoiner(" ");
      for (String column : columns) {
        line.add(rows.getString(column));
      }
      lines.add(line.toString());
    }
    System.out.println(label + ": " + lines);
  }
}
