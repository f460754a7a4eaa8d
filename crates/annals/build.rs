//! Embeds the project templates of `annals new`, which are the directories `examples/starter*`.
//!
//! A template consists of every file in its directory, except those that its `.gitignore` names. Git is
//! not used, because the container image is built without it. A file that cannot be embedded fails the
//! build, so that no program writes an incomplete project.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::{env, fs};

const EXAMPLES: &str = "../../examples";

const TEMPLATES: [&str; 4] = [
    "starter",
    "starter-java",
    "starter-python",
    "starter-typescript",
];

/// Files that tools leave behind, and that a template's own `.gitignore` may not name.
const ALWAYS_IGNORED: [&str; 7] = [
    ".DS_Store",
    ".venv",
    "__pycache__",
    "node_modules",
    "target",
    "*.swp",
    "*~",
];

fn main() {
    let examples = Path::new(EXAMPLES);
    assert!(
        examples.join("starter").is_dir(),
        "the program embeds examples/starter*, so the build needs these directories"
    );

    // Write one list of the files of all templates.
    let mut code = String::from("&[\n");
    for template in TEMPLATES {
        let directory = examples.join(template);
        if !directory.is_dir() {
            // `annals new` reports the missing template. Watching the path itself would make Cargo
            // compile the crate in every build.
            println!("cargo::rerun-if-changed={EXAMPLES}");
            continue;
        }
        println!("cargo::rerun-if-changed={}", directory.display());
        for path in files_of(&directory) {
            code.push_str(&entry(template, &path));
        }
    }
    code.push_str("]\n");

    let out = env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR");
    fs::write(Path::new(&out).join("template_files.rs"), code).expect("OUT_DIR is writable");
}

/// Returns the expression for one `TemplateFile`.
fn entry(template: &str, path: &str) -> String {
    let source = format!("{EXAMPLES}/{template}/{path}");
    let metadata = fs::metadata(&source).expect("the file was just listed");
    let is_executable = metadata.permissions().mode() & 0o100 != 0;
    let text = read(Path::new(&source));
    format!(
        "TemplateFile {{ template: {template:?}, path: {path:?}, \
         is_executable: {is_executable}, text: {text:?} }},\n"
    )
}

/// Returns the relative paths of a template's files, sorted.
fn files_of(template: &Path) -> Vec<String> {
    let gitignore = read(&template.join(".gitignore"));
    let mut ignored = Vec::from(ALWAYS_IGNORED);
    for line in gitignore.lines().map(str::trim) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let is_supported = !line.contains(['!', '?', '[', '\\']) && line.matches('*').count() <= 1;
        assert!(
            is_supported,
            "{}/.gitignore: {line} is not supported; use names and paths with at most one *",
            template.display()
        );
        ignored.push(line);
    }

    let mut files = Vec::new();
    let mut directories = vec![String::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(template.join(&directory)).expect("a readable directory") {
            let entry = entry.expect("a readable directory");
            let name = entry.file_name().into_string().expect("a name in UTF-8");
            let path = format!("{directory}{name}");
            let kind = entry.file_type().expect("a readable directory");
            let names_it = |pattern: &&str| is_named_by(pattern, &path, kind.is_dir());
            if ignored.iter().any(names_it) {
                continue;
            }
            if kind.is_dir() {
                directories.push(format!("{path}/"));
            } else {
                assert!(kind.is_file(), "{path} in {template:?} is not a plain file");
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

/// True if a line of `.gitignore` matches a path, which is relative to that file.
fn is_named_by(pattern: &str, path: &str, is_directory: bool) -> bool {
    if pattern.ends_with('/') && !is_directory {
        return false;
    }
    let pattern = pattern.trim_end_matches('/');

    // A pattern with a slash matches the whole path, and any other one the last component.
    let subject = if pattern.contains('/') {
        path
    } else {
        path.rsplit('/').next().unwrap_or(path)
    };
    let pattern = pattern.trim_start_matches('/');
    let Some((prefix, suffix)) = pattern.split_once('*') else {
        return subject == pattern;
    };
    subject
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix))
        .is_some_and(|middle| !middle.contains('/'))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("cannot embed {}: {error}", path.display()))
}
