//! What expressions return, and which statements are rejected. The expected values are those of PostgreSQL 15.

use super::plan::{Expr, Node, Row};
use super::*;

/// Binds a statement for a session without projections.
pub(super) fn program(sql: &str, settings: &Settings) -> Result<Program> {
    let statement = parse_one(sql)?;
    let (query, _) = classify(&statement)?;
    Binder::new(settings, Some(&[]), Vec::new()).bind(query)
}

pub(super) fn context(zone: &str) -> Context {
    let settings = Settings {
        time_zone: Zone::parse(zone).expect("a time zone"),
        ..Settings::default()
    };
    Context {
        settings,
        now: 0,
        position: None,
        catalog: Arc::new(Catalog::new("admin", &[])),
        session: None,
    }
}

fn expression(sql: &str, settings: &Settings) -> Result<Expr> {
    let program = program(&format!("SELECT {sql}"), settings)?;
    let Node::Compute(mut columns) = program.query.node else {
        panic!("{sql} is no scalar expression");
    };
    Ok(columns.remove(0).1)
}

fn evaluate(sql: &str, context: &Context) -> Result<String> {
    let expression = expression(sql, &context.settings)?;
    match expression.evaluate(&Row::empty(context))? {
        Value::Null => Ok("NULL".to_owned()),
        value => value.to_text(context.zone()),
    }
}

/// Checks the text of each expression in a time zone, or its SQLSTATE if it fails.
#[track_caller]
fn assert_values(zone: &str, cases: &[(&str, &str)]) {
    let context = context(zone);
    for (sql, expected) in cases {
        let actual =
            evaluate(sql, &context).unwrap_or_else(|error| format!("ERROR {}", error.code));
        assert_eq!(actual, *expected, "{sql}");
    }
}

#[track_caller]
fn assert_types(cases: &[(&str, &str)]) {
    for (sql, expected) in cases {
        let expression = expression(sql, &Settings::default()).expect(sql);
        assert_eq!(expression.ty.to_string(), *expected, "{sql}");
    }
}

#[test]
fn a_number_has_the_narrowest_type_that_holds_it() {
    let cases = [
        ("2147483647", "integer"),
        ("2147483648", "bigint"),
        ("-2147483648", "integer"),
        ("9223372036854775808", "numeric"),
        ("1.0", "numeric"),
        ("1e3", "numeric"),
    ];
    assert_types(&cases);
}

#[test]
fn an_operation_has_the_widest_type_of_its_operands() {
    let cases = [
        ("1::int2 + 1::int2", "smallint"),
        ("1::int2 + 1", "integer"),
        ("1 + 1::int8", "bigint"),
        ("1::int8 + 1.0", "numeric"),
        ("1.0 + 1::float8", "double precision"),
        ("1 + '1'", "integer"),
        ("coalesce(NULL, 1, 1.5)", "numeric"),
        ("coalesce(NULL, NULL)", "text"),
        ("ARRAY[1, 2.5]", "numeric[]"),
        ("current_date - current_date", "integer"),
        (
            "current_date + interval '1 day'",
            "timestamp without time zone",
        ),
    ];
    assert_types(&cases);
}

