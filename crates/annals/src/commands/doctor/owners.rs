//! Finds projections that have no owner on a cluster with accounts. Their scripts run with an administrator's
//! permissions. They were created while accounts were off, or with a node's certificate.

use annals_client::identities::{CredentialKind, WhoAmI};
use annals_client::{Client, Error, ErrorCode, Kind, Lifetimes};
use annals_proto::annals::v1::versions_reply::Version;

use super::{Check, Finding, runner};

pub(super) const OWNERS: Check = Check {
    name: "owners",
    code: ErrorCode::DoctorProjections,
};

/// It is skipped unless the caller is an administrator, because nobody else may read such a projection.
pub(super) async fn check(client: &Client) -> Result<Option<Finding>, Error> {
    // Do not send requests that would be denied, because the audit trail records each denial.
    let caller = client.identities().who_am_i().await?;
    if caller.credential == CredentialKind::Insecure {
        return Ok(None);
    }
    if !is_admin_with_accounts(&caller) {
        return Ok(Some(runner::skipped(
            OWNERS,
            "it needs an account in $admins",
        )));
    }

    let projections = client.projections();
    let mut unowned = Vec::new();
    for info in projections.list(Lifetimes::All).await? {
        match projections.versions(&info.name).await {
            Ok(versions) if has_no_owner(&versions) => unowned.push(info.name),
            Ok(_) => {}
            // A built-in projection has no versions, and neither has one that was just deleted.
            Err(error) if info.name.starts_with('$') || error.kind() == Kind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    if unowned.is_empty() {
        return Ok(None);
    }
    Ok(Some(Finding::warn(
        OWNERS,
        format!(
            "projections without an owner, which run with an administrator's permissions: {}",
            unowned.join(", ")
        ),
        "give each an owner: annals projection update NAME --file FILE --run-as LOGIN",
    )))
}

fn is_admin_with_accounts(caller: &WhoAmI) -> bool {
    caller.credential != CredentialKind::Insecure
        && caller.groups.iter().any(|group| group == "$admins")
}

fn has_no_owner(versions: &[Version]) -> bool {
    versions
        .iter()
        .any(|version| version.current && version.user.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_current_version_needs_an_owner() {
        let version = |user: &str, current| Version {
            user: user.to_owned(),
            current,
            ..Version::default()
        };
        assert!(has_no_owner(&[version("", true)]));
        assert!(!has_no_owner(&[version("ann", true), version("", false)]));
    }

    #[test]
    fn owners_are_checked_only_by_an_administrator_of_a_cluster_with_accounts() {
        let is_checked = |credential, group: &str| {
            is_admin_with_accounts(&WhoAmI {
                name: String::new(),
                groups: vec![group.to_owned()],
                credential,
                expires: None,
            })
        };
        assert!(is_checked(CredentialKind::Password, "$admins"));
        assert!(!is_checked(CredentialKind::Password, "$ops"));
        assert!(!is_checked(CredentialKind::Insecure, "$admins"));
    }
}
