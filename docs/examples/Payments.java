import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * Acquires a lock, and then makes one transfer for each line of standard input. It needs only JDK 17.
 *
 * <pre>echo accounts/anna accounts/bert 30 | java Payments.java locks/payments</pre>
 *
 * <p>DHT_ADDR lists the nodes, separated by commas. DHT_CA names a PEM file of trusted certificates, and turns on TLS.
 * DHT_TOKEN is a token that may read and write the accounts and the lock.
 *
 * <p>docs/guides/any-language.md explains the rules that this program follows.
 */
public final class Payments {
    private static final Pattern PAYMENT = Pattern.compile("(\\S+)\\s+(\\S+)\\s+(\\d{1,18})");

    private Payments() {}

    public static void main(String[] args) throws GeneralSecurityException, IOException, InterruptedException {
        if (args.length != 1) {
            System.err.println("usage: echo FROM TO AMOUNT | java Payments.java LOCK");
            System.exit(2);
        }

        var env = System.getenv();
        var addresses = List.of(env.getOrDefault("DHT_ADDR", "localhost:9876").split("\\s*,\\s*"));
        var cluster = new Cluster(addresses, env.getOrDefault("DHT_TOKEN", ""), env.getOrDefault("DHT_CA", ""));

        var lock = Lock.acquire(cluster, args[0]);
        System.out.println("locked with fencing token " + lock.token());

        try (var input = new BufferedReader(new InputStreamReader(System.in, UTF_8))) {
            for (String line; (line = input.readLine()) != null; ) {
                var payment = PAYMENT.matcher(line.strip());
                if (!payment.matches()) {
                    throw new IllegalArgumentException("expected FROM TO AMOUNT, got: " + line);
                }

                long amount = Long.parseLong(payment.group(3));
                boolean paid = transfer(cluster, lock, payment.group(1), payment.group(2), amount);
                System.out.println((paid ? "paid " : "declined ") + line);

                if (!lock.renew()) {
                    throw new IOException("the lock was lost");
                }
            }
        } finally {
            lock.release();
        }
    }

    /** Moves an amount exactly once. Returns false, and changes nothing, if the balance is too low or the lock is lost. */
    static boolean transfer(Cluster cluster, Lock lock, String from, String to, long amount)
            throws IOException, InterruptedException {
        // The JDK has no JSON encoder. Keys in base64 need no escaping.
        String operations = """
                {"op":"check","key64":"%s","if-match":"%s"}
                {"op":"add","key64":"%s","by":%s,"min":0}
                {"op":"add","key64":"%s","by":%s}
                """.formatted(base64(lock.key()), lock.token(), base64(from), -amount, base64(to), amount);

        var request = idempotentPost(operations).header("Content-Type", "application/x-ndjson");
        return cluster.send("/db?atomic", request).statusCode() == 200;
    }

    /** Builds a write with a new idempotency key. All its retries carry that key, so it applies at most once. */
    static HttpRequest.Builder idempotentPost(String body) {
        return HttpRequest.newBuilder()
                .POST(BodyPublishers.ofString(body))
                .header("Idempotency-Key", UUID.randomUUID().toString())
                .header("DHT-Idempotency", "required");
    }

    static String keyPath(String key) {
        return "/db/" + URLEncoder.encode(key, UTF_8).replace("+", "%20"); // In a path, "+" is not a space.
    }

    static String base64(String text) {
        return Base64.getEncoder().encodeToString(text.getBytes(UTF_8));
    }

    /** A lock that expires 30 seconds after its last renewal. Its fencing token is the key's version. */
    record Lock(Cluster cluster, String key, long token) {
        private static final Duration TTL = Duration.ofSeconds(30);
        // A frozen node must leave enough of the TTL to renew at another node.
        private static final Duration RENEWAL_TIMEOUT = TTL.dividedBy(5);

        /** Blocks until the lock is acquired. */
        static Lock acquire(Cluster cluster, String key) throws IOException, InterruptedException {
            while (true) {
                var request = idempotentPost("process " + ProcessHandle.current().pid())
                        .header("If-None-Match", "*")
                        .header("Prefer", "wait=" + Cluster.ATTEMPT_TIMEOUT.toSeconds() / 2)
                        .header("DHT-TTL", TTL.toSeconds() + "s");
                var response = cluster.send(keyPath(key), request);
                if (response.statusCode() == 412) {
                    continue;
                }

                // A retry gets the original 200 even if the lock has expired since. Only a renewal proves that it is held.
                String version = response.headers().firstValue("ETag").orElseThrow().replaceAll("\\D", "");
                var lock = new Lock(cluster, key, Long.parseLong(version));
                if (lock.renew()) {
                    return lock;
                }
            }
        }

