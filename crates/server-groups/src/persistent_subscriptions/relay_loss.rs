//! The failure of a forwarded call to which the leader has not responded.
//!
//! The leader may have applied a change before the connection broke, so that must not look like a rejection.

use std::error::Error;

use annals_log::Failure;
use annals_proto::event_store::client::{Empty, persistent_subscriptions as wire};
use tonic::body::Body;
use tonic::{ConnectError, Response, Status};

/// The response to a call that can be forwarded.
pub(super) trait Forwarded {
    /// True if the call changes what is in the log.
    const IS_CHANGE: bool;
}

macro_rules! forwarded {
    ($is_change:literal: $($message:ty),+) => {
        $(impl Forwarded for Response<$message> {
            const IS_CHANGE: bool = $is_change;
        })+
    };
}

forwarded!(true: wire::CreateResp, wire::UpdateResp, wire::DeleteResp);
forwarded!(true: wire::ReplayParkedResp, wire::TruncateParkedResp);
forwarded!(false: wire::GetInfoResp, wire::ListResp, Body, Empty);

/// Returns the failure for a call without a response. `cause` is the error of the transport, if there is one.
pub(super) fn failure<T: Forwarded>(cause: Option<&Status>) -> Failure {
    if T::IS_CHANGE && !cause.is_some_and(was_never_sent) {
        Failure::TimedOut("the leader did not respond, and may have applied the change".to_owned())
    } else {
        Failure::NotReady
    }
}

fn was_never_sent(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(|cause| cause.is::<ConnectError>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_that_may_have_reached_the_leader_has_an_unknown_outcome() {
        type Change = Response<wire::CreateResp>;
        let broken = Status::unknown("transport error");
        let refused = Status::from_error(Box::new(ConnectError("connection refused".into())));

        assert!(failure::<Change>(None).may_have_applied());
        assert!(failure::<Change>(Some(&broken)).may_have_applied());
        assert_eq!(failure::<Change>(Some(&refused)), Failure::NotReady);
        assert_eq!(failure::<Response<wire::ListResp>>(None), Failure::NotReady);
    }
}
