//! The fuzz targets.

use annals_client::Settings;
use annals_core::access::policies::Policies;
use annals_core::filter::{Filter, Subject};
use annals_core::projection::Schema;
use annals_core::{Batch, Command, Metadata, Outcome, Proposal, StreamName, metadata};
use annals_identity::ldap::Dn;
use annals_identity::ldap::reply::{Body, Reply};
use annals_server::Config;
use bytes::Bytes;
use figment::Figment;
use figment::providers::{Format as _, Serialized, Toml};

/// A decoder.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name of the target and its corpus.
    pub name: &'static str,
    /// Runs the decoder on an input. Returns a description of the result.
    pub run: fn(&[u8]) -> String,
}

/// All targets.
pub const TARGETS: &[Target] = &[
    // Contents of the log and the state.
    Target {
        name: "command",
        run: command,
    },
    Target {
        name: "batch-of-commands",
        run: batch,
    },
    Target {
        name: "outcome",
        run: outcome,
    },
    Target {
        name: "metadata",
        run: metadata_json,
    },
    Target {
        name: "tags",
        run: crate::tags::tags,
    },
    Target {
        name: "policies",
        run: policies,
    },
    Target {
        name: "stream-name",
        run: stream_name,
    },
    Target {
        name: "record",
        run: annals_store::fuzzing::record,
    },
    Target {
        name: "key",
        run: annals_store::fuzzing::key,
    },
    Target {
        name: "value",
        run: annals_store::fuzzing::value,
    },
    Target {
        name: "view",
        run: annals_store::fuzzing::view,
    },
    Target {
        name: "schema",
        run: schema,
    },
    Target {
        name: "entry",
        run: annals_raft::fuzzing::entry,
    },
    Target {
        name: "segment",
        run: annals_raft::fuzzing::segment,
    },
    // Messages between nodes, including snapshots.
    Target {
        name: "raft-message",
        run: annals_raft::fuzzing::message,
    },
    // Tokens, and the keys and definitions of their providers.
    Target {
        name: "token",
        run: crate::tokens::token,
    },
    Target {
        name: "token-parts",
        run: crate::tokens::token_parts,
    },
    Target {
        name: "jwks",
        run: crate::tokens::jwks,
    },
    Target {
        name: "provider",
        run: crate::tokens::provider,
    },
    // Messages of clients.
    Target {
        name: "filter",
        run: filter,
    },
    Target {
        name: "read",
        run: annals_server::fuzzing::read,
    },
    Target {
        name: "append",
        run: annals_server::fuzzing::append,
    },
    Target {
        name: "batch-append",
        run: annals_server::fuzzing::batch,
    },
    Target {
        name: "delete",
        run: annals_server::fuzzing::delete,
    },
    Target {
        name: "records",
        run: annals_server::fuzzing::records,
    },
    Target {
        name: "groups",
        run: annals_server::fuzzing::groups,
    },
    Target {
        name: "definitions",
        run: annals_server::fuzzing::definitions,
    },
    Target {
        name: "select",
        run: annals_server::fuzzing::select,
    },
    Target {
        name: "weight",
        run: annals_server::fuzzing::weight,
    },
    Target {
        name: "timeout",
        run: annals_server::fuzzing::timeout,
    },
    // Messages of an LDAP directory.
    Target {
        name: "ldap-reply",
        run: ldap_reply,
    },
    // Input of operators and applications.
    Target {
        name: "configuration",
        run: configuration,
    },
    Target {
        name: "connection-string",
        run: connection_string,
    },
];

fn command(bytes: &[u8]) -> String {
    match Proposal::decode(Bytes::copy_from_slice(bytes)) {
        Ok(proposal) => {
            assert_eq!(Proposal::decode(proposal.encode()).as_ref(), Ok(&proposal));
            assert_eq!(
                Proposal::is_housekeeping(bytes),
                proposal.command.is_housekeeping()
            );
            match proposal.command {
                Command::Append(append) => format!(
                    "{} {} {}",
                    append.targets.len().min(3),
                    append.events.len().min(3),
                    append.condition.is_some()
                ),
                other => format!("{:?}", std::mem::discriminant(&other)),
            }
        }
        Err(error) => error.to_string(),
    }
}

fn batch(bytes: &[u8]) -> String {
    match Batch::decode(Bytes::copy_from_slice(bytes)) {
        Ok(batch) => {
            let proposals: Vec<_> = batch.proposals.iter().map(Proposal::encode).collect();
            assert_eq!(
                Batch::decode(Batch::encode(batch.stamped, &proposals)),
                Ok(batch)
            );
            proposals.len().min(3).to_string()
        }
        Err(error) => error.to_string(),
    }
}

fn outcome(bytes: &[u8]) -> String {
    match Outcome::decode(Bytes::copy_from_slice(bytes)) {
        Ok(outcome) => {
            assert_eq!(Outcome::decode(outcome.encode()), Ok(outcome.clone()));
            format!("{:?}", std::mem::discriminant(&outcome))
        }
        Err(error) => error.to_string(),
    }
}

