//! Searches content for a string, however JSON spells it and in any case.
//!
//! The content need not be JSON: it may be binary, or a whole file with documents somewhere in it. So nothing is
//! parsed. The content is searched as it is, and again after each round of decoding its escape sequences.
//!
//! # Invariants
//! - Content that has the exact bytes of the string always matches.
//! - The result does not depend on where the content is divided into chunks.
//! - Time is linear in the content, and memory depends only on the length of the string.
//!
//! # Limitations
//! - Other encodings are not decoded, such as Base64, UTF-16 and percent-encoding.
//! - Combining marks are not reordered, so several marks on one letter must be in the same order.

use std::borrow::Cow;
use std::io::{self, Read};
use std::sync::LazyLock;

use memchr::memchr;
use memchr::memmem::Finder;
use unicode_normalization::char::decompose_canonical;

use crate::scan::take_unicode_escape;

/// The bytes of content that are searched at once, unless the string is longer.
const CHUNK_BYTES: usize = 64 * 1024;

/// The rounds of decoding: one for a document, and one for each document in a string of the previous one.
const DECODINGS_MAX: usize = 3;

/// The length of the longest escape sequence, which is a surrogate pair.
const ESCAPE_BYTES_MAX: usize = 12;

/// No character from this one on has a case or an accent.
const FOLDED_END: u32 = 0x2_0000;

/// The lower case of the Turkish `İ` is `i` with this mark. It is ignored, so that `ipek` finds `İpek`.
const DOT_ABOVE: char = '\u{307}';

static FOLDINGS: LazyLock<Foldings> = LazyLock::new(Foldings::compute);

/// A string to search for. Like [`str::contains`], an empty one is found everywhere.
///
/// ```
/// let needle = annals_json::Needle::new("Müller");
/// assert!(needle.is_in(br#"{"name": "M\u00DCLLER"}"#));
/// assert!(!needle.is_in(br#"{"name": "Muller"}"#));
/// ```
#[derive(Clone, Debug)]
pub struct Needle {
    /// Finds the folded string in folded content. It is boxed because it has several hundred bytes.
    finder: Box<Finder<'static>>,
}

impl Needle {
    /// Prepares the search for a string, which is taken literally.
    pub fn new(text: &str) -> Needle {
        let mut folded = Vec::new();
        fold(text, &mut folded);
        Needle {
            finder: Box::new(Finder::new(&folded).into_owned()),
        }
    }

    /// Returns true if the content has the string.
    pub fn is_in(&self, content: &[u8]) -> bool {
        let mut search = Search::new(self);
        let mut chunks = content.chunks(self.chunk_bytes());
        chunks.any(|chunk| search.feed(chunk)) || search.finish()
    }

    /// Returns true if the input has the string. Reads no further than the chunk with the first match.
    ///
    /// # Errors
    /// The input cannot be read, so it is unknown whether it has the string.
    pub fn is_in_reader(&self, mut input: impl Read) -> io::Result<bool> {
        let mut search = Search::new(self);
        let chunk_bytes = self.chunk_bytes() as u64;
        let mut chunk = Vec::new();
        while input.by_ref().take(chunk_bytes).read_to_end(&mut chunk)? > 0 {
            if search.feed(&chunk) {
                return Ok(true);
            }
            chunk.clear();
        }
        Ok(search.finish())
    }

    /// Each chunk is searched together with an overlap of the string's length, which must not dominate the cost.
    fn chunk_bytes(&self) -> usize {
        CHUNK_BYTES.max(self.finder.needle().len())
    }
}

/// A search through one content that is in progress.
struct Search<'a> {
    finder: &'a Finder<'static>,
    /// The first level gets the content, and each other one what its predecessor has decoded.
    levels: Vec<Level>,
}

impl<'a> Search<'a> {
    fn new(needle: &'a Needle) -> Self {
        Search {
            finder: &needle.finder,
            levels: vec![Level::default()],
        }
    }

    /// Returns true if there is a match up to the end of this chunk. One that is close to that end may be
    /// reported only by the next call.
    fn feed(&mut self, chunk: &[u8]) -> bool {
        self.advance(chunk, false)
    }

    /// Returns true if there is a match in the bytes that were held back.
    fn finish(mut self) -> bool {
        self.advance(&[], true)
    }

