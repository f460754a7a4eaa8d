//! Makes untrusted text safe to display: names, event data, header values, and errors of other systems.
//!
//! A terminal executes control characters, a line break forges a line of a log or a table, and a bidirectional
//! control makes one name look like another. These functions replace such characters with visible escapes.
//! Other text, in any script, is returned as it is, without a copy.
//!
//! ```
//! use annals_client::printable;
//!
//! assert_eq!(printable::line("a\u{1b}[2J\nb"), r"a\u{1b}[2J\nb");
//! assert_eq!(printable::shell_word("it's"), r"'it'\''s'");
//! ```

use std::borrow::Cow;

/// Returns true for control characters (C0, DEL, C1), for the separators of lines and paragraphs, and for the
/// characters that change the direction of text (Unicode's `Bidi_Control`).
pub fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns text for a single line. Of the unsafe characters, only tabs are kept.
pub fn line(text: &str) -> Cow<'_, str> {
    escape(text, &['\t'], |character| {
        character.escape_default().to_string()
    })
}

/// Returns text for several lines. Of the unsafe characters, only tabs and line breaks are kept.
pub fn lines(text: &str) -> Cow<'_, str> {
    // A carriage return alone lets the rest of a line overwrite its beginning.
    if text.contains("\r\n") {
        return Cow::Owned(lines_with_line_feeds(&text.replace("\r\n", "\n")).into_owned());
    }
    lines_with_line_feeds(text)
}

fn lines_with_line_feeds(text: &str) -> Cow<'_, str> {
    escape(text, &['\t', '\n'], |character| {
        character.escape_default().to_string()
    })
}

/// Returns valid JSON with the same value, in which unsafe characters are written as `\uXXXX`.
pub fn json(text: &str) -> Cow<'_, str> {
    // Valid JSON has tabs, line feeds and carriage returns only between tokens, and the others only in strings.
    escape(text, &['\t', '\n'], |character| match character {
        '\r' => " ".to_owned(),
        other => format!("\\u{:04x}", u32::from(other)),
    })
}

/// Returns a quoted word for a command that a person copies into a shell.
pub fn shell_word(text: &str) -> String {
    if !text.contains(|character| is_unsafe(character) && character != '\n') {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }

    // A terminal acts on a pasted control character even inside quotes, so it is written as `$'\033'`.
    let mut word = "$'".to_owned();
    for character in text.chars() {
        if is_unsafe(character) || matches!(character, '\'' | '\\' | '!') {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                word.push_str(&format!("\\{byte:03o}"));
            }
        } else {
            word.push(character);
        }
    }
    word + "'"
}

/// Like [`shell_word`], but a name that means nothing to a shell is not quoted.
pub fn shell_name(name: &str) -> Cow<'_, str> {
    let is_plain = !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain {
        Cow::Borrowed(name)
    } else {
        Cow::Owned(shell_word(name))
    }
}

fn escape<'a>(text: &'a str, kept: &[char], spell: impl Fn(char) -> String) -> Cow<'a, str> {
    let needs_escape = |character: char| is_unsafe(character) && !kept.contains(&character);
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            escaped.push_str(&spell(character));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a\u{1b}]0;x\u{7}\r\u{9b}\u{202e}\u{2066}\u{7f}'\\!b";

    #[test]
    fn no_unsafe_character_is_left_and_other_text_is_unchanged() {
        for shown in [line(HOSTILE), lines(HOSTILE), shell_name(HOSTILE)] {
            assert!(!shown.contains(is_unsafe), "{shown:?}");
        }
        assert_eq!(line("Grüße\tשלום 👩‍👧"), "Grüße\tשלום 👩‍👧");
        assert_eq!(lines("a\r\nb\rc"), "a\nb\\rc");
        assert_eq!(shell_word("\u{1b}'1"), r"$'\033\0471'");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let original = serde_json::to_string(HOSTILE).expect("a string is JSON");
        let escaped = json(&original);
        assert!(!escaped.contains(is_unsafe), "{escaped:?}");
        assert_eq!(
            annals_json::from_str::<String>(&escaped).expect("valid JSON"),
            HOSTILE
        );
    }
}
