//! Tags and conditions in UmaDB, which are its native model.

use anyhow::Context;
use tonic::Code;

use super::rpc::{self, AppendCondition, AppendRequest, Query, QueryItem};
use super::{UmaDb, UmaDbClient};
use crate::system::conditional::{ConditionalClient, ConditionalSystem, Matches, Outcome, Tagged};
use crate::system::{EVENT_TYPE, Event, System};

impl ConditionalSystem for UmaDb {
    type Conditional = UmaDbClient;

    async fn conditional_clients(&mut self, count: usize) -> anyhow::Result<Vec<UmaDbClient>> {
        self.clients(0, count).await
    }
}

impl ConditionalClient for UmaDbClient {
    async fn append_if(&mut self, tagged: &Tagged, after: u64) -> anyhow::Result<Outcome> {
        let event = rpc::Event {
            event_type: EVENT_TYPE.to_owned(),
            tags: tagged.tags.clone(),
            data: tagged.event.data.clone(),
            uuid: tagged.event.id.to_string(),
        };
        let request = AppendRequest {
            events: vec![event],
            condition: Some(AppendCondition {
                fail_if_events_match: Some(any_of(&tagged.tags)),
                after: (after > 0).then_some(after),
            }),
        };
        match self.dcb.append(request).await {
            Ok(response) => Ok(Outcome::Written(response.into_inner().position)),
            Err(status) if status.code() == Code::FailedPrecondition => Ok(Outcome::Rejected),
            Err(status) => Err(status).context("an append failed"),
        }
    }

    async fn read_matches(&mut self, tags: &[String]) -> anyhow::Result<Matches> {
        let mut responses = self.read(Some(any_of(tags))).await?;
        let mut matches = Matches::default();
        while let Some(response) = responses.message().await? {
            for sequenced in response.events {
                let event = sequenced.event.context("a position without its event")?;
                matches.add(sequenced.position, &event.data)?;
            }
            matches.after = matches.after.max(response.head.unwrap_or_default());
        }
        Ok(matches)
    }

    async fn read_back(
        &mut self,
        mut visit: impl FnMut(u64, &[String], &Event),
    ) -> anyhow::Result<()> {
        let mut responses = self.read(None).await?;
        while let Some(response) = responses.message().await? {
            for sequenced in response.events {
                let stored = sequenced.event.context("a position without its event")?;
                let event = Event {
                    id: stored.uuid.parse()?,
                    data: stored.data,
                };
                visit(sequenced.position, &stored.tags, &event);
            }
        }
        Ok(())
    }
}

fn any_of(tags: &[String]) -> Query {
    let items = tags.iter().map(|tag| QueryItem {
        types: Vec::new(),
        tags: vec![tag.clone()],
    });
    Query {
        items: items.collect(),
    }
}
