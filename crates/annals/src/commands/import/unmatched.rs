//! Finds the values of `--prefix` and `--rename` that match no stream of the source.

use std::sync::Mutex;

use super::lock::lock;

/// The values that have not matched so far.
pub(super) struct Unmatched(Mutex<Values>);

#[derive(Default)]
struct Values {
    prefixes: Vec<String>,
    /// The old names of the renamed streams.
    renamed: Vec<String>,
}

impl Unmatched {
    /// Tracks nothing if the source is read `after` a place other than 0, because an earlier run may
    /// have read the matches.
    pub(super) fn new(prefixes: &[String], renames: &[String], after: u64) -> Self {
        let mut values = Values::default();
        if after == 0 {
            let pairs = renames.iter().filter_map(|rename| rename.rsplit_once('='));
            values.renamed = pairs.map(|(old, _)| old.to_owned()).collect();
            values.prefixes = prefixes.to_vec();
        }
        Unmatched(Mutex::new(values))
    }

    /// Notes the stream of an event of the source.
    pub(super) fn note(&self, stream: &str) {
        let name = stream.strip_prefix("$$").unwrap_or(stream);
        let mut values = lock(&self.0);
        values
            .prefixes
            .retain(|prefix| !name.starts_with(prefix.as_str()));
        values.renamed.retain(|old| old != name);
    }

    /// Prints the warnings, once the whole source has been read.
    pub(super) fn report(&self) {
        for flag in self.flags() {
            eprintln!("warning: {flag} matches no stream of this import");
        }
    }

    fn flags(&self) -> Vec<String> {
        let values = lock(&self.0);
        let prefixes = values
            .prefixes
            .iter()
            .map(|prefix| format!("--prefix {prefix:?}"));
        let renamed = values.renamed.iter().map(|old| format!("--rename {old:?}"));
        prefixes.chain(renamed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_without_a_stream_remain() {
        let prefixes = ["order-", "odrer-"].map(str::to_owned);
        let renames = ["order-1=a", "order=b"].map(str::to_owned);
        let unmatched = Unmatched::new(&prefixes, &renames, 0);
        unmatched.note("$$order-1");
        assert_eq!(
            unmatched.flags(),
            ["--prefix \"odrer-\"", "--rename \"order\""]
        );
        assert!(Unmatched::new(&prefixes, &renames, 7).flags().is_empty());
    }
}
