//! The version that an application gives the script of a projection, in a comment.
//!
//! Instances of an application start in any order, and each deploys its own script. So a script with a version is
//! replaced only by a later one, from any client.

/// The start of the comment. The packages for TypeScript and Python write it.
const COMMENT: &str = "// Deployed as version ";

/// Returns the highest version in the comments of a script, or 1 if it has none.
pub fn of(script: &str) -> u64 {
    let version_at = |rest: &str| {
        rest.split(|next: char| !next.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    };
    script
        .split(COMMENT)
        .skip(1)
        .filter_map(version_at)
        .max()
        .unwrap_or(1)
}

/// Checks that a new script may replace the live one, and that of a rebuild which may still switch.
///
/// # Errors
/// Its version is not later. The error is the message for the sender.
pub fn check(live: &str, rebuilding: Option<&str>, new: &str) -> Result<(), String> {
    let version = of(new);
    let latest_version = of(live).max(rebuilding.map_or(1, of));

    let differs = |old: &str| of(old) == version && old.trim() != new.trim();
    let reuses_version = version > 1 && (differs(live) || rebuilding.is_some_and(differs));
    if version < latest_version || reuses_version {
        return Err(format!(
            "The projection has version {latest_version}, so another script needs a later one. Deploy it from the \
             application, or end it with the line: {COMMENT}{}",
            latest_version.saturating_add(1)
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_that_a_person_has_edited_still_counts() {
        assert_eq!(
            of("a\n  // Deployed as version 5, a hotfix\r\n// More\n"),
            5
        );
        assert_eq!(
            of("a; // Deployed as version 9\n// Deployed as version 3"),
            9
        );
        assert_eq!(of("a"), 1);
    }

    #[test]
    fn a_script_with_a_version_is_replaced_only_by_a_later_one() {
        let script = |body: &str, version: u64| format!("{body}\n{COMMENT}{version}\n");
        for (live, rebuilding, new, is_accepted) in [
            ("a".to_owned(), None, "b".to_owned(), true),
            ("a".to_owned(), None, script("b", 2), true),
            (script("a", 2), None, script("a", 2), true),
            (script("a", 2), None, script("b", 3), true),
            (script("a", 2), None, script("b", 2), false),
            (script("a", 2), None, "a".to_owned(), false),
            (script("a", 3), None, script("b", 2), false),
            ("a".to_owned(), Some(script("c", 3)), script("b", 2), false),
            ("a".to_owned(), Some(script("c", 3)), script("d", 3), false),
            ("a".to_owned(), Some(script("c", 3)), script("c", 3), true),
        ] {
            let checked = check(&live, rebuilding.as_deref(), &new);
            assert_eq!(
                checked.is_ok(),
                is_accepted,
                "{live:?}, {rebuilding:?}, {new:?}"
            );
        }
    }
}
