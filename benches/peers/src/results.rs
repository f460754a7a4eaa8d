//! The measured figures, and the verdicts on the bars.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::contestant::Contestant;
use crate::disk::Disk;
use crate::measure::Figures;
use crate::rows::{Claim, Figure, Row};

/// A mixed load is overloaded if less than this share of its appends completed on schedule, or if
/// the system needed longer than this to finish its work afterwards.
const ON_SCHEDULE_SHARE_MIN: f64 = 0.95;
const DRAIN_MS_MAX: f64 = 1_000.0;

/// All results of one run, as written to `results.json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    pub(crate) machine: String,
    pub(crate) versions: BTreeMap<Contestant, String>,
    pub(crate) disk_before: Disk,
    pub(crate) disk_after: Option<Disk>,
    /// Results by the name of their row.
    pub(crate) rows: BTreeMap<String, RowResults>,
}

/// The results of one row. No system has both figures and a failure.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct RowResults {
    /// Durations and sizes of the measurements, as a sentence.
    pub(crate) conditions: String,
    /// The figures of each round, in order.
    pub(crate) rounds: BTreeMap<Contestant, Vec<Figures>>,
    /// The error of each system that failed.
    pub(crate) failures: BTreeMap<Contestant, String>,
}

/// One figure over all rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

/// Verdict on the claims of a bar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Met,
    Missed,
    /// There are no claims, or a system that they name did not take part.
    Open,
}

/// Verdict on one figure of Annals, compared with the baseline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The medians differ by more than the spread, in favour of Annals.
    Better,
    WithinSpread,
    Worse,
    /// One of the two has fewer than two rounds, so there is no spread.
    Unknown,
}

impl RowResults {
    pub(crate) fn add(&mut self, contestant: Contestant, figures: Figures) {
        self.rounds.entry(contestant).or_default().push(figures);
    }

    /// Records a failure. The system's earlier rounds are discarded, so that it meets no target.
    pub(crate) fn fail(&mut self, contestant: Contestant, error: String) {
        self.rounds.remove(&contestant);
        self.failures.insert(contestant, error);
    }

    /// Returns the systems that were measured or have failed.
    pub(crate) fn contestants(&self) -> BTreeSet<Contestant> {
        let all = self.rounds.keys().chain(self.failures.keys());
        all.copied().collect()
    }

    /// Returns the figures that any system has.
    pub(crate) fn figures(&self) -> BTreeSet<Figure> {
        let rounds = self.rounds.values().flatten();
        rounds.flat_map(Figures::keys).copied().collect()
    }

    pub(crate) fn round_count(&self, contestant: Contestant) -> usize {
        self.rounds.get(&contestant).map_or(0, Vec::len)
    }

    /// Returns the number of rounds in which the system did not keep up with the offered load.
    pub(crate) fn overloaded_rounds(&self, contestant: Contestant) -> usize {
        let rounds = self.rounds.get(&contestant).into_iter().flatten();
        rounds.filter(|figures| is_overloaded(figures)).count()
    }

    /// Compares Annals with the baseline. The spread is the wider of their two ranges.
    pub(crate) fn change(&self, figure: Figure) -> Change {
        let annals = self.spread(Contestant::Annals, figure);
        let baseline = self.spread(Contestant::Baseline, figure);
        let (Some(annals), Some(baseline)) = (annals, baseline) else {
            return Change::Unknown;
        };
        if self.round_count(Contestant::Annals) < 2 || self.round_count(Contestant::Baseline) < 2 {
            return Change::Unknown;
        }
        let spread = f64::max(annals.max - annals.min, baseline.max - baseline.min);
        let increase = annals.median - baseline.median;
        if increase.abs() <= spread {
            Change::WithinSpread
        } else if (increase > 0.0) == figure.more_is_better() {
            Change::Better
        } else {
            Change::Worse
        }
    }

    /// Returns none if it was not measured.
    pub(crate) fn spread(&self, contestant: Contestant, figure: Figure) -> Option<Spread> {
        let rounds = self.rounds.get(&contestant)?;
        let mut values: Vec<f64> = rounds
            .iter()
            .filter_map(|figures| figures.get(&figure).copied())
            .collect();
        values.sort_by(f64::total_cmp);
        let min = *values.first()?;
        let max = *values.last()?;
        let middle = values.len() / 2;
        let median = if values.len() % 2 == 1 {
            values[middle]
        } else {
            (values[middle - 1] + values[middle]) / 2.0
        };
        Some(Spread { median, min, max })
    }

    /// Returns Annals' median divided by this system's.
    pub(crate) fn ratio(&self, contestant: Contestant, figure: Figure) -> Option<f64> {
        let own = self.spread(Contestant::Annals, figure)?.median;
        Some(own / self.spread(contestant, figure)?.median)
    }

