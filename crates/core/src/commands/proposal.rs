//! Proposals: the content of the replicated log.
//!
//! A [`Proposal`] is a command together with the principal for whom it is proposed. Every command in the
//! log has this one envelope, whether an account, a caller of a node without accounts or the cluster
//! itself has caused it. The leader collects proposals into a [`Batch`], stamps it with its time and
//! replicates it as one Raft entry. The same encoding is used on disk, between nodes and from a follower
//! to the leader, so an event's bytes are copied but never encoded twice.
//!
//! ```text
//! flags      u8     bit 0: the command is housekeeping; bit 1: a seed follows; bit 2: audit entries follow
//! seed       16 B
//! audit      u32    and then that many events
//! proof      u8     and then its revisions, and the name and the groups that it does not imply
//! command
//! ```

use std::sync::Arc;

use annals_system_streams::names;
use bytes::{BufMut, Bytes, BytesMut};

use crate::origin::SaltSeed;
use crate::values::wire::{DecodeError, Input, put_bytes, put_event, put_len, read_event};
use crate::{
    Append, Command, Event, Expected, Outcome, Principal, Proof, Revision, StreamName, Timestamp,
};
use crate::{erasure, projection};

/// A command, and on whose behalf it is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The principal whose permissions `apply` checks. Its name becomes the author of the events.
    pub principal: Arc<Principal>,
    /// The seed of the salts, if the events are salted.
    pub seed: Option<SaltSeed>,
    /// The entries that `apply` appends to the audit trail if the command takes effect. They are in the same
    /// entry of the Raft log, so no crash can leave the command without them. They are boxed because most
    /// proposals have none.
    pub audit: Option<Box<AuditEntries>>,
    /// The command.
    pub command: Command,
}

/// The audit entries of a command. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEntries(Vec<Event>);

/// Proposals that are replicated together, in order, with the leader's time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The leader's clock when it proposed. `apply` takes the later of this and the time of the
    /// latest event.
    pub stamped: Timestamp,
    /// The proposals, in the order in which they are decided.
    pub proposals: Vec<Proposal>,
}

const BATCH_VERSION: u8 = 2;

/// The flags of a proposal.
const HOUSEKEEPING: u8 = 0b01;
const SALTED: u8 = 0b10;
const AUDITED: u8 = 0b100;

/// The length of an encoded event without its type, metadata and data, in bytes.
const EVENT_HEADER_BYTES: usize = 33;

/// The tags of the proofs.
const ANONYMOUS: u8 = 0;
const OPEN: u8 = 1;
const NODE: u8 = 2;
const ACCOUNT: u8 = 3;
const EXTERNAL: u8 = 4;

/// Encodes the revocation of an identity that has none. No revision is that high.
const NEVER_REVOKED: u64 = u64::MAX;

impl Batch {
    /// Encodes a batch from proposals that are already encoded.
    pub fn encode(stamped: Timestamp, proposals: &[Bytes]) -> Bytes {
        let size: usize = proposals.iter().map(|proposal| proposal.len() + 4).sum();
        let mut out = BytesMut::with_capacity(13 + size);
        out.put_u8(BATCH_VERSION);
        out.put_u64_le(stamped.ticks());
        put_len(&mut out, proposals.len());
        for proposal in proposals {
            put_bytes(&mut out, proposal);
        }
        out.freeze()
    }

    /// Decodes a batch. Payloads share the memory of `bytes`.
    ///
    /// # Errors
    /// [`DecodeError`]: the bytes are not a batch that this version can read,
    /// or an event's content does not match its checksum.
    pub fn decode(bytes: Bytes) -> Result<Batch, DecodeError> {
        let mut input = Input::new(bytes);
        input.version(BATCH_VERSION)?;
        let stamped = Timestamp::from_ticks(input.u64()?);
        let count = input.count(4)?;
        let mut proposals = Vec::with_capacity(count);
        for _ in 0..count {
            proposals.push(Proposal::decode(input.bytes()?)?);
        }
        input.end()?;
        Ok(Batch { stamped, proposals })
    }
}

