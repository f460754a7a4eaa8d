//! Prints what an erasure keeps.

use annals_client::erasures::Kept;

/// The number of values of each kind that the text shows.
const SHOWN_MAX: usize = 20;

/// Ends the list of a caller that is no administrator. It does not depend on whether a value was withheld, because
/// that would reveal, for example, that a closed projection has a result for the events.
const FILTERED: &str = "  This list omits the kept values that your account may not read, such as the names of result \
                        streams. They stay even if the report is done. An administrator sees them.";

/// Returns a heading, and a line for each kind. They are not escaped yet.
pub(super) fn describe(kept: &Kept, is_filtered: bool) -> Vec<String> {
    let heading = "Kept permanently, with the id, time, size and checksum of each event:";
    let mut lines = vec![heading.to_owned()];
    for (kind, values) in kept.by_kind() {
        let shown = values.len().min(SHOWN_MAX);
        let mut line = format!("  {kind:<15}  {}", values[..shown].join(", "));
        if values.len() > shown {
            line += &format!(", and {} more (see -o json)", values.len() - shown);
        }
        lines.push(line);
    }
    if kept.truncated {
        lines.push("  This list is truncated: further values may be kept.".to_owned());
    }
    if is_filtered {
        lines.push(FILTERED.to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filtered_list_says_who_sees_the_other_values() {
        let text = |is_filtered| describe(&Kept::default(), is_filtered).join("\n");
        assert!(text(true).contains("An administrator sees them"));
        assert!(!text(false).contains("administrator"));
    }
}
