//! Reads and changes the document in `$schemas`.

use std::time::{Duration, Instant};

use annals_client::system_streams::names::SCHEMAS;
use annals_client::{Client, Direction, Error, Expected, NewEvent, Place, Query};
use annals_schemas::{Document, EVENT_TYPE, Entry};

use crate::failure::Failure;

/// The longest wait for the other nodes, and the interval at which their progress is requested.
const NODES_WAIT_MAX: Duration = Duration::from_secs(10);
const NODES_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The schemas that are in force.
pub(crate) struct Stored {
    pub(crate) document: Document,
    /// The last revision of `$schemas`, if it has one.
    revision: Option<u64>,
}

/// Returns the latest document, or an empty one.
pub(crate) async fn read(client: &Client) -> Result<Stored, Error> {
    let end = client.linearizable().events().end().await?;
    let events = client.at_least(end).events();
    let revision = events
        .locate(Place::Position(end), Some(SCHEMAS))
        .await?
        .revision;

    let mut document = Document::default();
    if revision.is_some() {
        let query = Query {
            stream: Some(SCHEMAS.to_owned()),
            direction: Direction::Backwards,
            limit: Some(1),
            ..Query::default()
        };
        // It may be newer than `revision`, and then a change is rejected. During an import, it may be a stub.
        if let Some(latest) = events.read(&query).await?.collect().await?.pop()
            && Some(latest.revision) >= revision
        {
            document = Document::parse(&latest.data)
                .map_err(|_| Error::Protocol("the stored schemas are malformed"))?;
        }
    }
    Ok(Stored { document, revision })
}

/// Sets or removes the schema of one type, and waits until the nodes enforce that. Returns false if nothing changes.
pub(super) async fn replace(
    client: &Client,
    event_type: &str,
    entry: Option<Entry>,
) -> Result<bool, Failure> {
    loop {
        let Stored {
            mut document,
            revision,
        } = read(client).await?;
        let previous = match entry.clone() {
            Some(entry) => document.types.insert(event_type.to_owned(), entry),
            None => document.types.remove(event_type),
        };
        if previous == entry {
            return Ok(false);
        }

        let expected = revision.map_or(Expected::NoStream, Expected::Exactly);
        let event = NewEvent::new(EVENT_TYPE, true, document.encode());
        match client.append(SCHEMAS, expected, vec![event]).await {
            // Somebody has changed a schema meanwhile.
            Err(Error::WrongExpectedVersion { .. }) => {}
            Err(error) => return Err(error.into()),
            Ok(_) => break,
        }
    }
    wait_for_nodes(client).await?;
    Ok(true)
}

/// Waits until every reachable node has applied what is committed now. Warns of the others.
async fn wait_for_nodes(client: &Client) -> Result<(), Error> {
    // The linearizable request makes the node that reports the status catch up.
    client.linearizable().events().end().await?;
    let cluster = client.cluster();
    let mut status = cluster.status().await?;
    let wanted = Some(status.applied_index);

    let deadline = Instant::now() + NODES_WAIT_MAX;
    loop {
        let responder = status.node;
        status
            .nodes
            .retain(|node| node.id != responder && node.applied_index < wanted);
        if !status.nodes.iter().any(|node| node.reachable) || Instant::now() > deadline {
            break;
        }
        tokio::time::sleep(NODES_POLL_INTERVAL).await;
        status = cluster.status().await?;
    }
    for node in status.nodes {
        eprintln!(
            "warning: node {} enforces the previous schemas until it has caught up",
            node.id
        );
    }
    Ok(())
}
