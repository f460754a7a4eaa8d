//! The categories of a sink, whose streams depend on the naming conventions of the log.
//!
//! Parsing a definition needs no server, and assumes the default rule. Call
//! [`ConnectorDefinition::load_conventions`] before reading events for a definition. Once a connector
//! is defined, the conventions no longer change.

use annals_client::connectors::EventSelection;
use annals_client::conventions::{CategoryEnd, CategoryRule};
use annals_client::{Client, Error};

use super::{ConnectorDefinition, ConnectorRoute, InvalidConnector, LogSource};

impl ConnectorDefinition {
    /// Adapts the definition to the naming conventions of a log. It makes a request only for a sink
    /// that selects categories.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub async fn load_conventions(&mut self, client: &Client) -> Result<(), Error> {
        if let ConnectorRoute::Sink(source, _) = &mut self.route
            && !source.categories.is_empty()
        {
            let in_force = client.linearizable().conventions().await?;
            source.select_by(in_force.conventions.category());
        }
        Ok(())
    }

    /// Checks the categories of a sink, after [`ConnectorDefinition::load_conventions`].
    ///
    /// # Errors
    /// No stream can have one of them.
    pub fn check_categories(&self) -> Result<(), InvalidConnector> {
        let ConnectorRoute::Sink(source, _) = &self.route else {
            return Ok(());
        };
        let rule = source.category_rule;
        let mut categories = source.categories.iter();
        match categories.find(|name| !rule.is_category(name)) {
            Some(name) => Err(InvalidConnector(format!(
                "invalid category {name:?}: a category is {rule}. To select streams by a prefix, use `streams`"
            ))),
            None => Ok(()),
        }
    }
}

impl LogSource {
    /// Derives [`LogSource::selection`] from the settings.
    pub(crate) fn select_by(&mut self, rule: CategoryRule) {
        let mut prefixes = self.streams.clone();
        for category in &self.categories {
            prefixes.push(rule.prefix_of(category));
        }
        self.category_rule = rule;
        self.selection = EventSelection {
            prefixes,
            stream: self.stream.clone(),
            types: self.types.clone(),
        };
    }

    /// True if [`LogSource::selection`] includes a stream only because its category starts with a
    /// selected one, as `INV/2021/11` starts with `INV/2021`.
    pub(crate) fn is_in_longer_category(&self, stream: &str) -> bool {
        if self.categories.is_empty() || self.category_rule.end() == CategoryEnd::First {
            return false;
        }
        let category = self.category_rule.category_of(stream);
        let is_by_category = self
            .categories
            .iter()
            .any(|name| Some(name.as_str()) == category);
        let is_by_prefix = self
            .streams
            .iter()
            .any(|prefix| stream.starts_with(prefix.as_str()));
        let is_by_name = self.stream.as_deref() == Some(stream);
        !is_by_category && !is_by_prefix && !is_by_name
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{event, http_sink, map};

    fn is_selected(source: &str, end: &str, stream: &str) -> bool {
        let mut definition = http_sink(source, "");
        let ConnectorRoute::Sink(source, _) = &mut definition.route else {
            panic!("a sink");
        };
        source.select_by(CategoryRule::new("/", end).expect("a valid rule"));
        map(&definition, event(stream, "{}")).is_some()
    }

    #[test]
    fn a_category_that_no_stream_can_have_is_rejected() {
        let check = |source| http_sink(source, "").check_categories();
        assert!(check("categories = ['order']").is_ok());
        assert!(check("categories = ['order', 'order-a']").is_err());
    }

    #[test]
    fn categories_follow_the_rule_of_the_log() {
        let source = "categories = ['INV']";
        assert!(is_selected(source, "first", "INV/2021/11"));
        assert!(!is_selected(source, "first", "INV-1"));
        assert!(is_selected(source, "last", "INV/2021"));
        assert!(!is_selected(source, "last", "INV/2021/11"));

        let with_prefix = "categories = ['INV']\nstreams = ['INV/2021/']";
        assert!(is_selected(with_prefix, "last", "INV/2021/11"));
    }
}
