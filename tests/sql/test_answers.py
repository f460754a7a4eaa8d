"""annals-sql may reject a statement, but must not give another answer than PostgreSQL.

The files in `answers/` have statements that end with a semicolon at the end of a line. Names, types and the text
of all values are compared; the order of rows only if the statement has ORDER BY outside of brackets.
"""

import itertools
import os
import random
import re
import statistics
from datetime import timedelta
from pathlib import Path

import oracle
import pytest
import random_queries
from support import FULL

ANSWERS = Path(__file__).parent / "answers"
REJECTED = ANSWERS.parent / "rejected.sql"
ZONES = ["UTC", "America/New_York", "Europe/Berlin", "Asia/Kolkata"]
RANDOM_STATEMENTS = 2000 if FULL else 300
SEED = int(os.environ.get("SEED", "1"))


@pytest.fixture(scope="module")
def annals(single, single_sql, postgres):
    oracle.load(single, postgres)
    with single_sql.connect(prepare_threshold=None) as connection:
        yield connection


def statements(path):
    text = re.sub(r"(?m)^--.*\n", "", path.read_text())
    return [statement.strip() for statement in text.split(";\n") if statement.strip()]


def is_ordered(statement):
    while (outer := re.sub(r"\([^()]*\)", "", statement)) != statement:
        statement = outer
    return "ORDER BY" in statement


def difference(statement, expected, actual, message):
    if expected.rows and actual.rows and expected.columns == actual.columns:
        pairs = [pair for pair in zip(expected.rows, actual.rows, strict=False) if pair[0] != pair[1]]
        return f"{statement}\n  {len(expected.rows)} and {len(actual.rows)} rows; first difference: {pairs[:1]}"
    return f"{statement}\n  PostgreSQL: {str(expected)[:400]}\n  Annals:     {str(actual)[:400]} {message or ''}"


def set_zone(zone, *connections):
    for connection in connections:
        connection.execute(f"SET TIME ZONE '{zone}'")


@pytest.mark.parametrize("path", sorted(ANSWERS.glob("*.sql")), ids=lambda path: path.stem)
def test_statements_have_the_answers_of_postgresql(annals, postgres, path):
    differences = []
    for zone in ZONES if path.stem == "time" else ["UTC"]:
        set_zone(zone, annals, postgres)
        for statement in statements(path):
            expected, reason = oracle.ask(postgres, statement, is_ordered(statement))
            actual, message = oracle.ask(annals, statement, is_ordered(statement))
            # Without this, a typing mistake would fail in both and compare nothing.
            if (reason is not None) != (path.stem == "errors"):
                differences.append(f"{statement}\n  is in the wrong file: {reason}")
            elif actual != expected:
                differences.append(f"[{zone}] {difference(statement, expected, actual, message)}")
    assert not differences, "\n".join(differences)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT 1::numeric(20, 2), 1::numeric(3), 1::numeric(3, -1), 1.5, 1::numeric(4, 2) + 1",
        "SELECT a, sum(a), sum(a)::numeric(9, 1) FROM t GROUP BY a ORDER BY 1 LIMIT 1",
        "SELECT a, b FROM t GROUP BY ROLLUP (a, b)",
        "SELECT DISTINCT a, x.b FROM t x FULL JOIN t y USING (a)",
        "SELECT a, a, a FROM t UNION SELECT a, b, 0.125 FROM t",
        "SELECT a FROM t EXCEPT SELECT a FROM t",
        "SELECT a::numeric, greatest(a, NULL), CASE WHEN a > 0 THEN a END, ARRAY[a], (ARRAY[a])[1] FROM t",
        "SELECT a FROM t LEFT JOIN (SELECT b AS a FROM t) u USING (a)",
        "SELECT coalesce(a, a), coalesce(a, b), greatest(a, a), greatest(a, 1e9), nullif(a, 0) FROM t",
        "SELECT CASE WHEN a > 0 THEN a ELSE a END, CASE WHEN a > 0 THEN a ELSE b END FROM t",
        "SELECT (SELECT a FROM t), (SELECT b FROM t WHERE a = x.a ORDER BY a LIMIT 1) FROM t x",
        "VALUES (1::numeric(4, 2), 1::numeric(4, 2)), (2::numeric(4, 2), 0.125)",
        """SELECT * FROM json_to_recordset('[{"a": 1}]') r(a numeric(7, 3))""",
        "SELECT * FROM (WITH RECURSIVE r(n) AS"
        " (SELECT a FROM t UNION SELECT (n + 1)::numeric(4, 2) FROM r WHERE n < 3) SELECT n FROM r) r",
    ],
)
def test_a_numeric_reports_its_precision_and_scale(annals, postgres, statement):
    def modifiers(connection):
        # PostgreSQL describes a result after it has folded constants.
        table = "WITH t(a, b) AS MATERIALIZED (SELECT 1::numeric(4, 2), 1::numeric(9, 3))"
        result = connection.execute(f"{table} {statement}").pgresult
        return [result.fmod(column) for column in range(result.nfields)]

    assert modifiers(annals) == modifiers(postgres)


