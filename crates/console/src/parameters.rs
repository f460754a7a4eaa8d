//! Query parameters, form fields, and names in URL paths.

use std::str::FromStr;

use annals_client::when::{self, InvalidTime};
use annals_client::{Direction, Place};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::problem::{HttpProblem, Result};

/// No form has this many fields. Further parameters are ignored, so the API rejects such a request.
pub(crate) const PARAMETERS_MAX: usize = 64;
/// The characters that are percent-encoded in a path segment.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'$');

/// The parameters of a request. If a name occurs more than once, the first value counts.
#[derive(Clone, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Parses a URL-encoded form and a query string. The form takes precedence.
    pub(crate) fn parse(form: &[u8], query: Option<&str>) -> Self {
        let form = form_urlencoded::parse(form);
        let query = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
        let mut pairs = Vec::new();
        for (name, value) in form.chain(query).take(PARAMETERS_MAX) {
            // Browsers send the line breaks of a text area as CRLF.
            pairs.push((name.into_owned(), value.replace("\r\n", "\n")));
        }
        Parameters(pairs)
    }

    /// Names the segments of a path after the placeholders of its route, such as `/streams/{name}`.
    pub(crate) fn of_path(pattern: &str, segments: Vec<String>) -> Self {
        let mut pairs = Vec::new();
        for (part, segment) in pattern.split('/').skip(1).zip(segments) {
            if part.starts_with('{') {
                pairs.push((part.trim_matches(['{', '}']).to_owned(), segment));
            }
        }
        Parameters(pairs)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns a URL with these parameters, some of them replaced. An empty value removes a parameter.
    pub(crate) fn url_with(&self, path: &str, changes: &[(&str, &str)]) -> String {
        let mut params = Vec::new();
        for (name, value) in self.iter() {
            let is_replaced = changes.iter().any(|(changed, _)| *changed == name);
            // `done` shows the confirmation of an action, and with `partial` the script requests only a
            // part of a page. Each applies to one request.
            if !is_replaced && !matches!(name, "done" | "partial") {
                params.push((name, value));
            }
        }
        params.extend_from_slice(changes);
        url(path, &params)
    }

    /// Returns a value as it was sent. All other getters treat an empty value as a missing one.
    pub(crate) fn raw(&self, name: &str) -> Option<&str> {
        let (_, value) = self.iter().find(|(key, _)| *key == name)?;
        Some(value)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.raw(name).filter(|value| !value.is_empty())
    }

    /// Returns all values of a parameter that can be repeated, except empty ones.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.iter()
            .filter(move |(key, value)| *key == name && !value.is_empty())
            .map(|(_, value)| value)
    }

    /// Returns a value, or the empty string if it is missing.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.raw(name).unwrap_or_default()
    }

    /// Returns true if the value is `true`.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        self.get(name)
            .ok_or_else(|| HttpProblem::invalid(format!("`{name}` is required")))
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        match text.trim().parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err(HttpProblem::invalid(format!(
                "`{name}` must be a non-negative integer"
            ))),
        }
    }

    /// Parses the parameter `direction`.
    pub(crate) fn direction(&self, default: Direction) -> Result<Direction> {
        match self.get("direction") {
            None => Ok(default),
            Some("forwards") => Ok(Direction::Forwards),
            Some("backwards") => Ok(Direction::Backwards),
            Some(_) => Err(HttpProblem::invalid(
                "`direction` must be forwards or backwards",
            )),
        }
    }

    /// Parses the point in time as of which to read. A day or month means its end.
    pub(crate) fn point_in_time(&self, name: &str) -> Result<Option<Place>> {
        self.until(name)
    }

    /// Parses a lower bound, as [`when::since`] does.
    pub(crate) fn since(&self, name: &str) -> Result<Option<Place>> {
        self.place(name, when::since)
    }

    /// Parses an upper bound, as [`when::until`] does.
    pub(crate) fn until(&self, name: &str) -> Result<Option<Place>> {
        self.place(name, when::until)
    }

    fn place(
        &self,
        name: &str,
        parse: fn(&str) -> std::result::Result<Place, InvalidTime>,
    ) -> Result<Option<Place>> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        // The plus sign of an offset arrives as a space unless the caller has escaped it. It is restored
        // only after a time of day: `2026-01-31 12:00` is a time without a zone, not a day with an offset.
        let text = match text.trim().rsplit_once(' ') {
            Some((time, offset)) if time.contains(':') => format!("{time}+{offset}"),
            Some(_) | None => text.to_owned(),
        };
        match parse(&text) {
            Ok(place) => Ok(Some(place)),
            Err(error) => Err(HttpProblem::invalid(format!(
                "`{name}` is invalid: {error}"
            ))),
        }
    }
}

