package enrolment;

import java.util.List;

/** The events, with their tags and their streams. */
sealed interface Event {
    List<String> tags();

    String stream();

    record CourseDefined(String courseId, String title, int capacity) implements Event {
        public List<String> tags() {
            return List.of("course:" + courseId);
        }

        public String stream() {
            return "course-" + courseId;
        }
    }

    record StudentRegistered(String studentId, String name, String email, String emailHash) implements Event {
        public List<String> tags() {
            return List.of("student:" + studentId, "email:" + emailHash);
        }

        public String stream() {
            return "student-" + studentId; // Only this stream has personal data.
        }
    }

    record StudentEnrolled(String courseId, String studentId) implements Event {
        public List<String> tags() {
            return List.of("course:" + courseId, "student:" + studentId);
        }

        public String stream() {
            return "course-" + courseId;
        }
    }

    record StudentForgotten(String studentId) implements Event {
        public List<String> tags() {
            return List.of("student:" + studentId);
        }

        public String stream() {
            return "forgotten-" + studentId;
        }
    }
}
