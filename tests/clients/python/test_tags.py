"""Rules that span streams, with nothing but tags and checks (docs/concepts/consistency-boundaries.md)."""

import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest
from kurrentdbclient.events import NewRecord, StreamStateCheck
from kurrentdbclient.exceptions import ConsistencyChecksFailedError, KurrentDBClientError, NotFoundError
from support import ANY, NO_STREAM, event, fresh, fresh_word, is_missing

SEATS = 5
COURSES_PER_STUDENT = 3


def tagged(stream: str, tags, data=None) -> NewRecord:
    """This client allows only strings as properties, so the list is encoded twice."""
    metadata = json.dumps({"$tags": json.dumps(tags)}).encode()
    return NewRecord(stream_name=stream, type="StudentEnrolled", data=json.dumps(data).encode(), metadata=metadata)


def read_tag(client, tag: str, until: int | None = None) -> tuple[list, StreamStateCheck]:
    """Returns the data of the events with a tag, and the check that there is no newer one.

    `until` is the revision that a failed check has reported.
    """
    index = f"$tag-{tag}"
    try:
        found = client.get_stream(index if until is None else f"$at-..{until}@{index}", resolve_links=True)
    except NotFoundError:
        found = ()
    last_seen = found[-1].link.stream_position if found else NO_STREAM
    return [json.loads(each.data) for each in found], StreamStateCheck(index, last_seen if until is None else until)


@dataclass
class School:
    client: object
    stream: str

    def decide(self, course: str, student: str):
        """Returns the record and the checks of an enrolment, or None if a rule forbids it."""
        of_course, course_check = read_tag(self.client, course)
        of_student, student_check = read_tag(self.client, student)
        if len(of_course) >= SEATS or len(of_student) >= COURSES_PER_STUDENT or [course, student] in of_course:
            return None
        return tagged(self.stream, [course, student], [course, student]), [course_check, student_check]

    def enrol(self, course: str, student: str) -> bool:
        # Each conflict is caused by another enrolment in this course or of this student.
        for _ in range(SEATS + COURSES_PER_STUDENT + 1):
            decision = self.decide(course, student)
            if decision is None:
                return False
            try:
                self.client.append_records(*decision)
                return True
            except ConsistencyChecksFailedError:
                continue
        raise AssertionError(f"more conflicts than enrolments for {course} and {student}")


@pytest.fixture
def school(client) -> School:
    return School(client, fresh("enrolments"))


def test_racing_enrolments_exceed_no_limit(client, school):
    courses = [f"course:{fresh_word()}" for _ in range(4)]
    students = [f"student:{fresh_word()}" for _ in range(8)]
    wishes = [(course, student) for student in students for course in courses]
    with ThreadPoolExecutor(8) as pool:
        granted = list(pool.map(lambda wish: school.enrol(*wish), wishes))

    enrolled = [tuple(json.loads(each.data)) for each in client.get_stream(school.stream)]
    assert sorted(enrolled) == sorted(wish for wish, is_granted in zip(wishes, granted, strict=True) if is_granted)
    taken = Counter(tag for enrolment in enrolled for tag in enrolment)
    assert max(taken[course] for course in courses) == SEATS
    assert max(taken[student] for student in students) == COURSES_PER_STUDENT
    for course, student in set(wishes) - set(enrolled):
        assert taken[course] == SEATS or taken[student] == COURSES_PER_STUDENT


def test_only_decisions_with_a_common_tag_conflict(client, school):
    maths, art, ann, bob = (fresh_word() for _ in range(4))
    first = school.decide(maths, ann)
    same_student = school.decide(art, ann)
    unrelated = school.decide(art, bob)
    position = client.append_records(*first).commit_position

    with pytest.raises(ConsistencyChecksFailedError) as conflict:
        client.append_records(*same_student)
    failures = [failure.stream_state_failure for failure in conflict.value.failures]
    assert [(failure.stream_name, failure.actual_state) for failure in failures] == [(f"$tag-{ann}", position)]
    client.append_records(*unrelated)

    # A retry gets the first reply, although its checks fail by now.
    assert client.append_records(*first).commit_position == position
    assert len(client.get_stream(school.stream)) == 2


@pytest.mark.parametrize("removal", ["delete", "tombstone", "truncate"])
@pytest.mark.parametrize("earlier", [[], ["kept"]], ids=["only", "newest"])
def test_a_conflict_with_a_hidden_event_reports_a_revision_that_passes(client, removal, earlier):
    tag = fresh_word()
    for data in earlier:
        client.append_records(tagged(fresh(), [tag], data))
    removed = fresh()
    position = client.append_records(tagged(removed, [tag], "removed")).commit_position
    if removal == "delete":
        client.delete_stream(removed, current_version=ANY)
    elif removal == "tombstone":
        client.tombstone_stream(removed, current_version=ANY)
    else:
        client.set_stream_metadata(removed, metadata={"$tb": 1})

    # The last revision that a read shows does not pass.
    seen, check = read_tag(client, tag)
    assert seen == earlier
    with pytest.raises(ConsistencyChecksFailedError) as conflict:
        client.append_records(tagged(fresh(), [tag], "new"), check)
    reported = conflict.value.failures[0].stream_state_failure.actual_state
    assert reported == position

    # The reported one does, but only until another event has the tag.
    seen, check = read_tag(client, tag, until=reported)
    assert seen == earlier
    client.append_records(tagged(fresh(), [tag], "new"), check)
    with pytest.raises(ConsistencyChecksFailedError):
        client.append_records(tagged(fresh(), [tag], "late"), check)


def test_both_protocols_tag_alike_and_readers_get_a_list(client):
    stream = fresh()
    tag = fresh_word()
    client.append_records(tagged(stream, [tag]))
    client.append_events(stream, events=[event(metadata=json.dumps({"$tags": [tag]}).encode())], current_version=ANY)

    found = client.get_stream(f"$tag-{tag}", resolve_links=True)
    assert [json.loads(each.metadata)["$tags"] for each in found] == [[tag], [tag]]
    positions = [each.commit_position for each in client.get_stream(stream)]
    assert [each.link.stream_position for each in found] == positions


@pytest.mark.parametrize(
    "tags", ["one", 5, [5], [""], [str(number) for number in range(33)]], ids=lambda tags: f"{tags}"[:9]
)
def test_tags_that_would_not_be_indexed_are_rejected(client, tags):
    stream = fresh()
    with pytest.raises(KurrentDBClientError, match="tag"):
        client.append_records(tagged(stream, tags))
    assert is_missing(client, stream)
