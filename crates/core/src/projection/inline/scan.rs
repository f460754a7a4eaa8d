//! Finds the values at many paths of a JSON document in one pass.
//!
//! This runs inside `apply`, on data that any account can supply.
//!
//! # Invariants
//! - A document is read twice, whatever the number of paths: once to validate it, and once to find
//!   the values.
//! - Nothing is built of the parts that no path leads into.
//! - Recursion follows the paths only, so its depth does not depend on the document.
//! - Of two members with one name the last counts, as in scripts.

use std::ops::Range;

use serde::de::IgnoredAny;

/// Returns the JSON text at each of the `paths`, which must be sorted and distinct. A document that
/// is not valid JSON has no values.
pub(crate) fn values_at<'j>(json: &'j [u8], paths: &[&[String]]) -> Vec<Option<&'j str>> {
    debug_assert!(
        paths.is_sorted_by(|one, next| one < next),
        "paths are sorted and distinct"
    );
    let found = vec![None; paths.len()];
    if paths.is_empty() {
        return found;
    }
    let Ok(json) = std::str::from_utf8(json) else {
        return found;
    };
    if annals_json::from_str::<IgnoredAny>(json).is_err() {
        return found;
    }

    let segments = paths.iter().flat_map(|path| path.iter());
    let last_index = segments.filter_map(|segment| segment.parse().ok()).max();
    let mut scanner = Scanner {
        json,
        at: 0,
        paths,
        last_index,
        found,
    };
    scanner.value(0..paths.len(), 0);
    scanner.found
}

/// A place in a document that is known to be valid JSON.
struct Scanner<'j, 'p> {
    json: &'j str,
    /// The offset of the next byte.
    at: usize,
    paths: &'p [&'p [String]],
    /// The highest list index that any path names.
    last_index: Option<usize>,
    /// The value for each path.
    found: Vec<Option<&'j str>>,
}

impl Scanner<'_, '_> {
    /// Reads one value. `wanted` are the paths whose first `depth` segments lead to it.
    fn value(&mut self, wanted: Range<usize>, depth: usize) {
        self.skip_whitespace();
        if wanted.is_empty() {
            return self.skip_value();
        }

        // An earlier member with the same name no longer counts.
        self.found[wanted.clone()].fill(None);

        // A path that ends here sorts before those that continue.
        let ends_here = self.paths[wanted.start].len() == depth;
        let deeper = wanted.start + usize::from(ends_here)..wanted.end;
        let start = self.at;
        match self.peek() {
            b'{' if !deeper.is_empty() => self.object(&deeper, depth),
            b'[' if !deeper.is_empty() => self.list(&deeper, depth),
            _ => self.skip_value(),
        }
        if ends_here {
            self.found[wanted.start] = Some(&self.json[start..self.at]);
        }
    }

    fn object(&mut self, wanted: &Range<usize>, depth: usize) {
        self.at += 1;
        while self.has_next_item(b'}') {
            let start = self.at;
            self.skip_string();
            let quoted = &self.json[start..self.at];
            let matching = if quoted.contains('\\') {
                // No path has a name with half a surrogate pair.
                annals_json::from_str::<String>(quoted)
                    .map_or(0..0, |name| self.through(wanted, depth, &name))
            } else {
                self.through(wanted, depth, &quoted[1..quoted.len() - 1])
            };

            self.skip_whitespace();
            debug_assert_eq!(self.peek(), b':');
            self.at += 1;
            self.value(matching, depth + 1);
        }
    }

    fn list(&mut self, wanted: &Range<usize>, depth: usize) {
        self.at += 1;
        let mut index = 0_usize;
        while self.has_next_item(b']') {
            let may_be_wanted = self.last_index.is_some_and(|last| index <= last);
            let matching = if may_be_wanted {
                self.through(wanted, depth, &index.to_string())
            } else {
                0..0
            };
            self.value(matching, depth + 1);
            index += 1;
        }
    }

    /// Returns those of the `wanted` paths whose segment at `depth` is `name`.
    fn through(&self, wanted: &Range<usize>, depth: usize, name: &str) -> Range<usize> {
        let paths = &self.paths[wanted.clone()];
        let before = paths.partition_point(|path| path[depth].as_str() < name);
        if paths.get(before).is_none_or(|path| path[depth] != name) {
            return 0..0;
        }
        let equal = paths[before..].partition_point(|path| path[depth] == name);
        wanted.start + before..wanted.start + before + equal
    }

