//! The values of variables, and the startup parameter `options`.

use super::*;

#[test]
fn a_timeout_is_a_whole_number_and_is_shown_in_its_largest_unit() {
    for (given, shown) in [
        ("1500", Some("1500ms")),
        ("120 s", Some("2min")),
        ("24h", Some("1d")),
        ("1.5s", None),
        ("-1", None),
        ("1week", None),
        ("18446744073709551615s", None),
    ] {
        assert_eq!(
            parse_timeout(given).map(format_timeout).as_deref(),
            shown,
            "{given}"
        );
    }
}

#[test]
fn a_search_path_is_rejected_if_postgresql_would_find_other_tables_first() {
    for (path, is_supported) in [
        ("\"$user\", public", true),
        ("missing, public", true),
        ("public, projections", true),
        ("Projections, public", false),
        ("information_schema", false),
    ] {
        assert_eq!(is_supported_search_path(path), is_supported, "{path}");
    }
}

#[test]
fn startup_options_are_assignments() {
    for (options, name, value) in [
        ("-c jit=off", "jit", "off"),
        ("-cjit=off", "jit", "off"),
        ("--statement-timeout=1s", "statement_timeout", "1s"),
        (
            r" -c  application_name=a\ b=c ",
            "application_name",
            "a b=c",
        ),
    ] {
        assert_eq!(
            parse_options(options).expect(options),
            [(name.to_owned(), value.to_owned())]
        );
    }
    for options in ["-c", "-c jit", "jit=off"] {
        assert_eq!(parse_options(options).expect_err(options).code, "42601");
    }
}
