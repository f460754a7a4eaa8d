//! Checks the dependencies between crates: which crate may depend on which others, and which may
//! use a library that a single crate encapsulates. docs/architecture.md states the rules, and this
//! test enforces them.

#[path = "house/cycles.rs"]
mod cycles;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use annals_client::system_streams::metadata_keys::{self, ReservedKey, Value, Writer};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .canonicalize()
        .expect("the workspace is there")
}

/// The crates of the server, from the bottom. A crate may depend on the layers below its own, so no API
/// depends on another, or on the transport.
const SERVER_LAYERS: [&[&str]; 5] = [
    &["annals-server-config"],
    &["annals-server-monitoring"],
    &["annals-server-common"],
    &[
        "annals-server-admin",
        "annals-server-backup",
        "annals-server-groups",
        "annals-server-projections",
        "annals-server-streams",
        "annals-server-transport",
    ],
    &["annals-server"],
];

/// The crates on which every crate of the server may depend.
const BELOW_SERVER: [&str; 16] = [
    "annals-access",
    "annals-archive",
    "annals-background",
    "annals-connectors",
    "annals-core",
    "annals-erasure",
    "annals-groups",
    "annals-log",
    "annals-projections",
    "annals-projector",
    "annals-proto",
    "annals-raft",
    "annals-reading",
    "annals-store",
    "annals-timers",
    "tonic",
];

