//! The configuration from its layers: defaults, files, environment, flags. Later layers win, and
//! the source of each value is known.

use std::path::{Path, PathBuf};

use annals_server::{Config, memory};
use figment::providers::{Env, Format as _, Serialized, Toml};
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};

use crate::failure::{Code, Failure};

/// Read if it exists and no `--config` is given.
pub(crate) const DEFAULT_FILE: &str = "/etc/annals/annals.toml";

/// The start of the variable of each option.
pub(crate) const VARIABLE_PREFIX: &str = "ANNALS_";

/// Variables that start with `ANNALS_` but are not node options. The test helpers of the client packages
/// read `ANNALS_BINARY`. The last three are used at build time, and `scripts/start` passes them on to the node
/// that it has built.
const NOT_OPTIONS: &[&str] = &[
    "url", "binary", "context", "config", "cache", "commit", "rocksdb",
];

/// Options with a flag of their own; the others are set with `--set`.
const FLAGS: &[&str] = &[
    "listen",
    "node_address",
    "data",
    "bootstrap",
    "join",
    "bootstrap_expect",
    "node_name",
    "replica",
    "tls_cert",
    "tls_key",
    "tls_ca",
    "cluster_name",
    "insecure",
    "log",
    "log_format",
];

/// Options that no longer exist, each with what to do instead.
const REMOVED: &[(&[&str], &str)] = &[
    (
        &[
            "memtable_bytes",
            "block_cache_bytes",
            "ring_bytes",
            "pages_bytes_max",
            "receive_bytes_max",
            "append_queue_bytes",
        ],
        "use `memory_bytes`, which sizes all caches and buffers",
    ),
    (
        &["metrics_compat"],
        "use the metrics and dashboards of Annals",
    ),
];

/// Options that were given as flags.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flags(Dict);

impl Flags {
    /// Adds an option.
    pub(crate) fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.to_owned(), value.into());
    }

    /// Adds an option unless it is already set.
    pub(crate) fn set_default(&mut self, name: &str, value: impl Into<Value>) {
        if !self.0.contains_key(name) {
            self.set(name, value);
        }
    }

    /// Adds an option if it has a value.
    pub(crate) fn set_some(&mut self, name: &str, value: Option<impl Into<Value>>) {
        if let Some(value) = value {
            self.set(name, value);
        }
    }

    /// Adds `NAME=VALUE`, the value written as in the environment.
    pub(crate) fn set_pair(&mut self, pair: &str) -> Result<(), Failure> {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| Failure::usage(format!("--set {pair}: expected --set NAME=VALUE")))?;
        let value: Value = value
            .parse()
            .unwrap_or_else(|infallible: std::convert::Infallible| match infallible {});
        self.set(name.trim(), value);
        Ok(())
    }
}

impl Provider for Flags {
    fn metadata(&self) -> Metadata {
        Metadata::named("flag")
            .interpolater(|_, keys| flag(keys.first().copied().unwrap_or_default()))
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.0.clone()))
    }
}

/// Returns the flag that sets an option.
fn flag(option: &str) -> String {
    if FLAGS.contains(&option) {
        format!("--{}", option.replace('_', "-"))
    } else {
        format!("--set {option}")
    }
}

/// The sources of a node's configuration, kept for reloading.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// In the order in which they are read.
    pub(crate) files: Vec<PathBuf>,
    pub(crate) flags: Flags,
}

impl Sources {
    /// All layers as they are now.
    pub(crate) fn read(&self) -> Result<Figment, Failure> {
        layers(&self.files, self.flags.clone())
    }

    /// The configuration as it is now, validated.
    pub(crate) fn config(&self) -> Result<Config, Failure> {
        config(&self.read()?)
    }
}

/// A configuration file, which may be a pipe. `Toml::file` would take a pipe for an empty file.
struct ConfigFile<'a>(&'a Path);

impl Provider for ConfigFile<'_> {
    fn metadata(&self) -> Metadata {
        Toml::file(self.0).search(false).metadata()
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        let options: Dict = Toml::from_path(self.0).map_err(|error| error.to_string())?;
        Ok(Profile::Default.collect(options))
    }
}

/// Merges all layers. Later layers override earlier ones.
pub(crate) fn layers(files: &[PathBuf], flags: Flags) -> Result<Figment, Failure> {
    let mut figment = Figment::from(Serialized::defaults(Config::defaults_within(
        memory::limit(),
    )));
    let default = Path::new(DEFAULT_FILE);
    if files.is_empty() && default.is_file() {
        figment = figment.merge(ConfigFile(default));
    }
    for file in files {
        if !file.exists() || file.is_dir() {
            return Err(Failure::usage(format!(
                "configuration file {} not found",
                file.display()
            )));
        }
        figment = figment.merge(ConfigFile(file));
    }
    let environment = Env::prefixed(VARIABLE_PREFIX).filter(|key| {
        let key = key.as_str().to_ascii_lowercase();
        // Kubernetes injects ANNALS_SERVICE_HOST, ANNALS_PORT_2113_TCP and similar variables into
        // every pod in the namespace of a service named annals.
        let service = key.starts_with("service_") || key == "port" || key.starts_with("port_");
        // No option is a password, but contexts refer to variables that hold passwords. See `annals
        // context create --help`.
        !service && !key.ends_with("password") && !NOT_OPTIONS.contains(&key.as_str())
    });
    let figment = figment.merge(environment).merge(flags);
    reject_unknown(&figment)?;
    Ok(figment)
}

