//! Files that contain one password or one API key.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use zeroize::Zeroizing;

use crate::api_key::{self, ApiKey};
use crate::credentials::PASSWORD_BYTES_MAX;

/// The maximum size of the file, in bytes, including line endings.
const FILE_BYTES_MAX: usize = 2 * PASSWORD_BYTES_MAX;

/// Returns the password in a file, without trailing line endings. Blocking.
///
/// # Errors
/// The file cannot be read, or does not contain a valid password. The error never quotes the file.
pub(crate) fn read(file: &Path) -> io::Result<Zeroizing<String>> {
    let password = read_secret(file, "a password")?;
    if api_key::is_key(&password) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the file contains an API key, which belongs in `key_files`",
        ));
    }
    Ok(password)
}

/// Returns the stored form of the API key in a file. Blocking.
///
/// # Errors
/// The file cannot be read, or does not contain a key. The error never quotes the file.
pub(crate) fn read_key(file: &Path) -> io::Result<ApiKey> {
    ApiKey::of(&read_secret(file, "a key")?).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "the file must contain a key from `annals user key generate`",
        )
    })
}

fn read_secret(file: &Path, what: &str) -> io::Result<Zeroizing<String>> {
    // With this capacity the buffer is never moved, which would leave a copy behind.
    let mut text = Zeroizing::new(String::with_capacity(FILE_BYTES_MAX + 1));
    File::open(file)?
        .take(FILE_BYTES_MAX as u64 + 1)
        .read_to_string(&mut text)?;
    let password = text.trim_end_matches(['\r', '\n']);
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX || text.len() > FILE_BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the file must contain {what} of 1 to {PASSWORD_BYTES_MAX} bytes"),
        ));
    }
    Ok(Zeroizing::new(password.to_owned()))
}