/// Returns the crates on which each crate may depend, of our own and of the hidden ones.
fn allowed() -> BTreeMap<&'static str, BTreeSet<&'static str>> {
    let mut allowed = BTreeMap::from([
        ("annals-json", BTreeSet::from([])),
        ("annals-quota", BTreeSet::from([])),
        ("annals-system-streams", BTreeSet::from([])),
        ("annals-time", BTreeSet::from([])),
        ("annals-schemas", BTreeSet::from(["jsonschema"])),
        (
            "annals-catalog",
            BTreeSet::from(["annals-client", "annals-proto"]),
        ),
        (
            "annals-core",
            BTreeSet::from(["annals-system-streams", "annals-time"]),
        ),
        ("annals-proto", BTreeSet::from(["tonic"])),
        ("annals-store", BTreeSet::from(["annals-core", "rocksdb"])),
        (
            "annals-reading",
            BTreeSet::from(["annals-core", "annals-store"]),
        ),
        ("annals-background", BTreeSet::new()),
        (
            "annals-raft",
            BTreeSet::from([
                "annals-background",
                "annals-core",
                "annals-proto",
                "annals-store",
                "openraft",
                "tonic",
            ]),
        ),
        (
            "annals-projector",
            BTreeSet::from(["annals-system-streams", "rquickjs"]),
        ),
        (
            "annals-log",
            BTreeSet::from([
                "annals-background",
                "annals-core",
                "annals-proto",
                "annals-raft",
                "annals-reading",
                "annals-schemas",
                "annals-store",
            ]),
        ),
        ("annals-identity", BTreeSet::from(["annals-core"])),
        (
            "annals-access",
            BTreeSet::from([
                "annals-core",
                "annals-identity",
                "annals-log",
                "annals-raft",
                "annals-reading",
                "annals-store",
            ]),
        ),
        (
            "annals-groups",
            BTreeSet::from([
                "annals-access",
                "annals-background",
                "annals-core",
                "annals-log",
                "annals-raft",
                "annals-reading",
                "annals-store",
            ]),
        ),
        (
            "annals-projections",
            BTreeSet::from([
                "annals-access",
                "annals-background",
                "annals-core",
                "annals-log",
                "annals-projector",
                "annals-raft",
                "annals-reading",
                "annals-store",
            ]),
        ),
        (
            "annals-connectors",
            BTreeSet::from([
                "annals-core",
                "annals-log",
                "annals-raft",
                "annals-reading",
                "annals-store",
            ]),
        ),
        (
            "annals-erasure",
            BTreeSet::from([
                "annals-background",
                "annals-connectors",
                "annals-core",
                "annals-log",
                "annals-projections",
                "annals-raft",
                "annals-reading",
                "annals-store",
            ]),
        ),
        (
            "annals-archive",
            BTreeSet::from([
                "annals-background",
                "annals-core",
                "annals-erasure",
                "annals-log",
                "annals-raft",
                "annals-segments",
                "annals-store",
            ]),
        ),
        (
            "annals-timers",
            BTreeSet::from([
                "annals-background",
                "annals-core",
                "annals-log",
                "annals-raft",
                "annals-reading",
                "annals-store",
            ]),
        ),
        (
            "annals-client",
            BTreeSet::from([
                "annals-proto",
                "annals-system-streams",
                "annals-time",
                "tonic",
            ]),
        ),
        (
            "annals-backup",
            BTreeSet::from([
                "annals-client",
                "annals-core",
                "annals-proto",
                "annals-raft",
                "annals-segments",
                "annals-store",
            ]),
        ),
        (
            "annals-segments",
            BTreeSet::from(["annals-core", "annals-store", "object_store"]),
        ),
        (
            "annals",
            BTreeSet::from([
                "annals-backup",
                "annals-bench",
                "annals-catalog",
                "annals-schemas",
                "annals-client",
                "annals-console",
                "annals-identity",
                "annals-program",
                "annals-projector",
                "annals-proto",
                "annals-server",
            ]),
        ),
        (
            "annals-connect",
            BTreeSet::from([
                "annals-client",
                "annals-program",
                "async-nats",
                "krafka",
                "lapin",
                "object_store",
            ]),
        ),
        (
            "annals-console",
            BTreeSet::from(["annals-catalog", "annals-client", "annals-proto", "tonic"]),
        ),
        ("annals-program", BTreeSet::from(["annals-client"])),
        (
            "annals-sql",
            BTreeSet::from([
                "annals-client",
                "annals-json",
                "annals-program",
                "annals-proto",
                "arrow",
                "datafusion-physical-plan",
                "sqlparser",
            ]),
        ),
        (
            "annals-es",
            BTreeSet::from(["annals-client", "annals-system-streams"]),
        ),
        (
            "annals-bench",
            BTreeSet::from(["annals-client", "annals-proto", "tonic"]),
        ),
        // These two have only dev-dependencies.
        ("annals-micro", BTreeSet::from([])),
        ("annals-system-tests", BTreeSet::from([])),
        (
            "annals-fuzz",
            BTreeSet::from([
                "annals-client",
                "annals-core",
                "annals-identity",
                "annals-proto",
                "annals-raft",
                "annals-server",
                "annals-store",
            ]),
        ),
        // The checker shares no code with the system that it judges.
        ("annals-checker", BTreeSet::from([])),
        (
            "annals-disks",
            BTreeSet::from(["annals-checker", "annals-client"]),
        ),
        (
            "annals-testbed",
            BTreeSet::from(["annals-checker", "annals-proto", "tonic"]),
        ),
        (
            "annals-workload",
            BTreeSet::from(["annals-checker", "annals-proto", "tonic"]),
        ),
        (
            "annals-jepsen",
            BTreeSet::from([
                "annals-checker",
                "annals-disks",
                "annals-testbed",
                "annals-workload",
            ]),
        ),
    ]);
    let mut below = BTreeSet::from(BELOW_SERVER);
    for layer in SERVER_LAYERS {
        allowed.extend(layer.iter().map(|name| (*name, below.clone())));
        below.extend(layer);
    }
    allowed
}

const WATCHED: [&str; 13] = [
    "arrow",
    "async-nats",
    "datafusion-physical-plan",
    "jsonschema",
    "krafka",
    "lapin",
    "openraft",
    "rocksdb",
    "rquickjs",
    "sqlparser",
    "tonic",
    "object_store",
    "annals",
];

/// Returns the members of the workspace in a directory, as `cargo metadata` describes them.
fn packages(workspace: &Path) -> Vec<serde_json::Value> {
    let output = Command::new(env!("CARGO"))
        .args([
            "metadata",
            "--format-version",
            "1",
            "--no-deps",
            "--offline",
        ])
        .current_dir(workspace)
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: serde_json::Value =
        annals_json::from_slice(&output.stdout).expect("cargo prints JSON");
    metadata["packages"].as_array().expect("packages").clone()
}

