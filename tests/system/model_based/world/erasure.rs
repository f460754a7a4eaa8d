//! Applies erasures and changes of legal holds to the node and to the model.
//!
//! A node may correct a state that merely could have received an erased event, so the model cannot
//! predict every state. It checks that each one is among the correct results, and continues with it.

use std::collections::BTreeSet;

use annals_client::Kind;
use annals_client::erasures::{self, EventReference, Report, Request, Retry, State};
use anyhow::{Context as _, Result, ensure};
use uuid::Uuid;

use super::report::{Expectation, PROJECTION_STATES, check_state};
use super::{World, from_the_end, same_outcome};
use crate::model_based::checks::parse_states;
use crate::model_based::model::{Erasure, Hold, Outcome, Subject};
use crate::model_based::node::{eventually, outcome};
use crate::model_based::projections::Projection;

const REASON: &str = "model";

/// An erasure that has ended.
pub(super) struct Erased {
    stream: &'static str,
    /// The indexes in the log of the events that it names.
    named: BTreeSet<usize>,
    /// Its first report that was not pending.
    report: Report,
}

impl World {
    /// Runs an erasure to its end, and checks its report. Returns `None` if it is rejected.
    pub(super) async fn erase(
        &mut self,
        stream: &'static str,
        subject: Subject,
        rebuild: bool,
        emitted: bool,
    ) -> Result<Option<Erased>> {
        let requested = match subject {
            Subject::Event { revision } => {
                let stream = stream.to_owned();
                erasures::Subject::events([EventReference::Revision { stream, revision }])
            }
            Subject::Stream { tombstone } => erasures::Subject {
                tombstone,
                ..erasures::Subject::stream(stream)
            },
        };
        let request = Request {
            rebuild,
            emitted,
            ..Request::new(requested, REASON)
        };
        let found = match self.node.admin.erasures().start(&request).await {
            Err(error) if error.kind() == Kind::NotFound => Outcome::Rejected,
            result => outcome(result)?,
        };

        let erasure = Erasure {
            stream,
            subject,
            emitted,
        };
        let before = self.model.clone();
        same_outcome(found, self.model.erase(erasure.clone()))?;
        if found == Outcome::Rejected {
            return Ok(None);
        }

        let report = self.wait_for_erasure(request.id).await?;
        let named = before.named_by(&erasure);
        let expectation = Expectation {
            erasure: &erasure,
            before: &before,
            named: &named,
            outside: &self.outside,
        };
        expectation
            .check(&report)
            .with_context(|| format!("{report:#?}"))?;

        let erased = Erased {
            stream,
            named: named.into_iter().collect(),
            report,
        };
        self.check_states(&erased).await?;
        Ok(Some(erased))
    }

    /// Confirms the manual rows of an erasure that has just ended, and retries it. The job finds the same again,
    /// so the rows must stay closed.
    pub(super) async fn confirm_and_retry(&mut self, erased: &Erased) -> Result<()> {
        let erasures = self.node.admin.erasures();
        let id = erased.report.id;

        // Each confirmation closes exactly its row.
        let mut open = manual_keys(&erased.report);
        while let Some(key) = open.pop() {
            let report = erasures.confirm(id, &[key], REASON).await?;
            ensure!(
                manual_keys(&report) == open,
                "only {open:?} must be left: {report:#?}"
            );
        }
        for row in &erased.report.copies {
            if row.shared && row.state == State::Manual {
                self.outside.confirmed.insert(row.key.clone());
            }
        }
        let confirmed = self.wait_until_done(id).await?;

        erasures.retry(id, Retry::default()).await?;
        let retried = self.wait_until_done(id).await?;
        ensure!(
            retried.completed_at >= confirmed.completed_at,
            "the retry was completed before the confirmation: {retried:#?}"
        );

        // A confirmation changes no state, so the first report still describes them.
        self.check_states(erased).await
    }

    /// Waits for an erasure that must have no manual row.
    async fn wait_until_done(&self, id: Uuid) -> Result<Report> {
        let report = self.wait_for_erasure(id).await?;
        check_state(&report).with_context(|| format!("{report:#?}"))?;
        ensure!(report.state() == State::Done, "not done: {report:#?}");
        Ok(report)
    }

