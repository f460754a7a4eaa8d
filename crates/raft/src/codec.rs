//! The encoding of Raft's structures, on disk and between nodes.
//!
//! None of the consensus library's own encodings is used, so upgrading it never requires a data
//! migration. There are two formats:
//!
//! - small structures: a version byte, then bincode of a mirror struct below;
//! - entries: `version u8 · crc32c u32 · kind u8 · term u64 · node u64 ·
//!   index u64 · payload`, little-endian. The checksum covers everything but
//!   itself. A payload is carried verbatim, never encoded again.
//!
//! Bytes come from disks and networks, so decoding never panics.

mod messages;

use std::collections::{BTreeMap, BTreeSet};

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::types::{
    EncodedBatch, Entry, LeaderId, LogId, Membership, NodeInfo, SnapshotMeta, StoredMembership,
    Vote,
};

pub(crate) use messages::{
    decode_append, decode_append_response, decode_transfer_request, decode_transfer_response,
    decode_vote_request, decode_vote_response, encode_append, encode_append_response,
    encode_transfer_request, encode_transfer_response, encode_vote_request, encode_vote_response,
};

const VERSION: u8 = 1;
/// The memory limit for decoding a structure, far above what any valid one needs. The decoder
/// trusts a length before it has read the data. Without a limit, a few bytes from a peer or a disk
/// could make it allocate all available memory.
const DECODED_BYTES_MAX: usize = 4 * 1024 * 1024;

const BINCODE: Configuration<LittleEndian, Varint, Limit<DECODED_BYTES_MAX>> =
    bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();

/// Bytes of an entry before its payload.
pub(crate) const ENTRY_HEADER: usize = 1 + 4 + 1 + 8 + 8 + 8;

/// An error in decoding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    #[error("the bytes end too early")]
    Truncated,
    #[error("format version {0} is not known, this release reads version {VERSION}")]
    Version(u8),
    #[error("the checksum does not match")]
    Checksum,
    #[error("invalid bytes: {0}")]
    Invalid(String),
}

impl From<CodecError> for std::io::Error {
    fn from(error: CodecError) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, error)
    }
}

// ---------------------------------------------------------------- mirrors --

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogIdForm {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) index: u64,
}

impl From<&LogId> for LogIdForm {
    fn from(log_id: &LogId) -> Self {
        let leader = log_id.committed_leader_id();
        LogIdForm {
            term: leader.term,
            node: leader.node_id,
            index: log_id.index(),
        }
    }
}