#[test]
fn dependencies_point_one_way() {
    let both_workspaces = [packages(&root()), packages(&root().join("sql"))].concat();
    let allowed = allowed();
    // Examples have only what their readers have.
    let application = BTreeSet::from(["annals-es"]);
    let mut seen = BTreeSet::new();
    for package in &both_workspaces {
        let name = package["name"].as_str().expect("a name");
        let manifest = package["manifest_path"].as_str().expect("a path");
        let may = if name.starts_with("annals") {
            seen.insert(name.to_owned());
            allowed
                .get(name)
                .unwrap_or_else(|| panic!("{name} is not in the list of docs/architecture.md"))
        } else {
            &application
        };
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            // Dependencies of tests do not count.
            if dependency["kind"].as_str() == Some("dev") {
                continue;
            }
            let other = dependency["name"].as_str().expect("a name");
            // Every crate of the product limits its callers through this one.
            if other == "annals-quota" && name.starts_with("annals") {
                continue;
            }
            // Every crate of the product parses through this one.
            if other == "annals-json" && Path::new(manifest).starts_with(root().join("crates")) {
                continue;
            }
            let watched = WATCHED
                .iter()
                .any(|prefix| other == *prefix || other.starts_with(&format!("{prefix}-")));
            let family = match other {
                _ if other.starts_with("annals-") => other,
                _ => WATCHED
                    .iter()
                    .find(|prefix| other.starts_with(**prefix))
                    .copied()
                    .unwrap_or(other),
            };
            assert!(
                !watched || may.contains(family),
                "{name} must not depend on {other}"
            );
        }
    }
    assert_eq!(
        seen,
        allowed.keys().map(|name| (*name).to_owned()).collect(),
        "every crate is in the list"
    );
}

/// Clippy reads only the nearest configuration, so a crate's own file would lift the shared rules.
#[test]
fn every_clippy_configuration_has_the_shared_rules() {
    let shared = std::fs::read_to_string(root().join("crates/clippy.toml")).expect("the rules");
    for directory in crate_directories() {
        let path = directory.join("clippy.toml");
        let Ok(rules) = std::fs::read_to_string(&path) else {
            continue;
        };
        for rule in shared.lines().filter(|line| line.contains("path = ")) {
            assert!(rules.contains(rule), "{} lacks {rule}", path.display());
        }
    }
}

/// A member with DataFusion would slow down the first build, even if that member were not built.
#[test]
fn the_main_workspace_has_no_sql_engine() {
    let lock_file = std::fs::read_to_string(root().join("Cargo.lock")).expect("a lock file");
    assert!(lock_file.contains("name = \"rocksdb"));
    // `parquet` needs the small `arrow-bit-utils`, but none of Arrow's arrays.
    for prefix in ["annals-sql", "arrow-array", "datafusion", "sqlparser"] {
        assert!(
            !lock_file.contains(&format!("name = \"{prefix}")),
            "{prefix} belongs only in sql/Cargo.lock"
        );
    }
}

