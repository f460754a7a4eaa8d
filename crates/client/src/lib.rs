#![doc = include_str!("lib.md")]
#![forbid(unsafe_code)]

mod append_many;
mod backup;
mod channel;
mod client;
mod cluster;
mod conditions;
pub mod connection_string;
pub mod connectors;
pub mod conventions;
pub mod csv;
pub mod erasures;
pub mod error;
mod error_code;
pub mod event;
pub mod event_json;
mod events;
mod groups;
pub mod identities;
mod keys;
mod logs;
mod maintenance;
mod password_file;
pub mod permissions;
pub mod printable;
mod projections;
mod read;
pub mod scan;
pub mod select;
mod snapshots;
pub mod sql;
mod subscribe;
mod tags;
mod timers;
mod token;
mod users;
pub mod when;
mod work;

pub use annals_proto::ErrorCode;
pub use annals_system_streams as system_streams;
pub use annals_time::{InvalidRetryDelay, RetryDelay};
pub use append_many::{AppendedMany, StreamAppend};
pub use backup::{Backups, ImportResponses, Importing, Records};
pub use client::{Appended, Client, Deleted};
pub use cluster::Cluster;
pub use conditions::{AppendedIf, Condition, ConditionalAppend, EventQuery, QueryItem};
pub use connection_string::{Credentials, Host, InvalidConnectionString, NodePreference, Settings};
pub use error::{Error, Kind};
pub use event::{Expected, NewEvent, Recorded, Resolved};
pub use events::{Events, Located, Query};
pub use groups::consumer::{GroupConsumer, GroupMessage, NackAction};
pub use groups::{Group, GroupInfo, Groups, NewGroup};
pub use keys::{AccountKeys, ApiKey, CreatedKey, Keys};
pub use logs::{LogLines, Logs};
pub use maintenance::{DrainOptions, Maintenance};
pub use projections::{
    Lifetime, Lifetimes, ProjectionInfo, ProjectionState, Projections, QueryResponses, QueryScript,
};
pub use read::{
    Caveats, Cursor, Direction, Filter, Item, ReadOptions, ReadSnapshot, Reading, Source,
};
pub use snapshots::{Loading, Snapshots};
pub use subscribe::Subscription;
pub use timers::{NewTimer, PendingTimer, TimerPage, Timers};
pub use token::{TOKEN_LOGIN, TokenError, TokenRequest, TokenSource};
pub use users::{User, Users};
pub use when::Place;
pub use work::Halt;