        /** Returns false if the lock is lost. Sends no idempotency key, because a replayed 200 would prove nothing. */
        boolean renew() throws IOException, InterruptedException {
            var request = ifHeld().method("PATCH", BodyPublishers.noBody()).header("DHT-TTL", TTL.toSeconds() + "s");
            return cluster.send(keyPath(key), request, RENEWAL_TIMEOUT).statusCode() == 200;
        }

        /** Releases the lock if it is still held. Only logs a failure, because the lock expires anyway. */
        void release() throws InterruptedException {
            try {
                cluster.send(keyPath(key), ifHeld().DELETE());
            } catch (IOException e) {
                System.err.println("could not release the lock: " + e);
            }
        }

        private HttpRequest.Builder ifHeld() {
            return HttpRequest.newBuilder().header("If-Match", "\"" + token + "\"");
        }
    }

    /** Sends requests to one cluster, with retries and failover. Not thread-safe. */
    static final class Cluster {
        static final Duration ATTEMPT_TIMEOUT = Duration.ofSeconds(10);
        // Retries must end before the cluster forgets an idempotency key, which it may do after five minutes.
        private static final Duration RETRY_TIMEOUT = Duration.ofMinutes(1);
        private static final Duration RETRY_DELAY = Duration.ofSeconds(1);

        private final HttpClient http;
        private final List<String> urls;
        private final String token;
        private String clusterId = "*"; // matches any cluster, until a ready node has reported its ID
        private int currentNode;

        Cluster(List<String> addresses, String token, String caFile)
                throws GeneralSecurityException, IOException, InterruptedException {
            String scheme = caFile.isEmpty() ? "http://" : "https://";
            this.urls = addresses.stream().map(address -> address.contains("://") ? address : scheme + address).toList();
            this.token = token;
            this.http = HttpClient.newBuilder()
                    .version(HttpClient.Version.HTTP_1_1)
                    .sslContext(caFile.isEmpty() ? SSLContext.getDefault() : trustOnly(Path.of(caFile)))
                    .build();

            this.clusterId = send("/readyz", HttpRequest.newBuilder()).headers().firstValue("DHT-Cluster").orElseThrow();
        }

        /**
         * Sends a request that is safe to retry. The response has status 200, or 412 if a condition failed.
         *
         * @throws IOException on any other result. A write may have taken effect nevertheless.
         */
        HttpResponse<String> send(String path, HttpRequest.Builder request) throws IOException, InterruptedException {
            return send(path, request, ATTEMPT_TIMEOUT);
        }

        HttpResponse<String> send(String path, HttpRequest.Builder request, Duration attemptTimeout)
                throws IOException, InterruptedException {
            request.setHeader("DHT-Cluster", clusterId);
            if (!token.isEmpty()) {
                request.setHeader("Authorization", "Bearer " + token);
            }

            long start = System.nanoTime();
            while (System.nanoTime() - start < RETRY_TIMEOUT.toNanos()) {
                var uri = URI.create(urls.get(currentNode).replaceFirst("/$", "") + path);
                // HttpRequest's own timeout does not cover the response body, so wait on a future instead.
                var attempt = http.sendAsync(request.uri(uri).build(), BodyHandlers.ofString(UTF_8));
                try {
                    var response = attempt.get(attemptTimeout.toMillis(), TimeUnit.MILLISECONDS);
                    int status = response.statusCode();
                    if (status == 200 || status == 412) {
                        return response;
                    }

                    String failure = uri + ": " + status + " " + response.body().strip();
                    if (status < 500 && status != 421) {
                        throw new IOException(failure);
                    }
                    System.err.println(failure);
                } catch (ExecutionException | TimeoutException e) {
                    System.err.println(uri + ": " + e);
                } finally {
                    attempt.cancel(true);
                }

                currentNode = (currentNode + 1) % urls.size();
                Thread.sleep(RETRY_DELAY.toMillis());
            }
            throw new IOException(path + ": all attempts failed, and the outcome is unknown");
        }

        private static SSLContext trustOnly(Path caFile) throws GeneralSecurityException, IOException {
            var store = KeyStore.getInstance(KeyStore.getDefaultType());
            store.load(null, null);
            try (var pem = Files.newInputStream(caFile)) {
                for (var certificate : CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
                    store.setCertificateEntry("ca" + store.size(), certificate);
                }
            }

            var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            trust.init(store);
            var context = SSLContext.getInstance("TLS");
            context.init(null, trust.getTrustManagers(), null);
            return context;
        }
    }
}