    fn advance(&mut self, chunk: &[u8], is_last: bool) -> bool {
        let mut input = Cow::Borrowed(chunk);
        for depth in 0..=DECODINGS_MAX {
            // Decoding changes nothing before the first backslash, so the next level starts there as a copy.
            let is_deepest = depth + 1 == self.levels.len();
            if is_deepest && depth < DECODINGS_MAX && memchr(b'\\', &input).is_some() {
                let copy = self.levels[depth].clone();
                self.levels.push(copy);
            }

            if self.levels[depth].finds(self.finder, &input) {
                return true;
            }
            if depth + 1 == self.levels.len() {
                break;
            }
            input = Cow::Owned(self.levels[depth].decode(&input, is_last));
        }
        false
    }
}

/// What a search carries from one chunk to the next, for one number of decodings.
#[derive(Clone, Default)]
struct Level {
    /// The end of the folded input, in which a match may have started.
    window: Vec<u8>,
    /// The end of the input, if it may be the start of a character.
    unfolded: Vec<u8>,
    /// The end of the input, if it may be the start of an escape sequence.
    undecoded: Vec<u8>,
}

impl Level {
    /// Returns true if a match ends in this input.
    fn finds(&mut self, finder: &Finder<'_>, input: &[u8]) -> bool {
        // Fold the text, and keep the binary data around it, so that it still separates the text.
        let input = joined(&mut self.unfolded, input);
        let mut invalid: &[u8] = &[];
        if let Ok(text) = std::str::from_utf8(&input) {
            fold(text, &mut self.window);
        } else {
            for part in input.utf8_chunks() {
                self.window.extend_from_slice(invalid);
                fold(part.valid(), &mut self.window);
                invalid = part.invalid();
            }
        }
        self.unfolded.extend_from_slice(invalid);

        let is_found = finder.find(&self.window).is_some();
        let searched = self.window.len().saturating_sub(finder.needle().len());
        self.window.drain(..searched);
        is_found
    }

    /// Replaces the escape sequences of JSON by their characters. Invalid ones are kept.
    fn decode(&mut self, input: &[u8], is_last: bool) -> Vec<u8> {
        let input = joined(&mut self.undecoded, input);
        let mut decoded = Vec::with_capacity(input.len());
        let mut rest: &[u8] = &input;
        while let Some(start) = memchr(b'\\', rest) {
            decoded.extend_from_slice(&rest[..start]);
            rest = &rest[start..];
            if rest.len() < ESCAPE_BYTES_MAX && !is_last {
                self.undecoded.extend_from_slice(rest);
                return decoded;
            }
            let (character, length) = leading_escape(rest).unwrap_or(('\\', 1));
            decoded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            rest = &rest[length..];
        }
        decoded.extend_from_slice(rest);
        decoded
    }
}

/// Takes the bytes that were held back, and returns them with the input after them.
fn joined<'a>(held_back: &mut Vec<u8>, input: &'a [u8]) -> Cow<'a, [u8]> {
    if held_back.is_empty() {
        return Cow::Borrowed(input);
    }
    held_back.extend_from_slice(input);
    Cow::Owned(std::mem::take(held_back))
}

/// Returns the character and the length of the escape sequence at the start of a text.
fn leading_escape(text: &[u8]) -> Option<(char, usize)> {
    let character = match *text.get(1)? {
        b'"' => '"',
        b'\\' => '\\',
        b'/' => '/',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => {
            // The decoder takes a second code unit only after the first half of a surrogate pair.
            let mut rest = text;
            let units = std::iter::from_fn(|| take_unicode_escape(&mut rest));
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, text.len() - rest.len()));
        }
        _ => return None,
    };
    Some((character, 2))
}