EQUAL_VALUES = {
    "numbers": [
        "SELECT 0",
        "SELECT 0::bigint",
        "SELECT 0.0000",
        "SELECT 0::numeric(5, 2)",
        "SELECT 0::numeric(5, 1)",
        "SELECT 0::numeric(6, 3)::numeric",
        "SELECT '-0'::real",
        "SELECT '-0'::float8",
        "SELECT 0::float8",
    ],
    "sources": [
        "SELECT 1.0000",
        "SELECT 1::numeric(5, 1)",
        "SELECT (SELECT 1::numeric(5, 2))",
        "SELECT (SELECT 1::numeric(5, 2))::numeric",
        "SELECT nullif(1::numeric(5, 2), 0)",
        "SELECT CASE WHEN true THEN 1::numeric(5, 2) END",
        "SELECT coalesce(1::numeric(5, 2), NULL)",
        "SELECT (ARRAY[1::numeric(5, 2)])[1]",
        "VALUES (1::numeric(5, 2)), (NULL)",
        "SELECT 1::numeric(5, 2) UNION SELECT 2::numeric(5, 2)",
        "WITH w AS (SELECT 1::numeric(5, 2)) SELECT * FROM w",
        "SELECT x FROM (SELECT 1::numeric(5, 2) x) a LEFT JOIN (SELECT 1 x) b USING (x)",
    ],
    "arrays": [
        "SELECT ARRAY[1.000]",
        "SELECT ARRAY[1::numeric(5, 2)]",
        "SELECT ARRAY[1::numeric(5, 1)]::numeric[]",
        "SELECT ARRAY(SELECT 1::numeric(6, 4))",
        "SELECT array_agg(1::numeric(7, 5))",
    ],
    "strings": ["SELECT 'a'::text", "SELECT 'a'::varchar", "SELECT 'a'::varchar(3)", "SELECT 'a'::name"],
}


