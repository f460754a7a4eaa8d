//! The columns to which a statement assigns its parameters directly.
//!
//! PostgreSQL describes a parameter as `numeric` without the scale of its column, and then rounds to that scale. So
//! the two plain forms `insert into … values (…)` and `update … set …` are read here. Any other statement has no
//! known assignments, and neither has a parameter within an expression.

/// A column of the table that a statement writes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AssignedColumn<'a> {
    /// Its name as the statement spells it.
    Named(&'a str),
    /// Its index among the table's columns, from 0.
    At(usize),
}

/// Returns the table, and each directly assigned parameter (counted from 0) with its column.
pub(super) fn direct_assignments(sql: &str) -> Option<(&str, Vec<(usize, AssignedColumn<'_>)>)> {
    let tokens = tokenize(sql)?;
    let is = |token: &str, keyword: &str| token.eq_ignore_ascii_case(keyword);
    let mut assignments = Vec::new();
    let table = match tokens.as_slice() {
        [insert, into, table, rest @ ..] if is(insert, "insert") && is(into, "into") => {
            let values_at = rest.iter().position(|token| is(token, "values"))?;
            let names = match &rest[..values_at] {
                [] => None,
                ["(", list @ ..] => Some(list_items(list)),
                _ => return None,
            };
            for (index, item) in list_items(rest.get(values_at + 2..)?).into_iter().enumerate() {
                let column = match &names {
                    None => AssignedColumn::At(index),
                    Some(names) => AssignedColumn::Named(names.get(index)?.first()?),
                };
                assignments.extend(bare_parameter(item).map(|parameter| (parameter, column)));
            }
            table
        }
        [update, table, set, rest @ ..] if is(update, "update") && is(set, "set") => {
            for item in list_items(rest) {
                if let [name, "=", value @ ..] = item {
                    assignments.extend(bare_parameter(value).map(|parameter| (parameter, AssignedColumn::Named(name))));
                }
            }
            table
        }
        _ => return None,
    };
    Some((*table, assignments))
}

fn bare_parameter(tokens: &[&str]) -> Option<usize> {
    let [token] = tokens else { return None };
    token.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}

/// Splits a list at its commas. It ends at its closing parenthesis, or with the next clause.
fn list_items<'t, 'a>(tokens: &'t [&'a str]) -> Vec<&'t [&'a str]> {
    let mut items = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    for (at, token) in tokens.iter().enumerate() {
        let is_end = [")", ";", "where", "from", "returning"].iter().any(|end| token.eq_ignore_ascii_case(end));
        if depth == 0 && (is_end || *token == ",") {
            items.push(&tokens[start..at]);
            start = at + 1;
            if is_end {
                return items;
            }
        } else if matches!(*token, "(" | "[") {
            depth += 1;
        } else if matches!(*token, ")" | "]") {
            depth -= 1;
        }
    }
    items.push(&tokens[start..]);
    items
}

/// Splits a statement into words, with their quoted parts, and single other characters. Returns `None` if it may
/// have comments, escapes or dollar quotes, which could hide a comma.
fn tokenize(sql: &str) -> Option<Vec<&str>> {
    let has_dollar_quote = sql.split('$').skip(1).any(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()));
    if has_dollar_quote || ["--", "/*", "\\"].iter().any(|marker| sql.contains(marker)) {
        return None;
    }
    let mut tokens = Vec::new();
    let mut start = 0;
    let mut open_quote = None;
    for (at, character) in sql.char_indices() {
        if let Some(quote) = open_quote {
            open_quote = (character != quote).then_some(quote);
        } else if matches!(character, '\'' | '"') {
            open_quote = Some(character);
        } else if !character.is_alphanumeric() && !matches!(character, '_' | '$' | '.') {
            let end = at + character.len_utf8();
            tokens.extend([&sql[start..at], &sql[at..end]]);
            start = end;
        }
    }
    tokens.push(&sql[start..]);
    tokens.retain(|token| !token.trim().is_empty());
    Some(tokens)
}
