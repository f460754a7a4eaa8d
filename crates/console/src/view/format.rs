//! Formats numbers, sizes, times and long strings for display.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_client::printable;
use chrono::{DateTime, SecondsFormat, Utc};
use maud::{Html, html};

/// Displayed in place of a value that is unknown or does not apply.
pub(crate) const NO_VALUE: &str = "–";

/// Formats an integer with thousands separators.
pub(crate) fn count(number: impl ToString) -> String {
    let mut text = number.to_string();
    let mut group_start = text.len();
    while group_start > 3 {
        group_start -= 3;
        text.insert(group_start, ',');
    }
    text
}

/// Formats a number with a noun that has a regular plural.
pub(crate) fn counted(number: impl ToString, noun: &str) -> String {
    let number = count(number);
    let plural = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// Formats a measurement with one decimal below 10, and with none above.
pub(crate) fn measured(number: f64) -> String {
    if number < 10.0 {
        ((number * 10.0).round() / 10.0).to_string()
    } else {
        count(number.round() as u64)
    }
}

pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{} {}", measured(value), UNITS[unit])
}

pub(crate) fn duration(seconds: f64) -> String {
    // A larger unit is used from two of it on: "90 s" is more precise than "1.5 min".
    for (unit_seconds, unit) in [(86_400.0, "days"), (3_600.0, "h"), (60.0, "min")] {
        if seconds >= 2.0 * unit_seconds {
            return format!("{} {unit}", measured(seconds / unit_seconds));
        }
    }
    if seconds < 1.0 {
        format!("{} ms", measured(seconds / 0.001))
    } else {
        format!("{} s", measured(seconds))
    }
}

/// Returns 0 if `later` is before `earlier`.
pub(crate) fn seconds_between(earlier: SystemTime, later: SystemTime) -> f64 {
    later
        .duration_since(earlier)
        .unwrap_or_default()
        .as_secs_f64()
}

/// Converts the protocol's timestamps, which count 100 ns since the Unix epoch.
pub(crate) fn from_ticks(ticks: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(ticks / 10)
}

pub(crate) fn utc(time: SystemTime) -> String {
    DateTime::<Utc>::from(time).to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Displays a time in UTC. The page's script converts it to the browser's time zone.
pub(crate) fn time(time: SystemTime) -> Html {
    let utc = utc(time);
    html! { time datetime=(utc) title=(utc) { (utc.replace('T', " ")) } }
}

/// Shortens a string to `chars_max` characters and an ellipsis.
pub(crate) fn clip(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the start of some content as text, or its size if it is binary.
pub(crate) fn excerpt(bytes: &[u8], chars_max: usize) -> String {
    // A character has at most four bytes. One more character shows `clip` that the text continues.
    let bytes_needed = 4 * (chars_max + 1);
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(bytes_needed)]);
    let text = clip(&start, chars_max);
    if text.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        format!("{} of binary data", size(bytes.len() as u64))
    } else {
        text
    }
}

/// Replaces the characters that would reorder the text of a page with visible escapes, so that one
/// name cannot pose as another. Attributes and text areas are unchanged, because forms send them back.
pub(crate) fn escape_bidi_controls(html: String) -> String {
    let is_control = |character: char| !character.is_ascii() && printable::is_unsafe(character);
    if !html.contains(is_control) {
        return html;
    }

    // Values are HTML-escaped, so every `<` starts a tag and every `>` ends one.
    let mut escaped = String::with_capacity(html.len());
    let mut tag_start = 0;
    let mut is_form_value = false;
    for (offset, character) in html.char_indices() {
        if character == '<' {
            tag_start = offset;
            is_form_value = true;
        } else if character == '>' {
            is_form_value = html[tag_start..].starts_with("<textarea");
        }

        if is_control(character) && !is_form_value {
            // This notation keeps JSON and JavaScript valid.
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_reorder_a_page_and_forms_keep_their_values() {
        let name = "a\u{202e}>b";
        let page =
            html! { p { (name) } input value=(name); textarea rows="1" { (name) } i { (name) } };
        let shown = escape_bidi_controls(page.into_string());
        assert_eq!(shown.matches(r"a\u202e").count(), 2, "{shown}");
        assert_eq!(shown.matches("a\u{202e}").count(), 2, "{shown}");
    }

    #[test]
    fn numbers_are_short() {
        assert_eq!(
            [0, 999, 1_000, 123_456, 1_234_567].map(count),
            ["0", "999", "1,000", "123,456", "1,234,567"]
        );
        assert_eq!([0, 1_536, 16 << 20].map(size), ["0 B", "1.5 KiB", "16 MiB"]);
        assert_eq!(
            [0.0123, 90.0, 7_200.0].map(duration),
            ["12 ms", "90 s", "2 h"]
        );
    }

    #[test]
    fn an_excerpt_ends_at_a_character_boundary() {
        assert_eq!(excerpt("€".repeat(100).as_bytes(), 3), "€€€…");
        assert_eq!(excerpt(b"\xff\x00", 3), "2 B of binary data");
    }
}
