package tasks;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.kurrent.dbclient.KurrentDBClient;
import io.kurrent.dbclient.KurrentDBConnectionString;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeoutException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A task list with an HTTP API. It uses the JDK's server, which you can replace with any web framework. */
public final class Main {
    private static final String DEFAULT_URL = "kurrentdb://127.0.0.1:2113?tls=false&maxDiscoverAttempts=1000000";
    private static final Pattern ADD = Pattern.compile("POST /tasks/([\\w-]{1,100})");
    private static final Pattern COMPLETE = Pattern.compile("POST /tasks/([\\w-]{1,100})/completion");
    private static final int BODY_BYTES_MAX = 64 * 1024;
    private static final int THREADS = 16;
    private static final ObjectMapper JSON = new ObjectMapper();

    private final Store store;
    private final OpenTasks openTasks;

    private Main(Store store) {
        this.store = store;
        this.openTasks = new OpenTasks(store);
    }

    public static void main(String[] arguments) throws IOException {
        String url = System.getenv().getOrDefault("ANNALS_URL", DEFAULT_URL);
        var client = KurrentDBClient.create(KurrentDBConnectionString.parseOrThrow(url));
        var application = new Main(new Store(client));

        int port = Integer.parseInt(System.getenv().getOrDefault("PORT", "8080"));
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", application::handle);
        server.setExecutor(Executors.newFixedThreadPool(THREADS));
        server.start();
        System.out.println("listening on http://127.0.0.1:" + server.getAddress().getPort());
    }

    private Response route(HttpExchange exchange) throws Exception {
        String request = exchange.getRequestMethod() + " " + exchange.getRequestURI().getPath();
        String key = exchange.getRequestHeaders().getFirst("Idempotency-Key");
        String commandId = key == null ? UUID.randomUUID().toString() : request + " " + key;

        Matcher add = ADD.matcher(request);
        if (add.matches()) {
            String title = titleOf(exchange);
            if (title == null) {
                return Response.error(400, "the body must be JSON of at most 64 KiB, with a title");
            }
            store.execute(add.group(1), commandId, task -> task.add(title));
            return Response.NO_CONTENT;
        }
        Matcher complete = COMPLETE.matcher(request);
        if (complete.matches()) {
            store.execute(complete.group(1), commandId, Task::complete);
            return Response.NO_CONTENT;
        }
        if (request.equals("GET /tasks")) {
            return new Response(200, openTasks.titles());
        }
        return Response.error(404, "not found");
    }

    /** Returns the title in the body of a request, or null if the body is invalid. */
    private static String titleOf(HttpExchange exchange) throws IOException {
        try {
            JsonNode body = JSON.readTree(exchange.getRequestBody().readNBytes(BODY_BYTES_MAX));
            return body.path("title").textValue();
        } catch (JsonProcessingException invalid) {
            return null;
        }
    }

    private void handle(HttpExchange exchange) throws IOException {
        Response response;
        try {
            response = route(exchange);
        } catch (Task.Rejected rejection) {
            response = Response.error(409, rejection.getMessage());
        } catch (ExecutionException | TimeoutException error) {
            error.printStackTrace();
            response = Response.error(503, "retry later, with the same Idempotency-Key");
        } catch (Exception error) {
            error.printStackTrace();
            response = Response.error(500, "internal error");
        }
        try (exchange) {
            response.send(exchange);
        }
    }

    /** A status, and a value that is sent as JSON unless it is null. */
    private record Response(int status, Object body) {
        static final Response NO_CONTENT = new Response(204, null);

        static Response error(int status, String message) {
            return new Response(status, Map.of("error", message));
        }

        void send(HttpExchange exchange) throws IOException {
            if (body == null) {
                exchange.sendResponseHeaders(status, -1);
                return;
            }
            byte[] json = JSON.writeValueAsBytes(body);
            exchange.getResponseHeaders().set("Content-Type", "application/json");
            exchange.sendResponseHeaders(status, json.length);
            exchange.getResponseBody().write(json);
        }
    }
}
