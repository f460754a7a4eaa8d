package enrolment;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.kurrent.dbclient.Endpoint;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/** Calls the HTTP API of one node. It may send a request several times, so each must be idempotent. */
final class HttpApi {
    static final ObjectMapper JSON = new ObjectMapper();

    private static final int ATTEMPTS_MAX = 10;

    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final URI node;

    /** The condition of an append has failed, and nothing was written. */
    static final class Conflict extends Exception {}

    HttpApi(Endpoint endpoint) {
        node = URI.create("http://" + endpoint.getHost() + ":" + endpoint.getPort());
    }

    JsonNode get(String path) throws Exception {
        return send(HttpRequest.newBuilder(node.resolve(path)));
    }

    JsonNode post(String path, Object body) throws Exception {
        var json = HttpRequest.BodyPublishers.ofByteArray(JSON.writeValueAsBytes(body));
        return send(HttpRequest.newBuilder(node.resolve(path)).header("Content-Type", "application/json").POST(json));
    }

    private JsonNode send(HttpRequest.Builder builder) throws Exception {
        // A linearizable read includes every append that has been acknowledged, on any node.
        var request = builder.header("annals-consistency", "linearizable").timeout(Duration.ofSeconds(30)).build();

        IOException failure = null;
        for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
            backOff(attempt);
            HttpResponse<String> response;
            try {
                response = http.send(request, HttpResponse.BodyHandlers.ofString());
            } catch (IOException noResponse) {
                failure = noResponse;
                continue;
            }

            int status = response.statusCode();
            if (status / 100 == 2) {
                return JSON.readTree(response.body());
            }
            if (status == 412) {
                throw new Conflict();
            }
            failure = new IOException(request.uri() + " returned " + status + ": " + response.body());
            boolean isRetryable = status == 429 || status == 500 || status == 503;
            if (!isRetryable) {
                break;
            }
        }
        throw failure;
    }

    /** Exponential backoff with jitter, for at most two seconds. The attempt 0 does not wait. */
    static void backOff(int attempt) throws InterruptedException {
        if (attempt > 0) {
            long millisMax = Math.min(10L << attempt, 2000);
            Thread.sleep(ThreadLocalRandom.current().nextLong(millisMax));
        }
    }
}