/// Appends the form in which text is compared: in lower case, and with accents as combining marks. The form of
/// a character does not depend on its neighbours.
fn fold(text: &str, folded: &mut Vec<u8>) {
    if text.is_ascii() {
        folded.extend(text.bytes().map(|byte| byte.to_ascii_lowercase()));
        return;
    }
    let foldings = &*FOLDINGS;
    for character in text.chars() {
        let code = character as usize;
        match foldings.starts.get(code..code + 2) {
            Some(&[start, end]) => folded.extend_from_slice(&foldings.text.as_bytes()[start..end]),
            _ => folded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

/// The folded forms of the characters below [`FOLDED_END`]. Computing one takes several binary searches, which
/// would be too slow for each character of a large event.
struct Foldings {
    /// All forms, one after the other.
    text: String,
    /// The offset of each character's form in `text`, and finally the end of the last one.
    starts: Vec<usize>,
}

impl Foldings {
    fn compute() -> Foldings {
        let mut text = String::new();
        let mut starts = vec![0];
        for code in 0..FOLDED_END {
            if let Some(character) = char::from_u32(code) {
                decompose_canonical(character, |part| {
                    // The detour through upper case unites `ẞ`, `ß` and `ss`, and the two forms of sigma.
                    let upper = part.to_lowercase().flat_map(char::to_uppercase);
                    let lower = upper.flat_map(char::to_lowercase);
                    text.extend(lower.filter(|folded| *folded != DOT_ABOVE));
                });
            }
            starts.push(text.len());
        }
        Foldings { text, starts }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Searches the content as a whole, and asserts that chunks of every size give the same result.
    fn finds(text: &str, content: impl AsRef<[u8]>) -> bool {
        let content = content.as_ref();
        let needle = Needle::new(text);
        let is_found = needle.is_in(content);
        for size in 1..content.len() {
            let mut search = Search::new(&needle);
            let in_chunks = content.chunks(size).any(|chunk| search.feed(chunk)) || search.finish();
            assert_eq!(in_chunks, is_found, "{text} in chunks of {size}");
        }
        is_found
    }

    fn quoted(text: &str) -> String {
        serde_json::Value::from(text).to_string()
    }

    #[test]
    fn escape_sequences_are_decoded() {
        assert!(finds("Müller", r#"{"name":"M\u00fcller"}"#));
        assert!(finds("Müller", r"M\u00FCLLER"));
        assert!(finds("a😀𐐨", r"a\ud83d\uDE00\ud801\udc00"));
        assert!(finds("12/3 \"b\"\n", r#"12\/3 \"b\"\n"#));
        assert!(finds(r"corp\nina", r#""corp\\nina""#));
        assert!(finds("ü", r"\ud83d\u00fc"), "after half a surrogate pair");
        assert!(!finds("Müller", r"M\u00f6ller M\u00fller M\u00f"));
    }

    #[test]
    fn documents_in_strings_are_decoded() {
        let mut document = r#"{"name":"M\u00fcller"}"#.to_owned();
        for _ in 1..DECODINGS_MAX {
            document = quoted(&document);
            assert!(finds(r#""name":"Müller""#, &document), "{document}");
        }
        assert!(!finds("Müller", quoted(&document)));
    }

    #[test]
    fn case_and_composition_are_ignored() {
        for (one, other) in [
            ("ada@example.com", "Ada@Example.com"),
            ("Müller", "MU\u{308}LLER"),
            ("Strauß", "STRAUSS"),
            ("Strauß", "STRAUẞ"),
            ("Οδυσσεύς", "ΟΔΥΣΣΕΎΣ"),
            ("ipek ışık", "İPEK IŞIK"),
            ("한", "\u{1112}\u{1161}\u{11ab}"),
        ] {
            assert!(finds(one, other), "{one} in {other}");
            assert!(finds(other, one), "{other} in {one}");
        }
        assert!(finds("Müller", r"Mu\u0308ller"));
        assert!(!finds("Müller", "Muller Mueller"));
        assert!(!finds("Muller", "Müller"));
    }

    #[test]
    fn binary_data_is_searched() {
        assert!(finds("müller", b"\xff\x00\xe2M\xc3\x9cLLER\xf0"));
        assert!(finds("nina", b"\x0a\\Nina"), "after a backslash");
        assert!(!finds("ada", b"a\xffda ad\xc3a"));
    }

    #[test]
    fn a_match_is_found_across_the_chunks_of_a_reader() {
        let spelled = br"M\u00fcller";
        for start in CHUNK_BYTES - spelled.len()..=CHUNK_BYTES {
            let content = [&vec![0_u8; start][..], &spelled[..]].concat();
            let is_found = |text: &str| Needle::new(text).is_in_reader(&content[..]);
            assert!(is_found("müller").expect("readable"), "at {start}");
            assert!(!is_found("müllers").expect("readable"), "at {start}");
        }
    }

    #[test]
    fn a_search_keeps_little_between_chunks() {
        let needle = Needle::new("ada");
        let mut search = Search::new(&needle);
        for _ in 0..10 {
            assert!(!search.feed(&[b'\\'; 1_001]));
        }
        assert_eq!(search.levels.len(), DECODINGS_MAX + 1);
        for level in &search.levels {
            assert!(level.window.len() <= 3);
            assert!(level.undecoded.len() < ESCAPE_BYTES_MAX);
        }
    }

    proptest! {
        #[test]
        fn any_string_is_found_as_it_is_and_escaped(
            text in "\\PC{1,6}",
            noise in proptest::collection::vec(any::<u8>(), 0..8),
        ) {
            let escapes: Vec<String> = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
            let escaped = format!("\"{}\"", escapes.concat());
            for spelled in [&text, &escaped] {
                let content = [&noise[..], spelled.as_bytes(), &noise[..]].concat();
                prop_assert!(finds(&text, content));
            }
        }
    }
}
