//! Options of a node that have an effect only together with another.
//!
//! They cause warnings, not errors, so that an operator can disable a feature with one option, and
//! nodes with different roles can share a file.

use annals_server::{Config, memory, telemetry};

/// Options that depend on the same condition.
struct Dependency {
    options: &'static [&'static str],
    has_effect: fn(&Config) -> bool,
    /// Completes the words "… has no effect".
    when: &'static str,
}

const DEPENDENCIES: &[Dependency] = &[
    Dependency {
        options: &["bootstrap_expect"],
        has_effect: |config| !config.replica,
        when: "with `replica`",
    },
    Dependency {
        options: &["cluster_name"],
        has_effect: |config| config.tls_ca.is_some(),
        when: "without `tls_ca`",
    },
    Dependency {
        options: &["admin_password_file", "users_file", "account_memory_bytes"],
        has_effect: Config::asks_who,
        when: "while authentication is disabled; see `insecure` and `authentication`",
    },
    Dependency {
        options: &["console_read_only", "console_name"],
        has_effect: |config| config.console_enabled,
        when: "without `console_enabled`",
    },
    Dependency {
        options: &["console_colour"],
        has_effect: |config| config.console_name.is_some(),
        when: "without `console_name`",
    },
    Dependency {
        options: &["sql_ca_file"],
        has_effect: |config| config.sql_address.is_some(),
        when: "without `sql_address`",
    },
    Dependency {
        options: &[
            "connector_listen",
            "connector_secrets_dir",
            "connector_env_prefix",
            "connector_files_dir",
            "connector_s3_buckets",
            "connector_aws_queues",
        ],
        has_effect: |config| config.connector_worker,
        when: "without `connector_worker`",
    },
    Dependency {
        options: &["otlp_endpoint"],
        has_effect: |config| config.otlp,
        when: "without `otlp`",
    },
];

/// A node accepts variables with passwords, because contexts refer to them. This one looks like an option.
const ADMIN_PASSWORD_VARIABLE: &str = "ANNALS_ADMIN_PASSWORD";

/// The prefixes of the variables that configure a KurrentDB server.
const KURRENTDB_PREFIXES: [&str; 2] = ["KURRENTDB_", "EVENTSTORE_"];

/// Returns warnings for the options that differ from their defaults, and for variables, that have no effect,
/// and for memory that does not exist.
pub(crate) fn check(config: &Config) -> Vec<String> {
    let mut warnings = check_dependencies(config);
    let generates_password =
        config.asks_who() && config.admin_password_file.is_none() && config.users_file.is_none();
    if generates_password && std::env::var_os(ADMIN_PASSWORD_VARIABLE).is_some() {
        warnings.push(format!(
            "{ADMIN_PASSWORD_VARIABLE} does not set the password of admin; use `admin_password_file`"
        ));
    }
    warnings.extend(check_kurrentdb_variables(
        &annals_program::variables::names(),
    ));
    warnings.extend(telemetry::warnings(config));
    warnings.extend(memory::warning(config));
    warnings
}

/// Returns a warning if any of these variables would configure a KurrentDB server.
fn check_kurrentdb_variables(names: &[String]) -> Option<String> {
    let mut found = Vec::new();
    for name in names {
        let key = KURRENTDB_PREFIXES
            .iter()
            .find_map(|prefix| name.strip_prefix(*prefix));
        let Some(key) = key else {
            continue;
        };
        // Kubernetes sets these for a service with that name.
        if !key.starts_with("SERVICE_") && !key.starts_with("PORT") {
            found.push(name.as_str());
        }
    }
    if found.is_empty() {
        return None;
    }
    Some(format!(
        "the environment variables of KurrentDB have no effect: {}. `annals node config` lists the options of Annals",
        found.join(", ")
    ))
}

fn check_dependencies(config: &Config) -> Vec<String> {
    let defaults = Config::defaults_within(memory::limit());
    let defaults = serde_json::to_value(defaults).unwrap_or_default();
    let values = serde_json::to_value(config).unwrap_or_default();

    let mut warnings = Vec::new();
    for dependency in DEPENDENCIES {
        if (dependency.has_effect)(config) {
            continue;
        }
        for &option in dependency.options {
            if values.get(option) != defaults.get(option) {
                warnings.push(format!(
                    "the option `{option}` has no effect {}",
                    dependency.when
                ));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_dependency_names_existing_options() {
        for dependency in DEPENDENCIES {
            for &name in dependency.options {
                assert!(
                    Config::OPTIONS.iter().any(|option| option.name == name),
                    "{name}"
                );
            }
        }
    }

    #[test]
    fn an_option_is_reported_only_if_it_is_set_and_has_no_effect() {
        let mut config = Config::defaults_within(memory::limit());
        config.insecure = true;
        assert!(check_dependencies(&config).is_empty());

        config.connector_files_dir = Some("files".into());
        assert_eq!(
            check_dependencies(&config),
            ["the option `connector_files_dir` has no effect without `connector_worker`"]
        );

        config.connector_worker = true;
        assert!(check_dependencies(&config).is_empty());
    }

    #[test]
    fn the_variables_of_kurrentdb_are_reported() {
        let names = [
            "KURRENTDB_SERVICE_HOST",
            "KURRENTDB_PORT",
            "HOME",
            "KURRENTDB_INSECURE",
            "EVENTSTORE_NODE_PORT",
        ]
        .map(str::to_owned);
        assert_eq!(check_kurrentdb_variables(&names[..3]), None);
        let warning = check_kurrentdb_variables(&names).expect("a warning");
        assert!(
            warning.contains(": KURRENTDB_INSECURE, EVENTSTORE_NODE_PORT."),
            "{warning}"
        );
    }
}
