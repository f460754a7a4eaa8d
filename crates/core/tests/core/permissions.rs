//! The permissions on tags, types, conditions and checks, as `apply` decides them.

use std::convert::Infallible;
use std::sync::Arc;

use annals_core::access::policies::Policies;
use annals_core::decide::{Heads, decide};
use annals_core::projection::Registry;
use annals_core::query::{Condition, Query, QueryItem};
use annals_core::scavenge::Facts;
use annals_core::tag::Tag;
use annals_core::{
    Acl, Append, Command, Content, Denied, Event, EventId, EventType, Expected, Head, Outcome,
    Permission, Position, Principal, Proof, Properties, Proposal, Registers, Revision, Role,
    StreamName, Target, Timestamp,
};
use bytes::Bytes;
use serde_json::json;
use uuid::Uuid;

/// An empty log in which Ann owns the streams `order-…` and the tags `order:…`, and may query `shared:…`.
/// Bob owns the types `Pay…`, except for `PayLater…` and `PayAny…`.
/// It has no indexes, so a condition that is not denied must not have to search.
struct Log {
    /// The policy for everything else: `open` or `closed`.
    defaults: &'static str,
}

const OPEN: Log = Log { defaults: "open" };
const CLOSED: Log = Log { defaults: "closed" };

impl Heads for Log {
    type Error = Infallible;