    /// Checks the states of all projections against the rows of a report.
    async fn check_states(&mut self, erased: &Erased) -> Result<()> {
        let report = &erased.report;
        let rebuild = report.rebuild;
        self.run_projections().await?;
        let projections: Vec<Projection> = self.model.projections.keys().copied().collect();
        for projection in projections {
            let is_manual = report.copies.iter().any(|copy| {
                let is_of_projection =
                    copy.kind == PROJECTION_STATES && copy.name == projection.name();
                is_of_projection && copy.state == State::Manual
            });
            // The model keeps the states of a manual projection, so the checks assert that the node does.
            if is_manual {
                let is_correctable = rebuild || projection == Projection::Carts;
                ensure!(!is_correctable, "{projection:?} is manual: {report:#?}");
                continue;
            }
            let may_change = |partition: &str| match projection {
                Projection::Carts => partition == erased.stream,
                // It can have received the event through a link in any partition.
                Projection::Lists => true,
                Projection::Invoices | Projection::Everything => rebuild,
            };
            self.adopt_states(projection, &erased.named, may_change)
                .await?;
        }
        Ok(())
    }

    /// Checks the states of a projection that an erasure reports as done. Each must be folded again from
    /// the remaining events, or be unchanged and never have received an erased one.
    async fn adopt_states(
        &mut self,
        projection: Projection,
        erased: &BTreeSet<usize>,
        may_change: impl Fn(&str) -> bool,
    ) -> Result<()> {
        let projections = self.node.admin.projections();
        let page = projections
            .partitions(&projection.name(), "", None, 0)
            .await?;
        let found = parse_states(page.partitions)?;
        let before = &self.model.projections[&projection];
        let refolded = projection.recompute(&self.model, before.factor);

        let mut after = before.clone();
        for partition in before.states.keys().chain(refolded.states.keys()) {
            let state = found.get(partition);
            let sources = before.sources.get(partition);
            let had_erased = sources.is_some_and(|indexes| !indexes.is_disjoint(erased));
            if !had_erased && state == before.states.get(partition) {
                continue;
            }
            let expected = refolded.states.get(partition);
            ensure!(
                may_change(partition) && state == expected,
                "partition {partition:?} of {projection:?} is reported done\n  node:     {state:?}\n  \
                 before:   {:?}\n  refolded: {expected:?}",
                before.states.get(partition)
            );

            match expected {
                Some(state) => after.states.insert(partition.clone(), *state),
                None => after.states.remove(partition),
            };
            let sources = refolded.sources.get(partition).cloned().unwrap_or_default();
            after.sources.insert(partition.clone(), sources);
        }
        self.model.projections.insert(projection, after);
        Ok(())
    }

    /// Waits until an erasure is manual, or is done and has its time of completion.
    async fn wait_for_erasure(&self, id: Uuid) -> Result<Report> {
        let erasures = self.node.admin.erasures();
        eventually("the erasure has finished", async || {
            let report = erasures.status(id).await?;
            let has_ended = report.state() == State::Manual || report.completed_at.is_some();
            Ok(has_ended.then_some(report))
        })
        .await
    }

    /// Waits for all erasures. A restored node runs the jobs of later ones again, and scrubs its files.
    pub(super) async fn wait_for_erasures(&self) -> Result<()> {
        let page = self.node.admin.erasures().list(100, None).await?;
        for report in page.erasures {
            self.wait_for_erasure(report.id).await?;
        }
        Ok(())
    }

    pub(super) async fn place_hold(&mut self, scope: &'static str, immutable: bool) -> Result<()> {
        let hold = Hold {
            name: format!("hold-{}", self.next_number()),
            scope,
            immutable,
        };
        let scope = if hold.is_prefix() {
            erasures::Scope::Prefix(scope.to_owned())
        } else {
            erasures::Scope::Stream(scope.to_owned())
        };
        let request = erasures::Hold {
            name: hold.name.clone(),
            scope,
            reason: REASON.to_owned(),
            immutable,
        };
        self.node.admin.holds().place(&request).await?;
        self.model.holds.push(hold);
        self.forget_steps();
        Ok(())
    }

    pub(super) async fn lift_hold(&mut self, back: usize) -> Result<()> {
        let Some(lifted) = from_the_end(&self.model.holds, back).cloned() else {
            return Ok(());
        };
        self.node.admin.holds().lift(&lifted.name).await?;
        self.model.holds.retain(|hold| *hold != lifted);
        self.forget_steps();
        Ok(())
    }

    /// Prevents a restore to an earlier step. The model lacks the rules by which a restore merges the
    /// holds of that step with later ones.
    fn forget_steps(&mut self) {
        self.steps.clear();
    }
}

fn manual_keys(report: &Report) -> Vec<String> {
    let manual = report
        .copies
        .iter()
        .filter(|row| row.state == State::Manual);
    manual.map(|row| row.key.clone()).collect()
}
