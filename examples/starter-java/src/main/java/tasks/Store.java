package tasks;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.ObjectMapper;
import io.kurrent.dbclient.AppendToStreamOptions;
import io.kurrent.dbclient.EventData;
import io.kurrent.dbclient.KurrentDBClient;
import io.kurrent.dbclient.ReadStreamOptions;
import io.kurrent.dbclient.RecordedEvent;
import io.kurrent.dbclient.ResolvedEvent;
import io.kurrent.dbclient.StreamNotFoundException;
import io.kurrent.dbclient.StreamState;
import io.kurrent.dbclient.WrongExpectedVersionException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;

/** Keeps each task in the stream {@code task-ID}. Any number of threads and processes can use it at once. */
final class Store {
    static final String STREAM_PREFIX = "task-";

    private static final String FIRST_EVENT_TYPE = Task.TaskAdded.class.getSimpleName();
    private static final int ATTEMPTS_MAX = 10;
    private static final int TIMEOUT_SECONDS = 15;
    private static final ObjectMapper JSON = new ObjectMapper();

    private final KurrentDBClient client;

    Store(KurrentDBClient client) {
        this.client = client;
    }

    /**
     * Loads a task, lets the command decide, and appends the events that it returns.
     *
     * <p>After any exception other than {@link Task.Rejected}, the outcome is unknown. Call this method again with
     * the same command id, and the events are appended only once.
     */
    void execute(String taskId, String commandId, Function<Task, List<Task.Event>> command) throws Exception {
        String stream = STREAM_PREFIX + taskId;
        UUID firstEventId = eventId(stream, commandId, 0);

        for (int attempt = 1; attempt <= ATTEMPTS_MAX; attempt++) {
            // Compute the state from the stream.
            Task task = Task.UNKNOWN;
            long eventCount = 0;
            for (ResolvedEvent read : read(stream, ReadStreamOptions.get())) {
                RecordedEvent recorded = read.getOriginalEvent();
                if (recorded.getEventId().equals(firstEventId)) {
                    return; // The command was executed before.
                }
                // A task starts with this event, so whatever was erased or deleted before it belongs to an earlier one.
                if (eventCount == 0 && recorded.getEventType().equals(FIRST_EVENT_TYPE)) {
                    eventCount = recorded.getRevision();
                }
                if (recorded.getRevision() != eventCount) {
                    throw new IllegalStateException(stream + " lacks events, so its state would be wrong");
                }
                // A redacted event has no content, but its revision counts.
                if (!recorded.getEventType().equals("$erased")) {
                    task = task.evolve(decode(recorded));
                }
                eventCount++;
            }

            // Decide, and append only if the stream has not changed since the read.
            List<EventData> events = encode(stream, commandId, command.apply(task));
            StreamState expected = eventCount == 0 ? StreamState.noStream() : StreamState.streamRevision(eventCount - 1);
            if (events.isEmpty() || append(stream, expected, events)) {
                return;
            }

            // Another command came first. Use exponential backoff with jitter, and decide again.
            Thread.sleep(ThreadLocalRandom.current().nextLong(1L << attempt));
        }
        throw new TimeoutException("too many concurrent commands for " + stream);
    }

    /** Returns the events of a stream or an index, or none if it does not exist. */
    List<ResolvedEvent> read(String stream, ReadStreamOptions options) throws Exception {
        try {
            return client.readStream(stream, options).get(TIMEOUT_SECONDS, TimeUnit.SECONDS).getEvents();
        } catch (ExecutionException error) {
            if (error.getCause() instanceof StreamNotFoundException) {
                return List.of();
            }
            throw error;
        }
    }

    /** Returns false if the stream is not in the expected state. Nothing was written then. */
    private boolean append(String stream, StreamState expected, List<EventData> events) throws Exception {
        var options = AppendToStreamOptions.get().streamState(expected);
        try {
            client.appendToStream(stream, options, events.iterator()).get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
            return true;
        } catch (ExecutionException error) {
            if (error.getCause() instanceof WrongExpectedVersionException) {
                return false;
            }
            throw error;
        }
    }

    static Task.Event decode(RecordedEvent recorded) throws IOException {
        for (Class<?> type : Task.Event.class.getPermittedSubclasses()) {
            if (type.getSimpleName().equals(recorded.getEventType())) {
                return (Task.Event) JSON.readValue(recorded.getEventData(), type);
            }
        }
        throw new IOException("unknown event type " + recorded.getEventType() + " in " + recorded.getStreamId());
    }

    private static List<EventData> encode(String stream, String commandId, List<Task.Event> events) throws IOException {
        var encoded = new ArrayList<EventData>();
        for (Task.Event event : events) {
            UUID id = eventId(stream, commandId, encoded.size());
            String type = event.getClass().getSimpleName();
            encoded.add(EventData.builderAsJson(id, type, JSON.writeValueAsBytes(event)).build());
        }
        return encoded;
    }

    /** A repeated command gets the same event ids, by which it is recognized. */
    private static UUID eventId(String stream, String commandId, int index) {
        String name = stream + "\n" + commandId + "\n" + index;
        return UUID.nameUUIDFromBytes(name.getBytes(UTF_8));
    }
}