/// `annals dev` starts only an `annals-sql` of its own version, and `sql/` cannot inherit it.
#[test]
fn both_workspaces_have_the_same_version() {
    let members = packages(&root().join("sql"));
    assert_eq!(members.len(), 1);
    assert_eq!(members[0]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(members[0]["rust_version"], env!("CARGO_PKG_RUST_VERSION"));
}

/// Follows dependencies through all crates, also those of other projects.
#[test]
fn the_node_links_no_connector_code() {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--offline",
            "--package=annals",
            "--edges=normal",
            "--prefix=none",
        ])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let tree = String::from_utf8_lossy(&output.stdout);
    let linked: BTreeSet<&str> = tree
        .lines()
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert!(linked.contains("rocksdb"), "{tree}");
    for package in [
        "annals-connect",
        "async-nats",
        "jaq-core",
        "krafka",
        "lapin",
        "parquet",
        "tokio-postgres",
    ] {
        assert!(!linked.contains(package), "annals must not link {package}");
    }
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir)
        .expect("a readable directory")
        .flatten()
    {
        let path = entry.path();
        if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Returns the source files of a library or program, given its root file.
fn sources_of_target(root_file: &Path) -> Vec<PathBuf> {
    let directory = root_file.parent().expect("a file has a directory");
    if directory.ends_with("src/bin") {
        return vec![root_file.to_owned()];
    }
    let mut files = Vec::new();
    sources(directory, &mut files);
    files.retain(|file| !file.starts_with(directory.join("bin")));
    files
}

fn has_unit_test(source: &str) -> bool {
    let is_test = |line: &str| line.starts_with("#[test]") || line.starts_with("#[tokio::test");
    source.lines().map(str::trim_start).any(is_test)
}

/// Returns true if the documentation has a block that rustdoc would compile, or includes a file,
/// which may have one.
fn has_doc_example(source: &str) -> bool {
    const OTHER_LANGUAGES: [&str; 5] = ["console", "json", "sh", "text", "toml"];

    let mut is_in_block = false;
    let mut starts_paragraph = true;
    for line in source.lines().map(str::trim_start) {
        if line.starts_with('#') && line.contains("doc = include_str!") {
            return true;
        }
        let Some(text) = line.strip_prefix("///").or(line.strip_prefix("//!")) else {
            starts_paragraph = true;
            continue;
        };
        if let Some(language) = text.trim().strip_prefix("```") {
            if !is_in_block && !OTHER_LANGUAGES.contains(&language) {
                return true;
            }
            is_in_block = !is_in_block;
        } else if !is_in_block && starts_paragraph && text.starts_with("     ") {
            // An indented paragraph is Rust code too.
            return true;
        }
        starts_paragraph = text.is_empty();
    }
    false
}

#[test]
fn doc_examples_are_distinguished_from_other_blocks() {
    assert!(has_doc_example("/// ```\n/// run();\n/// ```"));
    assert!(has_doc_example("//! ```no_run\n//! run();\n//! ```"));
    assert!(has_doc_example("/// Example:\n///\n///     run();"));
    assert!(!has_doc_example("/// ```text\n///\n///     a\n/// ```"));
}

/// `test = false` and `doctest = false` save the time for an empty test run. But Cargo would also
/// ignore a test that is added later, without any message.
#[test]
fn no_test_is_in_a_target_whose_tests_are_disabled() {
    let mut found = Vec::new();
    for package in packages(&root()) {
        for target in package["targets"].as_array().expect("targets") {
            let is_library = target["kind"][0] == "lib";
            if !is_library && target["kind"][0] != "bin" {
                continue;
            }
            let root_file = Path::new(target["src_path"].as_str().expect("a path"));
            for file in sources_of_target(root_file) {
                let source = std::fs::read_to_string(&file).expect("a readable file");
                if target["test"] == false && has_unit_test(&source) {
                    found.push(format!("`test = false` hides {}", file.display()));
                }
                if is_library && target["doctest"] == false && has_doc_example(&source) {
                    found.push(format!("`doctest = false` hides {}", file.display()));
                }
            }
        }
    }
    assert!(found.is_empty(), "remove from Cargo.toml: {found:#?}");
}

/// Returns the directories of the crates that make up the programs.
fn crate_directories() -> Vec<PathBuf> {
    let mut directories = vec![root().join("sql")];
    for entry in std::fs::read_dir(root().join("crates")).expect("the crates are there") {
        directories.push(entry.expect("an entry").path());
    }
    directories.retain(|path| path.is_dir());
    directories
}

#[test]
fn no_cycle_within_a_crate_has_more_than_five_modules() {
    let mut found = Vec::new();
    for directory in crate_directories() {
        found.extend(cycles::in_package(&directory));
    }
    assert!(
        found.is_empty(),
        "move what these modules share down, and what coordinates them up: {found:#?}"
    );
}

#[test]
fn every_crate_forbids_unsafe_code() {
    for directory in crate_directories() {
        let src = directory.join("src");
        let top = if src.join("lib.rs").exists() {
            src.join("lib.rs")
        } else {
            src.join("main.rs")
        };
        let text = std::fs::read_to_string(&top).expect("a readable file");
        assert!(
            text.contains("#![forbid(unsafe_code)]"),
            "{} does not",
            top.display()
        );
    }
}

/// The handle of the log and the crates on top of it leave gRPC and HTTP to `annals-server`.
#[test]
fn the_log_and_its_topics_know_no_protocol() {
    const PROTOCOL_NAMES: [&str; 5] = ["annals_proto", "axum::", "http::", "hyper::", "tonic::"];
    // A plain enum, which two messages quote.
    const EXCEPTION: &str = "use annals_proto::ErrorCode;";

    let mut found = Vec::new();
    for name in ["log", "access", "connectors", "groups", "projections"] {
        let mut files = Vec::new();
        sources(&root().join("crates").join(name).join("src"), &mut files);
        assert!(!files.is_empty(), "the sources of {name} were found");
        for file in files {
            let text = std::fs::read_to_string(&file).expect("a readable file");
            for line in text.lines() {
                let names_protocol = PROTOCOL_NAMES.iter().any(|name| line.contains(name));
                if names_protocol && line != EXCEPTION {
                    found.push(format!("{}: {}", file.display(), line.trim()));
                }
            }
        }
    }
    assert!(found.is_empty(), "move these to annals-server: {found:#?}");
}

/// Returns true if the path has this component inside the repository. The clone itself may be in `~/src`.
fn has_part(file: &Path, name: &str) -> bool {
    let relative = file.strip_prefix(root()).expect("a file of the repository");
    relative.components().any(|part| part.as_os_str() == name)
}

/// After a wrong clock, the log's time differs from this machine's. Code that has the store takes the
/// present from `Store::now`, and an age from `Store::age`.
#[test]
fn only_the_store_knows_the_present() {
    const CRATES: [&str; 19] = [
        "access",
        "connectors",
        "erasure",
        "groups",
        "log",
        "projections",
        "raft",
        "reading",
        "server",
        "server-admin",
        "server-backup",
        "server-common",
        "server-config",
        "server-groups",
        "server-monitoring",
        "server-projections",
        "server-streams",
        "server-transport",
        "store",
    ];
    const READS: [&str; 3] = ["SystemTime::now", "UNIX_EPOCH.elapsed", "Utc::now"];
    // None of these measures the age of an event.
    const EXCEPTIONS: &[&str] = &[
        "store/src/store/clock.rs",
        // Credentials and files, which other machines date too.
        "access/src/account.rs",
        "access/src/session_token.rs",
        "access/src/users_file.rs",
        "access/src/users_file/reconcile.rs",
        "server-monitoring/src/metrics/api_keys.rs",
        "server-transport/src/open_calls.rs",
        // Times in requests, which mean real times. `span::locate` resolves them.
        "server-admin/src/grpc/permissions.rs",
        "server-groups/src/persistent_subscriptions/parse.rs",
        "server-streams/src/streams/batch_append.rs",
        "server-common/src/records/convert.rs",
        "server-streams/src/streams/fuzzing.rs",
        "server-common/src/records/span.rs",
        // Times that are only reported.
        "groups/src/journal.rs",
        "log/src/audit.rs",
        "log/src/audit/denials.rs",
        "projections/src/changes.rs",
        "server-common/src/records/answers.rs",
        "server-streams/src/streams/subscribe.rs",
        "server-monitoring/src/logs.rs",
        "server-monitoring/src/members.rs",
        "server-monitoring/src/time.rs",
        // An offline command, which timestamps its own event.
        "server/src/recover.rs",
    ];

    let mut files = Vec::new();
    for name in CRATES {
        sources(&root().join("crates").join(name).join("src"), &mut files);
    }
    assert!(files.len() > 100, "the sources were found");
    files.retain(|file| !has_part(file, "tests") && !file.ends_with("tests.rs"));
    files.retain(|file| !EXCEPTIONS.iter().any(|name| file.ends_with(name)));
    files.retain(|file| {
        let text = std::fs::read_to_string(file).expect("a readable file");
        let code = text.split("#[cfg(test)]\nmod tests {").next();
        let code = code.unwrap_or_default();
        READS.iter().any(|read| code.contains(read))
    });
    assert!(files.is_empty(), "use Store::now in {files:#?}");
}

#[test]
fn no_queue_is_unbounded() {
    let mut files = Vec::new();
    for directory in crate_directories() {
        sources(&directory, &mut files);
    }
    assert!(files.len() > 30, "the sources were found");
    for file in files.iter().filter(|file| has_part(file, "src")) {
        let text = std::fs::read_to_string(file).expect("a readable file");
        assert!(
            !text.contains("unbounded_channel"),
            "{}: bound it in the unit that hurts",
            file.display()
        );
    }
}

/// Searches for the usual ways to classify an error by its text. It is a net for mistakes, and no proof: a variable
/// with another name passes.
#[test]
fn no_decision_is_made_from_the_text_of_an_error() {
    const TEXTS: [&str; 7] = [
        "message()",
        "to_string()",
        "message",
        "why",
        "reason",
        "detail",
        "error",
    ];
    const TESTS: [&str; 7] = [
        ".contains(",
        ".starts_with(",
        ".ends_with(",
        ".strip_prefix(",
        ".split_once(",
        ".rsplit_once(",
        " == ",
    ];
    // Each has no other source of the information.
    const EXCEPTIONS: [(&str, &str); 5] = [
        // KurrentDB marks a missing leader only by a fixed message.
        ("client/src/error_code.rs", "status.message() == NOT_READY"),
        // The official protocol has one string for a reason and warnings. The server keeps the separator unambiguous.
        ("client/src/projections.rs", "HISTORY_WARNING"),
        // The log stores the reason of a projection's failure as text. This selects a hint.
        (
            "annals/src/commands/projection/failed.rs",
            "'emit' is not allowed",
        ),
        // The Kafka library has the broker's code only in its message.
        ("connect/src/kafka.rs", "REJECTIONS"),
        // QuickJS has no class for this error.
        ("projector/src/script.rs", "out of memory"),
    ];

    let mut files = Vec::new();
    for directory in crate_directories() {
        sources(&directory, &mut files);
    }
    files.retain(|file| {
        has_part(file, "src") && !has_part(file, "simulation") && !file.ends_with("tests.rs")
    });
    let mut found = Vec::new();
    for file in &files {
        let text = std::fs::read_to_string(file).expect("a readable file");
        let code = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let lists_codes =
            file.ends_with("proto/src/error_code.rs") || file.ends_with("annals/src/codes.rs");
        for line in code
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"))
        {
            let is_used = |text: &str, test: &str| {
                // Typed values, such as an enum named `reason`, are compared too.
                line.contains(&format!("{text}{test}"))
                    && (test != " == " || text.starts_with("message"))
            };
            let examines_text = TEXTS
                .iter()
                .any(|text| TESTS.iter().any(|test| is_used(text, test)));
            let spells_code = !lists_codes
                && line
                    .split('"')
                    .any(|part| part.len() == 8 && part.starts_with("ANN-"));
            let is_exception = EXCEPTIONS
                .iter()
                .any(|(name, mark)| file.ends_with(name) && line.contains(mark));
            if (examines_text || spells_code) && !is_exception {
                found.push(format!("{}: {}", file.display(), line.trim()));
            }
        }
    }
    assert!(
        found.is_empty(),
        "use ErrorCode, a structured detail or find_cause: {found:#?}"
    );
}

/// Returns the lines of code that contain one of these literals, without tests, comments and the crate with the tables.
fn lines_outside_the_tables_with(literals: &[String]) -> Vec<String> {
    let mut directories: Vec<PathBuf> = Vec::new();
    for directory in crate_directories() {
        if !directory.ends_with("system-streams") {
            directories.push(directory.join("src"));
        }
    }
    let mut files = 0;
    let mut found = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.ends_with("tests") || path.ends_with("tests.rs") {
                continue;
            }
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files += 1;
                let source = std::fs::read_to_string(&path).expect("source code");
                let source = source.replace("pub(crate) mod tests {", "mod tests {");
                let without_tests = source
                    .split("#[cfg(test)]\nmod tests {")
                    .next()
                    .unwrap_or_default();
                let code = without_tests
                    .lines()
                    .filter(|line| !line.trim_start().starts_with("//"));
                for line in
                    code.filter(|line| literals.iter().any(|literal| line.contains(literal)))
                {
                    found.push(format!("{}: {}", path.display(), line.trim()));
                }
            }
        }
    }
    assert!(files > 100, "only {files} files were searched");
    found
}

