//! The text that PostgreSQL prints for a value, and the JSON that it makes of one.

use std::fmt::Write as _;

use super::datetime::{self, DAY};
use super::{Value, Zone, float, json};
use crate::engine::error::Result;

impl Value<'_> {
    /// Returns the text format. NULL is the empty string.
    pub(crate) fn to_text(&self, zone: Zone) -> Result<String> {
        let mut text = String::new();
        self.write_text(zone, &mut text)?;
        Ok(text)
    }

    /// Appends the text format. NULL appends nothing.
    pub(crate) fn write_text(&self, zone: Zone, out: &mut String) -> Result<()> {
        match self {
            Value::Null => {}
            Value::Bool(flag) => out.push(if *flag { 't' } else { 'f' }),
            Value::Int(number) => _ = write!(out, "{number}"),
            Value::Real(number) => float::write_real(*number, out),
            Value::Float(number) => float::write_double(*number, out),
            Value::Numeric(number) => _ = write!(out, "{number}"),
            Value::Text(text) | Value::Json(text) | Value::Jsonb(text) => out.push_str(text),
            Value::Bytes(bytes) => {
                out.push_str("\\x");
                write_hex(bytes, out);
            }
            Value::Date(days) => datetime::write_date(days * DAY, out)?,
            Value::Time(micros) => datetime::write_clock(*micros, out),
            Value::Timestamp(micros) => datetime::write_timestamp(*micros, ' ', out)?,
            Value::Timestamptz(micros) => {
                datetime::write_timestamp(zone.to_local(*micros), ' ', out)?;
                out.push_str(&datetime::format_offset(zone.offset_at(*micros)));
            }
            Value::Interval(interval) => _ = write!(out, "{interval}"),
            Value::Array(elements) => {
                out.push('{');
                for (index, element) in elements.iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    write_element(element, zone, out)?;
                }
                out.push('}');
            }
        }
        Ok(())
    }

    /// Appends the value as `to_json` converts it.
    pub(crate) fn write_json(&self, zone: Zone, out: &mut String) -> Result<()> {
        match self {
            Value::Null => out.push_str("null"),
            Value::Bool(flag) => _ = write!(out, "{flag}"),
            Value::Real(_) | Value::Float(_) if self.float().is_finite() => {
                self.write_text(zone, out)?
            }
            Value::Int(_) | Value::Numeric(_) | Value::Json(_) | Value::Jsonb(_) => {
                self.write_text(zone, out)?
            }
            Value::Timestamp(micros) => {
                out.push('"');
                datetime::write_timestamp(*micros, 'T', out)?;
                out.push('"');
            }
            Value::Timestamptz(micros) => {
                let east = zone.offset_at(*micros);
                out.push('"');
                datetime::write_timestamp(zone.to_local(*micros), 'T', out)?;
                out.push_str(&datetime::format_offset(east));
                out.push_str(if east % 3600 == 0 { ":00\"" } else { "\"" });
            }
            Value::Array(elements) => {
                out.push('[');
                for (index, element) in elements.iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    element.write_json(zone, out)?;
                }
                out.push(']');
            }
            _ => json::quote(&self.to_text(zone)?, out),
        }
        Value::check_size(out.len())
    }
}

fn write_element(element: &Value<'_>, zone: Zone, out: &mut String) -> Result<()> {
    if element.is_null() {
        out.push_str("NULL");
        return Ok(());
    }
    let text = element.to_text(zone)?;
    let is_special = |next: char| matches!(next, '{' | '}' | ',' | '"' | '\\' | ' ' | '\t'..='\r');
    if text.is_empty() || text.eq_ignore_ascii_case("null") || text.contains(is_special) {
        let _ = write!(
            out,
            "\"{}\"",
            text.replace('\\', "\\\\").replace('"', "\\\"")
        );
    } else {
        out.push_str(&text);
    }
    Ok(())
}

/// Appends two lower-case hexadecimal digits for each byte.
pub(crate) fn write_hex(bytes: &[u8], out: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";

    // The loop makes no calls, which an unoptimized build would pay for with each byte.
    let mut buffer = vec![0; 2 * bytes.len()];
    let mut digits = &mut buffer[..];
    let mut rest = bytes;
    while let ([byte, later @ ..], [high, low, unwritten @ ..]) = (rest, digits) {
        *high = DIGITS[(*byte >> 4) as usize];
        *low = DIGITS[(*byte & 15) as usize];
        rest = later;
        digits = unwritten;
    }
    out.push_str(std::str::from_utf8(&buffer).expect("digits are ASCII"));
}
