package enrolment;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;

/** The state for one decision. It has only the events that match the query of one command. */
final class School {
    final Map<String, Integer> capacities = new HashMap<>();
    final Set<String> registered = new HashSet<>();
    final Set<String> forgotten = new HashSet<>();
    final Set<String> emailHashes = new HashSet<>();
    final Set<Event.StudentEnrolled> enrolments = new HashSet<>();

    void evolve(Event event) {
        if (event instanceof Event.CourseDefined course) {
            capacities.put(course.courseId(), course.capacity());
        } else if (event instanceof Event.StudentRegistered student) {
            registered.add(student.studentId());
            emailHashes.add(student.emailHash());
        } else if (event instanceof Event.StudentEnrolled enrolment) {
            enrolments.add(enrolment);
        } else if (event instanceof Event.StudentForgotten student) {
            registered.remove(student.studentId());
            forgotten.add(student.studentId());
        }
    }

    long seatsTaken(String course) {
        return enrolments.stream().filter(each -> each.courseId().equals(course)).count();
    }

    long coursesTaken(String student) {
        return enrolments.stream().filter(each -> each.studentId().equals(student)).count();
    }
}
