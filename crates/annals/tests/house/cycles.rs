//! Finds the cycles among the top-level modules of a crate.
//!
//! A module depends on another if it or a module below it names the other one through `crate::` or
//! `super::`, or through a name that the root of the crate imports. Comments and test code do not count.
//!
//! Only paths are followed. A call of a method that another module defines is not seen, and neither are the
//! dependencies of items in the root itself.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The largest number of top-level modules that may all depend on each other.
const CYCLE_MODULES_MAX: usize = 5;

/// The starts of the attributes that mark test code, as tokens.
const TEST_ATTRIBUTES: [&[&str]; 3] = [
    &["#", "[", "cfg", "(", "test"],
    &["#", "[", "cfg", "(", "all", "(", "test"],
    &["#", "[", "cfg", "(", "feature", "=", "\"simulation\""],
];

/// Returns the text of a file, or `None` if it does not exist.
type Files<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Describes each cycle that is too large in the library and the programs of a package.
pub(crate) fn in_package(directory: &Path) -> Vec<String> {
    let src = directory.join("src");
    let mut roots = vec![src.join("lib.rs"), src.join("main.rs")];
    for program in std::fs::read_dir(src.join("bin")).into_iter().flatten() {
        roots.push(program.expect("an entry").path().join("main.rs"));
    }
    roots.retain(|root| root.is_file());
    assert!(!roots.is_empty(), "{} has no crate", src.display());

    let mut found = Vec::new();
    for root in roots {
        for cycle in large_cycles(&root, &|file| std::fs::read_to_string(file).ok()) {
            found.push(format!("{}: {}", root.display(), cycle.join(", ")));
        }
    }
    found
}

/// Returns the modules of each cycle that is too large.
fn large_cycles(root: &Path, files: Files<'_>) -> BTreeSet<Vec<String>> {
    let mut modules = Modules::default();
    let text = files(root).expect("the root of a crate");
    let directory = root.parent().expect("a file has a directory");
    modules.visit(&tokens(&text), &[], directory, files);

    let mut reachable = BTreeMap::new();
    for module in modules.names_used.keys() {
        reachable.insert(module, modules.reachable_from(module));
    }

    // A module is in a cycle with those that it reaches and that reach it.
    let mut cycles = BTreeSet::new();
    for (&module, reached) in &reachable {
        let mut cycle = reached.clone();
        cycle.retain(|other| reachable[other].contains(module));
        if cycle.len() > CYCLE_MODULES_MAX {
            cycles.insert(Vec::from_iter(cycle));
        }
    }
    cycles
}

/// The top-level modules of a crate.
#[derive(Default)]
struct Modules {
    /// For each module, the names in the root of the crate that it uses.
    names_used: BTreeMap<String, BTreeSet<String>>,
    /// Each name that the root imports, with the first segment of its path. A glob has the name `*`.
    imports: Vec<(String, String)>,
}

impl Modules {
    /// Records the paths in a module and in those below it, whose files are in `directory`.
    fn visit(&mut self, mut code: &[&str], module: &[&str], directory: &Path, files: Files<'_>) {
        while !code.is_empty() {
            match code {
                _ if TEST_ATTRIBUTES.iter().any(|test| code.starts_with(test)) => {
                    code = &code[item_len(code)..];
                }
                ["mod", name, ";" | "{", ..] => {
                    let (item, rest) = code.split_at(item_len(code));
                    let inner = [module, &[name]].concat();
                    self.names_used.entry(inner[0].to_owned()).or_default();

                    let below = directory.join(name);
                    if let [_, _, "{", body @ ..] = item {
                        self.visit(body, &inner, &below, files);
                    } else {
                        let text = files(&below.with_extension("rs"))
                            .or_else(|| files(&below.join("mod.rs")))
                            .unwrap_or_else(|| panic!("{} has no file", below.display()));
                        self.visit(&tokens(&text), &inner, &below, files);
                    }
                    code = rest;
                }
                ["use", ..] if module.is_empty() => {
                    code = &code[1..];
                    for (path, name) in take_paths(&mut code, &[]) {
                        if let Some(first) = first_segment(&path, module) {
                            self.imports.push((name.to_owned(), first.to_owned()));
                        }
                    }
                }
                ["crate" | "super", ":", ":", ..] if !module.is_empty() => {
                    let used = self.names_used.entry(module[0].to_owned()).or_default();
                    for (path, _) in take_paths(&mut code, &[]) {
                        used.extend(first_segment(&path, module).map(str::to_owned));
                    }
                }
                _ => code = &code[1..],
            }
        }
    }