/// Returns a path with a query string. Parameters with an empty value are omitted.
pub(crate) fn url(path: &str, parameters: &[(&str, &str)]) -> String {
    let non_empty = parameters.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(non_empty)
        .finish();
    if query.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{query}")
    }
}

/// Encodes a name as one path segment.
///
/// Browsers remove the segments `.` and `..` even if they are percent-encoded, so these get a tilde.
pub(crate) fn segment(name: &str) -> String {
    match name {
        "." | ".." => format!("~{name}"),
        _ => utf8_percent_encode(name, ESCAPED).to_string(),
    }
}

/// Splits a path into its non-empty segments, and decodes them. The inverse of [`segment`].
pub(crate) fn segments(path: &str) -> Result<Vec<String>> {
    // In a link or a redirect, a browser would read such a path as the address of another host.
    if path.starts_with("//") {
        return Err(HttpProblem::invalid(
            "a path must start with a single slash",
        ));
    }
    let mut names = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" => {}
            "~." | "~.." => names.push(segment[1..].to_owned()),
            _ => match percent_decode_str(segment).decode_utf8() {
                Ok(name) => names.push(name.into_owned()),
                Err(_) => return Err(HttpProblem::invalid("the path is not valid UTF-8")),
            },
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::testing::params;

    #[test]
    fn every_name_round_trips_through_a_path() {
        for name in ["order-1", ".", "..", "~.", "a/b", "%2e", "ü ?#+", "$ce-x"] {
            let path = format!("/streams/{}", segment(name));
            let decoded = segments(&path).expect("a valid path");
            assert_eq!(decoded, ["streams", name]);
            assert_eq!(
                Parameters::of_path("/streams/{name}", decoded).text("name"),
                name
            );
        }
    }

    #[test]
    fn paths_that_name_a_host_or_are_not_utf8_are_rejected() {
        assert!(segments("//evil.example").is_err());
        assert!(segments("/streams/%ff").is_err());
    }

    #[test]
    fn the_form_overrides_the_query_even_with_an_empty_value() {
        let params = Parameters::parse(b"a=1%0D%0A2&b=", Some("a=3&b=4&c=true"));
        assert_eq!(params.get("a"), Some("1\n2"));
        assert_eq!(params.raw("b"), Some(""));
        assert_eq!(params.get("b"), None);
        assert!(params.required("b").is_err());
        assert!(params.flag("c"));
    }

    #[test]
    fn the_number_of_parameters_is_bounded() {
        assert_eq!(params(&"a=1&".repeat(1_000)).iter().count(), PARAMETERS_MAX);
    }

    #[test]
    fn an_invalid_number_is_an_error_and_a_missing_one_is_not() {
        let number = |query: &str| params(query).number::<u64>("n").ok();
        assert_eq!(number("n=+7+"), Some(Some(7)));
        assert_eq!(number("n="), Some(None));
        assert_eq!(number("n=-1"), None);
    }

    #[test]
    fn a_point_in_time_is_a_position_or_a_time_with_a_zone() {
        let at = |query: &str| params(query).point_in_time("at").ok().flatten();
        let time = UNIX_EPOCH + Duration::new(60, 900);
        assert_eq!(at("at=5"), Some(Place::Position(5)));
        assert_eq!(at("at=1970-01-01T01:01:00+01:00"), Some(Place::Time(time)));
        for without_zone in ["at=1970-01-01T01:01:00", "at=2026-01-31+12:00"] {
            assert!(params(without_zone).point_in_time("at").is_err());
        }
    }

    #[test]
    fn a_url_escapes_values_and_omits_empty_ones() {
        assert_eq!(
            url("/search", &[("type", ""), ("text", "a&b")]),
            "/search?text=a%26b"
        );
        assert_eq!(url("/search", &[("type", "")]), "/search");
    }
}
