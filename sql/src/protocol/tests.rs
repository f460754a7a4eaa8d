//! The binary format of values. The expected bytes are those of the `*_send` functions of PostgreSQL 15.

use arrow::datatypes::IntervalMonthDayNano;
use bytes::BytesMut;
use datafusion_common::ScalarValue;
use postgres_types::Type;

use super::binary::{parameter_text, put_value};

/// Decodes hexadecimal digits. Spaces separate the fields.
fn hex(text: &str) -> Vec<u8> {
    let digits = text.replace(' ', "");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("two digits");
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[test]
fn results_and_parameters_have_the_bytes_of_postgresql() {
    let second_of_2000 =
        ScalarValue::TimestampMicrosecond(Some(946_684_801_000_000), Some("UTC".into()));
    let interval = ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano::new(1, 2, 3_000)));
    let cases: [(Type, ScalarValue, &str, &str); 12] = [
        (Type::INT2, (-2i16).into(), "fffe", "-2"),
        (Type::INT8, 258i64.into(), "0000000000000102", "258"),
        (Type::FLOAT4, 0.1f32.into(), "3dcccccd", "0.1"),
        (Type::FLOAT8, 1.5f64.into(), "3ff8000000000000", "1.5"),
        (
            Type::DATE,
            ScalarValue::Date32(Some(10_956)),
            "ffffffff",
            "1999-12-31",
        ),
        (
            Type::TIMESTAMPTZ,
            second_of_2000,
            "00000000000f4240",
            "2000-01-01 00:00:01+00",
        ),
        (
            Type::INTERVAL,
            interval,
            "0000000000000003 00000002 00000001",
            "1 mon 2 days 00:00:00.000003",
        ),
        (
            Type::NUMERIC,
            "-12345.60".into(),
            "0003 0001 4000 0002 0001 0929 1770",
            "-12345.60",
        ),
        (
            Type::NUMERIC,
            "0.00001".into(),
            "0001 fffe 0000 0005 03e8",
            "0.00001",
        ),
        (Type::JSONB, "[]".into(), "01 5b5d", "[]"),
        (
            Type::INT4_ARRAY,
            "{}".into(),
            "00000000 00000000 00000017",
            "{}",
        ),
        (
            Type::INT4_ARRAY,
            "{7,NULL}".into(),
            "00000001 00000001 00000017 00000002 00000001 00000004 00000007 ffffffff",
            "{7,NULL}",
        ),
    ];
    for (ty, value, bytes, text) in cases {
        let bytes = hex(bytes);
        assert_eq!(parameter_text(&bytes, &ty).expect(text), text);

        let mut result = BytesMut::new();
        put_value(&value.to_array().expect(text), 0, &ty, &mut result).expect(text);
        assert_eq!(result[..4], (bytes.len() as u32).to_be_bytes(), "{text}");
        assert_eq!(result[4..], bytes, "{text}");
    }
}

#[test]
fn a_parameter_that_has_no_value_here_is_rejected() {
    for (problem, ty, bytes, sqlstate) in [
        ("another version", Type::JSONB, "02 5b5d", "22P03"),
        ("a negative time", Type::TIME, "ffffffffffffffff", "22008"),
        ("an overflow", Type::DATE, "7ffffffe", "22008"),
        ("NaN", Type::NUMERIC, "0000 0000 c000 0000", "0A000"),
        (
            "the digit 10,000",
            Type::NUMERIC,
            "0001 0000 0000 0000 2710",
            "22P03",
        ),
        (
            "a huge exponent",
            Type::NUMERIC,
            "0000 7fff 0000 0000",
            "22003",
        ),
        (
            "text elements",
            Type::INT4_ARRAY,
            "00000000 00000000 00000019",
            "42804",
        ),
        (
            "two dimensions",
            Type::INT4_ARRAY,
            "00000002 00000000 00000017 00000001 00000001",
            "0A000",
        ),
        (
            "missing elements",
            Type::INT4_ARRAY,
            "00000001 00000000 00000017 ffffffff 00000001",
            "22P03",
        ),
    ] {
        let error = parameter_text(&hex(bytes), &ty).expect_err(problem);
        assert_eq!(error.code, sqlstate, "{problem}");
    }
}
