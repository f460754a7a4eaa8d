//! The files, variables, buckets and queues that definitions may use.
//!
//! A definition can send whatever it names to an external system, with the permissions of the process that runs it.
//! So the operator of that process decides, and not the author of the definition. By default nothing is allowed.
//!
//! Every secret is read here, and every path of a target is checked here, each time it is used.

use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::path::{Component, Path, PathBuf};

use annals_client::ErrorCode;

use crate::fault::{ConnectorFault, Result};

/// The maximum size of a file that contains a secret.
const SECRET_BYTES_MAX: u64 = 64 * 1024;
/// The variables of Annals itself. `ANNALS_URL` has the worker's own password.
const RESERVED_PREFIX: &str = "ANNALS_";

/// The resources of this machine that connectors may use. The default allows none.
#[derive(Clone, Debug, Default)]
pub struct ConnectorAccess {
    /// The directory in which `{ file = "…" }` may read. Relative paths start there.
    pub secrets_dir: Option<PathBuf>,
    /// The prefix of the environment variables that `{ env = "…" }` may read. An empty one allows none.
    pub env_prefix: Option<String>,
    /// The directory in which targets may keep files.
    pub files_dir: Option<PathBuf>,
    /// The buckets in which targets may keep files, with this process's credentials. `*` stands for all.
    pub s3_buckets: Vec<String>,
    /// The ARNs of the SQS queues and SNS topics to which targets may send, likewise.
    pub aws_queues: Vec<String>,
}

impl ConnectorAccess {
    /// Returns the content of a file in the directory of secrets.
    pub(crate) fn read_file(&self, named: &Path) -> Result<String> {
        let resource = format!("the file {}", named.display());
        let resolved = self
            .secrets_dir
            .as_deref()
            .and_then(|directory| resolve_within(directory, named));
        let resolved = resolved.ok_or_else(|| denied(&resource, "--secrets-dir"))?;

        // A device or a pipe might never end.
        let is_small_file = resolved
            .metadata()
            .is_ok_and(|file| file.is_file() && file.len() <= SECRET_BYTES_MAX);
        if !is_small_file {
            return Err(unreadable(&resource));
        }
        let mut text = String::new();
        let read = File::open(resolved)
            .and_then(|file| file.take(SECRET_BYTES_MAX).read_to_string(&mut text));
        read.map_err(|_| unreadable(&resource))?;
        without_line_break(&text, &resource)
    }

    /// Returns the value of a variable with the allowed prefix.
    pub(crate) fn read_variable(&self, name: &str) -> Result<String> {
        let resource = format!("the variable {name}");
        let has_prefix = self
            .env_prefix
            .as_ref()
            .is_some_and(|prefix| !prefix.is_empty() && name.starts_with(prefix));
        // With a `=`, the name would select the end of another variable's value.
        let is_plain = name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !has_prefix || !is_plain || name.starts_with(RESERVED_PREFIX) {
            return Err(denied(&resource, "--env-prefix"));
        }
        without_line_break(&std::env::var(name).unwrap_or_default(), &resource)
    }

    /// Fails unless a target may read and write at this absolute path, which need not exist.
    pub(crate) fn check_target_path(&self, path: &Path) -> Result<()> {
        if let Some(directory) = &self.files_dir
            && resolve_within(directory, path).is_some()
        {
            return Ok(());
        }
        let resource = format!("the path {}", path.display());
        Err(denied(&resource, "--files-dir"))
    }

    /// Fails unless a target may use this bucket.
    pub(crate) fn check_bucket(&self, bucket: &str) -> Result<()> {
        if is_listed(&self.s3_buckets, bucket) {
            Ok(())
        } else {
            Err(denied(&format!("the bucket {bucket}"), "--s3-buckets"))
        }
    }

    /// Fails unless a target may send to the queue or the topic with this ARN.
    pub(crate) fn check_queue(&self, arn: &str) -> Result<()> {
        if is_listed(&self.aws_queues, arn) {
            Ok(())
        } else {
            Err(denied(arn, "--aws-queues"))
        }
    }
}