#[test]
fn integer_arithmetic_truncates_and_never_wraps() {
    let cases = [
        ("-7 / 2", "-3"),
        ("-7 % 2", "-1"),
        ("2147483646 + 1", "2147483647"),
        ("2147483647 + 1", "ERROR 22003"),
        ("32767::int2 + 1::int2", "ERROR 22003"),
        ("9223372036854775807 + 1", "ERROR 22003"),
        ("-9223372036854775808 / -1", "ERROR 22003"),
        ("1 / 0", "ERROR 22012"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn a_numeric_is_exact_and_keeps_its_scale() {
    let cases = [
        ("0.1 + 0.2", "0.3"),
        ("1.50 + 1", "2.50"),
        ("1.50 * 2.0", "3.000"),
        ("1 / 3.0", "0.33333333333333333333"),
        ("10 / 4.0", "2.5000000000000000"),
        ("1.0 = 1.00", "t"),
        ("1.5e-3", "0.0015"),
        ("round(-2.5)", "-3"),
        ("round(1250.0, -2)", "1300"),
        ("99.994::numeric(4, 2)", "99.99"),
        ("99.995::numeric(4, 2)", "ERROR 22003"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn a_float_is_printed_with_the_shortest_digits() {
    let cases = [
        ("0.1::float8 + 0.2::float8", "0.30000000000000004"),
        ("1e14::float8", "100000000000000"),
        ("1e15::float8", "1e+15"),
        ("0.0001::float8", "0.0001"),
        ("0.00001::float8", "1e-05"),
        ("'-inf'::float8", "-Infinity"),
        ("'NaN'::float8 > 'Infinity'::float8", "t"),
        ("'-0'::float8 = 0::float8", "t"),
        ("'1e999'::float8", "ERROR 22003"),
        ("1e308::float8 * 10", "ERROR 22003"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn a_cast_to_an_integer_rounds_a_float_to_even_and_a_numeric_away_from_zero() {
    let cases = [
        ("2.5::int", "3"),
        ("(-2.5)::int", "-3"),
        ("2.5::float8::int", "2"),
        ("3.5::float8::int", "4"),
        ("2147483647.5::int", "ERROR 22003"),
        ("'NaN'::float8::int", "ERROR 22003"),
        ("'2.5'::jsonb::int", "3"),
        (r#"'"2"'::jsonb::int"#, "ERROR 22023"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn a_string_is_parsed_by_the_rules_of_its_type() {
    let cases = [
        ("' +42 '::int", "42"),
        ("'1.5'::int", "ERROR 22P02"),
        ("'32768'::int2", "ERROR 22003"),
        ("'Ye'::boolean", "t"),
        ("'of'::boolean", "f"),
        ("'o'::boolean", "ERROR 22P02"),
        ("true::text", "true"),
        ("'abcd'::varchar(3)", "abc"),
        (r"'\x0aFF'::bytea", r"\x0aff"),
        ("'ab'::bytea", r"\x6162"),
        ("'x'::uuid", "ERROR 22P02"),
        ("''::numeric", "ERROR 22P02"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn an_element_of_an_array_is_quoted_only_if_it_would_be_misread() {
    let cases = [
        ("'{ a , b }'::text[]", "{a,b}"),
        ("ARRAY['a b', '', 'a,b']", r#"{"a b","","a,b"}"#),
        ("ARRAY[NULL, 'null']", r#"{NULL,"null"}"#),
        (r#"ARRAY['a"b\c']"#, r#"{"a\"b\\c"}"#),
        (r#"('{NULL,"NULL"}'::text[])[1]"#, "NULL"),
        (r#"('{NULL,"NULL"}'::text[])[2] IS NULL"#, "f"),
        ("(ARRAY[1, 2])[0]", "NULL"),
        ("(ARRAY[1, 2, 3])[2:9]", "{2,3}"),
        ("'{1,,2}'::int[]", "ERROR 22P02"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn null_is_unknown_in_conditions() {
    let cases = [
        ("NULL AND false", "f"),
        ("NULL AND true", "NULL"),
        ("NULL OR true", "t"),
        ("1 IN (1, NULL)", "t"),
        ("2 IN (1, NULL)", "NULL"),
        ("2 NOT IN (1, NULL)", "NULL"),
        ("NULL::int = ANY ('{}'::int[])", "f"),
        ("NULL::int = ALL ('{}'::int[])", "t"),
        ("NULL::int IS DISTINCT FROM NULL", "f"),
        ("greatest(1, NULL)", "1"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn json_keeps_its_text_and_jsonb_is_normalized() {
    let cases = [
        (r#"'{"b":1, "a":2}'::json"#, r#"{"b":1, "a":2}"#),
        (r#"'{"aa":1,"b":2,"b":3}'::jsonb"#, r#"{"b": 3, "aa": 1}"#),
        ("'1e2'::jsonb", "100"),
        ("'[1.0]'::jsonb = '[1]'::jsonb", "t"),
        (r#"'{"a":"x"}'::json -> 'a'"#, r#""x""#),
        (r#"'{"a":"x"}'::json ->> 'a'"#, "x"),
        (r#"'{"a":null}'::json ->> 'a'"#, "NULL"),
        ("'[1,2,3]'::json -> -1", "3"),
        (r#"'{"a":[5]}'::json #>> '{a,0}'"#, "5"),
        ("'[1,2]'::jsonb @> '[2]'", "t"),
        ("'{'::json", "ERROR 22P02"),
        (r#"'"\u0000"'::jsonb"#, "ERROR 22P05"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn strings_are_counted_in_characters_and_ordered_by_bytes() {
    let cases = [
        ("length('Zoë')", "3"),
        ("substr('Zoë!', 3, 1)", "ë"),
        ("substr('abc', 0, 2)", "a"),
        ("'Z' < 'a'", "t"),
        ("'Zoë' LIKE 'Zo_'", "t"),
        (r"'a_' LIKE 'a\_'", "t"),
        (r"'ab' LIKE 'a\_'", "f"),
        ("'a' || NULL", "NULL"),
        ("concat('a', NULL, 1)", "a1"),
        ("split_part('a-b-c', '-', -1)", "c"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn dates_follow_the_calendar() {
    let cases = [
        (
            "date '2024-01-31' + interval '1 mon'",
            "2024-02-29 00:00:00",
        ),
        ("date '2024-03-01' - date '2023-03-01'", "366"),
        ("'2023-02-29'::date", "ERROR 22008"),
        ("'2024-07-01 24:00'::timestamp", "2024-07-02 00:00:00"),
        ("'2024-07-01 24:00'::date", "2024-07-01"),
        ("extract(week FROM date '2021-01-03')", "53"),
        (
            "date_trunc('week', timestamp '2024-3-10')",
            "2024-03-04 00:00:00",
        ),
        ("to_timestamp(-1.5)", "1969-12-31 23:59:58.5+00"),
        ("'soon'::timestamptz", "ERROR 22007"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn an_interval_keeps_months_days_and_time_apart() {
    let cases = [
        ("interval '14 months'", "1 year 2 mons"),
        ("interval '36 hours'", "36:00:00"),
        ("interval '1.5 months'", "1 mon 15 days"),
        ("interval '2 weeks ago'", "-14 days"),
        ("interval '-1 day 2 hours'", "-1 days +02:00:00"),
        ("interval '1 mon' / 2", "15 days"),
        ("interval '1 day' = interval '24 hours'", "t"),
        ("interval '1 day 2 days'", "ERROR 22007"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn a_change_of_the_clocks_skips_or_repeats_an_hour() {
    let cases = [
        ("timestamptz '2024-03-31 02:30'", "2024-03-31 03:30:00+02"),
        ("timestamptz '2024-10-27 02:30'", "2024-10-27 02:30:00+01"),
        (
            "timestamptz '2024-03-30 12:00' + '1 day'",
            "2024-03-31 12:00:00+02",
        ),
        (
            "timestamptz '2024-03-30 12:00' + '24h'",
            "2024-03-31 13:00:00+02",
        ),
        ("timestamptz '2024-06-30 22:00Z'::date", "2024-07-01"),
    ];
    assert_values("Europe/Berlin", &cases);
}

#[test]
fn to_char_formats_times_and_numbers() {
    let cases = [
        (
            "to_char(date '2024-03-05', 'Dy DD Mon YYYY')",
            "Tue 05 Mar 2024",
        ),
        (
            "to_char(date '2024-03-05', 'Month|FMMonth')",
            "March    |March",
        ),
        ("to_char(date '2021-01-03', 'IYYY-IW')", "2020-53"),
        ("to_char(date '2024-03-05', 'HH12:MI am')", "12:00 am"),
        ("to_char(1234.5, '9,999.00')", " 1,234.50"),
        ("to_char(-0.5, 'FM0.00')", "-0.50"),
        ("to_char(1234, '99')", " ##"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn an_invalid_statement_has_the_sqlstate_of_postgresql() {
    let cases = [
        ("SELECT 1 < 2 < 3", "42601"),
        ("SELECT * FROM missing", "42P01"),
        ("SELECT missing FROM events", "42703"),
        (r#"SELECT "Stream" FROM events"#, "42703"),
        ("SELECT stream FROM events, streams", "42702"),
        ("SELECT 1 FROM events, events", "42712"),
        ("SELECT missing(1)", "42883"),
        ("SELECT stream + 1 FROM events", "42883"),
        ("SELECT data = data FROM events", "42883"),
        ("SELECT data::int FROM events", "42846"),
        ("SELECT 1 FROM events WHERE position", "42804"),
        ("SELECT stream, count(*) FROM events", "42803"),
        ("SELECT 1 FROM events WHERE count(*) > 1", "42803"),
        ("SELECT 1 FROM events WHERE rank() OVER () = 1", "42P20"),
        ("SELECT 1 ORDER BY 2", "42P10"),
    ];
    for (sql, sqlstate) in cases {
        let error = program(sql, &Settings::default()).expect_err(sql);
        assert_eq!(error.code, sqlstate, "{sql}: {error}");
    }
}

/// PostgreSQL does not promise this order.
#[test]
fn a_condition_protects_the_expressions_after_it() {
    let cases = [
        ("false AND 1 / 0 = 1", "f"),
        ("true OR 1 / 0 = 1", "t"),
        ("CASE WHEN false THEN 1 / 0 ELSE 2 END", "2"),
        ("coalesce(1, 1 / 0)", "1"),
        ("NULL AND 1 / 0 = 1", "ERROR 22012"),
    ];
    assert_values("UTC", &cases);
}

#[test]
fn what_the_engine_does_not_implement_is_rejected_instead_of_ignored() {
    for sql in [
        "SELECT '10:00'::timetz",
        "SELECT ln(2.0)",
        "SELECT e FROM events e",
        "SELECT 1 FROM events ORDER BY revision FETCH FIRST 1 ROW WITH TIES",
        "EXPLAIN (FORMAT json) SELECT 1",
    ] {
        let error = program(sql, &Settings::default()).expect_err(sql);
        assert_eq!(error.code, code::NOT_SUPPORTED, "{sql}: {error}");
    }
}

#[test]
fn each_spelling_of_as_of_is_the_same_clause() -> Result<()> {
    let parse = |clause: &str| parse_one(&format!("SELECT 1 FROM events {clause} '2h' AS e"));
    for clause in ["FOR SYSTEM_TIME AS OF", "for timestamp as of"] {
        assert_eq!(parse(clause)?, parse("AS OF")?, "{clause}");
    }
    Ok(())
}

#[test]
fn a_write_inside_a_statement_is_rejected() {
    for sql in [
        "EXPLAIN ANALYZE DELETE FROM events",
        "WITH gone AS (DELETE FROM events RETURNING *) SELECT 1",
        "SELECT * INTO copied FROM events",
    ] {
        let error = program(sql, &Settings::default()).expect_err(sql);
        assert_eq!(error.code, code::READ_ONLY, "{sql}: {error}");
    }
}

#[test]
fn only_a_question_about_tables_needs_their_list() {
    let cases = [
        ("SELECT 'int4'::regtype, format_type(23, NULL)", false),
        ("SELECT set_config('jit', 'off', false)", false),
        ("SELECT stream::name FROM events", false),
        ("SELECT 1 FROM pg_class", true),
        ("SELECT 1::regclass", true),
        ("SELECT pg_table_is_visible(1)", true),
    ];
    let settings = Settings::default();
    for (sql, is_needed) in cases {
        let statement = parse_one(sql).expect(sql);
        let (query, _) = classify(&statement).expect(sql);
        let mut binder = Binder::new(&settings, None, Vec::new());
        assert_eq!(binder.bind(query).is_err(), is_needed, "{sql}");
        assert_eq!(binder.needs_table_list, is_needed, "{sql}");
        assert!(!binder.needs_projections, "{sql}");
    }
}
