//! The encoding of proposals and batches.

use std::sync::Arc;

use annals_core::origin::SaltSeed;
use annals_core::{
    Appended, AuditEntries, Batch, Command, Content, DecodeError, Event, EventId, EventType,
    Expected, Housekeeping, Import, Outcome, Position, Principal, Proof, Properties, Proposal,
    Revision, StreamName, Timestamp,
};
use bytes::Bytes;

fn ann(proof: Proof) -> Arc<Principal> {
    Arc::new(Principal {
        name: "ann".to_owned(),
        groups: vec!["sales".to_owned(), "$admins".to_owned()],
        proof,
    })
}

fn delete() -> Command {
    Command::Delete {
        stream: StreamName::new("order-1").expect("a name"),
        expected: Expected::Any,
    }
}

fn audit_entry() -> Event {
    Event::new(
        EventId::new(uuid::Uuid::from_u128(1)).expect("not nil"),
        EventType::new("$audited").expect("a type"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from_static(b"{}"),
    )
}

/// Returns each kind of principal with and without a seed and audit entries, for a client's command and for housekeeping.
fn proposals() -> Vec<Proposal> {
    let external = |revocation| Proof::External {
        providers: Revision::saturating(4),
        revocation,
    };
    let principals = [
        Arc::new(Principal::anonymous()),
        Principal::open(),
        Principal::node(),
        Principal::vouched("ann"),
        ann(Proof::Account(Revision::saturating(3))),
        ann(external(None)),
        ann(external(Some(Revision::FIRST))),
    ];
    let housekeeping = Command::Housekeeping(Housekeeping::StopScavenge { id: None });

    let mut proposals = Vec::new();
    for principal in principals {
        for command in [delete(), housekeeping.clone()] {
            for seed in [None, Some(SaltSeed([7; 16]))] {
                for audit in [None, AuditEntries::of(vec![audit_entry()])] {
                    proposals.push(Proposal {
                        principal: Arc::clone(&principal),
                        seed,
                        audit,
                        command: command.clone(),
                    });
                }
            }
        }
    }
    proposals
}

#[test]
fn a_proposal_is_decoded_as_it_was_encoded_and_only_in_full() {
    for proposal in proposals() {
        let encoded = proposal.encode();
        assert_eq!(Proposal::decode(encoded.clone()).as_ref(), Ok(&proposal));
        assert_eq!(
            Proposal::is_housekeeping(&encoded),
            proposal.command.is_housekeeping()
        );

        for len in 0..encoded.len() {
            assert!(Proposal::decode(encoded.slice(..len)).is_err(), "{len}");
        }
        let longer = [&encoded[..], &[0]].concat();
        assert!(Proposal::decode(longer.into()).is_err());
    }
}

#[test]
fn a_local_token_has_no_name_and_no_permission_in_the_log() {
    let proposal = Proposal {
        principal: ann(Proof::LocalToken),
        seed: None,
        audit: None,
        command: delete(),
    };
    let decoded = Proposal::decode(proposal.encode()).expect("valid");
    assert_eq!(*decoded.principal, Principal::anonymous());
}

/// Otherwise a client's command could pass for housekeeping, and be accepted on a full disk.
#[test]
fn flags_that_do_not_match_the_proposal_are_rejected() {
    for proposal in proposals() {
        for bit in 0..8 {
            let mut encoded = proposal.encode().to_vec();
            encoded[0] ^= 1 << bit;
            let decoded = Proposal::decode(encoded.into());
            assert!(decoded.is_err(), "bit {bit} of {proposal:?}: {decoded:?}");
        }
    }
}

#[test]
fn an_unknown_proof_is_rejected() {
    let mut encoded = Proposal::of_node(delete()).encode().to_vec();
    encoded[1] = 5;
    let expected = DecodeError::Tag {
        what: "proof",
        tag: 5,
    };
    assert_eq!(Proposal::decode(encoded.into()), Err(expected));
}

#[test]
fn a_batch_of_another_format_is_rejected() {
    let mut encoded = Batch::encode(Timestamp::default(), &[]).to_vec();
    encoded[0] = 1;
    let expected = DecodeError::Version { found: 1, known: 2 };
    assert_eq!(Batch::decode(encoded.into()), Err(expected));
}

#[test]
fn an_import_that_finds_some_of_its_events_still_has_its_audit_entries() {
    let repeated = Outcome::Appended(Appended {
        position: Position::new(1),
        revisions: Vec::new(),
        repeated: true,
    });
    let audit_append = |command: Command| {
        let proposal = Proposal {
            audit: AuditEntries::of(vec![audit_entry()]),
            ..Proposal::of_node(command)
        };
        proposal.audit_append(&repeated)
    };
    let import = Import {
        events: Vec::new(),
        keeps_times: false,
    };
    assert!(audit_append(Command::Import(import)).is_some());
    assert!(audit_append(delete()).is_none());
}
