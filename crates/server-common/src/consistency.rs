//! Read consistency, and the response headers that describe it.
//!
//! | requested with | served by | behaviour |
//! |---|---|---|
//! | nothing, or `annals-consistency: local` | any | reads what is applied locally |
//! | `requires-leader: true` | the leader; others redirect, or serve if configured | read barrier |
//! | `annals-consistency: linearizable` | any | read barrier |
//! | `annals-min-position: P` | any | waits until P is applied here |
//! | a position P as a bound or a point in time | any | waits until P is applied here, or a read barrier shows that the log ends before P |
//!
//! A *read barrier* requests the commit index from the leader, which confirms it with a quorum, and
//! waits until that index is applied locally. It does not depend on clocks. A node that cannot
//! provide the requested guarantee rejects the read; it never falls back to a weaker one.
//!
//! Responses and rejections carry `annals-as-of`, `annals-node` and `annals-term`. A read response,
//! or a rejection decided by the log, reflects exactly that position: everything up to it, and
//! nothing after it.

use std::time::{Duration, Instant};

use annals_core::Position;
use annals_log::{Failure, LEADERLESS_MAX};
use annals_raft::{BarrierError, Contact, Phase, Role, Route};
use annals_server_config::RequiresLeader;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use crate::context::Context;
use crate::deadline;
use crate::status::ToStatus as _;
use crate::status::v2::Recipient;

const REQUIRES_LEADER: &str = "requires-leader";
const CONSISTENCY: &str = "annals-consistency";
const MIN_POSITION: &str = "annals-min-position";
const AS_OF: &str = "annals-as-of";
const NODE: &str = "annals-node";
const TERM: &str = "annals-term";

/// The position of the first event that is missing from a point-in-time read or a state because it
/// was removed.
pub const INCOMPLETE: &str = "annals-incomplete";

/// The consistency that a read requires. By default, the local state suffices.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    /// Only the leader may respond.
    requires_leader: bool,
    /// Everything acknowledged before the call must be seen.
    linearizable: bool,
    /// This position must have been applied.
    at_least: Option<Position>,
    /// This position must have been applied, if the log has it.
    covers: Option<Position>,
    /// The client's own timeout.
    client_timeout: Option<Duration>,
}

impl Freshness {
    /// Parses the headers of a call.
    ///
    /// # Errors
    /// [`Failure::Invalid`] for an unknown value. A guess could give a weaker guarantee than the
    /// client requested.
    pub fn from_headers(headers: &MetadataMap) -> Result<Self, Failure> {
        let linearizable = match text(headers, CONSISTENCY)? {
            None | Some("local") => false,
            Some("linearizable") => true,
            Some(other) => {
                return Err(Failure::invalid(
                    CONSISTENCY,
                    format!("{CONSISTENCY} must be linearizable or local, not {other:?}"),
                ));
            }
        };
        let at_least = match text(headers, MIN_POSITION)? {
            None => None,
            Some(number) => match number.parse() {
                Ok(number) => Some(Position::new(number)),
                Err(_) => {
                    return Err(Failure::invalid(
                        MIN_POSITION,
                        format!("{MIN_POSITION} must be a position, not {number:?}"),
                    ));
                }
            },
        };
        let requires_leader = requires_leader(headers);
        Ok(Freshness {
            requires_leader,
            linearizable,
            at_least,
            covers: None,
            client_timeout: deadline::client_timeout(headers),
        })
    }

    /// Returns the position that derived state, such as a projection, must have reached: the one
    /// that the client requested or, for a linearizable read, the end of the log according to
    /// `stamp`.
    pub fn derived(&self, stamp: &Stamp) -> Option<Position> {
        if self.linearizable {
            Some(stamp.as_of)
        } else {
            self.at_least
        }
    }

    /// Returns the position that must have been applied, if the client has named one.
    pub fn min_position(&self) -> Option<Position> {
        self.at_least
    }

    /// Also requires everything that was acknowledged before the call.
    pub fn linearizable(self) -> Self {
        Freshness {
            linearizable: true,
            ..self
        }
    }

    /// Replaces a requirement for the leader with a read barrier, which works on any node.
    pub fn on_any_node(self) -> Self {
        Freshness {
            requires_leader: false,
            linearizable: self.linearizable || self.requires_leader,
            ..self
        }
    }

    /// Also requires that a position has been applied.
    pub fn with_at_least(self, position: Option<Position>) -> Self {
        Freshness {
            at_least: self.at_least.max(position),
            ..self
        }
    }

    /// Also requires that a position has been applied, unless the log ends before it. A follower that
    /// lags then gives the same response as the leader, and neither waits for future events.
    pub fn covering(self, position: Option<Position>) -> Self {
        Freshness {
            covers: self.covers.max(position),
            ..self
        }
    }

