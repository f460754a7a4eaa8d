"""The events, their tags and their streams."""

from annals_client import Codec
from pydantic import BaseModel, ConfigDict
from pydantic.alias_generators import to_camel


class Fact(BaseModel):
    """Stores the field `course_id` as `courseId`, like the tutorials in the other languages."""

    model_config = ConfigDict(frozen=True, alias_generator=to_camel, validate_by_name=True)


class CourseDefined(Fact):
    course_id: str
    title: str
    capacity: int


class StudentRegistered(Fact):
    student_id: str
    name: str
    email: str
    email_hash: str


class StudentEnrolled(Fact):
    course_id: str
    student_id: str


class StudentForgotten(Fact):
    student_id: str


Event = CourseDefined | StudentRegistered | StudentEnrolled | StudentForgotten
codec = Codec[Event](CourseDefined, StudentRegistered, StudentEnrolled, StudentForgotten)


def tags(event: Event) -> list[str]:
    match event:
        case CourseDefined():
            return [f"course:{event.course_id}"]
        case StudentRegistered():
            return [f"student:{event.student_id}", f"email:{event.email_hash}"]
        case StudentEnrolled():
            return [f"course:{event.course_id}", f"student:{event.student_id}"]
        case StudentForgotten():
            return [f"student:{event.student_id}"]


def stream(event: Event) -> str:
    match event:
        case CourseDefined() | StudentEnrolled():
            return f"course-{event.course_id}"
        case StudentRegistered():
            return f"student-{event.student_id}"  # Only this stream has personal data.
        case StudentForgotten():
            return f"forgotten-{event.student_id}"
