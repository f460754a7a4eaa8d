//! The syntax of the statements that act on the session.

use super::*;

fn parse_single(sql: &str) -> Command {
    let mut commands = parse(sql).expect(sql);
    assert_eq!(commands.len(), 1, "{sql}");
    commands.remove(0)
}

#[track_caller]
fn assert_rejected(sqlstate: &str, statements: &[&str]) {
    for sql in statements {
        let code = parse(sql).err().map(|error| error.code);
        assert_eq!(code, Some(sqlstate), "{sql}");
    }
}

#[test]
fn a_write_rejects_all_statements_of_its_message() {
    let statements = [
        "INSERT INTO events DEFAULT VALUES",
        "SELECT 1; drop table events",
        "PREPARE p AS DELETE FROM events",
        "COPY (DELETE FROM events RETURNING *) TO STDOUT",
        "COPY events FROM STDIN",
        "COPY events TO '/tmp/events'",
        "COPY events TO PROGRAM 'sh'",
    ];
    assert_rejected("25006", &statements);
}

#[test]
fn each_spelling_of_set_names_a_variable_a_value_and_a_scope() {
    use Scope::{Local, Session};

    for (sql, expected) in [
        (
            "SET Annals.As_Of = '2h'",
            ("annals.as_of", Some("2h"), Session),
        ),
        ("SET LOCAL jit TO off", ("jit", Some("off"), Local)),
        ("SET SESSION jit TO DEFAULT", ("jit", None, Session)),
        ("SET TIME ZONE 'UTC'", ("timezone", Some("UTC"), Session)),
        ("SET TIME ZONE LOCAL", ("timezone", None, Session)),
        (
            "SET TIME ZONE INTERVAL '+05:30' HOUR TO MINUTE",
            ("timezone", Some("<+05:30>-05:30"), Session),
        ),
        (
            "SET search_path = 'A b', public",
            ("search_path", Some("\"A b\", public"), Session),
        ),
        (
            "SET TRANSACTION READ ONLY, ISOLATION LEVEL SERIALIZABLE",
            ("transaction_isolation", Some("serializable"), Local),
        ),
    ] {
        let Command::Set { name, value, scope } = parse_single(sql) else {
            panic!("{sql} sets nothing");
        };
        assert_eq!((name.as_str(), value.as_deref(), scope), expected);
    }
}

#[test]
fn a_cursor_moves_only_forward() {
    for (sql, expected) in [
        ("FETCH c", Some(1)),
        ("FETCH NEXT FROM c", Some(1)),
        ("FETCH FORWARD 5 IN c", Some(5)),
        ("FETCH ALL c", None),
    ] {
        assert!(
            matches!(parse_single(sql), Command::Fetch { count, .. } if count == expected),
            "{sql}"
        );
    }
    assert_rejected(
        "55000",
        &["FETCH PRIOR c", "FETCH 0 c", "FETCH -1 c", "MOVE LAST c"],
    );
}

#[test]
fn the_old_syntax_of_copy_has_the_same_options_as_the_new_one() {
    let format = |options: &str| match parse_single(&format!("COPY events TO STDOUT {options}")) {
        Command::Copy { format, .. } => format,
        _ => panic!("{options} makes it another command"),
    };
    for (old, new) in [
        ("BINARY", "(FORMAT binary)"),
        ("BINARY", r#"(FORMAT "binary", HEADER 0)"#),
        ("CSV FREEZE", r#"("format" 'csv', ENCODING "Unicode")"#),
        (
            "USING DELIMITERS '|' NULL '1'",
            r#"(DELIMITER "|", NULL 01)"#,
        ),
        ("WITH CSV HEADER", "(FORMAT csv, HEADER on)"),
        ("DELIMITER AS '|' NULL ''", "(NULL '', DELIMITER '|')"),
        ("CSV FORCE QUOTE *", "(FORMAT csv, FORCE_QUOTE *)"),
    ] {
        assert_eq!(format(old), format(new));
        assert_ne!(format(old), format(""));
    }
}

#[test]
fn copy_rejects_options_that_would_be_ignored_or_make_the_output_ambiguous() {
    let statements = [
        "COPY events TO STDOUT (FORMAT xml)",
        "COPY events TO STDOUT (FORMAT binary, HEADER)",
        "COPY events TO STDOUT (QUOTE '|')",
        "COPY events TO STDOUT (DELIMITER 'n')",
        "COPY events TO STDOUT (FORMAT csv, QUOTE ',')",
        "COPY events TO STDOUT (FORMAT csv, NULL 'a,b')",
    ];
    assert_rejected("22023", &statements);
}
