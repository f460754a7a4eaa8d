package annals;

import io.kurrent.dbclient.CreatePersistentSubscriptionToStreamOptions;
import io.kurrent.dbclient.EventData;
import io.kurrent.dbclient.KurrentDBClient;
import io.kurrent.dbclient.KurrentDBConnectionString;
import io.kurrent.dbclient.KurrentDBPersistentSubscriptionsClient;
import io.kurrent.dbclient.PersistentSubscription;
import io.kurrent.dbclient.PersistentSubscriptionListener;
import io.kurrent.dbclient.ResolvedEvent;
import io.kurrent.dbclient.SubscribeToStreamOptions;
import io.kurrent.dbclient.Subscription;
import io.kurrent.dbclient.SubscriptionListener;
import java.time.LocalTime;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * An application for the fault suite's scenario "minority" (jepsen-tests/suite/src/minority.rs).
 * It appends, subscribes and consumes with default settings, and retries whatever fails.
 *
 * <p>Version 1.1.0 never completes a subscription that the server rejects, and keeps its node after a
 * subscription has failed. So subscribing has a time limit, and every attempt uses a new client.
 */
public final class Liveness {
    static final String STREAM = "java-" + UUID.randomUUID();
    static final String GROUP = "liveness";
    static final long PAUSE_MS = 100; // between appends, and before a retry
    static final long SUBSCRIBE_TIMEOUT_S = 3;

    static boolean hasGroup;

    interface Activity {
        void run(KurrentDBClient client) throws Exception;
    }

    public static void main(String[] arguments) {
        loadClasses();
        System.out.println("started");
        new Thread(() -> keepRunning("append", Liveness::append)).start();
        new Thread(() -> keepRunning("subscription", Liveness::subscribe)).start();
        new Thread(() -> keepRunning("group", Liveness::consume)).start();
    }

    static KurrentDBClient newClient() {
        return KurrentDBClient.create(KurrentDBConnectionString.parseOrThrow(System.getenv("ANNALS_URL")));
    }

    /**
     * Appends once, with a client that is not used again. On a busy machine, the first call takes more
     * than ten seconds to load gRPC, which must not count as the time that a client needs to find the leader.
     */
    static void loadClasses() {
        var client = newClient();
        try {
            var event = EventData.builderAsJson("Started", "{}".getBytes()).build();
            client.appendToStream(STREAM + "-start", event).get();
        } catch (Exception error) {
            System.err.println(LocalTime.now() + " start: " + error);
        }
        client.shutdown();
    }

    static void keepRunning(String name, Activity activity) {
        while (true) {
            var client = newClient();
            try {
                Thread.sleep(PAUSE_MS);
                activity.run(client);
            } catch (Exception error) {
                System.err.println(LocalTime.now() + " " + name + ": " + error);
            }
            client.shutdown();
        }
    }

    static void append(KurrentDBClient client) throws Exception {
        while (true) {
            var event = EventData.builderAsJson("Counted", "{}".getBytes()).build();
            var result = client.appendToStream(STREAM, event).get();
            System.out.println("append " + result.getNextExpectedRevision().toRawLong());
            Thread.sleep(PAUSE_MS);
        }
    }

    static void subscribe(KurrentDBClient client) throws Exception {
        var ended = new CompletableFuture<Throwable>();
        var listener = new SubscriptionListener() {
            @Override
            public void onEvent(Subscription subscription, ResolvedEvent event) {
                System.out.println("subscription " + event.getOriginalEvent().getRevision());
            }

            @Override
            public void onCancelled(Subscription subscription, Throwable cause) {
                ended.complete(cause);
            }
        };
        var options = SubscribeToStreamOptions.get().fromStart();
        client.subscribeToStream(STREAM, listener, options).get(SUBSCRIBE_TIMEOUT_S, TimeUnit.SECONDS);
        throw new Exception("the subscription ended", ended.get());
    }

    static void consume(KurrentDBClient client) throws Exception {
        var groups = KurrentDBPersistentSubscriptionsClient.from(client);
        if (!hasGroup && groups.getInfoToStream(STREAM, GROUP).get().isEmpty()) {
            groups.createToStream(STREAM, GROUP, CreatePersistentSubscriptionToStreamOptions.get().fromStart()).get();
        }
        hasGroup = true;
        var ended = new CompletableFuture<Throwable>();
        var listener = new PersistentSubscriptionListener() {
            @Override
            public void onEvent(PersistentSubscription subscription, int retryCount, ResolvedEvent event) {
                subscription.ack(event);
                System.out.println("group " + event.getOriginalEvent().getRevision());
            }

            @Override
            public void onCancelled(PersistentSubscription subscription, Throwable cause) {
                ended.complete(cause);
            }
        };
        groups.subscribeToStream(STREAM, GROUP, listener).get(SUBSCRIBE_TIMEOUT_S, TimeUnit.SECONDS);
        throw new Exception("the consumer was dropped", ended.get());
    }
}
