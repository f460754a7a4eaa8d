//! The output of `annals backup restore` about credentials that are valid again.

use annals_backup::access::LaterChanges;

/// Tells the operator which revocations and other changes of access the restore has undone.
pub(super) fn warn(changes: &LaterChanges) {
    for (what, names) in [
        ("accounts or their API keys", &changes.accounts),
        ("external identities", &changes.identities),
        ("providers or permissions", &changes.settings),
    ] {
        if names.is_empty() {
            continue;
        }
        let quoted: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
        eprintln!(
            "warning: the restore has undone later changes to these {what}: {}",
            quoted.join(", ")
        );
    }
    if let Some(error) = &changes.read_error {
        eprintln!("warning: cannot read all later changes to accounts: {error}");
    }
    eprintln!(
        "note: API keys, passwords, accounts and external identities that were revoked after the last restored event \
         are valid again. Revoke them again before you admit clients. The restore knows of no changes after position {}",
        changes.through
    );
}