    /// Returns the modules to which a name in the root may refer. With a glob, that can be several.
    fn resolve(&self, name: &str) -> Vec<&String> {
        let imported_as = |name: &str, module: &str| {
            let mut imports = self.imports.iter();
            imports.any(|(imported, from)| imported == name && from == module)
        };
        let is_known = self.names_used.contains_key(name)
            || self.imports.iter().any(|(imported, _)| imported == name);
        let may_be_in = |module: &&String| {
            name == "*"
                || name == *module
                || imported_as(name, module)
                || (!is_known && imported_as("*", module))
        };
        self.names_used.keys().filter(may_be_in).collect()
    }

    /// Returns the modules on which a module depends, directly or through others.
    fn reachable_from(&self, start: &String) -> BTreeSet<String> {
        let mut reached = BTreeSet::new();
        let mut pending = vec![start];
        while let Some(module) = pending.pop() {
            for name in &self.names_used[module] {
                for next in self.resolve(name) {
                    if reached.insert(next.clone()) {
                        pending.push(next);
                    }
                }
            }
        }
        reached
    }
}

/// Returns the first segment of a path after it is made absolute. The path occurs in `module`.
fn first_segment<'a>(path: &[&'a str], module: &[&'a str]) -> Option<&'a str> {
    let mut absolute = module.to_vec();
    for &segment in path {
        match segment {
            "crate" => absolute.clear(),
            "super" => drop(absolute.pop()),
            "self" => {}
            name => absolute.push(name),
        }
    }
    absolute.first().copied()
}

/// Consumes a path or a tree of paths. Returns each path with the name that an import of it binds.
fn take_paths<'a>(code: &mut &[&'a str], prefix: &[&'a str]) -> Vec<(Vec<&'a str>, &'a str)> {
    let mut path = prefix.to_vec();
    while let [segment, ":", ":", rest @ ..] = *code {
        path.push(segment);
        *code = rest;
    }

    let last = code[0];
    *code = &code[1..];
    if last == "{" {
        let mut paths = Vec::new();
        while code[0] != "}" {
            paths.extend(take_paths(code, &path));
            *code = code.strip_prefix(&[","]).unwrap_or(code);
        }
        *code = &code[1..];
        return paths;
    }

    if last != "self" {
        path.push(last);
    }
    let mut name = path[path.len() - 1];
    if let ["as", alias, rest @ ..] = *code {
        name = alias;
        *code = rest;
    }
    vec![(path, name)]
}

/// Returns the number of tokens in the item, field or statement at the start, with its attributes.
fn item_len(code: &[&str]) -> usize {
    // A comma ends a field or a variant, but not the generics of an item.
    let mut is_item = false;
    let mut depth = 0;
    for (index, &token) in code.iter().enumerate() {
        match (token, depth) {
            ("fn" | "impl" | "struct" | "enum" | "type" | "const" | "static", 0) => is_item = true,
            (",", 0) if !is_item => return index + 1,
            (";", 0) | ("}", 1) => return index + 1,
            (")" | "]" | "}", 0) => return index,
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", _) => depth -= 1,
            _ => {}
        }
    }
    code.len()
}

