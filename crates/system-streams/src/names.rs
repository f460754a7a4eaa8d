//! The names of system streams, and the prefixes of such names. Each has a row in [`crate::TABLE`].

/// The whole log.
pub const ALL: &str = "$all";
/// The prefix of the index of a category: `$ce-order`.
pub const CATEGORY: &str = "$ce-";
/// The prefix of the index of an event type: `$et-OrderPlaced`.
pub const EVENT_TYPE: &str = "$et-";
/// The prefix of the index of a correlation id: `$bc-4711`.
pub const CORRELATION: &str = "$bc-";
/// The prefix of the index of a tag: `$tag-course:c1`.
pub const TAG: &str = "$tag-";
/// The index of the first event of each stream.
pub const STREAMS: &str = "$streams";
/// The prefix of the filters that select an index from `$all`: `$idx-ce-order`.
pub const INDEX_FILTER: &str = "$idx-";
/// The prefix of KurrentDB's in-memory streams. Annals has none, and reserves the names.
pub const IN_MEMORY: &str = "$mem-";
/// The prefix of a stream as it was at a position or time: `$at-4711@order-1`.
pub const AT: &str = "$at-";
/// The prefix of a snapshot together with the events after it: `$load-cart@order-1`.
pub const LOAD: &str = "$load-";
/// The prefix of the streams that hold snapshots: `$snapshot-cart@order-1`.
pub const SNAPSHOT: &str = "$snapshot-";
/// The prefix of the stream of a timer: `$timer-booking-7@unpaid`.
pub const TIMER: &str = "$timer-";
/// The place up to which the leader has fired timers.
pub const TIMER_CHECKPOINTS: &str = "$timers";
/// The releases of imported timers. An imported timer fires only after the next event of this stream.
pub const TIMER_IMPORTS: &str = "$timers-imported";

/// The default permissions.
pub const SETTINGS: &str = "$settings";
/// The prefix of the stream of an account: `$user-ann`.
pub const ACCOUNT: &str = "$user-";
/// The login name of every account that was ever created.
pub const ACCOUNTS: &str = "$users";
/// The prefix of the streams that hold console sessions.
pub const SESSION: &str = "$session-";
/// The permissions by stream prefix. The latest event has all rules.
pub const POLICIES: &str = "$policies";
/// The naming conventions. The latest event has all of them.
pub const CONVENTIONS: &str = "$conventions";
/// The schemas of event types. The latest event has all of them.
pub const SCHEMAS: &str = "$schemas";
/// The identity providers. The latest event defines all of them.
pub const PROVIDERS: &str = "$providers";
/// The prefix of the revocations of an external identity: `$identity-corp:ann`.
pub const IDENTITY: &str = "$identity-";
/// The audit trail.
pub const AUDIT: &str = "$audit";

/// The location of the archive, its sealed files, and how far it follows erasures.
pub const ARCHIVE: &str = "$archive";
/// The reports of completed backups.
pub const BACKUPS: &str = "$backups";
/// The forced recoveries of the cluster, and the nodes that have left it.
pub const RECOVERIES: &str = "$system";
/// The events that raise the cluster version.
pub const CLUSTER_VERSION: &str = "$clusterVersion";
/// The start and the end of every scavenge.
pub const SCAVENGES: &str = "$scavenges";
/// The prefix of the stream of one scavenge.
pub const SCAVENGE: &str = "$scavenges-";
/// The erasures, scavenges, projections and consumer groups that were suspended, cancelled or retried.
pub const HALTS: &str = "$halts";
/// KurrentDB's record of elections. Annals does not write it, and filtered reads omit it.
pub const EPOCHS: &str = "$epoch-information";

/// The events that were redacted, without their content.
pub const REDACTIONS: &str = "$redactions";
/// A link to the request of every erasure.
pub const ERASURES: &str = "$erasures";
/// The prefix of the stream of one erasure: its request, and then its progress.
pub const ERASURE: &str = "$erasure-";
/// The erased events that a restored log lacks, because they came after its end. The name has the prefix
/// [`ERASURE`], so the rules for those streams apply.
pub const UNRESTORED: &str = "$erasure-unrestored";
/// The confirmations of the manual rows of reports, and the completions of erasures. The rules for [`ERASURE`] apply
/// to it too.
pub const CONFIRMATIONS: &str = "$erasure-confirmations";
/// The requests to remove erased content from the files of all nodes, and the report of each node.
pub const SCRUBS: &str = "$scrubs";
/// The legal holds. The latest event lists all that are in force.
pub const HOLDS: &str = "$holds";

/// The changes of consumer groups. The definitions are the result of all its visible events.
pub const GROUP_DEFINITIONS: &str = "$persistentSubscriptionConfig";
/// The prefix of the checkpoints and the parked (dead-lettered) events of a consumer group.
pub const GROUP: &str = "$persistentsubscription-";

/// The prefix of the definitions, results and failures of a projection.
pub const PROJECTION: &str = "$projections-";
/// The creation and the deletion of every projection.
pub const PROJECTION_LIST: &str = "$projections-$all";
/// Each entry of the registry of projections, after each change.
pub const PROJECTION_REGISTRY: &str = "$projections-$registry";

/// The definitions of all connectors.
pub const CONNECTOR_DEFINITIONS: &str = "$connectors";
/// A stream without events. Its consumer groups decide which worker owns a connector.
pub const CONNECTOR_OWNERS: &str = "$connectors-owners";
/// The prefix of the reports, offsets and parked events of a connector.
pub const CONNECTOR: &str = "$connector-";
