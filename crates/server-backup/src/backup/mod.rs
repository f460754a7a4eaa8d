//! `annals.v1.Backup`: reading the whole log for a backup ([`records`]), recording that a backup is
//! complete, and importing events ([`import`]).

mod import;
mod records;

use std::sync::Arc;
use std::time::Instant;

use annals_core::backup::{Completed, FULL};
use annals_core::{Outcome, UnexpectedOutcome};
use annals_log::{Author, Caller, Component, Failure};
use annals_proto::annals::v1::backup_server::{Backup, BackupServer};
use annals_proto::annals::v1::{ImportBatch, RecordsRequest, ReportReply, ReportRequest};
use annals_quota::{Exhausted, Guard, Key, Pool};
use annals_raft::Route;
use annals_server_common::authentication::CredentialsEnded;
use annals_server_common::consistency::reject_v1;
use annals_server_common::grpc::requests::Requests;
use annals_server_monitoring::backup;
use tonic::{Request, Response, Status, Streaming};

use self::import::ImportAnswers;
use self::records::Records;
use crate::context::Context;
use annals_server_common::authentication::Authorized;

/// The maximum size of an import message, in bytes. It is the largest event plus framing.
/// Limit (backups): OUT_OF_RANGE.
pub const MESSAGE_BYTES_MAX: usize = 17 * 1024 * 1024;

/// The longest id of a backup, in bytes.
const ID_BYTES_MAX: usize = 200;

/// The longest location of a backup, in bytes: a bucket with the longest key that S3 allows fits.
const LOCATION_BYTES_MAX: usize = 2_048;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> BackupServer<Service> {
    let service = Service { context };
    BackupServer::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

#[tonic::async_trait]
impl Backup for Service {
    type RecordsStream = Records;
    type ImportStream = ImportAnswers;

    async fn records(&self, request: Request<RecordsRequest>) -> Result<Response<Records>, Status> {
        let call = self.authorize(&request).await?;
        let permit = permit(&self.context.pools.backups, &call.caller)?;
        let wanted = records::resolve_range(&self.context, request.into_inner()).await?;
        self.context.audit(&call, "").await;
        Ok(Response::new(records::send(
            self.context.clone(),
            wanted,
            permit,
        )))
    }

    async fn report(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<ReportReply>, Status> {
        let caller = self.authorize(&request).await?.caller;
        let ReportRequest {
            backup,
            through,
            bytes,
            began,
            ended,
            location,
            started_at,
            expires,
        } = request.into_inner();
        if backup.is_empty() || backup.len() > ID_BYTES_MAX || backup.chars().any(char::is_control)
        {
            return Err(Status::invalid_argument(format!(
                "a backup id must have 1 to {ID_BYTES_MAX} printable characters"
            )));
        }
        if location.len() > LOCATION_BYTES_MAX || location.chars().any(char::is_control) {
            return Err(Status::invalid_argument(format!(
                "a backup location must have at most {LOCATION_BYTES_MAX} printable characters"
            )));
        }
        let completed = Completed {
            kind: FULL.to_owned(),
            backup,
            through,
            bytes,
            began,
            ended,
            location: Some(location).filter(|location| !location.is_empty()),
            started_at,
            expires,
            inherited: None,
        };
        let position = self
            .record(&caller, &completed)
            .await
            .map_err(|failure| reject_v1(&self.context, &failure))?;
        Ok(Response::new(ReportReply { position }))
    }

    async fn import(
        &self,
        mut request: Request<Streaming<ImportBatch>>,
    ) -> Result<Response<ImportAnswers>, Status> {
        let batches = Requests::take(&mut request, MESSAGE_BYTES_MAX);
        let (headers, extensions, _) = request.into_parts();
        let call = self.context.authorize_parts(&headers, &extensions).await;
        let call = call.map_err(|failure| reject_v1(&self.context, &failure))?;
        let permit = permit(&self.context.pools.imports, &call.caller)?;
        self.context.audit(&call, "").await;
        Ok(Response::new(import::start_import(
            self.context.clone(),
            call.caller,
            CredentialsEnded::of(&extensions),
            batches,
            permit,
        )))
    }
}

impl Service {
    /// Records a complete backup in the log. Returns the position of the event.
    async fn record(&self, caller: &Caller, completed: &Completed) -> Result<u64, Failure> {
        let deadline = Instant::now() + self.context.config.request_timeout();
        let author = Author::ComponentFor(Component::Backups, caller);
        let outcome = self
            .context
            .log
            .propose(author, backup::report(completed)?, Route::Forward, deadline)
            .await?;
        match outcome.into_append()? {
            Ok(appended) => Ok(appended.position.get()),
            Err(rejection) => Err(UnexpectedOutcome::from(Outcome::Rejected(rejection)).into()),
        }
    }

    async fn authorize<T>(&self, request: &Request<T>) -> Result<Authorized, Status> {
        let call = self.context.authorize(request).await;
        call.map_err(|failure| reject_v1(&self.context, &failure))
    }
}

/// Takes the place of a backup or an import. Each uses a large part of the disk bandwidth, so without
/// authentication all callers are one account.
#[allow(clippy::result_large_err)]
fn permit(pool: &Pool, caller: &Caller) -> Result<Guard, Status> {
    let taken = pool.try_take(&Key::account(caller.name()), 1);
    taken.map_err(|exhausted| {
        let (who, limit) = match exhausted {
            Exhausted::Share(limit) => ("this account", limit),
            Exhausted::Node(limit) => ("this node", limit),
        };
        Status::resource_exhausted(format!(
            "{who} is already running {limit} operations of this kind: retry later, or use another node"
        ))
    })
}