/// A system stream whose name is spelled out elsewhere could be missing from the table, or differ from it.
#[test]
fn names_of_system_streams_come_from_their_table() {
    use annals_client::system_streams::{NamePattern, TABLE, names};

    // `$all` is also the name of a group, and of the log in the protocol.
    let rows = TABLE
        .iter()
        .filter(|row| row.pattern.as_str() != names::ALL);
    let literals: Vec<String> = rows
        .map(|row| match row.pattern {
            NamePattern::Exact(name) => format!("\"{name}\""),
            NamePattern::Prefix(prefix) => format!("\"{prefix}"),
        })
        .collect();

    let found = lines_outside_the_tables_with(&literals);
    assert!(
        found.is_empty(),
        "use annals_system_streams::names in: {found:#?}"
    );
}

/// A key that is spelled out elsewhere could be missing from the table, so that an emit would copy it.
#[test]
fn reserved_metadata_keys_come_from_their_table() {
    // `$deleted` is also the event type under which deletions are indexed.
    const EXCEPTIONS: [&str; 2] = ["const DELETIONS", "names::EVENT_TYPE"];

    let mut literals = Vec::new();
    for key in metadata_keys::TABLE {
        literals.push(format!("\"{}\"", key.name));
        literals.push(format!("\"{}\\\"", key.name));
    }
    let mut found = lines_outside_the_tables_with(&literals);
    found.retain(|line| !EXCEPTIONS.iter().any(|mark| line.contains(mark)));
    assert!(
        found.is_empty(),
        "use annals_system_streams::metadata_keys in: {found:#?}"
    );
}

