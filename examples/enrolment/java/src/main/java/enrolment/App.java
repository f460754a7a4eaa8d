package enrolment;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import io.kurrent.dbclient.KurrentDBClient;
import io.kurrent.dbclient.KurrentDBConnectionString;
import io.kurrent.dbclient.ReadStreamOptions;
import io.kurrent.dbclient.ResolvedEvent;
import io.kurrent.dbclient.StreamNotFoundException;
import java.net.URLEncoder;
import java.security.GeneralSecurityException;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** What the application offers. */
final class App implements AutoCloseable {
    private final KurrentDBClient client;
    private final HttpApi api;
    private final Store store;
    private final SecretKeySpec emailKey;

    App(String url, String emailSecret) {
        client = KurrentDBClient.create(KurrentDBConnectionString.parseOrThrow(url));
        api = new HttpApi(url);
        store = new Store(api);
        emailKey = new SecretKeySpec(emailSecret.getBytes(UTF_8), "HmacSHA256");
    }

    /** Returns an environment variable that must be set. */
    static String variable(String name) {
        return Objects.requireNonNull(System.getenv(name), "set " + name);
    }

    void define(String course, String title, int capacity) throws Exception {
        store.execute(new Command.Define(course, title, capacity));
    }

    void enrol(String course, String student) throws Exception {
        store.execute(new Command.Enrol(course, student));
    }

    void register(String student, String name, String email) throws Exception {
        store.execute(new Command.Register(student, name, email, keyedHash(email)));
    }

    private String keyedHash(String email) throws GeneralSecurityException {
        Mac mac = Mac.getInstance("HmacSHA256");
        mac.init(emailKey);
        String normalized = email.strip().toLowerCase(Locale.ROOT);
        return HexFormat.of().formatHex(mac.doFinal(normalized.getBytes(UTF_8)));
    }

    /** Returns the types of all events about a student, whichever streams they are in. */
    List<String> history(String student) throws Exception {
        var options = ReadStreamOptions.get().resolveLinkTos();
        List<ResolvedEvent> links;
        try {
            links = client.readStream("$tag-student:" + student, options).get().getEvents();
        } catch (ExecutionException error) {
            if (error.getCause() instanceof StreamNotFoundException) {
                return List.of();
            }
            throw error;
        }

        var types = new ArrayList<String>();
        for (ResolvedEvent link : links) {
            if (link.getEvent() != null) { // A link to a deleted event has no target.
                types.add(link.getEvent().getEventType());
            }
        }
        return types;
    }

    /** Returns up to 50 courses, beginning with the one that has the most free seats. */
    List<String> dashboard(int minFree) throws Exception {
        String where = URLEncoder.encode("free>=" + minFree, UTF_8);
        JsonNode page = api.get("/api/projections/courses/states?order=-free&limit=50&where=" + where);

        var lines = new ArrayList<String>();
        for (JsonNode row : page.get("states")) {
            JsonNode columns = row.get("columns");
            lines.add(columns.get("title").asText() + ": " + columns.get("free").asInt() + " free");
        }
        return lines;
    }

    /** Returns the id of the erasure, which continues in the background. */
    UUID forget(String student) throws Exception {
        store.execute(new Command.Forget(student));

        // The id depends only on the student, so a repeated request finds the same erasure.
        String stream = "student-" + student;
        UUID id = UUID.nameUUIDFromBytes(stream.getBytes(UTF_8));
        String[] streams = {stream};
        api.post("/api/erasures", Map.of("id", id, "streams", streams, "reason", "requested by the student"));
        return id;
    }

    @Override
    public void close() {
        client.shutdown().join();
    }
}
