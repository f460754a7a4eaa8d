//! The reasons why work that a cluster resumes does not run: erasures, scavenges, projections and consumer groups.

/// The reason why work does not run. It is useless to wait for such work until an operator intervenes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    /// It is suspended or cancelled, until an operator retries it.
    Suspended,
    /// The responding node was started with the option `pause_work`.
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
}

/// Splits a status such as `Running/Suspended`, `Faulted (Enabled)` or `Live, WaitingForPermission`.
pub(crate) fn words_of(status: &str) -> impl Iterator<Item = &str> {
    status.split(|character: char| !character.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_word_of_a_status_is_a_halt() {
        let of = Halt::of_status;
        assert_eq!(of("Running/Suspended"), Some(Halt::Suspended));
        assert_eq!(of("Paused, WaitingForPermission"), Some(Halt::Paused));
        assert_eq!(of("Running/NotSuspended"), None);
        assert_eq!(of(""), None);
    }
}