fn metadata_json(bytes: &[u8]) -> String {
    let Metadata {
        present,
        max_count,
        max_age_seconds,
        truncate_before,
        acl,
    } = Metadata::parse(bytes);
    let before = annals_core::Revision::saturating(7);
    let changed = Metadata::parse(&metadata::with_truncate_before(bytes, before));
    assert!(changed.truncate_before.is_some(), "what was set is set");
    let correlation = metadata::correlation_id(bytes).is_some();
    format!(
        "{present} {} {} {} {} {correlation}",
        max_count.is_some(),
        max_age_seconds.is_some(),
        truncate_before.is_some(),
        acl.is_some()
    )
}

/// The columns and indexes of a projection, then a line break and a state.
fn schema(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let (declaration, state) = text.split_once('\n').unwrap_or((&text, "{}"));
    let Some(schema) = Schema::from_json(declaration) else {
        return "invalid".to_owned();
    };
    assert_eq!(Schema::from_json(schema.as_json()).as_ref(), Some(&schema));
    let keys = schema.index_keys(state.as_bytes());
    assert_eq!(keys.iter().count(), schema.indexes().len());
    format!(
        "{} {}",
        schema.columns().len(),
        keys.as_bytes().len().min(50)
    )
}

fn policies(bytes: &[u8]) -> String {
    let Ok(policies) = Policies::parse(bytes) else {
        // A stored document that cannot be parsed must close every stream.
        let closed = Policies::parse_stored(bytes);
        let rule = closed.rule_for("order-1").expect("a rule for all streams");
        assert_eq!(rule.prefix(), "");
        return "invalid".to_owned();
    };

    // Each rule applies to its own prefix, so none is shadowed or lost.
    let document: serde_json::Value = serde_json::from_slice(bytes).expect("it was parsed");
    let rules = document["streamRules"].as_array().expect("it is required");
    assert_eq!(policies.rule_count(), rules.len());
    for rule in rules {
        let prefix = rule["startsWith"].as_str().expect("it is required");
        let found = policies.rule_for(prefix).expect("the rule itself matches");
        assert_eq!(found.prefix(), prefix);
        assert_eq!(found.policy().name(), rule["policy"]);
    }
    format!("{} rules", rules.len().min(3))
}

fn stream_name(bytes: &[u8]) -> String {
    match StreamName::from_utf8(Bytes::copy_from_slice(bytes)) {
        Ok(name) => {
            assert_eq!(StreamName::new(name.as_str().to_owned()), Ok(name.clone()));
            assert_eq!(name.as_bytes().as_ref(), bytes);
            format!(
                "{} {:?}",
                name.is_system(),
                name.described().map(|name| name.is_metastream())
            )
        }
        Err(invalid) => invalid.to_string(),
    }
}

/// The first byte chooses between a regular expression and prefixes, which end at the first line
/// break. The rest is the text to match.
fn filter(bytes: &[u8]) -> String {
    let Some((kind, text)) = bytes.split_first() else {
        return "nothing".to_owned();
    };
    let text = String::from_utf8_lossy(text);
    let (expression, subject) = text.split_once('\n').unwrap_or((&text, "canary-1"));
    let filter = match kind % 2 {
        0 => Filter::regex(Subject::Stream, expression),
        _ => Filter::prefixes(
            Subject::Stream,
            expression.split(',').map(str::to_owned).collect(),
        ),
    };
    match filter {
        Ok(filter) => format!(
            "{:?}",
            filter
                .passes(subject, "T", &mut 0)
                .map_err(|_| "too costly")
        ),
        // Only the kind of the error: its text repeats the expression.
        Err(invalid) => format!("{:?}", std::mem::discriminant(&invalid)),
    }
}

/// The content of a message. The name and values of an entry are also parsed as DNs, as groups are.
fn ldap_reply(bytes: &[u8]) -> String {
    let entry = match Reply::parse(bytes).map(|reply| reply.body) {
        Ok(Body::Entry(entry)) => entry,
        Ok(other) => return format!("{:?}", std::mem::discriminant(&other)),
        Err(malformed) => return malformed.to_string(),
    };
    let mut texts = vec![entry.dn.as_bytes()];
    for (_, values) in &entry.attributes {
        texts.extend(values.iter().map(Vec::as_slice));
    }
    let mut names = 0;
    for text in &texts {
        let name = Dn::parse(text);
        assert_eq!(Dn::parse(&text.to_ascii_uppercase()), name);
        names += usize::from(name.is_some());
    }
    format!("{} {}", texts.len().min(5), names.min(5))
}

fn configuration(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let figment = Figment::from(Serialized::defaults(Config::default())).merge(Toml::string(&text));
    match figment.extract::<Config>() {
        Ok(config) => match config.validate() {
            Ok(()) => "valid".to_owned(),
            Err(invalid) => format!("{:?}", std::mem::discriminant(&invalid)),
        },
        Err(error) => format!("{:?}", std::mem::discriminant(&error.kind)),
    }
}

fn connection_string(bytes: &[u8]) -> String {
    match String::from_utf8_lossy(bytes).parse::<Settings>() {
        Ok(settings) => {
            // The output for people must not contain a password.
            let shown = format!("{settings:?}");
            if let Some(credentials) = settings
                .credentials
                .filter(|credentials| credentials.password.len() > 20)
            {
                assert!(!shown.contains(&credentials.password), "{shown}");
            }
            format!(
                "{} {}",
                settings.hosts.len().min(3),
                settings.ignored.len().min(3)
            )
        }
        Err(invalid) => format!("{:?}", std::mem::discriminant(&invalid)),
    }
}
