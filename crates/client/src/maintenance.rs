//! Maintenance of the connected node, and of the work that its cluster resumes.

use std::time::Duration;

use annals_proto::annals::v1::drain_request::Mode;
use annals_proto::annals::v1::maintenance_client::MaintenanceClient;
use annals_proto::annals::v1::{
    DrainProgress, DrainRequest, InfoReply, InfoRequest, ListWorkReply, ListWorkRequest,
    ResumeReply, ResumeRequest, Work, WorkRequest,
};
use tonic::transport::Channel;

use crate::client::{Deadline, rpc};
use crate::{Client, Error, Halt};

/// The parameters of a drain. Durations are rounded down to seconds.
#[derive(Clone, Copy, Debug)]
pub struct DrainOptions {
    /// What the drain is for, which determines what it waits for.
    pub mode: Mode,
    /// How long to wait for the maintenance lease, from a second to an hour. [`Mode::Stopping`]
    /// continues to wait afterwards, but accepts a quorum instead of all other voters.
    pub timeout: Duration,
    /// How long other nodes wait for this one to return. `None` means five minutes.
    pub lease: Option<Duration>,
    /// For [`Mode::Stopping`] and [`Mode::Removal`]: how long the node continues to serve all
    /// clients, so that load balancers can stop routing to it first. At most an hour.
    pub delay: Duration,
}

/// Maintenance of the connected node.
#[derive(Clone)]
pub struct Maintenance {
    client: Client,
}

impl Client {
    /// Maintenance of the connected node. Annals only.
    pub fn maintenance(&self) -> Maintenance {
        Maintenance {
            client: self.clone(),
        }
    }
}

impl Maintenance {
    /// Drains the node for a restart, within `timeout`. `on_progress` is called for each step. If
    /// the node does not return, its maintenance lease expires after `lease`, or after the default
    /// time.
    ///
    /// # Errors
    /// The node cannot be reached, or the drain failed.
    pub async fn drain(
        &self,
        timeout: Duration,
        lease: Option<Duration>,
        on_progress: impl FnMut(&DrainProgress),
    ) -> Result<(), Error> {
        let options = DrainOptions {
            mode: Mode::Normal,
            timeout,
            lease,
            delay: Duration::ZERO,
        };
        self.drain_with(options, on_progress).await
    }

    /// Like [`Maintenance::drain`], for any mode.
    ///
    /// # Errors
    /// The node cannot be reached, or the drain failed.
    pub async fn drain_with(
        &self,
        options: DrainOptions,
        mut on_progress: impl FnMut(&DrainProgress),
    ) -> Result<(), Error> {
        let seconds = |time: Duration| u32::try_from(time.as_secs().max(1)).unwrap_or(u32::MAX);
        let message = DrainRequest {
            timeout_seconds: seconds(options.timeout),
            lease_seconds: options.lease.map_or(0, seconds),
            mode: options.mode.into(),
            delay_seconds: u32::try_from(options.delay.as_secs()).unwrap_or(u32::MAX),
        };
        let mut steps = rpc!(self.client, service.drain(&message), Deadline::None).await?;
        while let Some(step) = steps.message().await? {
            on_progress(&step);
        }
        Ok(())
    }

    /// Ends a drain.
    ///
    /// # Errors
    /// The node could not be reached.
    pub async fn resume(&self) -> Result<ResumeReply, Error> {
        rpc!(
            self.client,
            service.resume(&ResumeRequest {}),
            Deadline::Long
        )
        .await
    }

    /// Returns the work that is suspended or cancelled, and whether the node pauses all work.
    ///
    /// # Errors
    /// The node could not be reached, or the caller is not an operator.
    pub async fn list_work(&self) -> Result<ListWorkReply, Error> {
        rpc!(self.client, service.list_work(&ListWorkRequest {})).await
    }

    /// Returns the reason why a piece of unfinished work does not run, if there is one.
    ///
    /// # Errors
    /// As [`Maintenance::list_work`].
    pub async fn halt_of(&self, kind: &str, name: &str) -> Result<Option<Halt>, Error> {
        Ok(Halt::of_listed(&self.list_work().await?, kind, name))
    }

    /// Resumes work that [`Maintenance::list_work`] has returned.
    ///
    /// # Errors
    /// The work is neither suspended nor cancelled, the cluster is unavailable, or the caller is not an operator.
    pub async fn retry_work(&self, kind: &str, name: &str) -> Result<Work, Error> {
        let message = WorkRequest {
            kind: kind.to_owned(),
            name: name.to_owned(),
        };
        rpc!(self.client, service.retry_work(&message), Deadline::Long).await
    }

    /// Halts an `erasure`, a `projection` or a `group` until it is retried, or stops a `scavenge`.
    ///
    /// # Errors
    /// The work does not exist or has finished, the cluster is unavailable, or the caller lacks permission.
    pub async fn cancel_work(&self, kind: &str, name: &str) -> Result<Work, Error> {
        let message = WorkRequest {
            kind: kind.to_owned(),
            name: name.to_owned(),
        };
        rpc!(self.client, service.cancel_work(&message), Deadline::Long).await
    }

    /// The state of the node.
    ///
    /// # Errors
    /// The node could not be reached.
    pub async fn info(&self) -> Result<InfoReply, Error> {
        rpc!(self.client, service.info(&InfoRequest {})).await
    }
}

fn service(channel: Channel) -> MaintenanceClient<Channel> {
    MaintenanceClient::new(channel)
}
