package enrolment;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.kurrent.dbclient.Endpoint;
import io.kurrent.dbclient.KurrentDBConnectionString;
import java.io.FileInputStream;
import java.io.IOException;
import java.net.URI;
import java.net.URLDecoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Base64;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Calls the HTTP API of one node. It may send a request several times, so each must be idempotent. */
final class HttpApi {
    static final ObjectMapper JSON = new ObjectMapper();

    private static final int ATTEMPTS_MAX = 10;
    private static final Pattern CREDENTIALS = Pattern.compile("^[^/]*//([^/?@]+)@");

    private final HttpClient http;
    private final URI node;

    /** The value of the header Authorization, or null if the connection string has no account. */
    private final String authorization;

    /** The condition of an append has failed, and nothing was written. */
    static final class Conflict extends Exception {}

    /** Uses the first host of a connection string, its account, and its options tls and tlsCaFile. */
    HttpApi(String url) {
        var settings = KurrentDBConnectionString.parseOrThrow(url);
        Endpoint host = settings.getHosts()[0];
        String scheme = settings.isTls() ? "https" : "http";
        node = URI.create(scheme + "://" + host.getHost() + ":" + host.getPort());
        authorization = basicAuthorization(url);

        var builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1);
        if (settings.getTlsCaFile() != null) {
            builder.sslContext(trusting(settings.getTlsCaFile()));
        }
        http = builder.build();
    }

    /** The settings of the official client do not reveal the credentials, so they are taken from the string. */
    private static String basicAuthorization(String url) {
        Matcher credentials = CREDENTIALS.matcher(url);
        if (!credentials.find()) {
            return null;
        }
        String loginAndPassword = URLDecoder.decode(credentials.group(1), UTF_8);
        return "Basic " + Base64.getEncoder().encodeToString(loginAndPassword.getBytes(UTF_8));
    }

    /** Returns a TLS context that trusts only the certificates in this file. */
    private static SSLContext trusting(String caFile) {
        try (var file = new FileInputStream(caFile)) {
            var trusted = KeyStore.getInstance(KeyStore.getDefaultType());
            trusted.load(null, null);
            for (var certificate : CertificateFactory.getInstance("X.509").generateCertificates(file)) {
                trusted.setCertificateEntry("ca-" + trusted.size(), certificate);
            }

            var managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            managers.init(trusted);
            var context = SSLContext.getInstance("TLS");
            context.init(null, managers.getTrustManagers(), null);
            return context;
        } catch (IOException | GeneralSecurityException error) {
            throw new IllegalArgumentException("cannot use the CA certificate " + caFile, error);
        }
    }

    JsonNode get(String path) throws Exception {
        return send(HttpRequest.newBuilder(node.resolve(path)));
    }

    JsonNode post(String path, Object body) throws Exception {
        var json = HttpRequest.BodyPublishers.ofByteArray(JSON.writeValueAsBytes(body));
        return send(HttpRequest.newBuilder(node.resolve(path)).header("Content-Type", "application/json").POST(json));
    }

    private JsonNode send(HttpRequest.Builder builder) throws Exception {
        if (authorization != null) {
            builder.header("Authorization", authorization);
        }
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
