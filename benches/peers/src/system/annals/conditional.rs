//! Tags and conditions in Annals, through `annals.v1.Events`.

use annals_client::{Item, Query};
use annals_proto::annals::v1 as pb;
use annals_proto::annals::v1::events_client::EventsClient;
use annals_proto::{ErrorCode, ErrorTrailers};
use anyhow::{Context, ensure};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use super::{Annals, Answer, OfAll, next_event};
use crate::rows::Index;
use crate::system::conditional::{
    ConditionalClient, ConditionalSystem, IndexClient, Matches, Outcome, Tagged,
};
use crate::system::grpc::{MESSAGE_BYTES_MAX, channels};
use crate::system::{EVENT_TYPE, Event};

impl ConditionalSystem for Annals {
    type Conditional = AnnalsEvents;

    async fn conditional_clients(&mut self, count: usize) -> anyhow::Result<Vec<AnnalsEvents>> {
        let channels = channels(self.ports[0], count).await?;
        Ok(channels.into_iter().map(AnnalsEvents::new).collect())
    }
}

pub(crate) struct AnnalsEvents {
    appends: EventsClient<Channel>,
    reads: Grpc<Channel>,
    /// For reads that are not measured.
    full: annals_client::Client,
}

impl AnnalsEvents {
    fn new(channel: Channel) -> Self {
        Self {
            appends: EventsClient::new(channel.clone()),
            full: annals_client::Client::on_channel(channel.clone(), MetadataMap::new()),
            reads: Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX),
        }
    }

    /// Appends events without a condition, and returns the position of the last one.
    pub(crate) async fn append(&mut self, events: &[Tagged]) -> anyhow::Result<u64> {
        let request = pb::AppendRequest {
            events: events.iter().map(new_event).collect(),
            ..pb::AppendRequest::default()
        };
        let reply = self.appends.append(request).await;
        position_of(reply.context("an append failed")?.into_inner())
    }

    /// Reads the events of an index such as `$ce-order` or `$tag-X`.
    async fn read_index(&mut self, name: String) -> anyhow::Result<Matches> {
        let request = pb::EventsRequest {
            stream: name,
            resolve_links: true,
            ..pb::EventsRequest::default()
        };
        self.read(request).await
    }

    async fn read(&mut self, request: pb::EventsRequest) -> anyhow::Result<Matches> {
        self.reads.ready().await.context("the connection broke")?;
        let request = tonic::Request::new(request);
        let path = PathAndQuery::from_static("/annals.v1.Events/Read");
        let codec = ProstCodec::<pb::EventsRequest, Answer<OfAll>>::default();
        let response = self.reads.server_streaming(request, path, codec).await;
        let response = response.context("a read failed")?;

        let as_of = response.metadata().get("annals-as-of");
        let as_of = as_of.context("a read without annals-as-of")?;
        let mut matches = Matches {
            positions: Vec::new(),
            after: as_of.to_str()?.parse()?,
        };
        let mut answers = response.into_inner();
        while let Some(event) = next_event(&mut answers).await? {
            matches.add(event.commit_position, &event.data)?;
        }
        Ok(matches)
    }
}

impl IndexClient for AnnalsEvents {
    async fn fill(&mut self, events: &[Tagged]) -> anyhow::Result<u64> {
        self.append(events).await
    }

    async fn read_group(
        &mut self,
        index: Index,
        category: &str,
        tag: &str,
    ) -> anyhow::Result<Matches> {
        match index {
            Index::Category => self.read_index(format!("$ce-{category}")).await,
            Index::TagStream => self.read_index(format!("$tag-{tag}")).await,
            Index::Query => self.read_matches(&[tag.to_owned()]).await,
        }
    }
}

impl ConditionalClient for AnnalsEvents {
    async fn append_if(&mut self, tagged: &Tagged, after: u64) -> anyhow::Result<Outcome> {
        let request = pb::AppendRequest {
            events: vec![new_event(tagged)],
            checks: Vec::new(),
            condition: Some(pb::AppendCondition {
                fail_if_events_match: Some(any_of(&tagged.tags)),
                after,
            }),
        };
        match self.appends.append(request).await {
            Ok(reply) => Ok(Outcome::Written(position_of(reply.into_inner())?)),
            Err(status) if ErrorTrailers::of(&status).code == Some(ErrorCode::ConditionFailed) => {
                Ok(Outcome::Rejected)
            }
            Err(status) => Err(status).context("an append failed"),
        }
    }

    async fn read_matches(&mut self, tags: &[String]) -> anyhow::Result<Matches> {
        let request = pb::EventsRequest {
            query: Some(any_of(tags)),
            ..pb::EventsRequest::default()
        };
        self.read(request).await
    }

    async fn read_back(
        &mut self,
        mut visit: impl FnMut(u64, &[String], &Event),
    ) -> anyhow::Result<()> {
        let mut reading = self.full.events().read(&Query::default()).await?;
        while let Some(item) = reading.next().await? {
            let Item::Event(resolved) = item else {
                continue;
            };
            let recorded = resolved.event.context("an event without its record")?;
            // Annals writes events of its own.
            if recorded.stream.starts_with('$') {
                continue;
            }
            let tags = recorded.tags();
            let event = Event {
                id: recorded.id,
                data: recorded.data,
            };
            visit(recorded.position, &tags, &event);
        }
        Ok(())
    }
}

fn position_of(reply: pb::AppendReply) -> anyhow::Result<u64> {
    ensure!(!reply.repeated, "a new append was taken for a retry");
    Ok(reply.position)
}

fn new_event(tagged: &Tagged) -> pb::NewEvent {
    pb::NewEvent {
        id: tagged.event.id.to_string(),
        stream: tagged.stream.clone(),
        r#type: EVENT_TYPE.to_owned(),
        data: tagged.event.data.clone(),
        tags: tagged.tags.clone(),
        ..pb::NewEvent::default()
    }
}

fn any_of(tags: &[String]) -> pb::Query {
    let items = tags.iter().map(|tag| pb::QueryItem {
        types: Vec::new(),
        tags: vec![tag.clone()],
    });
    pb::Query {
        items: items.collect(),
    }
}
