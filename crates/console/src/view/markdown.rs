//! Renders the Markdown that is built into the program: error explanations, limits and option docs.
//!
//! The output contains no markup from the source. Raw HTML is escaped, images are reduced to their
//! alternative text, and a link is kept only if [`link_target`] allows it.

use maud::Html;
use pulldown_cmark::{CowStr, Event, Options, Parser, Tag, TagEnd};

use super::links;

/// Splits a document into its title, which is its first line, and its rendered body.
pub(crate) fn page(document: &str) -> (&str, Html) {
    let (first_line, body) = document.split_once('\n').unwrap_or_default();
    (first_line.trim_start_matches("# "), render(body))
}

/// Renders CommonMark with tables.
pub(crate) fn render(markdown: &str) -> Html {
    let mut events = Vec::new();
    // For each open link, whether its start tag was kept. An autolink can be nested in a link.
    let mut open_links = Vec::new();
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Html(html) | Event::InlineHtml(html) => events.push(Event::Text(html)),
            Event::Start(Tag::Image { .. }) | Event::End(TagEnd::Image) => {}
            Event::Start(Tag::Link {
                link_type,
                dest_url,
                title,
                id,
            }) => {
                let target = link_target(&dest_url);
                open_links.push(target.is_some());
                if let Some(target) = target {
                    let dest_url = CowStr::from(target);
                    events.push(Event::Start(Tag::Link {
                        link_type,
                        dest_url,
                        title,
                        id,
                    }));
                }
            }
            Event::End(TagEnd::Link) => {
                if open_links.pop() == Some(true) {
                    events.push(Event::End(TagEnd::Link));
                }
            }
            Event::Start(Tag::Table(_)) => {
                events.push(Event::Html(TABLE_CONTAINER.into()));
                // Column alignment needs `style` attributes, which the content security policy forbids.
                events.push(Event::Start(Tag::Table(Vec::new())));
            }
            Event::End(TagEnd::Table) => {
                events.push(Event::End(TagEnd::Table));
                events.push(Event::Html("</div>".into()));
            }
            other => events.push(other),
        }
    }

    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events.into_iter());
    Html::from_already_escaped(html)
}

/// Lets a table scroll horizontally, like those of [`super::parts::table`].
const TABLE_CONTAINER: &str =
    r#"<div class="scroll markdown" role="region" aria-label="Table" tabindex="0">"#;

/// Returns the URL for a link, or `None` if only its text may be shown.
///
/// Of the manual, the console serves only the error explanations.
fn link_target(destination: &str) -> Option<String> {
    if destination.starts_with("https://") || destination.starts_with("http://") {
        return Some(destination.to_owned());
    }
    let page = destination.strip_suffix(".md")?;
    if page.starts_with("ANN-") {
        Some(links::path("explain", page))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_is_the_title() {
        let (title, body) = page("# ANN-1: failed\n\n## What to do\n1. Run `annals <NAME>`.\n");
        assert_eq!(title, "ANN-1: failed");
        assert_eq!(
            body.into_string(),
            "<h2>What to do</h2>\n<ol>\n<li>Run <code>annals &lt;NAME&gt;</code>.</li>\n</ol>\n"
        );
    }

    #[test]
    fn raw_html_is_escaped() {
        for source in [
            "<script>alert(1)</script>",
            "text <img src=x onerror=alert(1)> text",
            "| a |\n|---|\n| <img src=x> |",
            "```\"><img>\n<script>\n```",
        ] {
            let html = render(source).into_string();
            assert!(html.contains("&lt;"), "{html}");
            assert!(
                !html.contains("<script") && !html.contains("<img"),
                "{html}"
            );
        }
    }

    #[test]
    fn unsafe_links_and_all_images_are_reduced_to_their_text() {
        for source in [
            "[text](javascript:alert(1))",
            "[text](JaVaScRiPt&#58;alert(1))",
            "[text](data:text/html,x)",
            "[text](//evil.example)",
            "[text](../guides/upgrade.md)",
            "[text][ref]\n\n[ref]: javascript:alert(1)",
            "![text](https://example.org/a.png)",
        ] {
            assert_eq!(render(source).into_string(), "<p>text</p>\n", "{source}");
        }
        assert_eq!(
            render("<javascript:x>").into_string(),
            "<p>javascript:x</p>\n"
        );
    }

    #[test]
    fn web_links_and_error_codes_stay_links() {
        let html = render("[a](https://example.org/) [b](ANN-1008.md)").into_string();
        assert!(
            html.contains(r#"<a href="https://example.org/">a</a>"#),
            "{html}"
        );
        assert!(
            html.contains(r#"<a href="/explain/ANN-1008">b</a>"#),
            "{html}"
        );
    }

    #[test]
    fn tables_have_no_inline_styles() {
        let html = render("| a | b |\n|---|--:|\n| 1 | 2 |").into_string();
        assert!(html.contains("<td>2</td>"), "{html}");
        assert!(!html.contains("style="), "{html}");
    }
}