@pytest.mark.parametrize("kind", EQUAL_VALUES)
@pytest.mark.parametrize("join", ["INNER", "LEFT", "RIGHT", "FULL"])
def test_a_shared_column_of_a_join_has_the_value_of_the_same_side(annals, postgres, join, kind):
    for left, right in itertools.product(EQUAL_VALUES[kind], repeat=2):
        for written in f"{join} JOIN ({right}) b(x) USING (x)", f"NATURAL {join} JOIN ({right}) b(x)":
            statement = f"SELECT x FROM ({left}) a(x) {written}"
            assert oracle.ask(annals, statement, False) == oracle.ask(postgres, statement, False), statement


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT 1.25::numeric(5, 2) UNION ALL SELECT $1",
        "SELECT $1 UNION SELECT 2",
        "SELECT 1 INTERSECT (SELECT $1 LIMIT 1)",
        "SELECT 2::bigint EXCEPT SELECT $1 FROM pi() GROUP BY pi",
        "SELECT true UNION SELECT false UNION SELECT $1",
        "SELECT $1 UNION SELECT $1",
        "SELECT $1 UNION SELECT $1::int",
        "SELECT $1 UNION SELECT $1 UNION SELECT 1",
        "SELECT 1 UNION SELECT DISTINCT $1",
        "SELECT 1 UNION SELECT * FROM (SELECT $1) t",
        "WITH RECURSIVE r(n) AS (SELECT 0 UNION SELECT $1 FROM r) SELECT n FROM r",
        "SELECT $1",
        "SELECT $1, count(*) FROM pi() ORDER BY 1",
    ],
)
def test_a_parameter_in_a_select_list_gets_its_type_from_a_set_operation(annals, postgres, statement):
    def outcome(connection):
        prepared = connection.pgconn.prepare(b"", statement.encode())
        if prepared.error_message:
            return prepared.error_field(ord("C"))
        described = connection.pgconn.describe_prepared(b"")
        result = connection.pgconn.exec_prepared(b"", [b"1"])
        values = sorted(result.get_value(row, 0) for row in range(result.ntuples))
        return described.param_type(0), described.ftype(0), result.status, values

    assert outcome(annals) == outcome(postgres)


def test_there_are_enough_statements():
    assert sum(len(statements(path)) for path in ANSWERS.glob("*.sql")) >= 200


def test_what_the_documentation_lists_as_rejected_is_rejected(annals, postgres):
    for statement in statements(REJECTED):
        assert oracle.ask(postgres, statement, False)[1] is None, statement
        sqlstate = oracle.ask(annals, statement, False)[0].sqlstate
        assert sqlstate in ("0A000", "42883", "42803", "2201B", "22007", "22008", "22023"), statement


ARGUMENTS = r"""
    NULL ; '1' ; 'a' ; '' ; true ; 0 ; 1 ; -1 ; 2 ; 7 ; 3::int2 ; -32768::int4::int2 ; 5::int8 ; -9223372036854775808
    0.0 ; 0.5 ; -2.50 ; 1234.5678 ; 1e-20 ; 0::float8 ; 2.5::float8 ; -0.1::float8 ; 1e300::float8 ; 'NaN'::float8
    0.1::real ; -2.5::real ; 3e38::real ; 'NaN'::real
    '-Infinity'::float8 ; NULL::int ; NULL::text ; ''::text ; 'a'::text ; 'Zoë a-b'::text ; '2'::text ; ' 1.50 '::text
    'day'::text ; 'epoch'::text ; 'Europe/Berlin'::text ; '%a_'::text ; '(a)*'::text ; '\x61ff'::bytea
    date '2024-03-10' ; time '23:59:59.5' ; timestamp '2024-11-03 01:30' ; timestamptz '1969-12-31 23:59:59.25Z'
    interval '1 mon -1 day 0.5 sec' ; interval '36 hours' ; '{"a": [1, null], "1": "b"}'::json ; '[1, "a", {}]'::json
    ' 1.0 '::json ; '{"a": 1.0}'::jsonb ; '["a", [2]]'::jsonb ; '"a"'::jsonb ; 'null'::jsonb ; '2.5'::jsonb
    ARRAY['a', '1'] ; ARRAY[1, NULL] ; '{}'::text[] ; '00000000-0000-0000-0000-00000000000a'::uuid
"""
TYPES = """
    bool int2 int4 int8 numeric real float8 text bytea uuid json jsonb date time timestamp timestamptz interval text[]
"""


def random_call(chance, names, arguments):
    """Returns a call of a function, an operator or a cast. Most of them have arguments that do not fit."""
    name = chance.choice(names)
    values = [f"({value})" for value in chance.choices(arguments, k=chance.choice([1, 1, 2, 2, 2, 3]))]
    if name == "::":
        return f"{values[0]}::{chance.choice(TYPES.split())}"
    if name[0].isalpha():
        return f"{name}({', '.join(values)})"
    return f"{values[0]} {name} ({chance.choice(arguments)})"