    /// Moves to the next member or element. Returns false, after passing the `closing` bracket, if
    /// there is none.
    fn has_next_item(&mut self, closing: u8) -> bool {
        self.skip_whitespace();
        if self.peek() == closing {
            self.at += 1;
            return false;
        }
        if self.peek() == b',' {
            self.at += 1;
            self.skip_whitespace();
        }
        true
    }

    fn skip_value(&mut self) {
        match self.peek() {
            b'"' => self.skip_string(),
            b'{' | b'[' => self.skip_container(),
            _ => {
                let rest = &self.json.as_bytes()[self.at..];
                let is_end =
                    |byte: &u8| matches!(byte, b',' | b'}' | b']') || byte.is_ascii_whitespace();
                self.at += rest.iter().position(is_end).unwrap_or(rest.len());
            }
        }
    }

    fn skip_container(&mut self) {
        let mut open = 0_usize;
        loop {
            match self.peek() {
                b'"' => {
                    self.skip_string();
                    continue;
                }
                b'{' | b'[' => open += 1,
                b'}' | b']' => open -= 1,
                _ => {}
            }
            self.at += 1;
            if open == 0 {
                return;
            }
        }
    }

    fn skip_string(&mut self) {
        debug_assert_eq!(self.peek(), b'"');
        self.at += 1;
        loop {
            match self.peek() {
                b'"' => break,
                b'\\' => self.at += 2,
                _ => {
                    let rest = &self.json.as_bytes()[self.at..];
                    self.at += memchr::memchr2(b'"', b'\\', rest).expect("a valid string ends");
                }
            }
        }
        self.at += 1;
    }

    fn skip_whitespace(&mut self) {
        while self.peek().is_ascii_whitespace() {
            self.at += 1;
        }
    }

    /// Returns the next byte. Valid JSON has one wherever this is called.
    fn peek(&self) -> u8 {
        self.json.as_bytes()[self.at]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    /// JSON text with few names, so that they repeat, and with brackets and escapes inside strings.
    fn any_json() -> impl Strategy<Value = String> {
        let scalars = vec![
            "0",
            "-1.5e3",
            "true",
            "null",
            r#""""#,
            r#""]}\",\\""#,
            r#""ä""#,
        ];
        let scalar = proptest::sample::select(scalars).prop_map(str::to_owned);
        scalar.prop_recursive(4, 40, 4, |inner| {
            let name = proptest::sample::select(vec!["a", r"\u0061", "b", "1"]);
            let member =
                (name, inner.clone()).prop_map(|(name, value)| format!("\"{name}\" :\t{value}"));
            prop_oneof![
                proptest::collection::vec(inner, 0..4)
                    .prop_map(|items| format!("[ {}\n]", items.join(" , "))),
                proptest::collection::vec(member, 0..4)
                    .prop_map(|members| format!("{{{}}}", members.join(","))),
            ]
        })
    }

    proptest! {
        #[test]
        fn the_values_are_those_that_a_parser_finds(
            json in any_json(),
            paths in proptest::collection::btree_set(proptest::collection::vec("[ab01]", 0..4), 1..20),
        ) {
            let paths: Vec<&[String]> = paths.iter().map(Vec::as_slice).collect();
            let padded = format!(" {json} ");
            let parsed: Value = annals_json::from_str(&json).expect("valid");
            for (path, found) in paths.iter().zip(values_at(padded.as_bytes(), &paths)) {
                let pointer: String = path.iter().flat_map(|segment| ["/", segment]).collect();
                let found: Option<Value> = found.map(|text| annals_json::from_str(text).expect("a value"));
                prop_assert_eq!(found.as_ref(), parsed.pointer(&pointer), "{}", pointer);
            }
        }

        #[test]
        fn a_document_that_is_cut_off_has_no_values(json in any_json(), cut in any::<proptest::sample::Index>()) {
            let whole = format!("[{json}]");
            let part = &whole.as_bytes()[..cut.index(whole.len())];
            prop_assert_eq!(values_at(part, &[&["0".to_owned()]]), [None]);
        }
    }

    #[test]
    fn deep_nesting_needs_no_stack() {
        let json = format!(
            r#"{{"a":{}{},"b":1}}"#,
            "[".repeat(1_000_000),
            "]".repeat(1_000_000)
        );
        let inside = ["a".to_owned(), "1".to_owned()];
        assert_eq!(
            values_at(json.as_bytes(), &[&inside, &["b".to_owned()]]),
            [None, Some("1")]
        );
    }
}
