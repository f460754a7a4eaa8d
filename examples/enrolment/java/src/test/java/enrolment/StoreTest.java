package enrolment;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** Tests of the cases that the store rarely meets: a conflict, a second page and a lost response. */
class StoreTest {
    private final HttpApi api = new HttpApi(App.variable("ANNALS_URL"));
    private final Store store = new Store(api);
    private final String course = UUID.randomUUID().toString();
    private final String student = UUID.randomUUID().toString();
    private final AtomicInteger proxiedAppends = new AtomicInteger();

    @Test
    void aCommandIsDecidedAgainAfterAConflict() throws Exception {
        store.execute(new Command.Define(course, "A course", 1));
        register();

        var enrol = new Command.Enrol(course, student);
        var overtaken = new Command() {
            public List<String> tags() {
                return enrol.tags();
            }

            public List<Event> decide(School school) {
                List<Event> events = enrol.decide(school);
                takeSeats(1);
                return events;
            }
        };
        var rejection = assertThrows(Command.Rejected.class, () -> store.execute(overtaken));
        assertEquals("the course is full", rejection.getMessage());
    }

    @Test
    void aDecisionSeesAllPages() throws Exception {
        store.execute(new Command.Define(course, "A course", 250));
        register();
        takeSeats(250);

        var enrol = new Command.Enrol(course, student);
        var rejection = assertThrows(Command.Rejected.class, () -> store.execute(enrol));
        assertEquals("the course is full", rejection.getMessage());
    }

    @Test
    void anAppendWhoseResponseIsLostSucceedsOnce() throws Exception {
        var proxy = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        proxy.createContext("/", this::forwardAndDropTheFirstAppendResponse);
        proxy.start();
        try {
            var unreliable = new HttpApi("kurrentdb://127.0.0.1:" + proxy.getAddress().getPort() + "?tls=false");
            new Store(unreliable).execute(new Command.Define(course, "A course", 1));
        } finally {
            proxy.stop(0);
        }
        assertEquals(2, proxiedAppends.get());
        assertEquals(1, api.get("/api/streams/course-" + course).get("events").size());
    }

    private void forwardAndDropTheFirstAppendResponse(HttpExchange exchange) throws IOException {
        try (exchange) {
            String path = exchange.getRequestURI().getPath();
            var response = api.post(path, HttpApi.JSON.readTree(exchange.getRequestBody()));
            if (path.equals("/api/append") && proxiedAppends.incrementAndGet() == 1) {
                return;
            }
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write(HttpApi.JSON.writeValueAsBytes(response));
        } catch (Exception error) {
            throw new IOException(error);
        }
    }

    private void register() throws Exception {
        store.execute(new Command.Register(student, "A student", student + "@example.com", "hash of " + student));
    }

    /** Appends enrolments of other students, without a condition. */
    private void takeSeats(int count) {
        var events = new ArrayList<Object>();
        while (events.size() < count) {
            events.add(Store.encode(new Event.StudentEnrolled(course, UUID.randomUUID().toString())));
        }
        try {
            api.post("/api/append", Map.of("events", events));
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }
}