def count_same_answers(annals, postgres, statements):
    """Returns the number of statements that are not rejected. These must have PostgreSQL's rows, in any order."""
    answered = 0
    differences = []
    for statement in statements:
        actual, message = oracle.ask(annals, statement, False)
        if actual.sqlstate in (None, "XX000"):
            answered += 1
            expected, _ = oracle.ask(postgres, statement, False)
            if actual != expected:
                differences.append(difference(statement, expected, actual, message))
    assert not differences, "\n".join(sorted(differences, key=len))
    return answered


def test_random_calls_are_rejected_or_have_the_answers_of_postgresql(annals, postgres):
    chance = random.Random(SEED)
    reference = (ANSWERS.parents[2] / "docs/reference/sql.md").read_text()
    table = reference.split("| kind | names |")[1].split("| windows |")[0].replace("\\|", "|")
    names = [name for name in re.findall("`(.*?)`", table) if name == name.lower()]
    names += ["coalesce", "nullif", "greatest"] + ["=", "<", "+", "-", "||"] * 3 + ["::"] * 15
    arguments = [argument.strip() for argument in re.split(";|\n", ARGUMENTS.strip())]
    set_zone("America/New_York", annals, postgres)

    # A call for which PostgreSQL has no overload must not find one here either.
    calls = [f"SELECT {random_call(chance, names, arguments)}" for _ in range(RANDOM_STATEMENTS * 10)]
    assert count_same_answers(annals, postgres, calls) > RANDOM_STATEMENTS


def test_random_expressions_have_the_precedences_of_postgresql(annals, postgres):
    chance = random.Random(SEED)
    candidates = [f"SELECT {random_queries.unbracketed(chance)}" for _ in range(RANDOM_STATEMENTS * 5)]
    valid = [statement for statement in candidates if oracle.ask(postgres, statement, False)[1] is None]
    assert count_same_answers(annals, postgres, valid) > RANDOM_STATEMENTS


