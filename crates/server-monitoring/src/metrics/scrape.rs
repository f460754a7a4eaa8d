//! Gauges that mirror the state of the node, read from it at each scrape.

use annals_log::Caller;
use annals_projections::progress::progress;

use super::declare::gauge;
use super::redaction::redact;
use super::{Metrics, encode};
use crate::context::Context;

/// The group whose members see all names in the metrics. It grants nothing else.
const MONITORING: &str = "$monitoring";

impl Metrics {
    /// Returns the current metrics.
    /// Names that the caller may not see are replaced; without a caller, all of them.
    /// Blocking: it reads files.
    pub fn scrape(&self, context: &Context, caller: Option<&Caller>) -> Vec<u8> {
        self.refresh(context, context.health.is_ready(&context.node.status()));
        let mut gathered = self.0.registry.gather();
        if !caller.is_some_and(|caller| sees_all_names(context, caller)) {
            redact(&mut gathered, |group| {
                caller.is_some_and(|caller| {
                    annals_groups::may_consume(&context.log, caller, group).unwrap_or(false)
                })
            });
        }
        encode(&gathered)
    }

    /// Updates the gauges that mirror the node's state.
    fn refresh(&self, context: &Context, ready: bool) {
        let inner = &self.0;
        let node = &context.node;
        let status = node.status();
        inner.ready.set(i64::from(ready));
        let is_overloaded = (context.is_overloaded)();
        inner.append_overloaded.set(i64::from(is_overloaded));
        inner.node_info.reset();
        let address = status
            .members
            .iter()
            .find(|member| member.id == status.node)
            .map_or("", |member| &member.address);
        inner
            .node_info
            .with_label_values(&[
                &status.node.to_string(),
                status.role.as_str(),
                status.phase.as_str(),
                address,
            ])
            .set(1);
        inner.groups.refresh(&context.groups.stats());
        inner
            .projections
            .refresh(node.store(), &context.projections, |projection, tail| {
                progress(&context.projections, projection, tail)
                    .ok()
                    .map(|progress| (progress.through, progress.lag))
            });
        inner.raft.refresh(&status);
        let clock_offset = node.store().clock_offset_seconds();
        inner.raft.clock_offset.set(clock_offset);
        inner.raft.position.set(gauge(node.store().tail().get()));
        inner.disk.refresh(
            &context.config.data,
            context.config.disk_reserve_bytes,
            &node.store().statistics(),
        );
        inner.scavenge.refresh(node.store());
        inner.erasure.refresh(&context.erasures);
        inner.archive.refresh(context);
        inner.work.refresh(context);
        inner.schemas.refresh(context);
        inner.background.refresh();
        inner.quotas.refresh();
        inner.operation.refresh(&context.logs);
        if let Some(file) = context.access.users_file() {
            inner.users_file.refresh(file);
        }
        inner.ldap.refresh(&context.access);
        inner
            .providers
            .refresh(|| context.access.token_statistics());
        inner.api_keys.refresh(node.store());
        inner.backups.refresh(node.store());
        let drain_waiting = node.stop_intent().waiting_seconds();
        inner.drain_waiting.set(gauge(drain_waiting));
        inner.lease_held.set(i64::from(
            node.held_lease()
                .is_some_and(|lease| lease.node == status.node),
        ));
    }
}

fn sees_all_names(context: &Context, caller: &Caller) -> bool {
    let is_monitor =
        matches!(context.log.principal(caller), Ok(principal) if principal.is_in(MONITORING));
    is_monitor || context.log.is_operator(caller).unwrap_or(false)
}