    fn tail(&self) -> Position {
        Position::START
    }
    fn head(&self, stream: &StreamName) -> Result<Head, Infallible> {
        let mut head = Head::default();
        if stream.as_str() == "$user-ann" {
            head.last = Some(Revision::FIRST);
        }
        if stream.as_str() == "with-acl" {
            head.metadata.acl = Some(Acl::parse(r#"{"$w":"bob"}"#).into());
        }
        Ok(head)
    }
    fn event_at(
        &self,
        _: &StreamName,
        _: Revision,
    ) -> Result<Option<(EventId, Position)>, Infallible> {
        Ok(None)
    }
    fn remembered(
        &self,
        _: &StreamName,
        _: EventId,
    ) -> Result<Option<(Revision, Position)>, Infallible> {
        Ok(None)
    }
    fn newest_data(&self, _: &StreamName) -> Result<Bytes, Infallible> {
        Ok(Bytes::new())
    }
    fn last_node(&self) -> u64 {
        0
    }
    fn time(&self) -> Timestamp {
        Timestamp::default()
    }
    fn registers(&self) -> Registers {
        Registers::default()
    }
    fn projections(&self) -> Registry {
        Registry::default()
    }
    fn event(&self, _: Position) -> Result<Facts, Infallible> {
        unreachable!("nobody scavenges here")
    }
    fn id_and_type(&self, _: Position) -> Result<(EventId, String), Infallible> {
        unreachable!("nothing is redacted")
    }
    fn policies(&self) -> Result<Option<Arc<Policies>>, Infallible> {
        let policy = |readers: &[&str], writers: &[&str]| json!({"$r": readers, "$w": writers, "$d": [], "$mr": [], "$mw": []});
        let document = json!({
            "streamPolicies": {
                "own": policy(&["ann"], &["ann"]),
                "read": policy(&["ann"], &[]),
                "all-permissions": {"$r": ["ann"], "$w": ["ann"], "$d": ["ann"], "$mr": ["ann"], "$mw": ["ann"]},
                "bob": policy(&["ann"], &["bob"]),
                "admins": policy(&["ann"], &["$admins"]),
                "open": policy(&["$all"], &["$all"]),
                "closed": policy(&[], &[]),
            },
            "streamRules": [
                {"startsWith": "order-", "policy": "own"},
                {"startsWith": "mine-", "policy": "all-permissions"},
                {"startsWith": "$tag-order:", "policy": "own"},
                {"startsWith": "$tag-shared:", "policy": "read"},
                {"startsWith": "$et-Order", "policy": "read"},
                {"startsWith": "$et-Invoice", "policy": "admins"},
                {"startsWith": "$et-PayLater", "policy": "own"},
                {"startsWith": "$et-PayAny", "policy": "open"},
                {"startsWith": "$et-PayOut", "policy": "read"},
                {"startsWith": "$et-Pay", "policy": "bob"},
                {"startsWith": "$et-$", "policy": "bob"},
            ],
            "defaultStreamRules": {"userStreams": self.defaults, "systemStreams": "closed"},
        });
        let policies = Policies::parse(document.to_string().as_bytes()).expect("a valid document");
        Ok(Some(Arc::new(policies)))
    }
}

impl Log {
    /// Returns the denial of Ann's append, if there is one.
    fn denial(&self, append: Append) -> Option<(String, Permission, String)> {
        let ann = Principal {
            name: "ann".into(),
            groups: Vec::new(),
            proof: Proof::Account(Revision::FIRST),
        };
        let proposal = Proposal {
            principal: Arc::new(ann),
            seed: None,
            audit: None,
            command: Command::Append(append),
        };
        let Ok(decision) = decide(self, &proposal);
        let Outcome::Denied(denied) = decision.outcome else {
            return None;
        };
        let Denied::Permission {
            stream,
            permission,
            reason,
            ..
        } = denied
        else {
            panic!("the account has not changed");
        };
        Some((stream.to_string(), permission, reason.into()))
    }

    /// Returns the stream on which Ann lacks this permission for an append, if there is one.
    fn lacks(&self, wanted: Permission, append: Append) -> Option<String> {
        let (stream, permission, _) = self.denial(append)?;
        assert_eq!(permission, wanted);
        Some(stream)
    }
}

fn name(stream: &str) -> StreamName {
    StreamName::new(stream.to_owned()).expect("a valid name")
}

/// Returns an append of one event for each metadata.
fn append(stream: &str, metadata: &[&str]) -> Append {
    let mut events = Vec::new();
    for (id, metadata) in (1..).zip(metadata) {
        events.push(Event::new(
            EventId::new(Uuid::from_u128(id)).expect("not nil"),
            EventType::new("T").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::from((*metadata).to_owned()),
            Bytes::new(),
        ));
    }
    Append::single(name(stream), Expected::Any, events)
}

#[test]
fn every_tag_of_every_event_needs_the_permission_to_write_its_index() {
    let own = r#"{"$tags":["order:1"]}"#;
    for (log, metadata, lacking) in [
        (CLOSED, r#"{"$tags":["order:2"]}"#, None),
        (CLOSED, r#"{"$other":["x"]}"#, None),
        (CLOSED, r#"{"$tags":["order:2","x"]}"#, Some("$tag-x")),
        (CLOSED, r#"{"\u0024tags":["x"]}"#, Some("$tag-x")),
        (OPEN, r#"{"$tags":["order:2","x"]}"#, None),
        (OPEN, r#"{"$tags":["x","shared:1"]}"#, Some("$tag-shared:1")),
    ] {
        let found = log.lacks(Permission::Write, append("order-1", &[own, "", metadata]));
        assert_eq!(found.as_deref(), lacking, "{metadata}");
    }
}

/// Returns an append of one event for each type.
fn append_types(stream: &str, types: &[&str], metadata: &'static str) -> Append {
    let mut events = Vec::new();
    for (id, event_type) in (1..).zip(types) {
        events.push(Event::new(
            EventId::new(Uuid::from_u128(id)).expect("not nil"),
            EventType::new((*event_type).to_owned()).expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::from(metadata),
            Bytes::new(),
        ));
    }
    Append::single(name(stream), Expected::Any, events)
}

#[test]
fn a_type_needs_the_permission_to_write_its_index_only_if_a_rule_reserves_it() {
    for (event_type, lacking) in [
        ("Payment", Some("$et-Payment")),
        // The longest reserving rule decides. A rule for readers does not lift a reservation.
        ("PayLaterChosen", None),
        ("PayAnyone", None),
        ("PayOutSent", Some("$et-PayOutSent")),
        // Neither the defaults nor the rules for readers and for the server's types reserve anything.
        ("Unlisted", None),
        ("OrderPaid", None),
        ("InvoiceSent", None),
        ("$>", None),
    ] {
        for log in [OPEN, CLOSED] {
            let append = append_types("order-1", &["T", "PayLater", event_type], "");
            let found = log.lacks(Permission::Write, append);
            assert_eq!(found.as_deref(), lacking, "{event_type}");
        }
    }
}

#[test]
fn a_reserved_type_is_denied_in_a_system_stream_too() {
    for stream in ["$$mine-1", "$snapshot-s@mine-1"] {
        let found = OPEN.lacks(Permission::Write, append_types(stream, &["Payment"], ""));
        assert_eq!(found.as_deref(), Some("$et-Payment"), "{stream}");
    }
}

#[test]
fn a_timer_needs_the_permissions_for_the_event_that_it_will_fire() {
    for (stream, event_type, metadata, lacking) in [
        (
            "$timer-order-1@a",
            "$timer:T",
            r#"{"$tags":["order:1"]}"#,
            None,
        ),
        ("$timer-order-1@a", "$timerCancelled", "", None),
        ("$timer-other@order-1", "$timer:T", "", Some("other")),
        ("$timer-other@a", "$timerCancelled", "", Some("other")),
        (
            "$timer-order-1@a",
            "$timer:Payment",
            "",
            Some("$et-Payment"),
        ),
        (
            "$timer-order-1@a",
            "$timer:T",
            r#"{"$tags":["x"]}"#,
            Some("$tag-x"),
        ),
    ] {
        let append = append_types(stream, &[event_type], metadata);
        let found = CLOSED.lacks(Permission::Write, append);
        assert_eq!(found.as_deref(), lacking, "{stream} {event_type}");
    }
}

#[test]
fn a_type_without_an_index_is_allowed_and_does_not_open_the_others_of_its_rule() {
    let too_long = "Pay".repeat(200);
    for unindexed in ["Pay\n", too_long.as_str()] {
        let append = append_types("order-1", &[unindexed, "Payment"], "");
        let found = CLOSED.lacks(Permission::Write, append);
        assert_eq!(found.as_deref(), Some("$et-Payment"));
    }
}

#[test]
fn a_type_without_a_rule_does_not_open_the_tags_without_one() {
    let append = append_types("order-1", &["T"], r#"{"$tags":["x"]}"#);
    let found = CLOSED.lacks(Permission::Write, append);
    assert_eq!(found.as_deref(), Some("$tag-x"));
}

#[test]
fn a_condition_needs_its_tags_or_else_its_types() {
    type Names = &'static [&'static str];
    let cases: [(Log, Names, Names, Option<&str>); 8] = [
        (CLOSED, &[], &["x"], Some("$tag-x")),
        (CLOSED, &[], &["order:1", "x"], Some("$tag-x")),
        (CLOSED, &["Suspected"], &[], Some("$et-Suspected")),
        (CLOSED, &["OrderPaid"], &[], None),
        (CLOSED, &["Suspected"], &["shared:1"], None),
        (OPEN, &["Suspected"], &[], None),
        (OPEN, &[], &["x"], None),
        (OPEN, &[], &[], Some("$all")),
    ];
    for (log, types, tags, lacking) in cases {
        let mut item = QueryItem::default();
        for name in types {
            item.types.push(EventType::new(*name).expect("a type"));
        }
        for tag in tags {
            item.tags.push(Tag::new(*tag).expect("a tag"));
        }
        // A condition that is ahead of the log fails before it searches.
        let query = Query::new(vec![item]).expect("a query");
        let mut append = append("order-1", &[""]);
        append.condition = Some(Box::new(Condition::new(query, Position::new(1))));
        let found = log.lacks(Permission::Read, append);
        assert_eq!(found.as_deref(), lacking, "{types:?} {tags:?}");
    }
}

#[test]
fn closed_defaults_deny_a_check_on_every_kind_of_index() {
    for index in ["$tag-x", "$et-T", "$ce-customer", "$bc-1", "$streams"] {
        let mut append = append("order-1", &[""]);
        append.targets.push(Target {
            stream: name(index),
            expected: Expected::NoStream,
            role: Role::Check,
        });
        let found = CLOSED.lacks(Permission::Read, append);
        assert_eq!(found.as_deref(), Some(index));
    }
}

#[test]
fn a_denial_names_the_acl_of_a_stream_only_if_the_defaults_are_open() {
    let reason = |log: Log, stream: &str| {
        let (_, _, reason) = log.denial(append(stream, &[""])).expect("a denial");
        reason
    };
    assert_eq!(reason(CLOSED, "with-acl"), reason(CLOSED, "absent"));
    assert_eq!(
        reason(OPEN, "with-acl"),
        "the $acl of the stream does not grant $w"
    );
}

#[test]
fn a_command_that_a_node_vouches_for_needs_no_permission_but_a_current_account() {
    let outcome = |proof| {
        let ann = Principal {
            name: "ann".into(),
            groups: Vec::new(),
            proof,
        };
        let proposal = Proposal {
            principal: Principal::vouched_for(&ann),
            seed: None,
            audit: None,
            command: Command::Append(append("$erasure-confirmations", &[""])),
        };
        let replicated = Proposal::decode(proposal.encode()).expect("it is valid");
        assert_eq!(replicated.principal.name, "ann");
        assert!(replicated.principal.is_vouched());
        let Ok(decision) = decide(&CLOSED, &replicated);
        decision.outcome
    };
    for current in [Proof::Account(Revision::FIRST), Proof::LocalToken] {
        assert!(matches!(outcome(current), Outcome::Appended(_)));
    }
    let external = Proof::External {
        providers: Revision::FIRST,
        revocation: None,
    };
    for outdated in [Proof::Account(Revision::FIRST.next()), external] {
        assert!(matches!(
            outcome(outdated),
            Outcome::Denied(Denied::Account { .. })
        ));
    }
}
