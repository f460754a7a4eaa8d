//! The names of redacted events, which `$redactions` omits for derived copies.

use annals_proto::annals::v1;

use super::{Erasures, service};
use crate::Error;
use crate::client::rpc;
use crate::connectors::RedactedEvent;

/// The maximum number of positions that the server accepts in one request.
const POSITIONS_MAX: usize = 1_000;

impl Erasures {
    /// Returns what the stubs at these positions keep, in the same order. The caller need not be an administrator,
    /// but must have the permission to read `$redactions`.
    ///
    /// # Errors
    /// A position is not that of a redacted event, or the cluster is unavailable.
    pub async fn describe_redacted(&self, positions: &[u64]) -> Result<Vec<RedactedEvent>, Error> {
        let mut events = Vec::with_capacity(positions.len());
        for chunk in positions.chunks(POSITIONS_MAX) {
            let message = v1::DescribeRedactedRequest {
                positions: chunk.to_vec(),
            };
            let reply = rpc!(self.client, service.describe_redacted(&message)).await?;
            if reply.stubs.len() != chunk.len() {
                return Err(Error::Protocol("the stub of a redacted event is missing"));
            }

            for stub in reply.stubs {
                let Ok(id) = stub.id.parse() else {
                    return Err(Error::Protocol("an event id is not a UUID"));
                };
                events.push(RedactedEvent {
                    stream: stub.stream,
                    revision: stub.revision,
                    position: stub.position,
                    id,
                    event_type: stub.r#type,
                });
            }
        }
        Ok(events)
    }
}
