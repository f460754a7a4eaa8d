package annals;

import static annals.Scenario.PATIENCE;
import static annals.Scenario.events;
import static annals.Scenario.revisions;
import static annals.Scenario.upTo;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.grpc.Status;
import io.kurrent.dbclient.AppendToStreamOptions;
import io.kurrent.dbclient.KurrentDBClient;
import io.kurrent.dbclient.KurrentDBConnectionString;
import io.kurrent.dbclient.KurrentDBPersistentSubscriptionsClient;
import io.kurrent.dbclient.PersistentSubscription;
import io.kurrent.dbclient.PersistentSubscriptionListener;
import io.kurrent.dbclient.ReadStreamOptions;
import io.kurrent.dbclient.ResolvedEvent;
import io.kurrent.dbclient.SubscribePersistentSubscriptionOptions;
import io.kurrent.dbclient.SubscribeToStreamOptions;
import io.kurrent.dbclient.Subscription;
import io.kurrent.dbclient.SubscriptionListener;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.function.ThrowingConsumer;

/** Tokens, API keys and LDAP passwords. tests/identity/test_clients.py describes the cases, and runs this class. */
@EnabledIfEnvironmentVariable(named = "ANNALS_CREDENTIALS", matches = ".+", disabledReason = "needs tests/identity/run")
class CredentialsTest {
    @TestFactory
    Stream<DynamicTest> credentialsGrantWhatThePrefixRuleAllows() throws Exception {
        return forEachCase("accepted", given -> {
            var stream = given.get("stream").asText();
            var forbidden = given.get("forbidden").asText();
            try (var application = new Application(given)) {
                application.append(stream);
                // The subscription comes before the read, because it waits until a follower has the events.
                assertEquals(upTo(3), application.subscribe(stream));
                assertEquals(upTo(3), application.read(stream));
                assertEquals(upTo(3), application.consume(stream));

                assertFails(Status.Code.PERMISSION_DENIED, () -> application.append(forbidden));
                assertFails(Status.Code.PERMISSION_DENIED, () -> application.subscribe(forbidden));
                assertFails(Status.Code.PERMISSION_DENIED, () -> application.read(forbidden));
                assertFails(Status.Code.PERMISSION_DENIED, () -> application.consume(forbidden));
            }
        });
    }

    @TestFactory
    Stream<DynamicTest> badCredentialsAreRejected() throws Exception {
        return forEachCase("rejected", given -> {
            var stream = given.get("stream").asText();
            try (var application = new Application(given)) {
                assertFails(Status.Code.UNAUTHENTICATED, () -> application.append(stream));
                assertFails(Status.Code.UNAUTHENTICATED, () -> application.read(stream));
            }
        });
    }

    static Stream<DynamicTest> forEachCase(String list, ThrowingConsumer<JsonNode> test) throws Exception {
        var cases = new ObjectMapper().readTree(System.getenv("ANNALS_CREDENTIALS")).get(list);
        return DynamicTest.stream(StreamSupport.stream(cases.spliterator(), false), given -> given.get("name").asText(), test);
    }

    /** This client has no exceptions of its own for these errors. It passes on those of gRPC. */
    static void assertFails(Status.Code expected, Executable operation) {
        var error = assertThrows(ExecutionException.class, operation);
        assertEquals(expected, Status.fromThrowable(error).getCode(), error::toString);
    }

    static <T> T await(CompletableFuture<T> future) throws Exception {
        return future.get(PATIENCE.toSeconds(), TimeUnit.SECONDS);
    }

    /** Completes with the first three revisions of a subscription, or with its error. */
    static class FirstThree extends CompletableFuture<List<Long>> {
        final List<Long> seen = new CopyOnWriteArrayList<>();

        void add(ResolvedEvent event) {
            seen.add(event.getOriginalEvent().getRevision());
            if (seen.size() == 3) {
                complete(seen);
            }
        }

        void end(Throwable error) {
            completeExceptionally(error != null ? error : new IllegalStateException("the subscription has ended"));
        }
    }

    static class Application implements AutoCloseable {
        final KurrentDBClient client;
        final AppendToStreamOptions appending = AppendToStreamOptions.get();
        final ReadStreamOptions reading = ReadStreamOptions.get();
        final SubscribeToStreamOptions subscribing = SubscribeToStreamOptions.get().fromStart();
        final SubscribePersistentSubscriptionOptions consuming = SubscribePersistentSubscriptionOptions.get();

        Application(JsonNode given) {
            client = KurrentDBClient.create(KurrentDBConnectionString.parseOrThrow(given.get("url").asText()));
            var token = given.get("token").asText();
            if (!token.isEmpty()) {
                appending.header("authorization", "Bearer " + token);
                reading.header("authorization", "Bearer " + token);
                subscribing.header("authorization", "Bearer " + token);
                consuming.header("authorization", "Bearer " + token);
            }
        }

        void append(String stream) throws Exception {
            await(client.appendToStream(stream, appending, events(3, "OrderPlaced")));
        }

        List<Long> read(String stream) throws Exception {
            return revisions(await(client.readStream(stream, reading)));
        }

        List<Long> subscribe(String stream) throws Exception {
            var first = new FirstThree();
            var listener = new SubscriptionListener() {
                @Override
                public void onEvent(Subscription subscription, ResolvedEvent event) {
                    first.add(event);
                }

                @Override
                public void onCancelled(Subscription subscription, Throwable error) {
                    first.end(error);
                }
            };
            var subscription = await(client.subscribeToStream(stream, listener, subscribing));
            var revisions = await(first);
            subscription.stop();
            return revisions;
        }

        List<Long> consume(String stream) throws Exception {
            var first = new FirstThree();
            var listener = new PersistentSubscriptionListener() {
                @Override
                public void onEvent(PersistentSubscription subscription, int retryCount, ResolvedEvent event) {
                    subscription.ack(event);
                    first.add(event);
                }

                @Override
                public void onCancelled(PersistentSubscription subscription, Throwable error) {
                    first.end(error);
                }
            };
            var groups = KurrentDBPersistentSubscriptionsClient.from(client);
            var consumer = await(groups.subscribeToStream(stream, "readers", consuming, listener));
            var revisions = await(first);
            consumer.stop();
            return revisions;
        }

        @Override
        public void close() throws Exception {
            await(client.shutdown());
        }
    }
}
