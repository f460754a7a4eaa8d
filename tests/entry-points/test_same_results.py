"""A time, a position, a revision or a limit means the same at every entry point.

All reads select these events of one stream:

    a     2024-01-01T00:00:00Z
    b     2024-01-31T12:00:00.0000071Z
    c     2024-01-31T12:00:00.0000079Z
    d     2024-01-31T23:30:00Z
    e     2024-02-01T00:00:00Z
    f, g  one append, when the test starts
"""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from entry_points import ENTRY_POINTS, READER, TAG, NotExpressible, Read, Rejected, positions_in_page

ALL = "abcdefg"
REJECTED = "rejected"
BEYOND = 1_000_000

ROWS = [
    (Read(), ALL),
    (Read(backwards=True), "gfedcba"),
    # Positions.
    (Read(since="{b}", until="{d}"), "cd"),
    (Read(since="{b}", until="{d}", backwards=True), "dc"),
    (Read(since="{d}", until="{b}"), ""),
    (Read(since="0"), ALL),
    (Read(until="0"), ""),
    (Read(at="0"), ""),
    (Read(at="{c}"), "abc"),
    (Read(at="{c}", since="{a}", until="{e}"), "bc"),
    # A position inside an append.
    (Read(since="{f}"), "g"),
    (Read(until="{f}"), "abcdef"),
    (Read(at="{f}"), REJECTED),
    # Positions beyond the end of the log.
    *[(Read(since=str(beyond)), "") for beyond in (BEYOND, 2**63, 2**64 - 1)],
    *[(Read(until=str(beyond)), ALL) for beyond in (BEYOND, 2**64 - 1)],
    *[(Read(at=str(beyond)), REJECTED) for beyond in (BEYOND, 2**64 - 1)],
    (Read(since=str(BEYOND), backwards=True), ""),
    (Read(at="{c}", until=str(BEYOND)), "abc"),
    # The first event of a read or a subscription.
    (Read(start="c"), "cdefg"),
    (Read(start="c", backwards=True), "cba"),
    (Read(start=0), ALL),
    (Read(start="a", since="{c}"), "defg"),
    (Read(start="e", until="{c}", backwards=True), "cba"),
    *[(Read(start=beyond), "") for beyond in (BEYOND, 2**63, 2**64 - 1)],
    *[(Read(start=beyond, backwards=True), "gfedcba") for beyond in (BEYOND, 2**64 - 1)],
    (Read(follow=True, start="c"), "c"),
    (Read(follow=True, start=0), "a"),
    (Read(follow=True, since="{c}"), "d"),
    (Read(follow=True, since="2024-02"), "e"),
    (Read(follow=True, since=str(BEYOND)), REJECTED),
    (Read(follow=True, since="9000-01-01T00:00:00Z"), REJECTED),
    # Limits.
    (Read(limit=0), ""),
    (Read(limit=2), "ab"),
    (Read(limit=2, backwards=True, until="{d}"), "dc"),
    # A time covers its microsecond, unless it has a seventh digit.
    (Read(at="2024-01-31T12:00:00.000007Z"), "abc"),
    (Read(at="2024-01-31T12:00:00.0000071Z"), "ab"),
    (Read(at="2024-01-31T12:00:00.0000069Z"), "a"),
    (Read(since="2024-01-01T00:00:00Z", until="2024-02-01T00:00:00Z"), "bcde"),
    # Time zones, days, months and ages.
    (Read(at="2024-02-01 00:30+01:00"), "abcd"),
    (Read(at="2024-01-31"), "abcd"),
    (Read(at="2024-01-31Z"), "abcd"),
    (Read(at="2024-01-31+01:00"), "abc"),
    (Read(since="2024-01", until="2024-01"), "abcd"),
    (Read(at="1d"), "abcde"),
    (Read(since="1d"), "fg"),
    # Times before the first event and after the last.
    (Read(at="1960-01-01T00:00:00Z"), ""),
    (Read(since="1960-01-01T00:00:00Z", until="9999-12-31T23:59:59Z"), ALL),
    (Read(at="9000-01-01T00:00:00Z"), ALL),
    (Read(since="9000-01-01T00:00:00Z"), ""),
    # Invalid points in time.
    *[(Read(at=text), REJECTED) for text in ("2024-01-31T12:00:00", "2024-02-30", "-1", str(2**64))],
]


def result(entry_point, site, read):
    """Returns the names of the events, REJECTED or another error. None if the read cannot be expressed."""
    try:
        return site.names(entry_point(site, read))
    except NotExpressible:
        return None
    except Rejected:
        return REJECTED
    except Exception as error:
        return f"{type(error).__name__}: {error}"[:200]


def label(row):
    read, _ = row
    return " ".join(f"{name}={value}" for name, value in read.options().items()) or "everything"


@pytest.mark.parametrize(("read", "expected"), ROWS, ids=[label(row) for row in ROWS])
def test_every_entry_point_gives_the_same_result(site, read, expected):
    read = site.fill_in(read)
    with ThreadPoolExecutor(4) as pool:
        results = pool.map(lambda entry_point: result(entry_point, site, read), ENTRY_POINTS.values())
        results = {name: found for name, found in zip(ENTRY_POINTS, results, strict=True) if found is not None}

    assert len(results) >= 4, f"only {list(results)} can express this read"
    differences = [f"{name}: {found!r}" for name, found in results.items() if found != expected]
    assert not differences, "\n".join([f"expected {expected!r}, but got:", *differences])


def test_no_entry_point_omits_an_unreadable_match_unless_it_is_asked_to(site):
    query = {"items": [{"tags": [TAG]}]}
    index = f"$tag-{TAG}"

    with pytest.raises(Exception, match="Access Denied"):
        site.client.get_stream(index, resolve_links=True)
    for path, body in [("/api/query", json.dumps(query)), (f"/api/streams/{index}", None)]:
        assert site.nodes.request(path, body, user=READER).status == 403, path
    for arguments in [
        ["log", "read", "--query", json.dumps(query)],
        ["log", "tail", "--query", json.dumps(query), "--from=0", "--limit=5"],
        ["log", "tail", "--tag", TAG, "--from=0", "--limit=5"],
        ["stream", "read", index],
        ["stream", "read", index, "--since=2020-01"],
    ]:
        result = site.nodes.run(*arguments, user=READER)
        assert result.returncode != 0 and b"denied" in result.stderr.lower(), (arguments, result.stderr)

    page = site.request("/api/query", json.dumps(query | {"skipUnreadable": True}))
    assert site.names(positions_in_page(page)) == "abcde"
    events = site.command("log", "read", "--tag", TAG)
    assert site.names(event["position"] for event in events) == "abcde"


def test_a_scan_by_a_tag_warns_about_unreadable_events(site):
    assert b"may not read" in site.nodes.run("log", "read", "--tag", TAG, user=READER).stderr
    assert site.nodes.request("/api/events", None, user=READER, tag=TAG).headers["annals-unreadable"] == "true"
    export = site.nodes.request("/api/events", None, user=READER, tag=TAG, format="csv")
    assert export.headers["annals-unreadable"] == "true"
    statement = f"SELECT position FROM events WHERE '{TAG}' = ANY (tags)"
    [warning] = json.loads(site.request("/api/sql", json.dumps({"statement": statement})))["warnings"]
    assert "may not read" in warning
