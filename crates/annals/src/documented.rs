//! Tests that the program accepts every command in the documentation.
//!
//! The test reads fenced and indented blocks, where a line is a command if the shell would start
//! `annals`, and code spans that start with `annals`. An upper-case word is a placeholder, and `…`
//! stands for omitted words.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};

use crate::Cli;

/// Pages that are generated from the program and need no check.
const GENERATED: [&str; 2] = ["reference/cli.md", "reference/json.md"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn pages(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("a readable directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            pages(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "md")
            && !GENERATED.iter().any(|made| path.ends_with(made))
        {
            found.push(path);
        }
    }
}

/// Splits a line into commands and their words, as a shell does. Handles what documentation uses:
/// quotes, comments, `|`, `&&`, `;` and redirections.
fn commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = vec![Vec::new()];
    let mut word: Option<String> = None;
    let mut letters = line.chars().peekable();
    let end = |word: &mut Option<String>, commands: &mut Vec<Vec<String>>| {
        if let (Some(word), Some(last)) = (word.take(), commands.last_mut()) {
            last.push(word);
        }
    };
    while let Some(letter) = letters.next() {
        match letter {
            '\'' | '"' => {
                let quoted: String = letters
                    .by_ref()
                    .take_while(|next| *next != letter)
                    .collect();
                word.get_or_insert_default().push_str(&quoted);
            }
            '\\' => word.get_or_insert_default().extend(letters.next()),
            '#' if word.is_none() => break,
            '|' | '&' | ';' => {
                end(&mut word, &mut commands);
                commands.push(Vec::new());
            }
            // A redirection is not part of the command.
            '<' | '>' => {
                end(&mut word, &mut commands);
                while letters.next_if(|next| next.is_whitespace()).is_some() {}
                while letters.next_if(|next| !next.is_whitespace()).is_some() {}
            }
            letter if letter.is_whitespace() => end(&mut word, &mut commands),
            letter => word.get_or_insert_default().push(letter),
        }
    }
    end(&mut word, &mut commands);
    commands
}

/// Returns the command from `annals` on, if the shell would start it.
fn annals_command(words: Vec<String>) -> Option<Vec<String>> {
    let is_annals = |word: &str| word == "annals" || word.ends_with("bin/annals");
    // `kubectl exec … -- annals …`, and `VARIABLE=value annals …`.
    let before = |word: &str| word == "--" || word == "$" || word == "sudo" || word.contains('=');
    let at = words.iter().position(|word| is_annals(word))?;
    let starts = at == 0 || words.get(at - 1).is_some_and(|word| before(word));
    starts.then(|| words.into_iter().skip(at).collect())
}

/// Blocks in which every line is for a shell.
const SHELLS: [&str; 4] = ["sh", "bash", "console", "shell"];

fn is_subcommand(word: &str) -> bool {
    Cli::command().find_subcommand(word).is_some()
}

/// Returns all commands of a page, each with the number of the line on which it starts.
fn documented_commands(page: &str) -> Vec<(usize, Vec<String>)> {
    let mut found = Vec::new();
    let mut fenced = false;
    let mut shell = false;
    let mut text = String::new();
    let mut block = String::new();
    let mut first_line = 0;
    for (number, line) in (1..).zip(page.lines()) {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
            shell = SHELLS
                .iter()
                .any(|shell| line.trim_start().trim_start_matches('`') == *shell);
            text.push('\n');
        } else if fenced || (line.starts_with("    ") && text.ends_with("\n\n")) {
            if block.is_empty() {
                first_line = number;
            }
            block.push_str(line.trim_start().trim_start_matches("$ "));
            if block.ends_with('\\') {
                block.pop();
                continue;
            }
            let candidates = commands(&std::mem::take(&mut block))
                .into_iter()
                .filter_map(annals_command);
            // Outside a shell block, a line may start with `annals` without being a command.
            let candidates = candidates
                .filter(|words| shell || words.get(1).is_some_and(|word| is_subcommand(word)));
            found.extend(candidates.map(|words| (first_line, words)));
        } else {
            text.push_str(line.trim_start_matches("> "));
        }
        text.push('\n');
    }
    // Every second part is between backticks.
    let mut number = 1;
    for (place, part) in text.split('`').enumerate() {
        if place % 2 == 1 {
            let spans = commands(&part.replace('\n', " ")).into_iter();
            found.extend(
                spans
                    .filter_map(annals_command)
                    .map(|words| (number, words)),
            );
        }
        number += part.matches('\n').count();
    }
    found
}

