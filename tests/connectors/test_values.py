"""Every valid JSON value reaches its target unchanged, or is reported."""

import os
import subprocess

import pytest
from harness import annals, sql, until
from support import Connector, Sink, Worker, load, rejection, system

DEEP = "[" * 20_000 + "]" * 20_000
NOT_FOR_JSONB = [r'"a\u0000b"', r'"\ud83d"', r'{"\udc00":1}', "1e131072", "1e-16384", DEEP]
DUPLICATE_KEYS = r'{"a":1,"\u0061":2}'
PLAIN = ["1.2e3", "18446744073709551616", "1e400", r'"\\u0000 \ud83d\ude00"']


def append(connector, documents, metadata=False):
    """Appends JSON exactly as it is spelled, and returns a function that waits until a worker is past it."""
    for document in documents:
        options = ["--type", "T", "--data", document, *(["--metadata", document] if metadata else [])]
        [appended] = annals("stream", "append", f"{connector.name}-1", *options)
    return lambda worker: until("it has caught up", lambda: worker.metric("position") >= appended["position"])


def define(target):
    connector = Connector()
    return connector.apply(f"categories = ['{connector.name}']\nfrom = 'start'", target.replace("NAME", connector.name))


def test_the_table_of_events_takes_every_document():
    documents = [f'{{"v":{value}}}' for value in [*NOT_FOR_JSONB, DUPLICATE_KEYS, *PLAIN]]
    connector = define(system("postgres").head + "table = 'NAME'")
    caught_up = append(connector, documents, metadata=True)
    caught_up(Worker())
    assert connector("parked ls") == []
    originals = "convert_from(bytes, 'utf8'), convert_from(decode(metadata->>'base64', 'base64'), 'utf8')"
    rows = sql(f"select data is null, {originals} from {connector.name} where bytes is not null order by position")
    assert rows == [f"{'f' if DUPLICATE_KEYS in json else 't'}|{json}|{json}" for json in documents[: -len(PLAIN)]]
    for json in documents[-len(PLAIN) :]:
        assert sql(f"select count(*) from {connector.name} where data = '{json}' and metadata = data") == ["1"]


def test_the_table_of_events_takes_a_type_with_nul_and_keeps_the_original():
    connector = define(system("postgres").head + "table = 'NAME'\n[errors]\nattempts = 1")
    event = {"stream": f"{connector.name}-1", "data": {}, "metadata": {"$correlationId": "\0"}}
    last = load([event | {"type": "a\0b"}] * 120 + [event | {"type": r"a\u0000b"}])
    Worker()
    connector.wait(lambda status: status["position"] >= last or status["parked"])
    columns = (
        "type, decode(metadata->>'type_base64', 'base64'), decode(metadata->>'base64', 'base64') like '%correlationId%'"
    )
    rows = sql(f"select {columns} from {connector.name} order by position")
    assert rows == [r"a\u0000b|\x610062|t"] * 120 + [r"a\u0000b||t"]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("alter created_by set storage extended", "admin"),
        ("drop created_by", "no column"),
        ("alter created_by set default 'its own'", "its own"),
    ],
)
def test_the_table_of_events_gets_the_author_if_it_has_a_column_for_it(change, expected):
    connector = define(system("postgres").head + "table = 'NAME'")
    worker = Worker()
    append(connector, ["1"])(worker)
    worker.kill()

    sql(f"alter table {connector.name} {change}")
    append(connector, ["2"])(Worker())
    author = "coalesce(to_json(t)->>'created_by', 'no column')"
    assert sql(f"select {author} from {connector.name} t where data = '2'") == [expected]


