//! Notices that the source of an import has authors. They are lost, because the author of every imported
//! event is the importer.

use std::sync::OnceLock;

/// The authors of the events that are sent.
#[derive(Default)]
pub(super) struct Authors {
    /// Empty if the target records no author, or if the importer is unknown.
    importer: String,
    first_lost: OnceLock<String>,
}

impl Authors {
    pub(super) fn new(importer: String) -> Authors {
        Authors {
            importer,
            first_lost: OnceLock::new(),
        }
    }

    /// Notes the author that an event has in the source.
    pub(super) fn note(&self, author: Option<&str>) {
        if let Some(author) = author
            && author != self.importer
        {
            self.first_lost.get_or_init(|| author.to_owned());
        }
    }

    /// Returns the warning, if an event has had another author than the importer.
    pub(super) fn warning(&self) -> Option<String> {
        let example = self.first_lost.get()?;
        Some(format!(
            "the authors in the source, such as {example:?}, were not imported. The author of an imported event is \
             the account that imports it, also for a script that checks event.createdBy. A backup keeps the authors"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_author_than_the_importer_is_lost() {
        let authors = Authors::new("admin".to_owned());
        authors.note(None);
        authors.note(Some("admin"));
        assert_eq!(authors.warning(), None);

        authors.note(Some("bank"));
        assert!(authors.warning().expect("a warning").contains("bank"));
    }
}
