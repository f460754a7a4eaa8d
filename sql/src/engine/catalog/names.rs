//! Identifiers: their case, their quotes, and the keywords that need quotes.

/// Returns PostgreSQL's keywords with their categories. `U` means unreserved.
pub(crate) fn keywords() -> impl Iterator<Item = (&'static str, &'static str)> {
    let paragraphs = include_str!("keywords.txt").split("\n\n").skip(1);
    paragraphs.flat_map(|paragraph| {
        let mut words = paragraph.split_ascii_whitespace();
        let category = words.next().unwrap_or_default();
        words.map(move |word| (word, category))
    })
}

/// Quotes a name if it needs quotes, as `quote_ident` does.
pub(crate) fn quote_identifier(name: &str) -> String {
    static RESERVED: std::sync::LazyLock<Vec<&str>> = std::sync::LazyLock::new(|| {
        keywords()
            .filter(|(_, category)| *category != "U")
            .map(|(word, _)| word)
            .collect()
    });
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    if is_plain && !RESERVED.contains(&name) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// Splits a qualified name such as `public."My table"` into its names, as `parse_ident` does.
pub(crate) fn parse_identifiers(text: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut rest = text.trim();
    loop {
        let mut name = String::new();
        if rest.starts_with('"') {
            // Two quotes in a row stand for one.
            let mut pieces = Vec::new();
            while let Some(quoted) = rest.strip_prefix('"') {
                let (piece, after) = quoted.split_once('"')?;
                pieces.push(piece);
                rest = after;
            }
            name.push_str(&pieces.join("\""));
        } else {
            let (word, after) = rest.split_at(rest.find(['.', ' ', '"']).unwrap_or(rest.len()));
            name.push_str(&word.to_ascii_lowercase());
            rest = after;
        }
        if name.is_empty() {
            return None;
        }
        names.push(name);

        if rest.is_empty() {
            return Some(names);
        }
        rest = rest.trim_start().strip_prefix('.')?.trim_start();
    }
}