def test_arguments_keep_their_values_or_are_parked():
    sql("create type mood as enum ('glad'); create domain document as jsonb; create domain counts as bigint[]")
    sql("""create table typed (arrival serial, big bigint, exact numeric, double float8, words text[], grid counts,
        moods mood[], documents jsonb[], document document, word text)""")
    stored = [
        ("big", "1.2e3", "1200"),
        ("big", "9007199254740993.0", "9007199254740993"),
        ("exact", "0.1234567890123456789012e2", "12.34567890123456789012"),
        ("words", r'["NULL",null,"a\"\\,}",""]', r'["NULL",null,"a\"\\,}",""]'),
        ("grid", "[[1e1,2],[3,null]]", "[[10,2],[3,null]]"),
        ("moods", '["glad"]', '["glad"]'),
        ("documents", '[[1],"a"]', '[[1],"a"]'),
        ("document", '"12"', '"12"'),
        ("word", r'"kept","other":"\ud83d"', '"kept"'),
    ]
    parked = [
        ("big", "1.5"),
        ("double", "9007199254740993"),
        ("words", "{}"),
        ("grid", "[[]]"),
        ("document", DUPLICATE_KEYS),
        ("word", r'"\ud83d"'),
        ("word", r'"\u0000"'),
    ]
    columns = ["big", "exact", "double", "words", "grid", "moods", "documents", "document", "word"]
    insert = f"insert into typed values (default, {', '.join(f'${n + 1}' for n in range(len(columns)))})"
    rule = f"on = [{{ sql = '{insert}', args = {[f'.data.{column}' for column in columns]} }}]"
    connector = define(f"{system('postgres').head}{rule}\n[errors]\nattempts = 1")
    caught_up = append(connector, [f'{{"{column}":{value}}}' for column, value, *_ in parked + stored])
    caught_up(Worker())
    assert [event["origin"] for event in connector("parked ls")] == [
        f"{n}@{connector.name}-1" for n in range(len(parked))
    ]
    values = ", ".join(f"to_json({column})" for column in columns)
    assert sql(f"select coalesce({values}) from typed order by arrival") == [value for *_, value in stored]


def test_a_value_that_would_be_rounded_or_lose_its_offset_is_parked():
    sql("""create domain price as numeric(10, 2); create table exact (arrival serial, euros numeric(10, 2), at timestamp,
        cash money, price price, double float8, doubles float8[], hundreds numeric(5, -2), named numeric(4, 1))""")
    stored = [
        ("euros", "1.230", "1.23"),
        ("euros", "123e-2", "1.23"),
        ("at", '"2024-01-01T10:00:00.5Z"', "2024-01-01 10:00:00.5"),
        ("at", '"2024-01-01 10:00-00:00"', "2024-01-01 10:00:00"),
        ("cash", "1.23", "1.23"),
        ("double", '"-Infinity"', "-Infinity"),
        ("double", '"0.1"', "0.1"),
        ("hundreds", "1200", "1200"),
        ("named", "1.2", "1.2"),
    ]
    parked = [
        *[("euros", value) for value in ["1.239", '" +.001"']],
        *[("at", f'"2024-01-01T10:00:00{zone}"') for zone in ["+05:00", "-00:30", "+10", " Europe/Paris"]],
        *[("cash", value) for value in ["1.239", '"$1,000.239"']],
        ("price", "1.239"),
        ("double", '"9007199254740993"'),
        ("doubles", '"{9007199254740993}"'),
        ("hundreds", "1250"),
        ("named", "1.26"),
        ("updated", "1.26"),
    ]
    columns = ["euros", "at", "cash", "price", "double", "doubles", "hundreds"]
    rules = {
        "insert into exact values (default, $1, $2, $3, $4, $5, $6, $7)": columns,
        'insert into exact (euros, "named") values (coalesce(null, null::numeric), $1)': ["named"],
        "update exact set euros = 1, named = $1 where false": ["updated"],
    }
    on = "".join(
        f"[[target.on]]\nsql = '{text}'\nargs = {[f'.data.{name}' for name in names]}\n"
        for text, names in rules.items()
    )
    connector = define(f"{system('postgres').head}{on}[errors]\nattempts = 1")
    caught_up = append(connector, [f'{{"{column}":{value}}}' for column, value, *_ in parked + stored])
    caught_up(Worker())
    assert [event["origin"] for event in connector("parked ls")] == [
        f"{n}@{connector.name}-1" for n in range(len(parked))
    ]
    value = "concat(euros, at, cash::numeric, double, hundreds, named)"
    assert sql(f"select {value} from exact where {value} <> '' order by arrival") == [value for *_, value in stored]