/// Returns the cells that the manual must have for a key, without its meaning.
fn documented_row(key: &ReservedKey) -> String {
    let value = match key.value {
        Value::Tags => "tags",
        Value::Revision => "revision",
        Value::Id => "id",
        Value::Text => "string",
        Value::Number => "number",
        Value::Numbers => "numbers",
        Value::Time => "time",
        Value::Flag => "`true`",
        Value::Object => "object",
    };
    let writer = match key.writer {
        Writer::Application => "application",
        Writer::Annals => "Annals",
        Writer::Nobody => "nobody",
    };
    let emit = format!("{:?}", key.on_emit).to_lowercase();
    let import = format!("{:?}", key.on_import).to_lowercase();
    let erasure = if key.is_in_stub { "kept" } else { "removed" };
    let name = key.name;
    format!("| `{name}` | {value} | {writer} | {emit} | {import} | {erasure}")
}

#[test]
fn the_manual_has_the_table_of_reserved_metadata_keys() {
    let path = root().join("docs/reference/metadata-keys.md");
    let page = std::fs::read_to_string(path).expect("a readable page");
    let mut documented = Vec::new();
    for row in page.lines().filter(|line| line.starts_with("| `$")) {
        let (cells, _meaning) = row.rsplit_once(" | ").expect("several cells");
        documented.push(cells);
    }
    let expected: Vec<String> = metadata_keys::TABLE.iter().map(documented_row).collect();
    assert_eq!(documented, expected);
}

