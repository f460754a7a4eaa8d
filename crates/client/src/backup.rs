//! Backup and import of the log. Annals only.

use annals_proto::annals::v1::backup_client::BackupClient;
use annals_proto::annals::v1::{
    ImportAnswer, ImportBatch, RecordsReply, RecordsRequest, ReportRequest, records_reply,
};
use futures::stream;
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::client::{Deadline, rpc};
use crate::{Client, Error};

/// The maximum message size. A message holds a part of the log, and must fit the largest record.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Backs up a cluster, and imports events. Any node can serve these requests.
#[derive(Clone)]
pub struct Backups {
    client: Client,
}

/// A stream of log records for a backup.
pub struct Records {
    messages: Streaming<RecordsReply>,
}

/// An import in progress. Batches are acknowledged in the order in which they were sent.
pub struct Importing {
    batches: mpsc::Sender<ImportBatch>,
    responses: Streaming<ImportAnswer>,
}

impl Client {
    /// Backups and imports. Annals only.
    pub fn backups(&self) -> Backups {
        Backups {
            client: self.clone(),
        }
    }
}

impl Backups {
    /// Starts streaming records.
    ///
    /// # Errors
    /// The node cannot be reached, or its log is not the one that the request names.
    pub async fn records(&self, request: RecordsRequest) -> Result<Records, Error> {
        let messages = rpc!(self.client, service.records(&request), Deadline::None).await?;
        Ok(Records { messages })
    }

    /// Reports that a backup is complete. Returns the position of the event that records it.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn report(&self, report: ReportRequest) -> Result<u64, Error> {
        let reply = rpc!(self.client, service.report(&report)).await?;
        Ok(reply.position)
    }

    /// Starts an import. At most `ahead` batches are buffered for sending.
    ///
    /// # Errors
    /// The node cannot be reached, or the caller may not import.
    pub async fn import(&self, ahead: usize) -> Result<Importing, Error> {
        let (batches, waiting) = mpsc::channel(ahead.max(1));
        let sent = stream::unfold(waiting, |mut waiting| async move {
            Some((waiting.recv().await?, waiting))
        });
        // Connect first, which reads the password file and gets a token.
        let channel = self.client.channel().await?;
        let request = self.client.request(sent, Deadline::None);
        match service(channel).import(request).await {
            Ok(responses) => Ok(Importing {
                batches,
                responses: responses.into_inner(),
            }),
            Err(status) => {
                self.client.lost(&status).await;
                Err(status.into())
            }
        }
    }

    /// Drops the connection after a failure, so that the next request reconnects.
    pub async fn disconnect(&self) {
        self.client.disconnect().await;
    }
}

impl Records {
    /// Returns the next message, or `None` after the last.
    ///
    /// # Errors
    /// The connection broke, or the node is shutting down.
    pub async fn next(&mut self) -> Result<Option<records_reply::Content>, Error> {
        match self.messages.message().await? {
            Some(reply) => reply
                .content
                .map(Some)
                .ok_or(Error::Protocol("a message of a backup has no content")),
            None => Ok(None),
        }
    }
}

impl Importing {
    /// Splits the import into a sender of batches and their responses. Drop the sender after the
    /// last batch.
    pub fn split(self) -> (mpsc::Sender<ImportBatch>, ImportResponses) {
        (
            self.batches,
            ImportResponses {
                responses: self.responses,
            },
        )
    }
}

/// The responses to imported batches.
pub struct ImportResponses {
    responses: Streaming<ImportAnswer>,
}

impl ImportResponses {
    /// Returns the next response, or `None` when the node accepts no more batches.
    ///
    /// # Errors
    /// A batch was rejected, or the connection broke. Unacknowledged batches may have been applied.
    pub async fn next(&mut self) -> Result<Option<ImportAnswer>, Error> {
        Ok(self.responses.message().await?)
    }
}

fn service(channel: Channel) -> BackupClient<Channel> {
    BackupClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
