//! Checks that every member can use every identity provider. Members differ in their files and in
//! their network, so each one is asked.

use annals_client::identities::Provider;
use annals_client::{Client, Error, ErrorCode};
use futures::future::join_all;

use super::{Check, Finding, runner};

pub(super) const PROVIDERS: Check = Check {
    name: "providers",
    code: ErrorCode::DoctorProviders,
};

/// `members` are the reachable members and their addresses. Nothing is found if there is no provider.
pub(super) async fn check(members: &[(String, Client)]) -> Result<Vec<Finding>, Error> {
    let requests = members.iter().map(|(address, client)| async move {
        let providers = client.identities().providers().await?;
        Ok::<_, Error>((address.as_str(), providers))
    });

    // A member that fails must not hide the problems of the others.
    let mut responses = Vec::new();
    let mut errors = Vec::new();
    for result in join_all(requests).await {
        match result {
            Ok(response) => responses.push(response),
            Err(error) => errors.push(error),
        }
    }
    let mut found = findings(&responses);
    found.extend(errors.first().map(|error| runner::failed(PROVIDERS, error)));
    Ok(found)
}

fn findings(responses: &[(&str, Vec<Provider>)]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (address, providers) in responses {
        for provider in providers {
            if let Some(problem) = &provider.problem {
                findings.push(Finding::warn(
                    PROVIDERS,
                    format!("{address} cannot use {}: {problem}", provider.name),
                    "check the provider, and this node's auth_secrets_dir and network",
                ));
            }
        }
    }

    let has_providers = responses.iter().any(|(_, providers)| !providers.is_empty());
    if findings.is_empty() && has_providers {
        let found = format!("all are usable on the {} checked nodes", responses.len());
        findings.push(Finding::pass(PROVIDERS, found));
    }
    findings
}
