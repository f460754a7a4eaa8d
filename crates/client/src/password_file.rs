//! The password of a connection string with `passwordFile`.
//!
//! The file is read for each new connection, and whenever the server rejects the credentials. A
//! long-running program therefore follows a password that is rotated.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use tokio::io::AsyncReadExt as _;
use tonic::metadata::AsciiMetadataValue;

use crate::{Error, Settings};

/// The maximum size of the file, in bytes. The server accepts passwords of up to 1 KiB.
const FILE_BYTES_MAX: u64 = 4 * 1024;

/// A user's password file, and the credentials that were last read from it.
pub(crate) struct PasswordFile {
    user: String,
    path: PathBuf,
    authorization: RwLock<Option<AsciiMetadataValue>>,
}

impl PasswordFile {
    /// Returns the password file of these settings, if they have one. It is not read yet.
    pub(crate) fn of(settings: &Settings) -> Option<PasswordFile> {
        if settings.token.is_some() {
            return None;
        }
        Some(PasswordFile {
            path: settings.password_file.clone()?,
            user: settings.credentials.as_ref()?.user.clone(),
            authorization: RwLock::default(),
        })
    }

    /// Returns the `authorization` header, once the file has been read.
    pub(crate) fn authorization(&self) -> Option<AsciiMetadataValue> {
        let authorization = self.authorization.read();
        authorization
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Reads the file again.
    ///
    /// # Errors
    /// [`Error::PasswordFile`].
    pub(crate) async fn reload(&self) -> Result<(), Error> {
        let password =
            read(&self.path, FILE_BYTES_MAX)
                .await
                .map_err(|error| Error::PasswordFile {
                    path: self.path.clone(),
                    why: error.to_string(),
                })?;
        let header = basic_authorization(&self.user, &password);
        let authorization = self.authorization.write();
        *authorization.unwrap_or_else(PoisonError::into_inner) = Some(header);
        Ok(())
    }
}

/// Returns the secret in a file, without trailing line endings.
pub(crate) async fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    let mut text = String::new();
    let file = tokio::fs::File::open(path).await?;
    file.take(bytes_max + 1).read_to_string(&mut text).await?;
    if text.len() as u64 > bytes_max {
        return Err(io::Error::other(format!("it exceeds {bytes_max} bytes")));
    }
    let password = text.trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        return Err(io::Error::other("it is empty"));
    }
    Ok(password.to_owned())
}

/// Returns the `authorization` header for a user and a password.
pub(crate) fn basic_authorization(user: &str, password: &str) -> AsciiMetadataValue {
    let encoded = BASE64.encode(format!("{user}:{password}"));
    let mut value = AsciiMetadataValue::try_from(format!("Basic {encoded}"))
        .expect("base64 is made of characters that a header may hold");
    value.set_sensitive(true);
    value
}