/// Splits source code into words, literals and single characters, without comments and white space.
fn tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_len(rest));
        if !token.starts_with("//") && !token.starts_with("/*") {
            tokens.push(token);
        }
        rest = after.trim_start();
    }
    tokens
}

/// Returns the length of the token or the comment at the start, in bytes.
fn token_len(text: &str) -> usize {
    let through = |start: usize, end: &str| match text[start..].find(end) {
        Some(at) => start + at + end.len(),
        None => text.len(),
    };
    let after_word = text.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
    let (word, _) = text.split_at(text.len() - after_word.len());

    // A raw string ends with as many hashes as it starts with.
    if matches!(word, "r" | "br")
        && let Some((hashes, _)) = after_word.split_once('"')
        && hashes.bytes().all(|byte| byte == b'#')
    {
        return through(word.len() + hashes.len() + 1, &format!("\"{hashes}"));
    }
    if !word.is_empty() {
        return word.len();
    }

    let start: Vec<char> = text.chars().take(3).collect();
    match start[..] {
        ['/', '/', ..] => through(2, "\n"),
        ['/', '*', ..] => through(2, "*/"),
        ['\'', '\\', _] => through(3, "'"),
        ['\'', character, '\''] => character.len_utf8() + 2,
        ['"', ..] => {
            let bytes = text.as_bytes();
            let mut at = 1;
            while bytes[at] != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            at + 1
        }
        _ => start[0].len_utf8(),
    }
}

/// Returns the large cycles of a crate in which `a` to `f` form a chain. `last` is the code of `f`.
fn cycles_of_a_chain(last: &str) -> Vec<String> {
    let root =
        "mod a; mod b; mod c; mod d; mod e; mod f; pub use a::{First, inner::{self, Old as New}};";
    let files = BTreeMap::from([
        (PathBuf::from("lib.rs"), root),
        ("a.rs".into(), "use crate::b::B;"),
        ("b/mod.rs".into(), "mod inner;"),
        ("b/inner.rs".into(), "use super::super::c;"),
        ("c.rs".into(), "fn call() { crate::d::call() }"),
        ("d.rs".into(), "use crate::{e::{self, E}, Other};"),
        ("e.rs".into(), "use super::f::F;"),
        ("f.rs".into(), last),
    ]);
    let read = |file: &Path| files.get(file).map(|text| text.to_string());
    let cycles = large_cycles(Path::new("lib.rs"), &read);
    cycles.iter().map(|cycle| cycle.concat()).collect()
}

#[test]
fn a_cycle_of_six_modules_is_found_however_it_is_closed() {
    for last in [
        "use crate::a::First;",
        "use super::a;",
        "use crate::{Other, First};",
        "use crate::New;",
        "use crate::inner::Old;",
        "use super::*;",
        "mod inline { use super::super::First; }",
        "fn make<'a>() { let quote = '\"'; crate::First::new::<u8>() }",
        "#[cfg(test)] mod tests { fn test() {} } use crate::a;",
        "struct Fields { #[cfg(test)] probe: u8, first: crate::First }",
    ] {
        assert_eq!(cycles_of_a_chain(last), ["abcdef"], "{last}");
    }
}

#[test]
fn a_cycle_of_five_modules_is_allowed_and_tests_and_comments_close_none() {
    for last in [
        "use crate::b::B;",
        "mod inline { use super::a; }",
        "/// See [`crate::a`].\nstruct Documented; /* crate::a */",
        r##"const TEXT: [&str; 2] = ["\" crate::a", r#"" crate::a"#];"##,
        "#[cfg(test)] mod tests;",
        "#[cfg(test)] use crate::{a, First};",
        "#[cfg(test)] fn helper<A, B>() { crate::a::call() }",
        "#[cfg(all(test, unix))] mod tests { use crate::a; }",
    ] {
        assert!(cycles_of_a_chain(last).is_empty(), "{last}");
    }
}
