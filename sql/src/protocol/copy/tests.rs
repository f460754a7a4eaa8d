//! How `COPY` escapes a value, so that it can be read back.

use super::*;

fn written(value: &str, lines: &Lines, column_count: usize) -> BytesMut {
    let mut body = BytesMut::new();
    lines.put_value(value, false, column_count, &mut body);
    body
}

#[test]
fn the_text_format_escapes_with_backslashes() {
    let text = Lines {
        delimiter: b'|',
        null: r"\N".to_owned(),
        header: false,
        quoting: None,
    };
    for (value, expected) in [
        ("a \"b\", c", "a \"b\", c"),
        ("a|b", r"a\|b"),
        ("\t\r\n", r"\t\r\n"),
        (r"\N", r"\\N"),
    ] {
        assert_eq!(written(value, &text, 1), expected);
    }
}

#[test]
fn csv_quotes_what_would_be_read_as_a_delimiter_as_null_or_as_the_end() {
    let csv = Lines {
        delimiter: b',',
        null: String::new(),
        header: false,
        quoting: Some(Quoting {
            quote: b'"',
            escape: b'"',
            force: false,
        }),
    };
    for (value, column_count, expected) in [
        ("a b", 1, "a b"),
        ("a,b", 1, r#""a,b""#),
        ("a\nb", 1, "\"a\nb\""),
        (r#"a"b"#, 1, r#""a""b""#),
        ("", 1, r#""""#),
        (r"\.", 1, r#""\.""#),
        (r"\.", 2, r"\."),
    ] {
        assert_eq!(written(value, &csv, column_count), expected);
    }
}