    /// Checks these claims for Annals, by the medians.
    pub(crate) fn verdict(&self, figure: Figure, claims: &[Claim]) -> Verdict {
        let answers: Option<Vec<bool>> = claims
            .iter()
            .map(|claim| self.holds(figure, *claim))
            .collect();
        match answers {
            Some(answers) if answers.is_empty() => Verdict::Open,
            Some(answers) if answers.iter().all(|holds| *holds) => Verdict::Met,
            Some(_) => Verdict::Missed,
            None => Verdict::Open,
        }
    }

    fn holds(&self, figure: Figure, claim: Claim) -> Option<bool> {
        let median = |contestant| self.spread(contestant, figure).map(|spread| spread.median);
        let own = median(Contestant::Annals)?;
        Some(match claim {
            Claim::AtLeast(bound) => own >= bound,
            Claim::AtMost(bound) => own <= bound,
            Claim::TimesAtLeast(times, others) => {
                let others: Option<Vec<f64>> = others.iter().map(|other| median(*other)).collect();
                own >= times * others?.into_iter().fold(0.0, f64::max)
            }
            Claim::TimesAtMost(times, other) => own <= times * median(other)?,
        })
    }
}

/// True if a system did not keep up with the offered load in this round.
pub(crate) fn is_overloaded(figures: &Figures) -> bool {
    let Some(offered) = figures.get(&Figure::OfferedRate) else {
        return false;
    };
    figures[&Figure::Rate] < ON_SCHEDULE_SHARE_MIN * offered
        || figures[&Figure::DrainMs] > DRAIN_MS_MAX
}

impl Results {
    pub(crate) fn row(&self, row: &Row) -> Option<&RowResults> {
        self.rows.get(row.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results() -> RowResults {
        let mut results = RowResults::default();
        for (contestant, rates) in [
            (Contestant::Annals, [30.0, 10.0, 20.0]),
            (Contestant::Etcd, [5.0, 6.0, 4.0]),
        ] {
            for rate in rates {
                results.add(contestant, Figures::from([(Figure::Rate, rate)]));
            }
        }
        results
    }

    #[test]
    fn the_median_and_the_ratio_do_not_depend_on_the_order_of_rounds() {
        let spread = results()
            .spread(Contestant::Annals, Figure::Rate)
            .expect("measured");
        assert_eq!((spread.median, spread.min, spread.max), (20.0, 10.0, 30.0));
        assert_eq!(results().ratio(Contestant::Etcd, Figure::Rate), Some(4.0));
    }

    #[test]
    fn a_bar_is_met_missed_or_open() {
        let verdict = |claims: &[Claim]| results().verdict(Figure::Rate, claims);
        assert_eq!(
            verdict(&[
                Claim::TimesAtLeast(4.0, &[Contestant::Etcd]),
                Claim::AtLeast(20.0)
            ]),
            Verdict::Met
        );
        assert_eq!(
            verdict(&[
                Claim::TimesAtLeast(4.0, &[Contestant::Etcd]),
                Claim::AtLeast(21.0)
            ]),
            Verdict::Missed
        );
        assert_eq!(
            verdict(&[Claim::TimesAtMost(4.0, Contestant::Nats)]),
            Verdict::Open,
            "NATS was not there"
        );
        assert_eq!(verdict(&[]), Verdict::Open);
    }

    #[test]
    fn a_system_that_failed_meets_no_target() {
        let mut results = results();
        results.fail(Contestant::Annals, "a wrong revision".to_owned());
        let verdict = results.verdict(Figure::Rate, &[Claim::AtLeast(1.0)]);
        assert_eq!(verdict, Verdict::Open);
        assert!(results.contestants().contains(&Contestant::Annals));
    }

    #[test]
    fn a_change_counts_only_beyond_the_spread() {
        let change = |figure, annals: &[f64]| {
            let mut results = RowResults::default();
            for value in [95.0, 105.0] {
                results.add(Contestant::Baseline, Figures::from([(figure, value)]));
            }
            for value in annals {
                results.add(Contestant::Annals, Figures::from([(figure, *value)]));
            }
            results.change(figure)
        };
        assert_eq!(change(Figure::Rate, &[90.0, 92.0]), Change::WithinSpread);
        assert_eq!(change(Figure::Rate, &[88.0, 90.0]), Change::Worse);
        assert_eq!(change(Figure::P99Ms, &[88.0, 90.0]), Change::Better);
        assert_eq!(change(Figure::P99Ms, &[110.0, 112.0]), Change::Worse);
        assert_eq!(change(Figure::Rate, &[10.0]), Change::Unknown);
    }

    #[test]
    fn late_appends_or_a_long_drain_mean_overload() {
        let overloaded = |rate, drain| {
            is_overloaded(&Figures::from([
                (Figure::OfferedRate, 1_000.0),
                (Figure::Rate, rate),
                (Figure::DrainMs, drain),
            ]))
        };
        assert!(!overloaded(990.0, 20.0));
        assert!(overloaded(900.0, 20.0));
        assert!(overloaded(990.0, 1_500.0));
    }
}