/// Replaces a placeholder with a value that fits.
fn filled(word: &str, number: bool) -> String {
    let is_long_enough = word.len() > 1 || word == "N" || word == "P";
    let capitals = is_long_enough
        && word
            .chars()
            .all(|letter| letter.is_ascii_uppercase() || matches!(letter, '_' | ':' | '-' | '|'));
    match (
        capitals && word.chars().any(|letter| letter.is_ascii_uppercase()),
        number,
    ) {
        (true, true) => "1".to_owned(),
        (true, false) => "host:2113".to_owned(),
        (false, _) => word.to_owned(),
    }
}

/// Returns the error with which the program rejects a command, if it does.
fn rejection(words: &[String]) -> Option<String> {
    let known = words
        .iter()
        .skip(1)
        .try_fold(Cli::command(), |command, word| {
            command.find_subcommand(word).cloned()
        });
    let stands_for_any_command = matches!(words, [_, only] if only == "…");
    // The text names the command and does not run it.
    if known.is_some() || stands_for_any_command {
        return None;
    }
    let has_omission = words.iter().any(|word| word.contains('…'));
    let without: Vec<&String> = words.iter().filter(|word| *word != "…").collect();
    let with: Vec<&String> = words.iter().collect();
    let attempt = |words: &[&String], number| {
        Cli::try_parse_from(words.iter().map(|word| filled(word, number))).map(|_| ())
    };
    let error = attempt(&without, false)
        .or_else(|_| attempt(&without, true))
        .or_else(|_| attempt(&with, false))
        .err()?;
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => None,
        ErrorKind::MissingRequiredArgument | ErrorKind::MissingSubcommand if has_omission => None,
        _ => Some(error.to_string()),
    }
}

#[test]
fn every_command_in_the_documentation_is_accepted() {
    let mut files = vec![root().join("README.md")];
    pages(&root().join("docs"), &mut files);
    let mut count = 0;
    let mut wrong = Vec::new();
    for file in &files {
        for (line, words) in documented_commands(&fs::read_to_string(file).expect("a page")) {
            count += 1;
            if let Some(why) = rejection(&words) {
                wrong.push(format!(
                    "{}:{line}: {}\n{why}",
                    file.display(),
                    words.join(" ")
                ));
            }
        }
    }
    assert!(
        files.len() > 60 && count > 200,
        "{count} commands in {} pages",
        files.len()
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn commands_are_found_in_blocks_and_code_spans() {
    let page = "Say `annals stream ls` or\n`annals cluster\nshow`.\n\n\
                \x20   annals node show # here\n\n\
                ```console\n$ A=1 annals explain 1001 && annals doctor | cat\nannals is a word: annals.example\n\
                kubectl exec a -- /usr/local/bin/annals cluster replace NODE \\\n  --with HOST:PORT\n```\n";
    let found: Vec<String> = documented_commands(page)
        .into_iter()
        .map(|(_, words)| words.join(" "))
        .collect();
    assert_eq!(
        found,
        [
            "annals node show",
            "annals explain 1001",
            "annals doctor",
            "annals is a word: annals.example",
            "/usr/local/bin/annals cluster replace NODE --with HOST:PORT",
            "annals stream ls",
            "annals cluster show",
        ]
    );
}

#[test]
fn invalid_commands_are_detected() {
    let rejected = |line: &str| rejection(&commands(line).remove(0)).is_some();
    for line in [
        "annals cluster show",
        "annals cluster replace",
        "annals cluster scale N",
        "annals group create …",
    ] {
        assert!(!rejected(line), "{line}");
    }
    for line in [
        "annals cluster heal",
        "annals stream read s --limt 1",
        "annals stream read",
        "annals stream ls …x --y",
    ] {
        // A command that is only named needs no arguments.
        assert_eq!(rejected(line), line != "annals stream read", "{line}");
    }
}