    /// Waits until subsequent reads have the required consistency.
    ///
    /// # Errors
    /// This node cannot provide it, at least not within the request timeout or the client's
    /// deadline.
    pub async fn reach(&self, context: &Context) -> Result<Stamp, Failure> {
        if context.stopping.is_cancelled() {
            return Err(Failure::ShuttingDown);
        }
        if self.requires_leader && redirects(context) {
            await_election(context, self.client_timeout).await;
        }
        {
            let status = context.node.watch_status();
            let status = status.borrow();
            match status.phase {
                Phase::Ready => {}
                Phase::Waiting
                | Phase::Bootstrapping
                | Phase::Recovering
                | Phase::Removed
                | Phase::Outdated => {
                    return Err(Failure::NotReady);
                }
                Phase::ShuttingDown | Phase::Stopped => return Err(Failure::ShuttingDown),
            }
            if self.requires_leader && redirects(context) {
                match status.role {
                    Role::Leader => {}
                    Role::Follower | Role::Candidate | Role::Learner => {
                        return Err(Failure::from_leader(status.leader.clone()));
                    }
                }
            }
        }
        let configured = context.config.request_timeout();
        let timeout = self
            .client_timeout
            .map_or(configured, |requested| requested.min(configured));
        let deadline = Instant::now() + timeout;
        if self.requires_leader || self.linearizable {
            context
                .log
                .unless_cut_off(context.log.read_barrier(deadline))
                .await??;
        }

        // Give up a little early, so that the client receives the reason before its deadline.
        let give_up_at = deadline - timeout / 10;
        let log = &context.log;
        if let Some(wanted) = self.at_least
            && log.store().tail() < wanted
        {
            let reached = log.unless_cut_off(log.wait_for(wanted, give_up_at)).await?;
            reached.map_err(|error| not_reached(context, wanted, error))?;
        }
        if let Some(wanted) = self.covers
            && log.store().tail() < wanted
            && !self.requires_leader
            && !self.linearizable
        {
            let applied_or_absent = async {
                tokio::select! {
                    applied = log.wait_for(wanted, give_up_at) => applied,
                    caught_up = log.read_barrier(give_up_at) => caught_up,
                }
            };
            let reached = log.unless_cut_off(applied_or_absent).await?;
            reached.map_err(|error| not_reached(context, wanted, error))?;
        }
        Ok(Stamp::now(context))
    }
}

/// Waits for a leader as long as a write does, so that a read can be redirected to it. A handover leaves
/// no leader for some milliseconds, and the official clients retry only once, at once.
async fn await_election(context: &Context, client_timeout: Option<Duration>) {
    // Give up early enough for the client to receive the reason.
    let patience = client_timeout.map_or(LEADERLESS_MAX, |timeout| LEADERLESS_MAX.min(timeout / 2));
    let mut status = context.node.watch_status();
    let is_decided = status.wait_for(|status| {
        status.leader.is_some() || status.contact == Contact::Lost || status.phase != Phase::Ready
    });
    let _ = tokio::time::timeout(patience, is_decided).await;
}

/// Returns the failure of a wait for a position.
fn not_reached(context: &Context, wanted: Position, error: BarrierError) -> Failure {
    match error {
        BarrierError::TimedOut => Failure::Behind {
            wanted,
            tail: context.log.store().tail(),
        },
        BarrierError::NoLeader | BarrierError::ShuttingDown | BarrierError::NotLeader { .. } => {
            error.into()
        }
    }
}

/// Returns which nodes may handle a write, according to its headers.
pub fn route(context: &Context, headers: &MetadataMap) -> Route {
    if demands_leader(context, headers) {
        Route::LeaderOnly
    } else {
        Route::Forward
    }
}

/// Returns true if only the leader may respond to a call with these headers.
pub fn demands_leader(context: &Context, headers: &MetadataMap) -> bool {
    requires_leader(headers) && redirects(context)
}

/// Returns true if a call explicitly accepts this node's local, possibly stale, state.
pub fn asks_for_local(headers: &MetadataMap) -> bool {
    headers
        .get(CONSISTENCY)
        .is_some_and(|value| value == "local")
}

/// Returns true if clients can go to the leader themselves.
fn redirects(context: &Context) -> bool {
    context.config.requires_leader == RequiresLeader::Redirect
}

/// Returns true if the header requires the leader. Values that cannot be understood count as false,
/// as clients expect.
fn requires_leader(headers: &MetadataMap) -> bool {
    headers
        .get(REQUIRES_LEADER)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

fn text<'a>(headers: &'a MetadataMap, name: &'static str) -> Result<Option<&'a str>, Failure> {
    let Some(value) = headers.get(name) else {
        return Ok(None);
    };
    value
        .to_str()
        .map(Some)
        .map_err(|_| Failure::invalid(name, format!("{name} is not ASCII")))
}

/// The state of the log on a node when it responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The response reflects everything up to and including this position.
    pub as_of: Position,
    node: u64,
    term: u64,
}