impl From<LogIdForm> for LogId {
    fn from(form: LogIdForm) -> Self {
        LogId::new(
            LeaderId {
                term: form.term,
                node_id: form.node,
            },
            form.index,
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteForm {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

impl From<&Vote> for VoteForm {
    fn from(vote: &Vote) -> Self {
        VoteForm {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            committed: vote.committed,
        }
    }
}

impl From<VoteForm> for Vote {
    fn from(form: VoteForm) -> Self {
        if form.committed {
            Vote::new_committed(form.term, form.node)
        } else {
            Vote::new(form.term, form.node)
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MembershipForm {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, NodeInfo>,
}

impl From<&Membership> for MembershipForm {
    fn from(membership: &Membership) -> Self {
        MembershipForm {
            configs: membership.get_joint_config().clone(),
            nodes: membership
                .nodes()
                .map(|(id, node)| (*id, node.clone()))
                .collect(),
        }
    }
}

impl TryFrom<MembershipForm> for Membership {
    type Error = CodecError;

    fn try_from(form: MembershipForm) -> Result<Self, CodecError> {
        // The membership of a node that never had one is empty.
        if form.configs.is_empty() && form.nodes.is_empty() {
            return Ok(Membership::default());
        }
        if form.configs.is_empty() || form.configs.iter().any(BTreeSet::is_empty) {
            return Err(CodecError::Invalid("a membership has no voters".to_owned()));
        }
        Membership::new(form.configs, form.nodes)
            .map_err(|error| CodecError::Invalid(error.to_string()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredMembershipForm {
    log_id: Option<LogIdForm>,
    membership: MembershipForm,
}

impl From<&StoredMembership> for StoredMembershipForm {
    fn from(stored: &StoredMembership) -> Self {
        StoredMembershipForm {
            log_id: stored.log_id().as_ref().map(LogIdForm::from),
            membership: stored.membership().into(),
        }
    }
}

impl TryFrom<StoredMembershipForm> for StoredMembership {
    type Error = CodecError;

    fn try_from(form: StoredMembershipForm) -> Result<Self, CodecError> {
        Ok(StoredMembership::new(
            form.log_id.map(LogId::from),
            form.membership.try_into()?,
        ))
    }
}

#[derive(Serialize, Deserialize)]
struct SnapshotMetaForm {
    last: Option<LogIdForm>,
    membership: StoredMembershipForm,
}

// ------------------------------------------------------- small structures --

fn encode(form: &impl Serialize) -> Bytes {
    let mut out = vec![VERSION];
    bincode::serde::encode_into_std_write(form, &mut out, BINCODE)
        .expect("a vector takes every byte, and the forms have no unencodable part");
    out.into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    match bytes.split_first() {
        Some((&VERSION, body)) => decode_body(body),
        Some((version, _)) => Err(CodecError::Version(*version)),
        None => Err(CodecError::Truncated),
    }
}

fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, CodecError> {
    let (form, read) = bincode::serde::decode_from_slice(body, BINCODE)
        .map_err(|error| CodecError::Invalid(error.to_string()))?;
    if read != body.len() {
        return Err(CodecError::Invalid(format!(
            "{} bytes follow the end",
            body.len() - read
        )));
    }
    Ok(form)
}

pub(crate) fn encode_log_id(log_id: &LogId) -> Bytes {
    encode(&LogIdForm::from(log_id))
}

pub(crate) fn decode_log_id(bytes: &[u8]) -> Result<LogId, CodecError> {
    decode::<LogIdForm>(bytes).map(LogId::from)
}

pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    encode(&VoteForm::from(vote))
}

pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, CodecError> {
    decode::<VoteForm>(bytes).map(Vote::from)
}

/// A membership as a part of every mark, encoded once, with the format at its front.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncodedMembership(Bytes);

impl From<&StoredMembership> for EncodedMembership {
    fn from(membership: &StoredMembership) -> Self {
        EncodedMembership(encode(&StoredMembershipForm::from(membership)))
    }
}

/// Encodes what the store keeps with its mark: the applied log id and membership.
pub(crate) fn encode_mark(applied: &LogId, membership: &EncodedMembership) -> Bytes {
    // The mark is one structure, so it has one format byte.
    let membership = &membership.0[1..];
    let applied = encode(&LogIdForm::from(applied));
    let mut mark = BytesMut::with_capacity(applied.len() + membership.len());
    mark.put_slice(&applied);
    mark.put_slice(membership);
    mark.freeze()
}

pub(crate) fn decode_mark(bytes: &[u8]) -> Result<(LogId, StoredMembership), CodecError> {
    let (applied, membership): (LogIdForm, StoredMembershipForm) = decode(bytes)?;
    Ok((applied.into(), membership.try_into()?))
}

pub(crate) fn encode_snapshot_meta(meta: &SnapshotMeta) -> Bytes {
    encode(&SnapshotMetaForm {
        last: meta.last_log_id.as_ref().map(LogIdForm::from),
        membership: (&meta.last_membership).into(),
    })
}

pub(crate) fn decode_snapshot_meta(bytes: &[u8]) -> Result<SnapshotMeta, CodecError> {
    let form: SnapshotMetaForm = decode(bytes)?;
    Ok(SnapshotMeta {
        last_log_id: form.last.map(LogId::from),
        last_membership: form.membership.try_into()?,
    })
}

/// Encodes a snapshot for storage: its metadata, its last position and the store's residue.
pub(crate) fn encode_snapshot(meta: &SnapshotMeta, position: u64, residue: &[u8]) -> Bytes {
    encode(&(
        encode_snapshot_meta(meta).to_vec(),
        position,
        residue.to_vec(),
    ))
}

pub(crate) fn decode_snapshot(bytes: &[u8]) -> Result<(SnapshotMeta, u64, Bytes), CodecError> {
    let (meta, position, residue): (Vec<u8>, u64, Vec<u8>) = decode(bytes)?;
    Ok((decode_snapshot_meta(&meta)?, position, residue.into()))
}

// ---------------------------------------------------------------- entries --

const KIND_BLANK: u8 = 0;
const KIND_BATCH: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;

/// The entry's encoding. An entry that has one already is not encoded again.
pub(crate) fn encode_entry(entry: &Entry) -> Bytes {
    if let EntryPayload::Normal(EncodedBatch {
        encoded: Some(encoded),
        ..
    }) = &entry.payload
        && encoded[6..ENTRY_HEADER] == log_id_bytes(&entry.log_id)
    {
        return encoded.clone();
    }
    let encoded;
    let (kind, payload): (u8, &[u8]) = match &entry.payload {
        EntryPayload::Blank => (KIND_BLANK, &[]),
        EntryPayload::Normal(payload) => (KIND_BATCH, &payload.batch),
        EntryPayload::Membership(membership) => {
            encoded = encode(&MembershipForm::from(membership));
            (KIND_MEMBERSHIP, &encoded)
        }
    };
    let mut out = BytesMut::with_capacity(ENTRY_HEADER + payload.len());
    out.put_u8(VERSION);
    out.put_u32_le(0);
    out.put_u8(kind);
    out.put_slice(&log_id_bytes(&entry.log_id));
    out.put_slice(payload);
    let checksum = entry_checksum(&out);
    out[1..5].copy_from_slice(&checksum.to_le_bytes());
    out.freeze()
}

/// As [`encode_entry`]. The entry's batch becomes a slice of the result, so that it is neither
/// encoded nor held a second time.
pub(crate) fn seal_entry(entry: &mut Entry) -> Bytes {
    let encoded = encode_entry(entry);
    if let EntryPayload::Normal(payload) = &mut entry.payload {
        *payload = EncodedBatch {
            batch: encoded.slice(ENTRY_HEADER..),
            encoded: Some(encoded.clone()),
            arrived: payload.arrived,
        };
    }
    encoded
}

/// An entry's term, node and index.
fn log_id_bytes(log_id: &LogId) -> [u8; 24] {
    let leader = log_id.committed_leader_id();
    let mut bytes = [0; 24];
    bytes[..8].copy_from_slice(&leader.term.to_le_bytes());
    bytes[8..16].copy_from_slice(&leader.node_id.to_le_bytes());
    bytes[16..].copy_from_slice(&log_id.index().to_le_bytes());
    bytes
}

/// Decodes and verifies an entry. Its batch is a slice of `bytes`, not a copy.
pub(crate) fn decode_entry(bytes: Bytes) -> Result<Entry, CodecError> {
    if bytes.len() < ENTRY_HEADER {
        return Err(CodecError::Truncated);
    }
    if bytes[0] != VERSION {
        return Err(CodecError::Version(bytes[0]));
    }
    let found = u32::from_le_bytes(bytes[1..5].try_into().expect("four bytes"));
    if entry_checksum(&bytes) != found {
        return Err(CodecError::Checksum);
    }
    let mut rest = bytes.slice(5..);
    let kind = rest.get_u8();
    let term = rest.get_u64_le();
    let node = rest.get_u64_le();
    let index = rest.get_u64_le();
    let payload = match kind {
        KIND_BLANK => EntryPayload::Blank,
        KIND_BATCH => EntryPayload::Normal(EncodedBatch {
            batch: rest,
            encoded: Some(bytes),
            arrived: std::time::Instant::now(),
        }),
        KIND_MEMBERSHIP => EntryPayload::Membership(decode::<MembershipForm>(&rest)?.try_into()?),
        other => {
            return Err(CodecError::Invalid(format!(
                "{other} is not a valid entry kind"
            )));
        }
    };
    Ok(Entry {
        log_id: LogIdForm { term, node, index }.into(),
        payload,
    })
}

/// Reads the log id of an encoded entry without verifying its checksum.
pub(crate) fn entry_log_id(bytes: &[u8]) -> Result<LogId, CodecError> {
    let mut rest = bytes.get(6..ENTRY_HEADER).ok_or(CodecError::Truncated)?;
    if bytes[0] != VERSION {
        return Err(CodecError::Version(bytes[0]));
    }
    Ok(LogIdForm {
        term: rest.get_u64_le(),
        node: rest.get_u64_le(),
        index: rest.get_u64_le(),
    }
    .into())
}

/// The same bytes with a valid version and checksum, so that the fuzz targets get past these
/// checks.
#[cfg(feature = "fuzzing")]
pub(crate) fn with_valid_checksum(bytes: &[u8]) -> Bytes {
    let mut bytes = bytes.to_vec();
    if bytes.len() >= ENTRY_HEADER {
        bytes[0] = VERSION;
        let checksum = entry_checksum(&bytes);
        bytes[1..5].copy_from_slice(&checksum.to_le_bytes());
    }
    bytes.into()
}

fn entry_checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&bytes[..1]), &bytes[5..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_that_promises_too_much_is_rejected_before_memory_is_taken_for_it() {
        // A snapshot whose first field says that it has 2^62 bytes.
        let lie = [&[VERSION, 253][..], &(1_u64 << 62).to_le_bytes(), b"few"].concat();
        assert!(matches!(decode_snapshot(&lie), Err(CodecError::Invalid(_))));
    }

    fn log_id(term: u64, node: u64, index: u64) -> LogId {
        LogIdForm { term, node, index }.into()
    }

    fn membership() -> Membership {
        let node = |port: u16| NodeInfo {
            address: format!("a:{port}"),
            incarnation: [port as u8; 16],
            ..NodeInfo::default()
        };
        Membership::new(
            vec![BTreeSet::from([1, 2]), BTreeSet::from([1, 3])],
            BTreeMap::from([(1, node(1)), (2, node(2)), (3, node(3)), (4, node(4))]),
        )
        .expect("every voter has a node")
    }

    /// As [`membership`], with one attribute.
    fn attributed(change: impl Fn(&mut NodeInfo)) -> Membership {
        let plain = membership();
        let mut nodes: BTreeMap<u64, NodeInfo> = plain
            .nodes()
            .map(|(id, node)| (*id, node.clone()))
            .collect();
        nodes.entry(4).and_modify(|node| change(node));
        Membership::new(plain.get_joint_config().clone(), nodes).expect("valid")
    }

    #[test]
    fn a_membership_with_attributes_comes_back() {
        let kinds = [
            attributed(|node| node.name = "annals-3".into()),
            attributed(|node| node.replica = true),
            attributed(|node| node.replaces = 2),
        ];
        for membership in kinds {
            let entry = Entry {
                log_id: log_id(3, 2, 7),
                payload: EntryPayload::Membership(membership.clone()),
            };
            assert_eq!(decode_entry(encode_entry(&entry)), Ok(entry));

            let stored = StoredMembership::new(Some(log_id(1, 1, 1)), membership);
            let mark = encode_mark(&log_id(2, 1, 9), &(&stored).into());
            assert_eq!(decode_mark(&mark), Ok((log_id(2, 1, 9), stored.clone())));

            let meta = SnapshotMeta {
                last_log_id: Some(log_id(2, 1, 9)),
                last_membership: stored,
            };
            assert_eq!(decode_snapshot_meta(&encode_snapshot_meta(&meta)), Ok(meta));
        }
    }

    #[test]
    fn an_entry_of_each_kind_comes_back_as_it_was() {
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(EncodedBatch::new(Bytes::from_static(b"a batch"))),
            EntryPayload::Membership(membership()),
        ];
        for payload in payloads {
            let entry = Entry {
                log_id: log_id(3, 2, 7),
                payload,
            };
            assert_eq!(decode_entry(encode_entry(&entry)), Ok(entry));
        }
    }

    #[test]
    fn every_flipped_bit_of_an_entry_is_noticed() {
        let entry = Entry {
            log_id: log_id(3, 2, 7),
            payload: EntryPayload::Normal(EncodedBatch::new(Bytes::from_static(b"xyz"))),
        };
        let good = encode_entry(&entry);
        for bit in 0..good.len() * 8 {
            let mut bad = good.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(
                decode_entry(bad.into()).is_err(),
                "bit {bit} went unnoticed"
            );
        }
        for len in 0..good.len() {
            assert!(
                decode_entry(good.slice(..len)).is_err(),
                "a cut at {len} went unnoticed"
            );
        }
    }

    #[test]
    fn an_entry_is_encoded_once() {
        let mut entry = Entry {
            log_id: log_id(3, 2, 7),
            payload: EntryPayload::Normal(EncodedBatch::new(Bytes::from_static(b"xyz"))),
        };
        let encoded = seal_entry(&mut entry);
        assert_eq!(encode_entry(&entry).as_ptr(), encoded.as_ptr());
        let decoded = decode_entry(encoded.clone()).expect("an entry");
        assert_eq!(encode_entry(&decoded).as_ptr(), encoded.as_ptr());

        // The cached encoding is not used once the entry has a different log id.
        entry.log_id = log_id(4, 2, 7);
        assert_eq!(decode_entry(encode_entry(&entry)), Ok(entry));
    }

    #[test]
    fn the_encoding_of_an_entry_does_not_change() {
        let entry = Entry {
            log_id: log_id(3, 2, 7),
            payload: EntryPayload::Normal(EncodedBatch::new(Bytes::from_static(b"xyz"))),
        };
        let hex: String = encode_entry(&entry)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(
            hex,
            "015d5dcf240103000000000000000200000000000000070000000000000078797a"
        );
    }

    #[test]
    fn a_mark_and_a_snapshot_come_back_as_they_were() {
        let stored = StoredMembership::new(Some(log_id(1, 1, 1)), membership());
        assert_eq!(
            decode_mark(&encode_mark(&log_id(2, 1, 9), &(&stored).into())),
            Ok((log_id(2, 1, 9), stored.clone()))
        );

        let meta = SnapshotMeta {
            last_log_id: Some(log_id(2, 1, 9)),
            last_membership: stored,
        };
        assert_eq!(
            decode_snapshot(&encode_snapshot(&meta, 77, b"r")),
            Ok((meta, 77, Bytes::from_static(b"r")))
        );

        let empty = StoredMembership::default();
        assert_eq!(
            decode_mark(&encode_mark(&log_id(0, 0, 0), &(&empty).into())),
            Ok((log_id(0, 0, 0), empty))
        );
    }
}
