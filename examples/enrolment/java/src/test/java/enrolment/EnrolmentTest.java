package enrolment;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** Tests of the rules under concurrency. They need a server, and use new ids in each run. */
class EnrolmentTest {
    private final App app = new App(App.variable("ANNALS_URL"), "only for tests");

    @AfterEach
    void close() {
        app.close();
    }

    @Test
    void aCourseIsNeverOverbooked() throws Exception {
        String course = newCourse(5);
        var commands = new ArrayList<Callable<Object>>();
        for (int count = 0; count < 12; count++) {
            commands.add(enrolment(course, newStudent()));
        }
        assertEquals(5, countAccepted(commands));
    }

    @Test
    void aStudentHasAtMostThreeCourses() throws Exception {
        String student = newStudent();
        var commands = new ArrayList<Callable<Object>>();
        for (int count = 0; count < 8; count++) {
            commands.add(enrolment(newCourse(5), student));
        }
        assertEquals(3, countAccepted(commands));
    }

    @Test
    void anAddressIsRegisteredOnce() throws Exception {
        String email = newId() + "@example.com";
        var commands = new ArrayList<Callable<Object>>();
        for (int count = 0; count < 8; count++) {
            commands.add(() -> {
                app.register(newId(), "A student", email);
                return null;
            });
        }
        assertEquals(1, countAccepted(commands));
    }

    @Test
    void forgettingCanBeRepeatedAndEndsEnrolments() throws Exception {
        String student = newStudent();
        String course = newCourse(5);
        assertEquals(app.forget(student), app.forget(student));
        assertEquals(List.of("StudentForgotten"), app.history(student));
        assertThrows(Command.Rejected.class, () -> app.enrol(course, student));
        assertEquals(List.of(), app.history(newId()));
    }

    /** Executes the commands concurrently. Each must be either accepted, or rejected by the rules. */
    private static int countAccepted(List<Callable<Object>> commands) throws InterruptedException {
        var threads = Executors.newFixedThreadPool(commands.size());
        List<Future<Object>> results = threads.invokeAll(commands);
        threads.shutdown();

        int accepted = 0;
        for (Future<Object> result : results) {
            try {
                result.get();
                accepted++;
            } catch (ExecutionException error) {
                assertInstanceOf(Command.Rejected.class, error.getCause());
            }
        }
        return accepted;
    }

    private Callable<Object> enrolment(String course, String student) {
        return () -> {
            app.enrol(course, student);
            return null;
        };
    }

    private String newCourse(int capacity) throws Exception {
        String course = newId();
        app.define(course, "A course", capacity);
        return course;
    }

    private String newStudent() throws Exception {
        String student = newId();
        app.register(student, "A student", student + "@example.com");
        return student;
    }

    private static String newId() {
        return UUID.randomUUID().toString();
    }
}
