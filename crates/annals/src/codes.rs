//! Error codes, and the pages that explain them.
//!
//! Codes give users and runbooks a stable term to search for. Errors with the same remedy share a
//! code. The pages are compiled in from `docs/errors`.

use annals_backup::FileError;
use annals_client::{Error as ClientError, ErrorCode};
use annals_identity::login::LoginError;
use annals_program::connect::protocol::CommandError;
use annals_server::RunError;
use annals_server::config::ConfigError;

/// The error of a login that the provider has approved, and the server has not.
#[derive(Debug, thiserror::Error)]
#[error(
    "the provider has issued a token, but the server rejects it. None of your groups may be mapped; \
     an administrator finds the reason in the audit trail"
)]
pub(crate) struct TokenRejected;

macro_rules! pages {
    ($($code:literal),+ $(,)?) => {
        /// Every code with its page, in order.
        pub(crate) const PAGES: &[(&str, &str)] =
            &[$(($code, include_str!(concat!("../../../docs/errors/", $code, ".md")))),+];
    };
}

pages!(
    "ANN-1001", "ANN-1002", "ANN-1003", "ANN-1004", "ANN-1005", "ANN-1006", "ANN-1007", "ANN-1008",
    "ANN-1009", "ANN-1010", "ANN-1011", "ANN-1012", "ANN-2001", "ANN-2002", "ANN-2003", "ANN-2004",
    "ANN-2005", "ANN-2006", "ANN-2007", "ANN-2008", "ANN-2009", "ANN-2010", "ANN-2012", "ANN-2013",
    "ANN-2014", "ANN-2015", "ANN-2016", "ANN-2017", "ANN-2018", "ANN-2019", "ANN-2020", "ANN-2021",
    "ANN-2022", "ANN-2024", "ANN-2026", "ANN-2027", "ANN-2028", "ANN-3001", "ANN-3002", "ANN-3003",
    "ANN-3004", "ANN-3005", "ANN-3006", "ANN-3007", "ANN-3008", "ANN-3009", "ANN-3010", "ANN-3011",
    "ANN-3012", "ANN-3013", "ANN-3014", "ANN-3015", "ANN-3016", "ANN-3017", "ANN-3018", "ANN-3019",
    "ANN-3020", "ANN-3021", "ANN-3022", "ANN-3023", "ANN-3024", "ANN-3025", "ANN-3026",
);

/// Returns the code of an error, if it has one.
pub(crate) fn of(error: &anyhow::Error) -> Option<ErrorCode> {
    error.chain().find_map(|cause| {
        if let Some(error) = cause.downcast_ref::<RunError>() {
            return Some(error.code());
        }
        if let Some(error) = cause.downcast_ref::<ConfigError>() {
            return Some(error.code());
        }
        if let Some(error) = cause.downcast_ref::<annals_client::sql::Error>() {
            return Some(error.code());
        }
        if let Some(annals_backup::Error::Files(FileError::Format { .. })) = cause.downcast_ref() {
            return Some(ErrorCode::UnknownFormat);
        }
        if let Some(annals_backup::Error::Cluster(error)) = cause.downcast_ref() {
            return error.code();
        }
        if let Some(annals_server::verify::VerifyError::Format(_)) = cause.downcast_ref() {
            return Some(ErrorCode::UnknownFormat);
        }
        if cause.is::<LoginError>() || cause.is::<TokenRejected>() {
            return Some(ErrorCode::LoginFailed);
        }
        if let Some(error) = cause.downcast_ref::<CommandError>() {
            return error.error_code();
        }
        cause
            .downcast_ref::<ClientError>()
            .and_then(ClientError::code)
    })
}

/// Returns the first line of a page without its code.
pub(crate) fn title(page: &str) -> &str {
    let heading = page.lines().next().unwrap_or_default();
    heading.split_once(": ").map_or(heading, |(_, title)| title)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_starts_with_its_code_and_says_what_to_do() {
        for (code, page) in PAGES {
            assert!(page.starts_with(&format!("# {code}: ")), "{code}");
            assert!(page.contains("\n## What to do\n"), "{code}");
            assert!(!title(page).is_empty(), "{code}");
        }
        assert!(PAGES.is_sorted());
    }

    #[test]
    fn every_code_has_a_page() {
        let codes: Vec<&str> = ErrorCode::ALL.iter().map(|code| code.as_str()).collect();
        let pages: Vec<&str> = PAGES.iter().map(|(code, _)| *code).collect();
        assert_eq!(codes, pages);
    }
}
