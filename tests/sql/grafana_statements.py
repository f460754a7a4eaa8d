"""What Grafana's PostgreSQL data source sends, and how it expands the macros of a query."""

import re

# "Save & test" sends an empty statement. Its text depends on Grafana's driver: lib/pq or pgx.
PINGS = [";", "-- ping"]

VERSION = "SELECT current_setting('server_version_num')::int/100 as version"
TIMESCALE_VERSION = "SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'"

ON_SEARCH_PATH = """quote_ident(table_schema) IN (
    SELECT CASE WHEN trim(s[i]) = '"$user"' THEN user ELSE trim(s[i]) END
    FROM generate_series(
            array_lower(string_to_array(current_setting('search_path'),','),1),
            array_upper(string_to_array(current_setting('search_path'),','),1)
        ) as i,
        string_to_array(current_setting('search_path'),',') s
)"""

# The query builder's list of tables.
TABLES = f"""SELECT
    CASE WHEN {ON_SEARCH_PATH}
        THEN quote_ident(table_name)
        ELSE quote_ident(table_schema) || '.' || quote_ident(table_name)
    END AS "table"
FROM information_schema.tables
WHERE quote_ident(table_schema) NOT IN ('information_schema', 'pg_catalog', '_timescaledb_cache',
    '_timescaledb_catalog', '_timescaledb_internal', '_timescaledb_config', 'timescaledb_information',
    'timescaledb_experimental')
ORDER BY CASE WHEN {ON_SEARCH_PATH} THEN 0 ELSE 1 END, 1"""


def columns(table):
    """Returns the query builder's statement for the columns of a table, whose name may have a schema."""
    return f"""SELECT quote_ident(column_name) AS "column", data_type AS "type"
FROM information_schema.columns
WHERE CASE WHEN array_length(parse_ident('{table}'),1) = 2
    THEN quote_ident(table_schema) = (parse_ident('{table}'))[1]
        AND quote_ident(table_name) = (parse_ident('{table}'))[2]
    ELSE quote_ident(table_name) = '{table}' AND {ON_SEARCH_PATH}
END"""


def expand(query, start, end, variables):
    """Replaces the macros and variables that the flights dashboard uses. Each variable is a list of strings."""
    seconds = {"1h": 3600, "1d": 86400}
    query = re.sub(r"\$__timeFilter\((\w+)\)", rf"\1 BETWEEN '{start}' AND '{end}'", query)
    query = re.sub(
        r"\$__timeGroupAlias\((\w+), '(\w+)'\)",
        lambda match: f'floor(extract(epoch from {match[1]})/{seconds[match[2]]})*{seconds[match[2]]} AS "time"',
        query,
    )
    query = query.replace("$__timeTo()", f"'{end}'")
    for name, values in variables.items():
        query = query.replace(f"${{{name}:sqlstring}}", ",".join(f"'{value}'" for value in values))
    assert "$" not in query, f"an unknown macro or variable: {query}"
    return query
