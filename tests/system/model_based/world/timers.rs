//! Timers, in the node and in the model.
//!
//! A timer that is due at once fires within its step. The only other kind is never due, so it must stay pending
//! through everything but its cancellation and the erasure of its stream.

use std::time::{Duration, SystemTime};

use annals_client::NewTimer;
use anyhow::Result;

use super::{World, ensure_invalid};
use crate::model_based::checks::compare;
use crate::model_based::model::{Draft, PENDING_TIMER};
use crate::model_based::node::{eventually, new_event};

const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

impl World {
    pub(super) async fn set_timer(&mut self, stream: &'static str, is_due: bool) -> Result<()> {
        if !is_due {
            self.skip_invalid_amount();
        }
        let draft = self.added(stream);
        let (name, delay) = if is_due {
            (draft.id.to_string(), Duration::ZERO)
        } else {
            (PENDING_TIMER.to_owned(), NEVER)
        };
        let timers = self.node.client.timers();
        let timer = NewTimer {
            stream: stream.to_owned(),
            name: name.clone(),
            due: SystemTime::now() + delay,
            if_revision: None,
            event: new_event(&draft),
        };
        let result = timers.set(timer).await;
        if self.model.violates_schema(&draft) {
            return ensure_invalid("a timer that does not match the schema", &result);
        }
        result?;
        if !is_due {
            self.model.timers.insert(stream);
            return Ok(());
        }

        eventually("the timer has ended", async || {
            Ok(timers.get(stream, &name).await?.is_none().then_some(()))
        })
        .await?;
        // It never brings a deleted stream back.
        if !self.model.is_soft_deleted(stream) && !self.model.is_tombstoned(stream) {
            self.model.push(stream, Draft { id: 0, ..draft });
        }
        Ok(())
    }

    pub(super) async fn cancel_timer(&mut self, stream: &'static str) -> Result<()> {
        let cancelled = self
            .node
            .client
            .timers()
            .cancel(stream, PENDING_TIMER)
            .await?;
        compare(
            "the cancellation",
            &cancelled.is_some(),
            &self.model.timers.remove(stream),
        )
    }

    pub(crate) async fn check_timers(&self) -> Result<()> {
        let pending = self.node.client.timers().list(None, "").await?.timers;
        let found: Vec<&str> = pending.iter().map(|timer| timer.stream.as_str()).collect();
        compare(
            "the pending timers",
            &found,
            &Vec::from_iter(self.model.timers.iter().copied()),
        )
    }
}
