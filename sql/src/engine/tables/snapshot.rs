//! The position of a statement, and its connection to a node.

use std::sync::Arc;

use annals_client::scan::{ScanQuery, ScanSnapshot, Scanning};
use annals_client::{Client, Place};
use parking_lot::Mutex;

use super::{Definition, NewerStates, Reads, StateReads, states};
use crate::engine::error::{Result, Warning, code};
use crate::engine::functions::Context;
use crate::engine::settings::{Consistency, Settings};

/// The connections of a session.
///
/// The unread pages of a suspended cursor fill its connection's window, and would block other
/// requests. So statements share no connection, and each reads one scan at a time.
pub(crate) struct Connections {
    template: Client,
    all: Mutex<Vec<Arc<Client>>>,
}

impl Connections {
    pub(crate) fn new(template: Client) -> Self {
        Connections {
            template,
            all: Mutex::default(),
        }
    }

    /// Returns a connection that nothing else uses until the last reference to it is dropped.
    pub(crate) fn lease(&self) -> Arc<Client> {
        let mut all = self.all.lock();
        if let Some(idle) = all
            .iter()
            .find(|connection| Arc::strong_count(connection) == 1)
        {
            return Arc::clone(idle);
        }
        let connection = Arc::new(self.template.with_own_connection());
        all.push(Arc::clone(&connection));
        connection
    }
}

/// The warnings of a statement. Each is reported once.
#[derive(Debug, Default)]
pub(crate) struct Warnings {
    /// Each message, and true if it has been taken.
    all: Mutex<Vec<(String, bool)>>,
}

impl Warnings {
    pub(crate) fn add(&self, message: String) {
        let mut all = self.all.lock();
        if all.iter().all(|(known, _)| *known != message) {
            all.push((message, false));
        }
    }

    pub(crate) fn take(&self) -> Vec<Warning> {
        let mut new = Vec::new();
        for (message, is_taken) in self.all.lock().iter_mut() {
            if !std::mem::replace(is_taken, true) {
                new.push(Warning {
                    code: code::WARNING,
                    message: message.clone(),
                });
            }
        }
        new
    }
}

/// The view of the log that all scans of a statement share.
pub(crate) struct Snapshot {
    pub(crate) connection: Arc<Client>,
    /// The state whose deletions, retention and permissions all scans apply. Its position is `latest`.
    pub(crate) fixed: ScanSnapshot,
    /// The position that the statement or its transaction has fixed.
    pub(crate) latest: u64,
    /// The position of tables without `AS OF`: `latest`, or that of `annals.as_of`.
    pub(crate) position: u64,
    pub(crate) context: Context,
    pub(crate) warnings: Arc<Warnings>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) states: Arc<StateReads>,
    pub(crate) newer_states: Mutex<NewerStates>,
    /// The most ranges of the log that one scan reads at once.
    pub(crate) ranges_max: usize,
}

impl Snapshot {
    /// Returns a client whose requests wait until the node has the statement's position.
    pub(super) fn client(&self) -> Client {
        self.connection.at_least(self.latest)
    }

    /// Returns the same view for another run of the statement, which may read the states again.
    pub(crate) fn for_next_attempt(&self) -> Snapshot {
        self.states.forget_versions();
        Snapshot {
            connection: Arc::clone(&self.connection),
            context: self.context.clone(),
            warnings: Arc::clone(&self.warnings),
            reads: Arc::clone(&self.reads),
            states: Arc::clone(&self.states),
            newer_states: Mutex::default(),
            ..*self
        }
    }

    /// Moves to the present state of a node that has at least this position.
    pub(crate) async fn advance(&mut self, position: u64) -> Result<()> {
        assert_eq!(
            self.position, self.latest,
            "annals.as_of has no current states"
        );
        self.fixed = present(&self.connection.at_least(position)).await?;
        self.latest = self.fixed.position;
        self.position = self.latest;
        self.context.position = Some(self.latest);
        Ok(())
    }

    /// True for an administrator. No scan of the statement may be in progress.
    pub(super) async fn may_read_everything(&self) -> Result<bool> {
        let caller = self.connection.identities().who_am_i().await?;
        Ok(caller.groups.iter().any(|group| group == "$admins"))
    }

    /// Warns that a statement uses tags for whose unreadable events no node is asked.
    pub(crate) async fn warn_of_unchecked_tags(&self) -> Result<()> {
        if !self.may_read_everything().await? {
            let message = "the statement omits events that you may not read, and could not check whether any has the tags that it uses";
            self.warnings.add(message.to_owned());
        }
        Ok(())
    }

    /// Returns the position of a point in time. A time in the future means the statement's position.
    pub(crate) async fn resolve(&self, point: Place) -> Result<u64> {
        let position = probe(&self.client(), Some(point)).await?.as_of();
        if matches!(point, Place::Time(_)) {
            return Ok(position.min(self.latest));
        }
        Ok(position)
    }
}

/// Runs a scan that reads no events, and only reports its position.
async fn probe(client: &Client, as_of: Option<Place>) -> Result<Scanning> {
    let query = ScanQuery {
        as_of,
        limit: Some(0),
        fields: Vec::new(),
        ..ScanQuery::default()
    };
    let mut scanning = client.events().scan(&query).await?;
    while scanning.next().await?.is_some() {}
    Ok(scanning)
}

/// Returns the present state of the log, with the consistency that the settings ask for.
pub(crate) async fn fix_position(connection: &Client, settings: &Settings) -> Result<ScanSnapshot> {
    present(&with_consistency(connection, settings)).await
}

/// Returns a client whose reads have the consistency that the settings ask for.
pub(crate) fn with_consistency(connection: &Client, settings: &Settings) -> Client {
    let mut client = match settings.consistency {
        Consistency::Linearizable => connection.linearizable(),
        Consistency::Local => connection.clone(),
    };
    if let Some(position) = settings.min_position {
        client = client.at_least(position);
    }
    client
}

async fn present(client: &Client) -> Result<ScanSnapshot> {
    let snapshot = probe(client, None).await?.snapshot();
    snapshot.ok_or_else(|| annals_client::Error::Protocol("a scan has no snapshot").into())
}

/// Returns the projections whose states the caller may read.
pub(crate) async fn fetch_projections(client: &Client) -> Result<Vec<Arc<Definition>>> {
    let tables = client.projections().tables().await?;
    Ok(tables
        .into_iter()
        .map(|table| Arc::new(states::definition(table)))
        .collect())
}
