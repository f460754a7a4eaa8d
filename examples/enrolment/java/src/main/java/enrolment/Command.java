package enrolment;

import java.util.List;

/** The business rules. They use no clock and no I/O. */
interface Command {
    /** The decision depends on the events that have any of these tags. */
    List<String> tags();

    /** Returns the new events, or throws {@link Rejected}. */
    List<Event> decide(School school);

    final class Rejected extends RuntimeException {
        Rejected(String reason) {
            super(reason);
        }
    }

    record Enrol(String course, String student) implements Command {
        private static final int COURSES_PER_STUDENT = 3;

        public List<String> tags() {
            return List.of("course:" + course, "student:" + student);
        }

        public List<Event> decide(School school) {
            if (!school.capacities.containsKey(course)) {
                throw new Rejected("course not found");
            }
            if (!school.registered.contains(student)) {
                throw new Rejected("student not found");
            }
            var enrolment = new Event.StudentEnrolled(course, student);
            if (school.enrolments.contains(enrolment)) {
                return List.of(); // There is nothing to do.
            }
            if (school.seatsTaken(course) >= school.capacities.get(course)) {
                throw new Rejected("the course is full");
            }
            if (school.coursesTaken(student) >= COURSES_PER_STUDENT) {
                throw new Rejected("the student has too many courses");
            }
            return List.of(enrolment);
        }
    }

    record Define(String course, String title, int capacity) implements Command {
        public List<String> tags() {
            return List.of("course:" + course);
        }

        public List<Event> decide(School school) {
            if (school.capacities.containsKey(course)) {
                throw new Rejected("the id is in use");
            }
            return List.of(new Event.CourseDefined(course, title, capacity));
        }
    }

    record Register(String student, String name, String email, String emailHash) implements Command {
        public List<String> tags() {
            return List.of("student:" + student, "email:" + emailHash);
        }

        public List<Event> decide(School school) {
            if (school.registered.contains(student) || school.forgotten.contains(student)) {
                throw new Rejected("the id is in use");
            }
            if (school.emailHashes.contains(emailHash)) {
                throw new Rejected("the e-mail address is in use");
            }
            return List.of(new Event.StudentRegistered(student, name, email, emailHash));
        }
    }

    record Forget(String student) implements Command {
        public List<String> tags() {
            return List.of("student:" + student);
        }

        public List<Event> decide(School school) {
            if (school.forgotten.contains(student)) {
                return List.of();
            }
            if (!school.registered.contains(student)) {
                throw new Rejected("student not found");
            }
            return List.of(new Event.StudentForgotten(student));
        }
    }
}