/// Returns true for the variable of an option, and for those in [`NOT_OPTIONS`].
pub(crate) fn is_known_variable(name: &str) -> bool {
    let Some(key) = name.strip_prefix(VARIABLE_PREFIX) else {
        return false;
    };
    let key = key.to_ascii_lowercase();
    NOT_OPTIONS.contains(&key.as_str()) || Config::OPTIONS.iter().any(|option| option.name == key)
}

/// The configuration, validated.
pub(crate) fn config(figment: &Figment) -> Result<Config, Failure> {
    let config = read(figment)?;
    config
        .validate()
        .map_err(|invalid| Failure::new(Code::Usage, invalid))?;
    crate::logging::check(&config.log)?;
    Ok(config)
}

/// The configuration without validation, for commands that do not start a node.
pub(crate) fn read(figment: &Figment) -> Result<Config, Failure> {
    figment
        .extract()
        .map_err(|error| Failure::usage(describe(error)))
}

/// Describes the source of an option's value.
pub(crate) fn origin(figment: &Figment, option: &str) -> String {
    let Some(metadata) = figment.find_metadata(option) else {
        return "default".to_owned();
    };
    match (&metadata.source, metadata.name.as_ref()) {
        (Some(figment::Source::File(path)), _) => format!("file {}", path.display()),
        (_, "flag") => format!("flag {}", flag(option)),
        (_, name) if name.contains("environment") => {
            format!("environment ANNALS_{}", option.to_ascii_uppercase())
        }
        (_, _) => "default".to_owned(),
    }
}

fn reject_unknown(figment: &Figment) -> Result<(), Failure> {
    let data = figment
        .data()
        .map_err(|error| Failure::usage(describe(error)))?;
    for name in data.values().flat_map(|dict| dict.keys()) {
        if !Config::OPTIONS.iter().any(|option| option.name == name) {
            let origin = origin(figment, name);
            return Err(Failure::usage(format!(
                "unknown option `{name}` ({origin}); {}",
                suggestion(name)
            )));
        }
    }
    Ok(())
}

/// Returns what to use instead of an unknown option.
fn suggestion(name: &str) -> String {
    if let Some((_, advice)) = REMOVED.iter().find(|(names, _)| names.contains(&name)) {
        return format!("it was removed: {advice}");
    }
    let nearest = Config::OPTIONS
        .iter()
        .map(|option| option.name)
        // An abbreviated name is closer to its option than the number of edits suggests.
        .min_by_key(|known| (!known.starts_with(name), distance(known, name)))
        .expect("there are options");
    format!("did you mean `{nearest}`?")
}

fn describe(error: figment::Error) -> String {
    error
        .into_iter()
        .map(|error| error.to_string())
        .collect::<Vec<_>>()
        .join("; ")
}

/// Returns the Levenshtein distance between two words.
pub(crate) fn distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, l) in left.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, r) in right.iter().enumerate() {
            let replaced = diagonal + usize::from(l != *r);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_counts_the_fewest_edits() {
        assert_eq!(distance("listen", "listen"), 0);
        assert_eq!(distance("listen", "lisen"), 1);
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("kitten", "sitting"), 3);
    }

    #[test]
    fn a_configuration_file_may_be_a_pipe() {
        use std::io::Write as _;
        use std::os::fd::AsRawFd as _;

        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        writer
            .write_all(b"listen = '127.0.0.1:7'")
            .expect("it fits");
        drop(writer);

        let path = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
        let figment = layers(&[path], Flags::default()).expect("it is valid");
        let listen: String = figment.extract_inner("listen").expect("it is set");
        assert_eq!(listen, "127.0.0.1:7");
    }

    #[test]
    fn an_unknown_option_is_rejected_with_the_nearest_name() {
        let mut flags = Flags::default();
        flags.set_pair("lisen=127.0.0.1:1").expect("a pair");
        let failure = layers(&[], flags).expect_err("unknown");
        assert!(
            format!("{failure:?}").contains("did you mean `listen`?"),
            "{failure:?}"
        );
    }

    #[test]
    fn a_removed_option_is_rejected_with_its_replacement() {
        let mut flags = Flags::default();
        flags.set_pair("ring_bytes=1").expect("a pair");
        let failure = layers(&[], flags).expect_err("removed");
        assert!(
            format!("{failure:?}").contains("use `memory_bytes`"),
            "{failure:?}"
        );
    }

    #[test]
    fn an_invalid_value_is_reported_with_the_flag_that_set_it() {
        let mut flags = Flags::default();
        flags.set_pair("memory_bytes=1GiB").expect("a pair");
        let figment = layers(&[], flags).expect("a known option");
        let Err(failure) = read(&figment) else {
            panic!("the value is not a number");
        };
        assert!(failure.text().contains("--set memory_bytes"), "{failure:?}");
    }

    #[test]
    fn a_flag_overrides_a_file_and_both_origins_are_reported() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("a.toml");
        std::fs::write(
            &file,
            "heartbeat_ms = 100\nlisten = \"127.0.0.1:7\"\nbootstrap = \"127.0.0.1:8\"\n",
        )
        .expect("written");
        let mut flags = Flags::default();
        flags.set("listen", "127.0.0.1:8");
        let figment = layers(&[file], flags).expect("known options");
        let config = config(&figment).expect("valid");
        assert_eq!(config.heartbeat_ms, 100);
        assert_eq!(config.listen.port(), 8);
        assert_eq!(config.bootstrap, ["127.0.0.1:8"]);
        assert!(origin(&figment, "heartbeat_ms").starts_with("file "));
        assert_eq!(origin(&figment, "listen"), "flag --listen");
        assert_eq!(origin(&figment, "memory_bytes"), "default");
    }
}
