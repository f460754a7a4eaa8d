//! The flags of a worker. Both programs parse them, and `annals` passes them on.

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Flags of `annals connector run` and `annals-connect run`.
#[derive(Debug, PartialEq, Eq, clap::Args)]
pub struct WorkerFlags {
    /// Run only this connector. May be repeated. Default: all.
    #[arg(long = "name", value_name = "NAME")]
    pub names: Vec<String>,
    /// Serve /metrics, and receive webhooks at /in/NAME.
    #[arg(long, value_name = "IP:PORT")]
    pub listen: Option<SocketAddr>,
    /// TLS certificate for the --listen port. Enables TLS.
    #[arg(long, value_name = "FILE", requires_all = ["listen", "tls_key"])]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the TLS certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The resources that connectors may use.
    #[command(flatten)]
    pub access: AccessFlags,
    /// Log level, or directives such as info,krafka=debug.
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub log: String,
    /// Log format.
    #[arg(long, value_parser = ["text", "json"], default_value = "text")]
    pub log_format: String,
    /// Stop when standard input ends, as the worker of a node does.
    #[arg(long, hide = true)]
    pub until_stdin_ends: bool,
}

/// Flags that select the resources of this machine that a definition may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
pub struct AccessFlags {
    /// Allow reading secrets from files in this directory. Default: none.
    #[arg(
        long,
        value_name = "DIR",
        env = "ANNALS_CONNECTOR_SECRETS_DIR",
        hide_env_values = true
    )]
    pub secrets_dir: Option<PathBuf>,
    /// Allow reading secrets from environment variables with this prefix, such as CONNECTOR_.
    /// Default: none.
    #[arg(
        long,
        value_name = "PREFIX",
        env = "ANNALS_CONNECTOR_ENV_PREFIX",
        hide_env_values = true
    )]
    pub env_prefix: Option<String>,
    /// Allow `files` targets to write to this directory. Default: none.
    #[arg(
        long,
        value_name = "DIR",
        env = "ANNALS_CONNECTOR_FILES_DIR",
        hide_env_values = true
    )]
    pub files_dir: Option<PathBuf>,
    /// Allow `files` targets to write to these buckets (comma-separated, or * for all). Default:
    /// none.
    #[arg(
        long,
        value_name = "NAMES",
        env = "ANNALS_CONNECTOR_S3_BUCKETS",
        hide_env_values = true
    )]
    pub s3_buckets: Option<String>,
    /// Allow `sqs` and `sns` targets to send to these queues and topics (comma-separated ARNs, or * for
    /// all). Default: none.
    #[arg(
        long,
        value_name = "ARNS",
        env = "ANNALS_CONNECTOR_AWS_QUEUES",
        hide_env_values = true
    )]
    pub aws_queues: Option<String>,
}

impl WorkerFlags {
    /// Returns the arguments that are parsed into these flags.
    pub fn to_arguments(&self) -> Vec<OsString> {
        // Without `..`, a new flag cannot be forgotten here.
        let WorkerFlags {
            names,
            listen,
            tls_cert,
            tls_key,
            access,
            log,
            log_format,
            until_stdin_ends,
        } = self;
        let AccessFlags {
            secrets_dir,
            env_prefix,
            files_dir,
            s3_buckets,
            aws_queues,
        } = access;

        let mut arguments = vec![argument("--log", log), argument("--log-format", log_format)];
        for name in names {
            arguments.push(argument("--name", name));
        }
        if let Some(address) = listen {
            arguments.push(argument("--listen", address.to_string()));
        }
        for (flag, path) in [
            ("--tls-cert", tls_cert),
            ("--tls-key", tls_key),
            ("--secrets-dir", secrets_dir),
            ("--files-dir", files_dir),
        ] {
            if let Some(path) = path {
                arguments.push(argument(flag, path));
            }
        }
        for (flag, value) in [
            ("--env-prefix", env_prefix),
            ("--s3-buckets", s3_buckets),
            ("--aws-queues", aws_queues),
        ] {
            if let Some(value) = value {
                arguments.push(argument(flag, value));
            }
        }
        if *until_stdin_ends {
            arguments.push("--until-stdin-ends".into());
        }
        arguments
    }
}

/// Joins a flag and its value with `=`, so that the value may start with a hyphen.
fn argument(flag: &str, value: impl AsRef<OsStr>) -> OsString {
    let mut argument = OsString::from(flag);
    argument.push("=");
    argument.push(value);
    argument
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    #[command(no_binary_name = true)]
    struct Cli {
        #[command(flatten)]
        flags: WorkerFlags,
    }

    #[test]
    fn every_flag_is_passed_on() {
        let all = "--name=-a --name b --listen [::1]:2120 --tls-cert c --tls-key k --secrets-dir s \
            --env-prefix P_ --files-dir f --s3-buckets x,y --log debug --log-format json \
            --aws-queues q,t --until-stdin-ends";
        for arguments in ["", all] {
            let flags = Cli::parse_from(arguments.split_whitespace()).flags;
            assert_eq!(Cli::parse_from(flags.to_arguments()).flags, flags);
        }
    }
}
