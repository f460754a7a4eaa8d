//! The reasons why work that a cluster resumes does not run: erasures, scavenges, projections and consumer groups.

use annals_proto::annals::v1::ListWorkReply;

/// The reason why work does not run. It is useless to wait for such work until an operator intervenes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    /// It is suspended or cancelled, until an operator retries it.
    Suspended,
    /// A member of the cluster has the option `pause_work`.
    Paused,
}

impl Halt {
    /// Returns the halt that the status of a projection or a consumer group reports. The official protocol
    /// has no field for it.
    pub fn of_status(status: &str) -> Option<Halt> {
        words_of(status).find_map(|word| match word {
            "Suspended" => Some(Halt::Suspended),
            "Paused" => Some(Halt::Paused),
            _ => None,
        })
    }

    /// Returns the halt of one piece of work, given the node's list of all halts.
    pub(crate) fn of_listed(listed: &ListWorkReply, kind: &str, name: &str) -> Option<Halt> {
        let mut halted = listed.work.iter();
        if halted.any(|work| work.kind == kind && work.name == name) {
            Some(Halt::Suspended)
        } else if !listed.paused_by.is_empty() {
            Some(Halt::Paused)
        } else {
            None
        }
    }
}

/// Splits a status such as `Running/Suspended`, `Faulted (Enabled)` or `Live, WaitingForPermission`.
pub(crate) fn words_of(status: &str) -> impl Iterator<Item = &str> {
    status.split(|character: char| !character.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use annals_proto::annals::v1::Work;

    use super::*;

    #[test]
    fn a_pause_halts_the_work_that_is_not_listed() {
        let halt_of = |name: &str, paused_by: Vec<u64>| {
            let work = vec![Work {
                kind: "erasure".to_owned(),
                name: "listed".to_owned(),
                ..Work::default()
            }];
            Halt::of_listed(&ListWorkReply { work, paused_by }, "erasure", name)
        };
        assert_eq!(halt_of("other", vec![]), None);
        assert_eq!(halt_of("other", vec![2]), Some(Halt::Paused));
        assert_eq!(halt_of("listed", vec![2]), Some(Halt::Suspended));
    }

    #[test]
    fn only_a_whole_word_of_a_status_is_a_halt() {
        let of = Halt::of_status;
        assert_eq!(of("Running/Suspended"), Some(Halt::Suspended));
        assert_eq!(of("Paused, WaitingForPermission"), Some(Halt::Paused));
        assert_eq!(of("Running/NotSuspended"), None);
        assert_eq!(of(""), None);
    }
}