#[test]
fn the_hostile_corpus_has_every_reserved_metadata_key() {
    let path = root().join("tests/content/corpus.py");
    let source = std::fs::read_to_string(path).expect("a readable file");
    let list = |name: &str| {
        let start = format!("\n{name} = \"\"\"");
        let (_, rest) = source.split_once(&start).expect("the list is there");
        let (keys, _) = rest.split_once('"').expect("the list ends");
        BTreeSet::from_iter(keys.split_whitespace())
    };

    let mut all = BTreeSet::new();
    let mut only_in_responses = BTreeSet::new();
    for key in metadata_keys::TABLE {
        all.insert(key.name);
        if key.writer == Writer::Nobody {
            only_in_responses.insert(key.name);
        }
    }
    assert_eq!(list("METADATA_KEYS"), all);
    assert_eq!(list("RESPONSE_KEYS"), only_in_responses);
}

/// Every check of the cluster version doubles the states that tests must cover. Until a release needs a new
/// rule, only the mechanism for upgrades may look at it.
#[test]
fn only_the_upgrade_mechanism_uses_the_cluster_version() {
    const USES: [&str; 5] = [
        ".cluster_version",
        ".raised_version",
        "ClusterVersion::NEWEST",
        "ClusterVersion::OLDEST",
        "ClusterVersion::new",
    ];
    const MECHANISM: [&str; 18] = [
        // The log records the version, and the store rejects one that it does not support.
        "core/src/cluster/cluster_version.rs",
        "core/src/cluster/registers.rs",
        "core/src/decide/version.rs",
        "store/src/store/catch_up.rs",
        "store/src/writes/effects.rs",
        "store/src/disk/options.rs",
        "store/src/state.rs",
        "store/src/store.rs",
        "store/src/offline/verify/events.rs",
        // Raising it, and the checks when a cluster forms or a node joins.
        "raft/src/membership/admin.rs",
        "raft/src/membership/bootstrap.rs",
        "raft/src/service.rs",
        "raft/src/node/running.rs",
        "raft/src/state/event_store.rs",
        // Reports to operators.
        "server-admin/src/grpc/cluster.rs",
        "annals/src/commands/cluster/status.rs",
        "annals/src/commands/doctor/cluster.rs",
        "annals/src/serve.rs",
    ];

    let mut files = Vec::new();
    for directory in crate_directories() {
        sources(&directory.join("src"), &mut files);
    }
    assert!(files.len() > 100, "the sources were found");
    files.retain(|file| !has_part(file, "tests") && !file.ends_with("tests.rs"));
    files.retain(|file| !MECHANISM.iter().any(|name| file.ends_with(name)));

    let mut found = Vec::new();
    for file in &files {
        let text = std::fs::read_to_string(file).expect("a readable file");
        let code = text.split("#[cfg(test)]\nmod tests {").next();
        for line in code.unwrap_or_default().lines().map(str::trim) {
            if !line.starts_with("//") && USES.iter().any(|usage| line.contains(usage)) {
                found.push(format!("{}: {line}", file.display()));
            }
        }
    }
    assert!(found.is_empty(), "remove these checks: {found:#?}");
}

/// Nothing before 0.3.0 was published, so no reader has such a release, or a cluster version below 3.
#[test]
fn the_manual_names_no_earlier_release() {
    const PHRASES: [&str; 9] = [
        " 0.1.0",
        " 0.2.0",
        "release 0.1",
        "release 0.2",
        "before 0.3",
        "earlier release",
        "cluster version 1",
        "cluster version 2",
        "from cluster version 3",
    ];

    let mut pages = 0;
    let mut found = Vec::new();
    let mut paths = vec![root().join("README.md"), root().join("docs")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            for entry in std::fs::read_dir(path).expect("a directory") {
                paths.push(entry.expect("an entry").path());
            }
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages += 1;
            let text = std::fs::read_to_string(&path).expect("a readable page");
            // A phrase may continue on the next line.
            let words: Vec<&str> = text.split_whitespace().collect();
            let text = words.join(" ").to_lowercase();
            for phrase in PHRASES.iter().filter(|phrase| text.contains(**phrase)) {
                found.push(format!("{}: {phrase}", path.display()));
            }
        }
    }
    assert!(pages > 30, "only {pages} pages were searched");
    assert!(found.is_empty(), "remove these remarks: {found:#?}");
}