# The type of a column, the end of an insert into it, the values that are stored, and those that are parked.
SHORTENING = [
    (
        "date",
        "values ($1)",
        ["2024-01-02", "2024-01-02T00:00:00.000Z"],
        ["2024-01-02T10:00:00Z", "20240102 100000", "Jan 8 1999 T4"],
    ),
    ("date[]", "values ($1)", [["2024-01-02"]], [["2024-01-02 00:01"], "{2024-01-02 00:01}"]),
    ("name", "values ($1)", ["x" * 63], ["x" * 64, "ä" * 32]),
    ('"char"', "values ($1)", ["x"], ["xy", "ä"]),
    ("varchar(3)", "values ($1)", ["äb "], ["abc "]),
    ("timestamptz", "values ($1)", ["2024-01-02T10:00:00.1234560+01:00"], ["2024-01-02T10:00:00.1234567Z"]),
    ("timestamp(0)", "values ($1)", ["2024-01-02 10:00:00.000"], ["2024-01-02 10:00:00.5", "20240102T100000.5"]),
    ("time", "values ($1)", ["10:00:00.123456", "100000"], ["10:00:00.1234567", "2024-01-02 10:00"]),
    ("interval", "values ($1)", ["1.5 days", "PT0.000001S", "1.5 ms"], ["0.5 us", "00:00:00.0000001"]),
    ("interval", "values ($1)", ["2 years", "P1Y1.5DT1.5M"], ["1.55 years", "P1.55Y", "P0.01M", "PT1e-7S"]),
    (
        "timestamp",
        "values ($1)",
        ["2024-01-01", "infinity"],
        ["2024-01-01 100000+05", "2024-01-01 PST 10:00", "2024-01-01 +05"],
    ),
    ("timetz", "values ($1)", ["10:00+05:00"], ["Jan 8 2024 04:05"]),
    ("tsrange", "values ($1)", ['["2024-01-01 10:00",)', "empty"], ["[2024-01-01T10:00:00+05:00,)"]),
    ("tstzrange", "values ($1)", ["[2024-01-01T10:00:00.5+05:00,)"], ["[2024-01-01T10:00:00.1234567Z,)"]),
    ("daterange", "values ($1)", ["[2024-01-01, 2024-01-03)"], ["(,2024-01-01T10:00:00]"]),
    ("oid", "values ($1)", [0, 4294967295], [-1, "010"]),
    ("interval(0)", "values ($1)", ["2000 ms"], ["1500 ms"]),
    ("interval day", "values ($1)", [], ["1 day 2 hours"]),
    ("numeric(4, 1)", "values (0 + $1::numeric)", [1.2], [1.26]),
    ("numeric(4, 1)", "select $1::numeric", [1.2], [1.26]),
    ("numeric(4, 1)", "values ($1) -- a comment", [1.2], [1.26]),
    ("numeric(4, 1)", "values (0) on conflict (id) do update set v = $1", [1.2], [1.26]),
    ("numeric(4, 1)", "values ($1::text::numeric)", [1.26], []),
    ("numeric", "values ($1) on conflict (id) do update set v = $1, other = 1", [1.26], []),
]


def test_a_value_that_would_be_shortened_is_parked():
    connector, rules, events, expected = Connector(), "", [], []
    for case, (column, statement, stored, parked) in enumerate(SHORTENING):
        other = ", other numeric(3, 0)" if "other" in statement else ""
        sql(f"create table short{case} (id serial primary key, v {column}{other})")
        rules += (
            f"[[target.on]]\ntype = 'T{case}'\nsql = 'insert into short{case} (v) {statement}'\nargs = ['.data.v']\n"
        )
        expected += [(f"T{case}", value) for value in parked]
        events += [
            {"stream": f"{connector.name}-1", "type": f"T{case}", "data": {"v": value}} for value in parked + stored
        ]
    connector.apply(
        f"categories = ['{connector.name}']\nfrom = 'start'", f"{system('postgres').head}{rules}[errors]\nattempts = 1"
    )
    last, worker = load(events), Worker()
    until("it has caught up", lambda: worker.metric("position") >= last)

    parked_events = [events[int(event["origin"].split("@")[0])] for event in connector("parked ls")]
    assert [(event["type"], event["data"]["v"]) for event in parked_events] == expected
    for case, (_, _, stored, _) in enumerate(SHORTENING):
        assert sql(f"select count(*) from short{case}") == [str(len(stored))]


def test_a_column_is_widened_while_the_connector_runs():
    sink, _ = Sink("postgres"), Worker()
    sink.append(1)
    until("the statement has been used", lambda: sink.system.read(sink.name))
    sql(f"alter table {sink.name} alter n type bigint")
    append(sink, ['{"n":5000000000}'])
    until("it is done", lambda: len(sink.system.read(sink.name)) == 2 or sink("parked ls"))
    assert [row["n"] for row in sink.system.read(sink.name)] == [0, 5_000_000_000]


def test_a_rule_can_call_a_procedure():
    sql("create table called (n int[]); create procedure note(n int[]) begin atomic insert into called values (n); end")
    connector = define(system("postgres").head + "on = [{ sql = 'call note($1)', args = ['.data'] }]")
    append(connector, ["[1,2]"])
    Worker()
    until("it has been called", lambda: sql("select n from called") == ["{1,2}"])


