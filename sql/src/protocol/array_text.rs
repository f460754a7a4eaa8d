//! The text format of arrays, for the conversions from and to their binary format.

/// Returns the text form of an array from the text forms of its elements.
pub(super) fn format_array(items: &[Option<String>]) -> String {
    let is_special =
        |character: char| character.is_ascii_whitespace() || "\"\\{},\x0b".contains(character);
    let format = |item: &Option<String>| match item {
        None => "NULL".to_owned(),
        Some(text)
            if text.is_empty()
                || text.eq_ignore_ascii_case("null")
                || text.contains(is_special) =>
        {
            format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
        }
        Some(text) => text.clone(),
    };
    format!(
        "{{{}}}",
        items.iter().map(format).collect::<Vec<_>>().join(",")
    )
}

/// Returns the elements of an array in its text form, or `None` unless it has one dimension.
pub(super) fn parse_array(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        if !items.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut item = String::new();
            let mut characters = quoted.chars();
            loop {
                match characters.next()? {
                    '"' => break,
                    '\\' => item.push(characters.next()?),
                    character => item.push(character),
                }
            }
            items.push(Some(item));
            rest = characters.as_str().trim_start();
        } else {
            let (item, after) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            let item = item.trim_end();
            if item.is_empty() || item.contains(['"', '\\', '{', '}']) {
                return None;
            }
            items.push(if item.eq_ignore_ascii_case("null") {
                None
            } else {
                Some(item.to_owned())
            });
            rest = after;
        }
    }
    Some(items)
}
