//! The history of a node's boots, which reveals an older copy of its disk.
//!
//! A data directory that was copied and later put back (a restored backup, a volume snapshot) holds
//! a valid identity, a valid log and a valid witness. The only thing wrong with it is that the node
//! has acknowledged more since. The node cannot detect that, but its peers can:
//!
//! - Every start of a node is a [`Boot`] with a number and a random name. It is
//!   durable in the identity file before anything is sent.
//! - A node's requests and responses carry its [`Lineage`]: the number of its boots, and the names
//!   of the last [`KEPT`].
//! - Every node remembers the latest boot of each peer (`peer_boots`). A lineage that lacks it
//!   belongs to a copy that was made before that boot.
//!
//! What this cannot catch:
//!
//! - a copy that was made *during* the latest boot that a peer remembers. The leader notices that
//!   it lacks entries that it acknowledged (`network::acks`), as long as the leader does not
//!   change;
//! - a peer that has been down or unreachable since before the copy was made remembers nothing
//!   newer. It admits an outdated node that reaches no other peer;
//! - a copy that was started more than [`KEPT`] times without reaching any peer that remembers.
//!   Boots older than the kept names are trusted, because otherwise a peer would permanently reject
//!   a node that restarted many times while that peer was offline.

use std::fmt;
use std::str::FromStr;

use uuid::Uuid;

/// The number of boots whose names are kept.
pub(crate) const KEPT: usize = 16;

/// One start of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Boot {
    /// The number of this start in its data directory, from 1.
    number: u64,
    name: Uuid,
}

impl Boot {
    /// Its random name.
    pub(crate) fn name(&self) -> Uuid {
        self.name
    }
}

/// The boots of a node. Empty if it was never started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    starts: u64,
    /// The latest first. Unused slots are nil.
    names: [Uuid; KEPT],
}

impl Lineage {
    /// Returns the lineage with one more boot of this name.
    #[must_use]
    pub(crate) fn started(mut self, name: Uuid) -> Lineage {
        self.starts += 1;
        self.names.rotate_right(1);
        self.names[0] = name;
        self
    }

    /// The latest boot.
    pub(crate) fn newest(&self) -> Option<Boot> {
        (self.starts > 0).then(|| Boot {
            number: self.starts,
            name: self.names[0],
        })
    }

    /// True if the lineage includes this boot. A boot older than the kept names is trusted.
    pub(crate) fn holds(&self, boot: &Boot) -> bool {
        let Some(since) = self.starts.checked_sub(boot.number) else {
            return false;
        };
        match usize::try_from(since)
            .ok()
            .and_then(|since| self.names.get(since))
        {
            Some(name) => *name == boot.name,
            None => true,
        }
    }

    fn kept(&self) -> &[Uuid] {
        &self.names[..usize::try_from(self.starts).unwrap_or(KEPT).min(KEPT)]
    }
}

impl fmt::Display for Boot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.number, self.name.simple())
    }
}

/// The text is not a valid boot or lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InvalidBoot;

impl FromStr for Boot {
    type Err = InvalidBoot;

    fn from_str(text: &str) -> Result<Self, InvalidBoot> {
        let (number, name) = text.split_once(' ').ok_or(InvalidBoot)?;
        let number = number
            .parse()
            .ok()
            .filter(|number| *number > 0)
            .ok_or(InvalidBoot)?;
        Ok(Boot {
            number,
            name: read_name(name)?,
        })
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.starts)?;
        self.kept()
            .iter()
            .try_for_each(|name| write!(f, " {}", name.simple()))
    }
}

impl FromStr for Lineage {
    type Err = InvalidBoot;

    fn from_str(text: &str) -> Result<Self, InvalidBoot> {
        let mut words = text.split(' ');
        let starts = words
            .next()
            .and_then(|starts| starts.parse().ok())
            .ok_or(InvalidBoot)?;
        let mut lineage = Lineage {
            starts,
            ..Lineage::default()
        };
        let kept = lineage.kept().len();
        for name in &mut lineage.names[..kept] {
            *name = read_name(words.next().ok_or(InvalidBoot)?)?;
        }
        if words.next().is_some() {
            Err(InvalidBoot)
        } else {
            Ok(lineage)
        }
    }
}

fn read_name(text: &str) -> Result<Uuid, InvalidBoot> {
    Uuid::try_parse(text)
        .ok()
        .filter(|name| !name.is_nil())
        .ok_or(InvalidBoot)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(starts: u128) -> Lineage {
        (1..=starts).fold(Lineage::default(), |lineage, name| {
            lineage.started(Uuid::from_u128(name))
        })
    }

    #[test]
    fn a_lineage_is_read_back_however_long_it_is() {
        for starts in [0, 1, 2, 15, 16, 17, 40] {
            let lineage = after(starts);
            assert_eq!(lineage.to_string().parse(), Ok(lineage), "{lineage}");
        }
        let boot = after(3).newest().expect("started");
        assert_eq!(boot.to_string().parse(), Ok(boot));
    }

    #[test]
    fn an_invalid_lineage_is_rejected() {
        let good = after(2).to_string();
        let nil = Uuid::nil().simple();
        for text in [
            "",
            "x",
            "1",
            "0 x",
            &format!("{good} {nil}"),
            &format!("1 {nil}"),
            &good[..good.len() - 1],
        ] {
            assert_eq!(text.parse::<Lineage>(), Err(InvalidBoot), "{text}");
        }
        assert_eq!(
            format!("0 {}", Uuid::from_u128(1)).parse::<Boot>(),
            Err(InvalidBoot)
        );
    }

    #[test]
    fn a_node_that_was_started_again_holds_its_earlier_boots() {
        let known = after(3).newest().expect("started");
        assert!(after(3).holds(&known));
        assert!(after(4).holds(&known));
        assert!(after(18).holds(&known));
    }

    #[test]
    fn a_copy_from_before_a_boot_lacks_it_however_it_is_started_since() {
        let known = after(3).newest().expect("started");
        let mut copy = after(2);
        assert!(!copy.holds(&known));
        for name in 0..KEPT as u128 {
            copy = copy.started(Uuid::from_u128(1_000 + name));
            assert!(!copy.holds(&known), "{copy}");
        }
        assert!(!Lineage::default().holds(&known));
    }

    #[test]
    fn a_boot_older_than_the_kept_names_is_trusted() {
        let known = after(3).newest().expect("started");
        assert!(after(3 + KEPT as u128).holds(&known));
    }
}