impl Proposal {
    /// A command of the cluster itself. It needs no permission, and its events have no author.
    pub fn of_node(command: Command) -> Proposal {
        Proposal {
            principal: Principal::node(),
            seed: None,
            audit: None,
            command,
        }
    }

    /// Returns the append of the audit entries, which `apply` decides directly after a command with this outcome.
    /// `None` if there are no entries, or if the command had no effect.
    pub fn audit_append(&self, outcome: &Outcome) -> Option<Proposal> {
        let entries = self.audit.as_ref()?;
        if !may_have_effect(&self.command, outcome) {
            return None;
        }
        let stream = StreamName::new(names::AUDIT).expect("our own names are valid");
        let append = Append::single(stream, Expected::Any, entries.0.clone());
        Some(Proposal {
            seed: self.seed,
            ..Proposal::of_node(Command::Append(append))
        })
    }

    /// Returns [`Command::is_housekeeping`] for an encoded proposal, without decoding it.
    pub fn is_housekeeping(encoded: &[u8]) -> bool {
        encoded
            .first()
            .is_some_and(|flags| flags & HOUSEKEEPING != 0)
    }

    /// Encodes the proposal.
    pub fn encode(&self) -> Bytes {
        // With the exact capacity, freezing the buffer needs no second allocation.
        let seed_len = self.seed.map_or(0, |seed| seed.0.len());
        let audit_len = match &self.audit {
            Some(entries) => entries.encoded_len(),
            None => 0,
        };
        let envelope_len = 1 + seed_len + audit_len + principal_len(&self.principal);
        let mut out = BytesMut::with_capacity(envelope_len + self.command.encoded_len());

        out.extend_from_slice(&[self.flags()]);
        if let Some(seed) = &self.seed {
            out.put_slice(&seed.0);
        }
        if let Some(entries) = &self.audit {
            entries.put(&mut out);
        }
        put_principal(&mut out, &self.principal);
        self.command.put(&mut out);
        out.freeze()
    }

    /// Decodes a proposal. Payloads share the memory of `bytes`.
    ///
    /// # Errors
    /// As [`Batch::decode`].
    pub fn decode(bytes: Bytes) -> Result<Proposal, DecodeError> {
        let mut input = Input::new(bytes);
        let flags = input.u8()?;
        let mut seed = None;
        if flags & SALTED != 0 {
            seed = Some(SaltSeed(input.uuid()?.into_bytes()));
        }
        let mut audit = None;
        if flags & AUDITED != 0 {
            audit = AuditEntries::read(&mut input)?;
        }
        let proposal = Proposal {
            principal: read_principal(&mut input)?,
            seed,
            audit,
            command: Command::read(&mut input)?,
        };
        input.end()?;

        if flags != proposal.flags() {
            return Err(DecodeError::tag("proposal flags", flags));
        }
        Ok(proposal)
    }

    fn flags(&self) -> u8 {
        let mut flags = 0;
        if self.command.is_housekeeping() {
            flags |= HOUSEKEEPING;
        }
        if self.seed.is_some() {
            flags |= SALTED;
        }
        if self.audit.is_some() {
            flags |= AUDITED;
        }
        flags
    }
}

impl AuditEntries {
    /// Returns the value of [`Proposal::audit`] for these events: `None` if there are none.
    pub fn of(events: Vec<Event>) -> Option<Box<AuditEntries>> {
        if events.is_empty() {
            return None;
        }
        Some(Box::new(AuditEntries(events)))
    }

    /// Returns the length of the encoding, in bytes.
    #[cold]
    fn encoded_len(&self) -> usize {
        let lengths = self.0.iter().map(|event| EVENT_HEADER_BYTES + event.size());
        4 + lengths.sum::<usize>()
    }

    #[cold]
    fn put(&self, out: &mut BytesMut) {
        put_len(out, self.0.len());
        for event in &self.0 {
            put_event(out, event);
        }
    }