def test_apply_finds_what_would_fail_later():
    sql(
        "create table narrow (n int, euros numeric(10, 2)); create role guest login; grant create on schema public to guest"
    )
    head = f"name = 'a'\nsource = {{ stream = 'narrow', from = 'end' }}\n[target]\n{system('postgres').head}"
    rule = "on = [{ sql = 'insert into narrow values ($1)', args = ['.data'] }]"
    assert "position" in rejection(head + "table = 'narrow'", "--dry-run")
    assert "ON CONFLICT" in rejection(head + rule.replace("($1)", "($1) on conflict (n) do nothing"), "--dry-run")
    assert "permission denied" in rejection(head.replace("user=app", "user=guest") + rule, "--dry-run")

    annals("stream", "append", "narrow", "--type", "T", "--data", "5000000000")
    command = [os.environ["SERVER"], "connector", "apply", "/dev/stdin", "--dry-run"]
    assert "out of range" in subprocess.run(command, input=head + rule, capture_output=True, text=True).stderr
    rounding = head + rule.replace("($1)", "(1, $1)")
    assert (
        "narrow.euros is numeric(10,2)"
        in subprocess.run(command, input=rounding, capture_output=True, text=True).stderr
    )
    subprocess.run(command, input=head + "table = 'never_made'", text=True, check=True)
    assert sql("select count(*), to_regclass('never_made') from narrow") == ["0|"]


def test_pgbouncer_in_transaction_mode_gets_every_row_and_keeps_no_state():
    pool = system("pgbouncer")
    state = """select current_setting('lock_timeout'), current_setting('idle_in_transaction_session_timeout'),
        (select count(*) from pg_prepared_statements)"""
    assert pool.on_each_connection(state) == ["0|0|0"] * 2
    sink = Sink("pgbouncer", "[errors]\nattempts = 1")
    copy = Connector().apply(sink.source, f"kind = 'postgres'\nurl = '{pool.url}'\ntable = 'pooled'")
    sql(f"create domain lucky as int check (value <> 13); alter table {sink.name} alter n type lucky")
    Worker()
    sink.append(300)
    sink.verify(without=[13])
    copy.wait(lambda status: status["position"] >= sink.last)
    assert sql("select count(*) from pooled") == ["300"]
    assert pool.on_each_connection(state) == ["0|0|0"] * 2


@pytest.mark.parametrize("kind", ["parquet", "ndjson"])
def test_a_column_of_a_file_has_the_value_or_the_reason(kind):
    sink = Sink(kind, "columns.v = { value = '.data.v', type = 'integer' }")
    values = ["1.2e3", "10.00", r'7,"other":"\u0000"', "null", "1.5", "9223372036854775808"]
    caught_up = append(sink, [f'{{"v":{value}}}' for value in values])
    worker = Worker()
    caught_up(worker)
    assert sink.system.select(sink.name, "v") == [(1200,), (10,), (7,), (None,), (None,), (None,)]
    assert sink.system.select(sink.name, "column_errors is not null") == [(False,)] * 4 + [(True,)] * 2
    assert "column_errors" in worker.log.read_text()


def test_a_body_is_json_with_the_values_of_the_event_or_is_not_sent():
    sink = Sink("http", """body = '{user: .metadata.user, v: .["data"].v, twice: (.metadata.n * 2)}'""")
    values = [r'1,"n":1,"other":"\ud83d"', r'"\ud83d","n":1', '1,"n":1e999']
    caught_up = append(sink, [f'{{"user":"ada","v":{value}}}' for value in values], metadata=True)
    caught_up(Worker())
    assert len(sink("parked ls")) == 2
    assert [(body["user"], body["v"], body["twice"]) for body in sink.system.read(sink.name)] == [("ada", 1, 2)]


@pytest.mark.parametrize(
    ("kind", "columns", "column", "expected"),
    [
        ("ndjson", "", "createdBy", "admin"),
        ("parquet", "", "created_by", "admin"),
        ("parquet", "columns.created_by = { value = '.data.by', type = 'text' }", "created_by", "ada"),
    ],
)
def test_a_file_has_the_author_unless_the_definition_has_a_column_of_that_name(kind, columns, column, expected):
    sink = Sink(kind, columns)
    append(sink, ['{"by":"ada"}'])(Worker())
    assert sink.system.select(sink.name, column) == [(expected,)]


def test_parquet_tells_binary_content_from_json():
    sink = Sink("parquet")
    json = '{"base64":"/wA="}'
    binary = {"stream": f"{sink.name}-1", "type": "T", "dataBase64": "/wA=", "metadataBase64": "/wA="}
    load([binary])
    append(sink, [json], metadata=True)(Worker())
    rows = sink.system.select(sink.name, '"json", data, data_base64, metadata, metadata_base64')
    assert rows == [(False, None, "/wA=", None, "/wA="), (True, json, None, json, None)]
