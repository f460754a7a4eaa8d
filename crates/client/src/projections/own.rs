//! The projection operations that only Annals supports (`annals.v1.Projections`).

use std::num::NonZero;

use annals_proto::annals::v1::projections_client::ProjectionsClient;
use annals_proto::annals::v1::query_request::Of;
use annals_proto::annals::v1::{
    ConfirmRebuildRequest, CreateAsRequest, DescribeReply, PartitionsReply, PartitionsRequest,
    ProjectionRequest, QueryReply, QueryRequest, RebuildRequest, RetryRequest, TablesRequest,
    UpdateAsRequest, WaitRequest, create_as_request, failed_reply, versions_reply,
};
use tonic::transport::Channel;
use tonic::{Response, Streaming};

use super::{Lifetime, Projections};
use crate::client::{Deadline, MESSAGE_BYTES_MAX, rpc};
use crate::select::{Selecting, StateQuery, Table};
use crate::{Error, Place};

/// The script of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryScript<'a> {
    /// The source code of a script.
    Text(&'a str),
    /// The current script of the projection with this name. With a point in time, its past states:
    /// each event is folded by the script that the projection had then.
    Of(&'a str),
}

/// The responses to a query: first its progress, then its states. Dropping this cancels the query.
#[derive(Debug)]
pub struct QueryResponses {
    replies: Streaming<QueryReply>,
    has_other_permissions: bool,
}

impl QueryResponses {
    fn new(response: Response<Streaming<QueryReply>>) -> Self {
        let has_other_permissions = response.metadata().contains_key("annals-other-permissions");
        QueryResponses {
            replies: response.into_inner(),
            has_other_permissions,
        }
    }

    /// Returns true if the script of a projection is folded with other permissions than those of its
    /// owner. The states can then differ from those that the projection had.
    pub fn has_other_permissions(&self) -> bool {
        self.has_other_permissions
    }

    /// Returns the next response, or `None` after the last.
    ///
    /// # Errors
    /// An event cannot be folded, a limit is reached, or the connection is lost.
    pub async fn next(&mut self) -> Result<Option<QueryReply>, Error> {
        Ok(self.replies.message().await?)
    }
}

impl Projections {
    /// As [`Projections::create`], for a projection that the account `run_as` owns. It runs with the
    /// permissions of that account.
    ///
    /// # Errors
    /// [`Error::AccessDenied`] unless that is the caller's account, or names one of the caller's groups
    /// as a delegate ([`crate::Keys::set_delegates`]).
    pub async fn create_as(
        &self,
        lifetime: &Lifetime,
        script: &str,
        run_as: &str,
    ) -> Result<(), Error> {
        use create_as_request::{Continuous, Mode, OneTime, Transient};
        let mode = match lifetime.clone() {
            Lifetime::Continuous {
                name,
                emit,
                track_emitted_streams,
            } => Mode::Continuous(Continuous {
                name,
                emit,
                track_emitted_streams,
            }),
            Lifetime::OneTime => Mode::OneTime(OneTime {}),
            Lifetime::Transient { name } => Mode::Transient(Transient { name }),
        };
        let message = CreateAsRequest {
            run_as: run_as.to_owned(),
            script: script.to_owned(),
            mode: Some(mode),
        };
        rpc!(self.client, service.create_as(&message))
            .await
            .map(|_| ())
    }

    /// As [`Projections::update`], and makes the account `run_as` the owner.
    ///
    /// # Errors
    /// As [`Projections::create_as`], or the projection is being rebuilt.
    pub async fn update_as(
        &self,
        name: &str,
        script: &str,
        emit: Option<bool>,
        run_as: &str,
    ) -> Result<(), Error> {
        let message = UpdateAsRequest {
            name: name.to_owned(),
            run_as: run_as.to_owned(),
            script: script.to_owned(),
            emit,
        };
        rpc!(self.client, service.update_as(&message))
            .await
            .map(|_| ())
    }

    /// Returns the progress of a projection and of its rebuild, and the node that runs it.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn describe(&self, name: &str) -> Result<DescribeReply, Error> {
        let message = ProjectionRequest {
            name: name.to_owned(),
        };
        rpc!(self.client, service.describe(&message)).await
    }

    /// Returns a page of the partitions whose names start with a prefix, with their states, all as
    /// of one position. `after` is the `next` of the previous page. A `limit` of 0 means 1,000.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn partitions(
        &self,
        name: &str,
        prefix: &str,
        after: Option<String>,
        limit: u32,
    ) -> Result<PartitionsReply, Error> {
        let message = PartitionsRequest {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
            after,
            limit,
        };
        rpc!(self.client, service.partitions(&message)).await
    }

    /// Starts to find states by their columns. See the module [`crate::select`].
    ///
    /// # Errors
    /// The projection or a column does not exist, a value has the wrong type, the order needs an index
    /// or a limit, or the projection has not reached the position that this client waits for.
    pub async fn select(&self, name: &str, query: &StateQuery) -> Result<Selecting, Error> {
        let message = query.request(name);
        let replies = rpc!(self.client, service.select(&message), Deadline::None).await?;
        Selecting::open(replies).await
    }

    /// Returns the projections whose states the caller may read, with their columns and indexes.
    ///
    /// # Errors
    /// The node cannot be reached, or the caller has no account.
    pub async fn tables(&self) -> Result<Vec<Table>, Error> {
        let mut replies = rpc!(self.client, service.tables(&TablesRequest {})).await?;
        let mut tables = Vec::new();
        while let Some(table) = replies.message().await? {
            tables.push(table);
        }
        Ok(tables)
    }

    /// Waits until these projections have folded all events up to a position, inclusive, and have
    /// emitted for them.
    ///
    /// # Errors
    /// A projection or one of its partitions is stalled before the position, or did not reach it in
    /// time.
    pub async fn wait(&self, names: &[&str], position: u64) -> Result<(), Error> {
        let message = WaitRequest {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            position,
        };
        rpc!(self.client, service.wait(&message)).await.map(|_| ())
    }

    /// Runs an ad hoc query on the server, over the events up to a position or a time, or over all
    /// acknowledged events. Nothing is stored or emitted. A script of the caller requires
    /// the permission to deploy projections, and that of a projection the permission to read its states.
    ///
    /// # Errors
    /// The script is invalid. If the node is running too many queries, the call waits.
    pub async fn query(
        &self,
        script: QueryScript<'_>,
        partition: Option<&str>,
        as_of: Option<Place>,
    ) -> Result<QueryResponses, Error> {
        self.query_last(script, partition, as_of, 0).await
    }

    /// Like [`Projections::query`], over only the `last` events of the script's source. 0 means
    /// all.
    ///
    /// # Errors
    /// As [`Projections::query`].
    pub async fn query_last(
        &self,
        script: QueryScript<'_>,
        partition: Option<&str>,
        as_of: Option<Place>,
        last: u32,
    ) -> Result<QueryResponses, Error> {
        let message = QueryRequest {
            of: Some(match script {
                QueryScript::Text(script) => Of::Script(script.to_owned()),
                QueryScript::Of(name) => Of::Name(name.to_owned()),
            }),
            partition: partition.map(str::to_owned),
            as_of: as_of.map(Into::into),
            last,
            with_columns: false,
        };
        self.start_query(message).await
    }

    /// Folds the script of a projection again, as [`Projections::query`] does, and also returns the
    /// values of its columns. It requires only the permission to read the projection's states.
    ///
    /// # Errors
    /// As [`Projections::query`].
    pub async fn query_columns(
        &self,
        name: &str,
        partition: Option<&str>,
        as_of: Option<Place>,
    ) -> Result<QueryResponses, Error> {
        let message = QueryRequest {
            of: Some(Of::Name(name.to_owned())),
            partition: partition.map(str::to_owned),
            as_of: as_of.map(Into::into),
            last: 0,
            with_columns: true,
        };
        self.start_query(message).await
    }

    async fn start_query(&self, message: QueryRequest) -> Result<QueryResponses, Error> {
        let request = || self.client.request(message.clone(), Deadline::None);
        let call = |channel| async move {
            let response = service(channel).query(request()).await?;
            Ok(Response::new(QueryResponses::new(response)))
        };
        self.client.call(call).await
    }

    /// Starts to rebuild all states in the background, with a new script or the current one. The
    /// old states are served in the meantime. Returns the number of the new generation, which is
    /// live once [`Projections::describe`] reports it. If events of the source are missing, the
    /// rebuild waits for [`Projections::confirm_rebuild`].
    ///
    /// # Errors
    /// The projection does not exist or is disabled, or the script is invalid.
    pub async fn rebuild(
        &self,
        name: &str,
        script: Option<&str>,
        events_per_second: Option<NonZero<u32>>,
    ) -> Result<u32, Error> {
        let message = RebuildRequest {
            name: name.to_owned(),
            script: script.map(str::to_owned),
            events_per_second: events_per_second.map_or(0, NonZero::get),
        };
        let reply = rpc!(self.client, service.rebuild(&message)).await?;
        Ok(reply.generation)
    }

    /// Allows the rebuild of this generation to replace the states even if events of its source are
    /// truncated, deleted, expired or scavenged. It is idempotent, and can be called as soon as the
    /// rebuild has started.
    ///
    /// # Errors
    /// The projection does not exist, or the rebuild was cancelled or replaced.
    pub async fn confirm_rebuild(&self, name: &str, generation: u32) -> Result<(), Error> {
        let message = ConfirmRebuildRequest {
            name: name.to_owned(),
            generation,
        };
        rpc!(self.client, service.confirm_rebuild(&message))
            .await
            .map(|_| ())
    }

    /// Cancels a rebuild and removes what it has built. Does nothing if there is none.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn cancel_rebuild(&self, name: &str) -> Result<(), Error> {
        let message = ProjectionRequest {
            name: name.to_owned(),
        };
        rpc!(self.client, service.cancel_rebuild(&message))
            .await
            .map(|_| ())
    }

    /// Returns the partitions that are blocked by an event that the script could not fold.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn failed(&self, name: &str) -> Result<Vec<failed_reply::Failure>, Error> {
        let message = ProjectionRequest {
            name: name.to_owned(),
        };
        let reply = rpc!(self.client, service.failed(&message)).await?;
        Ok(reply.failures)
    }

    /// Retries the failed event of a partition. Without a partition, it retries the projection if
    /// that is faulted, and otherwise all failed partitions. Returns the positions of the events.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn retry(&self, name: &str, partition: Option<&str>) -> Result<Vec<u64>, Error> {
        let message = RetryRequest {
            name: name.to_owned(),
            partition: partition.map(str::to_owned),
        };
        let reply = rpc!(self.client, service.retry(&message)).await?;
        Ok(reply.positions)
    }

    /// Like [`Projections::retry`], but skips the failed events.
    ///
    /// # Errors
    /// The projection does not exist. After a timeout, check the status before you retry: the next
    /// event may have failed, and would be skipped too.
    pub async fn skip(&self, name: &str, partition: Option<&str>) -> Result<Vec<u64>, Error> {
        let message = RetryRequest {
            name: name.to_owned(),
            partition: partition.map(str::to_owned),
        };
        let reply = rpc!(self.client, service.skip(&message)).await?;
        Ok(reply.positions)
    }

    /// Returns the recent scripts of a projection, latest first. Requires operator permissions.
    ///
    /// # Errors
    /// The projection does not exist.
    pub async fn versions(&self, name: &str) -> Result<Vec<versions_reply::Version>, Error> {
        let message = ProjectionRequest {
            name: name.to_owned(),
        };
        let reply = rpc!(self.client, service.versions(&message)).await?;
        Ok(reply.versions)
    }
}

fn service(channel: Channel) -> ProjectionsClient<Channel> {
    ProjectionsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}