impl Stamp {
    /// Returns the stamp of this node now.
    pub fn now(context: &Context) -> Self {
        // The tail is read first: later reads can only see more.
        let as_of = context.log.store().tail();
        let status = context.node.watch_status();
        let status = status.borrow();
        Stamp {
            as_of,
            node: status.node,
            term: status.term,
        }
    }

    /// Returns the stamp for a decision as of a position, perhaps by another node.
    pub fn decided(context: &Context, as_of: Position) -> Self {
        Stamp::now(context).at(as_of)
    }

    fn of(context: &Context, failure: &Failure) -> Self {
        match failure.as_of() {
            Some(as_of) => Stamp::decided(context, as_of),
            None => Stamp::now(context),
        }
    }

    /// Returns the same stamp, as of another position.
    pub fn at(self, as_of: Position) -> Self {
        Stamp { as_of, ..self }
    }

    /// Returns the same stamp with the term in which this node serves a long call.
    pub fn serving(self, term: u64) -> Self {
        Stamp { term, ..self }
    }

    /// Writes the stamp into the metadata of a response.
    pub(crate) fn put(&self, metadata: &mut MetadataMap) {
        metadata.insert(AS_OF, MetadataValue::from(self.as_of.get()));
        metadata.insert(NODE, MetadataValue::from(self.node));
        metadata.insert(TERM, MetadataValue::from(self.term));
    }

    /// Returns a response with this stamp.
    pub fn answer<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        self.put(response.metadata_mut());
        response
    }

    /// Returns a rejection with this stamp.
    pub fn rejection(&self, mut status: Status) -> Status {
        self.put(status.metadata_mut());
        status
    }
}

/// Returns the v1 status of a failure. Its stamp is the position as of which it was decided, or the
/// current one if the log had no part in it.
pub fn reject_v1(context: &Context, failure: &Failure) -> Status {
    Stamp::of(context, failure).rejection(failure.v1())
}

impl Context {
    /// Converts the result of a handler into its v1 response.
    pub fn answer<T>(&self, result: Result<T, Failure>) -> Result<Response<T>, Status> {
        result
            .map(Response::new)
            .map_err(|failure| reject_v1(self, &failure))
    }

    /// Runs a handler, and converts its result as [`Context::answer`] does.
    pub async fn respond<T>(
        &self,
        handler: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Response<T>, Status> {
        self.answer(handler.await)
    }
}

/// Returns the v2 status of a failure, stamped as by [`reject_v1`].
pub fn reject_v2(context: &Context, failure: &Failure, recipient: Recipient) -> Status {
    let knows_one_node = context.node.watch_status().borrow().members.len() <= 1;
    Stamp::of(context, failure).rejection(failure.v2(Recipient {
        knows_one_node,
        ..recipient
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(headers: &[(&'static str, &'static str)]) -> Result<Freshness, Failure> {
        let mut metadata = MetadataMap::new();
        for (name, value) in headers {
            metadata.insert(*name, MetadataValue::from_static(value));
        }
        Freshness::from_headers(&metadata)
    }

    #[test]
    fn a_call_without_headers_is_served_locally() {
        let local = Freshness {
            requires_leader: false,
            linearizable: false,
            at_least: None,
            covers: None,
            client_timeout: None,
        };
        assert_eq!(wanted(&[]), Ok(local));
        assert_eq!(wanted(&[("annals-consistency", "local")]), Ok(local));
        assert_eq!(
            wanted(&[("requires-leader", "perhaps")]),
            Ok(local),
            "what cannot be understood counts as false"
        );
    }

    #[test]
    fn the_leader_is_required_in_any_spelling_of_true() {
        for value in ["true", "True", "TRUE"] {
            assert!(
                wanted(&[("requires-leader", value)])
                    .expect("valid")
                    .requires_leader,
                "{value}"
            );
        }
        assert!(
            !wanted(&[("requires-leader", "False")])
                .expect("valid")
                .requires_leader
        );
    }

    #[test]
    fn invalid_consistency_headers_are_rejected() {
        assert!(matches!(
            wanted(&[("annals-consistency", "strong")]),
            Err(Failure::Invalid { .. })
        ));
        assert!(matches!(
            wanted(&[("annals-min-position", "-1")]),
            Err(Failure::Invalid { .. })
        ));
        assert_eq!(
            wanted(&[("annals-min-position", "7")])
                .expect("valid")
                .at_least,
            Some(Position::new(7))
        );
        assert!(
            wanted(&[("annals-consistency", "linearizable")])
                .expect("valid")
                .linearizable
        );
    }
}