fn is_listed(allowed: &[String], name: &str) -> bool {
    allowed.iter().any(|entry| entry == "*" || entry == name)
}

/// Returns a path with its symbolic links resolved, if it is inside a directory. A relative path starts there.
fn resolve_within(directory: &Path, path: &Path) -> Option<PathBuf> {
    if path.components().any(|part| part == Component::ParentDir) {
        return None;
    }
    // This fails for an empty path, which must not stand for the working directory.
    let directory = resolve(&std::path::absolute(directory).ok()?)?;
    let resolved = resolve(&directory.join(path))?;
    if resolved.starts_with(&directory) {
        Some(resolved)
    } else {
        None
    }
}

/// Resolves the part of an absolute path that exists, and appends the rest. Returns `None` for a dangling link, because
/// a file that is created through it could be anywhere.
fn resolve(path: &Path) -> Option<PathBuf> {
    for ancestor in path.ancestors() {
        match ancestor.symlink_metadata() {
            Ok(_) => {
                let mut resolved = ancestor.canonicalize().ok()?;
                resolved.extend(path.strip_prefix(ancestor).ok()?);
                return Some(resolved);
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(_) => return None,
        }
    }
    None
}

fn without_line_break(text: &str, resource: &str) -> Result<String> {
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(unreadable(resource)),
        secret => Ok(secret.to_owned()),
    }
}

fn unreadable(resource: &str) -> ConnectorFault {
    ConnectorFault::Misconfigured(format!(
        "{resource} is missing, empty, too large, or cannot be read"
    ))
}

fn denied(resource: &str, flag: &str) -> ConnectorFault {
    ConnectorFault::Misconfigured(format!(
        "{resource} is not allowed by {flag} ({})",
        ErrorCode::ConnectorAccess
    ))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn nothing_is_allowed_by_default() {
        let empty = ConnectorAccess {
            secrets_dir: Some(PathBuf::new()),
            env_prefix: Some(String::new()),
            files_dir: Some(PathBuf::new()),
            s3_buckets: Vec::new(),
            aws_queues: vec![String::new()],
        };
        for access in [ConnectorAccess::default(), empty] {
            assert!(access.read_file(Path::new("Cargo.toml")).is_err());
            assert!(access.read_variable("PATH").is_err());
            assert!(access.check_target_path(Path::new("/tmp")).is_err());
            assert!(access.check_bucket("lake").is_err());
            assert!(
                access
                    .check_queue("arn:aws:sqs:eu-west-1:123456789012:q")
                    .is_err()
            );
        }
    }

    #[test]
    fn no_path_leads_out_of_its_directory() -> std::io::Result<()> {
        let root = tempfile::tempdir()?;
        let allowed = root.path().join("allowed");
        let sibling = root.path().join("allowed-too");
        for directory in [&allowed, &sibling] {
            std::fs::create_dir(directory)?;
            std::fs::write(directory.join("key"), "value\n")?;
        }
        symlink("key", allowed.join("inside"))?;
        symlink(&sibling, allowed.join("outside"))?;
        symlink(sibling.join("missing"), allowed.join("dangling"))?;
        let access = ConnectorAccess {
            secrets_dir: Some(allowed.clone()),
            files_dir: Some(allowed.clone()),
            ..Default::default()
        };

        for path in [
            PathBuf::from("key"),
            PathBuf::from("inside"),
            allowed.join("key"),
        ] {
            assert_eq!(
                access.read_file(&path).ok().as_deref(),
                Some("value"),
                "{path:?}"
            );
        }
        assert!(
            access
                .check_target_path(&allowed.join("new/deeper"))
                .is_ok()
        );
        for rest in [
            "../allowed-too/key",
            "new/../../allowed-too",
            "outside/key",
            "outside/new",
            "dangling",
        ] {
            assert!(access.read_file(Path::new(rest)).is_err(), "{rest}");
            assert!(
                access.check_target_path(&allowed.join(rest)).is_err(),
                "{rest}"
            );
        }
        assert!(access.read_file(&sibling.join("key")).is_err());
        Ok(())
    }
}
