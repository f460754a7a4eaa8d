//! The words of the house stay plain: one name for one thing, and comments that say the thing
//! first. The rules are in docs/style.md; these tests count.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Names that mean the same wherever they are: the answer to a command of the log, the arguments and
/// subcommands of a command, a gRPC service, a crate's error, and the shared part behind a handle.
const CONVENTIONAL: [&str; 7] = ["Answer", "Arguments", "Command", "Error", "Inner", "Service", "Shared"];

/// The messages of a protocol, which has its own words, as those in `proto/` have.
const MESSAGES: &str = "/projector/src/messages.rs";

/// The most types that may share a name.
const SHARED_MAX: usize = 2;

/// The largest share of doc comments that may begin with a question word, in percent.
const QUESTIONS_MAX: usize = 3;

const QUESTION_WORDS: [&str; 8] = ["What", "Whether", "Who", "Whose", "Which", "How", "Where", "Why"];

fn sources(dir: &Path, found: &mut Vec<(PathBuf, String)>) {
    for entry in std::fs::read_dir(dir).expect("a readable directory").flatten() {
        let path = entry.path();
        if path.is_dir() && path.file_name().is_some_and(|name| name != "target" && name != "node_modules") {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).expect("a readable file");
            found.push((path, text));
        }
    }
}

fn all() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().expect("the workspace is there");
    let mut found = Vec::new();
    for top in ["crates", "benches", "jepsen-tests", "fuzz"] {
        sources(&root.join(top), &mut found);
    }
    assert!(found.len() > 300, "the sources were found");
    found
}

/// Returns the name of the type that a line at the top of a module declares.
fn declared(line: &str) -> Option<&str> {
    let line = match line.strip_prefix("pub") {
        Some(rest) if rest.starts_with('(') => rest.split_once(") ")?.1,
        Some(rest) => rest.strip_prefix(' ')?,
        None => line,
    };
    let (keyword, rest) = line.split_once(' ')?;
    let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
    ["struct", "enum", "trait", "type"].contains(&keyword).then_some(name)
}

#[test]
fn no_name_is_that_of_many_types() {
    let mut types: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (path, text) in all() {
        let path = path.display().to_string();
        if !path.contains("/crates/")
            || !path.contains("/src/")
            || path.ends_with("/tests.rs")
            || path.ends_with(MESSAGES)
        {
            continue;
        }
        // The toolkit has the words of applications, whose authors never meet those of the server.
        let scope = if path.contains("/crates/toolkit/") { "annals_es::" } else { "" };
        for name in text.lines().filter_map(declared) {
            types.entry(format!("{scope}{name}")).or_default().push(path.clone());
        }
    }
    types.retain(|name, places| places.len() > SHARED_MAX && !CONVENTIONAL.contains(&name.as_str()));
    assert!(types.is_empty(), "one name, one thing; these are the names of several types: {types:#?}");
}

#[test]
fn comments_begin_with_the_thing() {
    let (mut comments, mut questions) = (0, Vec::new());
    for (path, text) in all() {
        let mut within = false;
        for (number, line) in text.lines().enumerate() {
            let line = line.trim_start();
            let said = line.strip_prefix("///").or_else(|| line.strip_prefix("//!"));
            if let Some(said) = said.filter(|_| !within) {
                comments += 1;
                let first = said.split_whitespace().next().unwrap_or_default().trim_end_matches([',', ':']);
                if QUESTION_WORDS.contains(&first) {
                    questions.push(format!("{}:{}: {line}", path.display(), number + 1));
                }
            }
            within = said.is_some();
        }
    }
    assert!(
        questions.len() * 100 <= comments * QUESTIONS_MAX,
        "{} of {comments} doc comments begin with a question word; say the thing instead:\n{}",
        questions.len(),
        questions.join("\n"),
    );
}
