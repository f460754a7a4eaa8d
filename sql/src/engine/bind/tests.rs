//! Tests of the binder and the optimizer that need no server.
//!
//! A file in `golden/` has cases that are separated by an empty line: comments, a statement, `----`, and
//! its plan or its error. To add a case, write only the statement. Then run the tests with
//! `UPDATE_GOLDEN=1`, and review the difference.

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

use crate::engine::functions::Context;
use crate::engine::plan::{Explainer, Optimizer, Plan, Program, StepKind};
use crate::engine::tests::{context, program};

/// Cargo runs tests in the directory of the package.
const BINDER: &str = "src/engine/bind";
const SEPARATOR: &str = "\n----\n";

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the directory exists");
    let paths = entries.map(|entry| entry.expect("the entry is readable").path());
    let files: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect();
    assert!(!files.is_empty(), "{} is empty", directory.display());
    files
}

/// Returns the indented lines of an optimized plan.
fn plan_lines(plan: &Plan, program: &Program, context: &Context) -> Vec<String> {
    let optimizer = Optimizer {
        context,
        parameters: &[],
        steps: &program.steps,
        results: &[],
    };
    let explainer = Explainer {
        columns: &program.columns,
        zone: context.zone(),
    };
    let optimized = optimizer.optimize(plan.clone());
    let lines = explainer.lines(&optimized).into_iter();
    lines
        .map(|(depth, line, _)| "  ".repeat(depth) + &line)
        .collect()
}

/// Returns the columns and the plans of a statement, or its error.
fn outcome(sql: &str) -> String {
    let context = context("UTC");
    let program = match program(sql, &context.settings) {
        Ok(program) => program,
        Err(error) => return format!("ERROR {}: {}", error.code, error.message),
    };

    let column = |(name, id): &(String, usize)| format!("{name} {}", program.columns[*id].1);
    let columns: Vec<_> = program.outputs.iter().map(column).collect();
    let mut lines = vec![format!("Columns: {}", columns.join(", "))];
    lines.extend(plan_lines(&program.query, &program, &context));

    // The other steps are inlined, or never run.
    for (index, step) in program.steps.iter().enumerate() {
        if matches!(step.kind, StepKind::Value | StepKind::Table { uses: 2.. }) {
            lines.push(format!("Step {}:", index + 1));
            lines.extend(plan_lines(&step.plan, &program, &context));
        }
    }
    lines.join("\n")
}

/// Returns a case with the outcome that its statement has now.
fn rerun(case: &str) -> String {
    let statement = case
        .split_once(SEPARATOR)
        .map_or(case, |(statement, _)| statement);
    [statement, SEPARATOR, &outcome(statement)].concat()
}

#[test]
fn statements_have_the_plans_and_errors_of_the_golden_files() {
    for path in files(&Path::new(BINDER).join("golden"), "txt") {
        let text = fs::read_to_string(&path).expect("the file is readable");
        let cases = text.trim_end().split("\n\n");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            let updated: Vec<_> = cases.map(rerun).collect();
            fs::write(&path, updated.join("\n\n") + "\n").expect("the file is writable");
            continue;
        }
        for case in cases {
            let actual = rerun(case);
            assert!(
                actual == case,
                "{} has\n{case}\n\nbut the outcome is\n{actual}",
                path.display()
            );
        }
    }
}

/// Returns the names that a file imports from the parser, and some that it does not.
fn syntax_names(source: &str) -> Vec<&str> {
    let imports = Regex::new(r"use (sqlparser|ast)::[^;]*;").expect("the pattern is valid");
    let words = imports
        .find_iter(source)
        .flat_map(|import| import.as_str().split(|c: char| !c.is_alphanumeric()));
    words.filter(|word| !word.is_empty()).collect()
}

/// Returns the text before the bracket that is still open at the end of `source`.
fn before_open_bracket(source: &str) -> &str {
    let mut depth = 0;
    for (index, character) in source.char_indices().rev() {
        match character {
            ')' | '}' => depth += 1,
            '(' | '{' if depth == 0 => return source[..index].trim_end(),
            '(' | '{' => depth -= 1,
            _ => {}
        }
    }
    ""
}

/// Returns the syntax nodes whose patterns have `..`.
fn incomplete_patterns(source: &str) -> Vec<&str> {
    let names = syntax_names(source);
    let rest = Regex::new(r"[({,]\s*\.\.\s*[,)}]").expect("the pattern is valid");
    let mut nodes = Vec::new();
    for found in rest.find_iter(source) {
        let before = before_open_bracket(&source[..=found.start()]);
        let path = before
            .rsplit(|c: char| !c.is_alphanumeric() && c != ':')
            .next()
            .unwrap_or_default();
        if path
            .split("::")
            .next()
            .is_some_and(|first| names.contains(&first))
        {
            nodes.push(path);
        }
    }
    nodes
}

#[test]
fn incomplete_patterns_of_syntax_nodes_are_found() {
    let source = "use sqlparser::ast::{self, SetExpr}; use ast::Expr as E;
        ast::Cte { alias: Some(_), .. } | E::IsDistinctFrom(..) | SetExpr::SetOperation { .. }
        Node::Join { .. } | ast::Array { elem: [_, ..], named } | ast::Expr::Nested(Op::Set(..))";
    let expected = ["ast::Cte", "E::IsDistinctFrom", "SetExpr::SetOperation"];
    assert_eq!(incomplete_patterns(source), expected);
}

/// With `..`, a new version of the parser could add a clause that is silently ignored.
#[test]
fn no_pattern_of_a_syntax_node_omits_a_field() {
    let mut paths = files(Path::new(BINDER), "rs");
    paths.retain(|path| !path.ends_with("tests.rs"));
    paths.push(PathBuf::from("src/engine/parse.rs"));
    for path in paths {
        let source = fs::read_to_string(&path).expect("the file is readable");
        let nodes = incomplete_patterns(&source);
        assert!(
            nodes.is_empty(),
            "{}: name every field of {nodes:?}",
            path.display()
        );
    }
}