    #[cold]
    fn read(input: &mut Input) -> Result<Option<Box<AuditEntries>>, DecodeError> {
        let count = input.count(EVENT_HEADER_BYTES)?;
        let mut events = Vec::with_capacity(count);
        for _ in 0..count {
            events.push(read_event(input)?);
        }
        Ok(AuditEntries::of(events))
    }
}

/// Returns false for a rejection, and for the retry of an append whose first attempt was applied.
fn may_have_effect(command: &Command, outcome: &Outcome) -> bool {
    match outcome {
        // An import counts as repeated if it finds one of its events, although it writes the others.
        Outcome::Appended(appended) => !appended.repeated || matches!(command, Command::Import(_)),
        Outcome::Scavenge(_)
        | Outcome::Projection(projection::Answer::Changed(_))
        | Outcome::Erasure(erasure::Answer::Applied(_))
        | Outcome::Node(_)
        | Outcome::Lease(_)
        | Outcome::ClusterVersion(_) => true,
        Outcome::Rejected(_)
        | Outcome::Projection(_)
        | Outcome::Erasure(erasure::Answer::Rejected(_))
        | Outcome::Denied(_)
        | Outcome::Unsatisfied(_)
        | Outcome::Conventions(_)
        | Outcome::TimeConflict(_) => false,
    }
}

/// Returns the length of an encoded principal, in bytes.
fn principal_len(principal: &Principal) -> usize {
    let name_len = 4 + principal.name.len();
    let revisions_len = match principal.proof {
        Proof::Anonymous | Proof::LocalToken | Proof::Open => return 1,
        Proof::Node => return 1 + name_len,
        Proof::Account(_) => 8,
        Proof::External { .. } => 16,
    };
    let groups_len: usize = principal.groups.iter().map(|group| 4 + group.len()).sum();
    1 + revisions_len + name_len + 4 + groups_len
}

fn put_principal(out: &mut BytesMut, principal: &Principal) {
    match principal.proof {
        // Only the node that has issued a local token can check it.
        Proof::Anonymous | Proof::LocalToken => out.put_u8(ANONYMOUS),
        Proof::Open => out.extend_from_slice(&[OPEN]),
        Proof::Node => {
            out.put_u8(NODE);
            put_bytes(out, principal.name.as_bytes());
        }
        Proof::Account(revision) => {
            out.put_u8(ACCOUNT);
            out.put_u64_le(revision.get());
            put_name_and_groups(out, principal);
        }
        Proof::External {
            providers,
            revocation,
        } => {
            out.put_u8(EXTERNAL);
            out.put_u64_le(providers.get());
            out.put_u64_le(revocation.map_or(NEVER_REVOKED, Revision::get));
            put_name_and_groups(out, principal);
        }
    }
}

fn put_name_and_groups(out: &mut BytesMut, principal: &Principal) {
    put_bytes(out, principal.name.as_bytes());
    put_len(out, principal.groups.len());
    for group in &principal.groups {
        put_bytes(out, group.as_bytes());
    }
}

fn read_principal(input: &mut Input) -> Result<Arc<Principal>, DecodeError> {
    let proof = match input.u8()? {
        ANONYMOUS => return Ok(Arc::new(Principal::anonymous())),
        OPEN => return Ok(Principal::open()),
        NODE => return Ok(Principal::vouched(&input.text()?)),
        ACCOUNT => Proof::Account(input.revision()?),
        EXTERNAL => Proof::External {
            providers: input.revision()?,
            revocation: Revision::new(input.u64()?),
        },
        other => return Err(DecodeError::tag("proof", other)),
    };

    let name = input.text()?.to_string();
    let count = input.count(4)?;
    let mut groups = Vec::with_capacity(count);
    for _ in 0..count {
        groups.push(input.text()?.to_string());
    }
    Ok(Arc::new(Principal {
        name,
        groups,
        proof,
    }))
}