def test_random_nested_queries_have_the_answers_of_postgresql(annals, postgres):
    queries = random_queries.Queries(random.Random(SEED))
    candidates = [queries.statement() for _ in range(RANDOM_STATEMENTS // 2)]
    valid = [statement for statement in candidates if oracle.ask(postgres, statement, False)[1] is None]
    answered = count_same_answers(annals, postgres, valid)
    assert answered > RANDOM_STATEMENTS // 3, f"only {answered} of {len(valid)} are answered"


def quote(value):
    if value is None:
        return "NULL"
    return str(value) if isinstance(value, int) else "'" + str(value).replace("'", "''") + "'"


class Generator:
    """Makes random statements on one table from the values that it has, and from their neighbors."""

    def __init__(self, chance, postgres, table, key, columns):
        self.chance = chance
        self.table = table
        self.key = key
        self.values = {}
        for column in columns:
            rows = postgres.execute(f"SELECT {column} FROM {table} WHERE {column} IS NOT NULL ORDER BY {key}")
            self.values[column] = [value for (value,) in rows]

    def value(self, column):
        value = self.chance.choice(self.values[column])
        step = self.chance.choice([-1, 0, 0, 0, 1])
        match value:
            case _ if self.chance.random() < 0.03:
                return None
            case bool() | float():
                return value
            case int():
                return self.chance.choice([value + step] * 9 + [-1, 0, 2**63 - 1])
            case str():
                return self.chance.choice([value] * 9 + ["", "none", "deleted-1", "expired", "$ce-order", "$all"])
            case _:
                return value + timedelta(microseconds=step)

    def test(self):
        chance = self.chance
        column = chance.choice(list(self.values))
        sample = chance.choice(self.values[column])
        first, *others = [quote(self.value(column)) for _ in range(chance.randint(2, 6))]
        comparison = chance.choice(["=", "=", "<>", "<", "<=", ">", ">="])
        negation = chance.choice(["", "", "NOT "])
        tests = [
            f"{column} {comparison} {first}",
            f"{first} {comparison} {column}",
            f"{column} {negation}IN ({', '.join(others)})",
            f"({column} = {first} OR {column} = {others[0]})",
            f"{column} {negation}BETWEEN {first} AND {others[0]}",
            f"{column} IS {negation}NULL",
        ]
        if isinstance(sample, str):
            pattern = sample[: chance.randint(0, len(sample))] + chance.choice(["%", "%", "", "_", "%1", "\\_%"])
            tests += [f"{column} {negation}LIKE {quote(pattern)}"] * 2
        elif isinstance(sample, bool):
            tests += [f"{negation}{column}"] * 2
        elif hasattr(sample, "date"):
            unit = chance.choice(["hour", "day", "week", "month"])
            tests += [
                f"{column}::date {comparison} '{sample.date()}'",
                f"date_trunc('{unit}', {column}) {comparison} date_trunc('{unit}', {quote(sample)}::timestamptz)",
            ]
        return chance.choice(tests)

    def boundaries(self, columns):
        """Yields each comparison of each column with its median, so that a range that is off by one changes a count."""
        for column in columns:
            median = quote(statistics.median_low(self.values[column]))
            for comparison in ["=", "<", "<=", ">", ">="]:
                yield f"SELECT count(*) FROM {self.table} WHERE {column} {comparison} {median}"

    def predicate(self, depth):
        shapes = ["{}"] * 2 + ["{} AND {}"] * 4 + ["({} OR {})", "NOT ({})"]
        if depth == 0:
            return self.test()
        return self.chance.choice(shapes).format(*(self.predicate(self.chance.randrange(depth)) for _ in range(2)))

    def statement(self):
        chance = self.chance
        source = f"FROM {self.table} WHERE {self.predicate(chance.randrange(3))}"
        columns = ", ".join([self.key, *chance.sample(list(self.values), 2)])
        limit = chance.choice(["", f" LIMIT {chance.randrange(9)}", f" LIMIT 5 OFFSET {chance.randrange(9)}"])
        direction = chance.choice(["", " DESC"])
        order = [
            column + chance.choice([direction] * 4 + [" DESC", " NULLS FIRST", " DESC NULLS LAST"])
            for column in chance.sample(list(self.values), chance.choice([0, 0, 1, 1, 2]))
        ]
        ordered = f"SELECT {columns} {source} ORDER BY {', '.join([*order, self.key + direction])}{limit}"
        counted = f"SELECT count(*) FROM (SELECT 1 {source}{limit}) matching"
        return chance.choice([ordered, ordered, ordered, counted, f"SELECT {columns} {source}"])


def test_random_predicates_select_the_same_rows_with_and_without_pushdown(annals, postgres):
    chance = random.Random(SEED)
    event_columns = ["position", "stream", "category", "revision", "type", "created", "correlation_id"]
    flight_columns = ["partition", "status", "delay", "load", '"full"', "due", "gate"]
    events = Generator(chance, postgres, "events", "position", event_columns)
    flights = Generator(chance, postgres, "flights", "partition", flight_columns)
    streams = Generator(chance, postgres, "streams", "stream", ["stream", "category", "events", "last_position"])

    cases = [*events.boundaries(["position", "revision", "created"]), *flights.boundaries(["gate", "delay", "due"])]
    cases += [chance.choice([events] * 12 + [flights] * 7 + [streams]).statement() for _ in range(RANDOM_STATEMENTS)]

    with_rows = 0
    for number, statement in enumerate(cases):
        zone = ZONES[number * len(ZONES) // len(cases)]
        set_zone(zone, annals, postgres)
        expected, reason = oracle.ask(postgres, statement, is_ordered(statement))
        assert reason is None, statement
        with_rows += expected.rows not in ([], [[b"0"]])
        for pushdown in ["off", "on"]:
            annals.execute(f"SET annals.pushdown = {pushdown}")
            actual, message = oracle.ask(annals, statement, is_ordered(statement))
            if actual != expected:
                pytest.fail(f"[pushdown {pushdown}, {zone}] {difference(statement, expected, actual, message)}")
    assert with_rows > len(cases) / 2
