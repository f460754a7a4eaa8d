//! Queries and conditions on Annals.

use annals_client::system_streams::names;
use annals_client::{self as client, Condition, EventQuery, Place};

use super::Annals;
use crate::{
    AppendOutcome, ConditionalAppend, Matches, Position, Query, QueryStore, Recorded, StoreError,
};

impl QueryStore for Annals {
    async fn read_query(
        &self,
        query: &Query,
        after: Position,
        max: usize,
    ) -> Result<Matches, StoreError> {
        let matches = match self.read_matches(query, after, max).await {
            // The token has expired during the read. A new call gets the next one.
            Err(client::Error::Unauthenticated) if self.client.can_renew_credentials() => {
                self.read_matches(query, after, max).await
            }
            matches => matches,
        };
        Ok(matches?)
    }

    async fn append_if(&self, append: &ConditionalAppend) -> Result<AppendOutcome, StoreError> {
        let mut request = client::ConditionalAppend {
            events: Vec::with_capacity(append.events.len()),
            checks: Vec::new(),
            condition: Some(Condition {
                fail_if_events_match: event_query(&append.query),
                after: append.after.get(),
            }),
        };
        for (stream, event) in &append.events {
            request.events.push((stream.clone(), event.clone().into()));
        }
        let tag_index = append.unused_tag.as_ref();
        let tag_index = tag_index.map(|tag| format!("{}{tag}", names::TAG));
        if let Some(index) = &tag_index {
            let check = (index.clone(), client::Expected::NoStream);
            request.checks.push(check);
        }

        match self.client.append_if(&request).await {
            Ok(appended) => Ok(AppendOutcome::Appended(Position::new(appended.position))),
            Err(client::Error::ConditionFailed { position }) => {
                Ok(AppendOutcome::Conflict(Position::new(position)))
            }
            // In the index of a tag, the revision is the position of the event.
            Err(client::Error::WrongExpectedVersion {
                stream,
                actual: Some(position),
                ..
            }) if tag_index.as_ref() == Some(&stream) => {
                Ok(AppendOutcome::TagUsed(Position::new(position)))
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl Annals {
    async fn read_matches(
        &self,
        query: &Query,
        after: Position,
        max: usize,
    ) -> Result<Matches, client::Error> {
        let request = client::Query {
            matching: Some(event_query(query)),
            after: Some(Place::Position(after.get())),
            limit: Some(max as u64),
            ..client::Query::default()
        };

        // A stale read could not cause a wrong append, but it could cause a wrong rejection.
        let reading = self.client.linearizable().events().read(&request).await?;
        let as_of = reading.as_of();
        let as_of = as_of.ok_or(client::Error::Protocol("a query has no position"))?;
        let events = reading.collect().await?;
        let events: Vec<Recorded> = events.into_iter().map(Recorded::from).collect();

        let mut through = events.last().map_or(after, |last| last.position);
        if events.len() < max {
            through = through.max(Position::new(as_of));
        }
        Ok(Matches { events, through })
    }
}

fn event_query(query: &Query) -> EventQuery {
    let items = query.items().iter().map(|item| client::QueryItem {
        types: item.types.clone(),
        tags: item.tags.clone(),
    });
    EventQuery {
        items: items.collect(),
    }
}
