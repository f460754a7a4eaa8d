"""The console's pages of events and streams. The server renders them, so the browser parses no content."""

import corpus
from support import assert_none


def test_lists_of_events(page, written):
    for stream in {event.stream for event in written.events} | {corpus.LINKS, corpus.ENTITY}:
        page(f"/streams/{stream}")
    # Other tests append after the corpus.
    end_of_corpus = page("/events", log="true", **{"from": written.sentinel.position})
    assert b"healthy-sentinel" in end_of_corpus, "the log lacks the sentinel"
    assert b"healthy-sentinel" in page("/events", tag=corpus.TAG), "the search lacks the sentinel"
    page("/streams")
    page("/correlations/sentinel")


def test_pages_of_single_events(page, written):
    # A page looks for these keys, and shows all others alike.
    keys = ["$correlationId", "$causationId"]
    endings = ["as data", "as metadata", "deep-arrays as a link", *(f"under {key}" for key in keys)]
    for event in written.named(*endings):
        page(f"/events/{event.position}")
    for event in written.named("raw-value as data", "deep-arrays as data", "markup as data", "overflow as data"):
        page(f"/events/{event.position}", **{"as": "text"})


def test_a_string_is_not_shown_as_the_json_that_it_contains(page, written):
    events = written.named("raw-value as data", "raw-value as metadata", "raw-value-lines as data")
    assert_none(
        [event.name for event in events if corpus.RAW_VALUE not in page(f"/events/{event.position}")], "changed"
    )


def test_pages_of_streams_with_metadata(page, written):
    for event in written.named("as stream metadata", "under owner of stream metadata"):
        page(f"/streams/{event.stream.removeprefix('$$')}")
