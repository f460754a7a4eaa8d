package enrolment;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeoutException;

/** Executes commands. Any number of threads and processes can do so at once. */
final class Store {
    private static final int ATTEMPTS_MAX = 20;

    private final HttpApi api;

    Store(HttpApi api) {
        this.api = api;
    }

    void execute(Command command) throws Exception {
        // An event matches a query if it matches any of its items.
        var items = command.tags().stream().map(tag -> Map.of("tags", List.of(tag))).toList();

        for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
            HttpApi.backOff(attempt);
            var school = new School();
            long asOf = load(items, school);

            List<Event> events = command.decide(school);
            if (events.isEmpty()) {
                return;
            }

            var condition = Map.of("failIfEventsMatch", Map.of("items", items), "after", asOf);
            var encoded = events.stream().map(Store::encode).toList();
            try {
                api.post("/api/append", Map.of("events", encoded, "condition", condition));
                return;
            } catch (HttpApi.Conflict conflict) {
                // A matching event was written after the read. Read and decide again.
            }
        }
        throw new TimeoutException("too many concurrent commands with the tags " + command.tags());
    }

    /** Applies the matching events to the state. Returns the position up to which the state is complete. */
    private long load(List<?> items, School school) throws Exception {
        JsonNode page = api.post("/api/query", Map.of("items", items));
        while (true) {
            for (JsonNode event : page.get("events")) {
                school.evolve(decode(event));
            }
            if (!page.hasNonNull("next")) {
                return page.get("asOf").asLong();
            }
            page = api.post("/api/query", Map.of("items", items, "from", page.get("next")));
        }
    }

    /** By the id, Annals recognizes an append that is sent again because its response was lost. */
    static Map<String, Object> encode(Event event) {
        return Map.of(
                "id", UUID.randomUUID(),
                "stream", event.stream(),
                "type", event.getClass().getSimpleName(),
                "tags", event.tags(),
                "data", event);
    }

    private static Event decode(JsonNode event) throws IOException {
        String name = event.get("type").asText();
        for (Class<?> type : Event.class.getPermittedSubclasses()) {
            if (type.getSimpleName().equals(name)) {
                return (Event) HttpApi.JSON.treeToValue(event.get("data"), type);
            }
        }
        throw new IOException("unknown event type " + name);
    }
}
