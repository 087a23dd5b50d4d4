// Holds a lock through the loss of a node, with Tenure's JSON API and JDK 25:
//
//   export TENURE_HTTP=https://a:7421,https://b:7421,https://c:7421 TENURE_TOKEN_FILE=app.token
//   java Lock.java KEY SECONDS
//
// The JDK has no JSON parser, so `quote` and `Reply.field` stand in for your program's library.
import module java.base;
import module java.net.http;

/** One hold of one key. Each has an owner of its own. */
public final class Lock {
    private static final long TTL_MS = 10_000, WAIT_MS = 2_500;

    private final String[] urls = variable("TENURE_HTTP").split(",");
    private final Path tokenFile = Path.of(variable("TENURE_TOKEN_FILE"));
    private final HttpClient http;
    private final String names;
    private String secret; // the last that the token file had
    private int node; // the one that answered last
    private String index = "0"; // of the last reply; with it a node refuses a late write

    /** The status is 0 if no answer came. */
    private record Reply(int node, long sentMs, int status, String body) {
        String field(String name, String absent) {
            var found = Pattern.compile("[{,]\"" + name + "\":\"?(\\w+)").matcher(body);
            return found.find() ? found.group(1) : absent;
        }
    }

    static void main(String[] words) throws Exception {
        if (words.length != 2) throw new IllegalArgumentException("usage: Lock.java KEY SECONDS");
        long workMs = Long.parseLong(words[1]) * 1000;
        boolean wasHeld = new Lock(words[0]).hold(token -> {
            IO.println("started " + token); // hand the token to whatever the work writes to
            try {
                Thread.sleep(workMs);
            } catch (InterruptedException _) {
                System.err.println("the lock was lost");
            }
            IO.println("stopped");
        });
        System.exit(wasHeld ? 0 : 1);
    }

    Lock(String key) throws Exception {
        names = "\"key\":" + quote(key) + ",\"owner\":\"java:" + UUID.randomUUID() + "\"";
        readSecret();
        // The token file has the secret in its first line, and then the cluster's root.
        var roots = KeyStore.getInstance(KeyStore.getDefaultType());
        roots.load(null, null);
        var pem = new ByteArrayInputStream(
            Files.readString(tokenFile).replaceFirst(".*", "").strip().getBytes());
        for (var root : CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
            roots.setCertificateEntry("root" + roots.size(), root);
        }
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(roots);
        var tls = SSLContext.getInstance("TLS");
        tls.init(null, trust.getTrustManagers(), null);
        http = HttpClient.newBuilder().sslContext(tls).version(HttpClient.Version.HTTP_1_1).build();
    }

    /** Waits for the key, and runs the work. After a loss it interrupts it, and returns false. */
    boolean hold(LongConsumer work) throws Exception {
        String ttl = ",\"ttl_ms\":" + TTL_MS, wait = ",\"stay\":true,\"wait_ms\":" + WAIT_MS;
        Reply reply;
        while ((reply = call("acquire", ttl + wait, WAIT_MS, nowMs() + TTL_MS)).status != 200) {
            Thread.sleep(100);
        }
        long token = Long.parseLong(reply.field("token", null));
        String guard = ",\"if_token\":\"" + token + "\"";
        // A lease counts from before its request, and the cluster's clock may run 1% faster.
        long sinceMs = reply.sentMs + Long.parseLong(reply.field("waited_ms", "0"));
        long validMs = TTL_MS * 99 / 100;
        var task = new FutureTask<Void>(() -> work.accept(token), null);
        var worker = new Thread(task);
        try {
            if (nowMs() >= sinceMs + validMs) return false;
            worker.start();
            while (true) {
                worker.join(Math.max(1, sinceMs + TTL_MS / 4 - nowMs()));
                if (task.isDone()) {
                    task.get(); // throws if the work did
                    // Only the cluster knows of a take since the last renewal. A release cannot
                    // tell: it is also refused if it was repeated.
                    return nowMs() < sinceMs + validMs
                        && call("renew", ttl + guard, 0, sinceMs + validMs).status != 409;
                }
                reply = call("renew", ttl + guard, 0, sinceMs + validMs);
                if (reply.status != 200) return false;
                sinceMs = reply.sentMs;
            }
        } finally {
            worker.interrupt();
            worker.join();
            call("release", guard, 0, nowMs() + TTL_MS / 2);
        }
    }

    /**
     * Asks one node after the other until one answers 200 or 409, or the time is up. A slow attempt
     * stays open: it may still succeed, and hanging up on a wait gives up the place in the queue.
     */
    private Reply call(String verb, String params, long waitMs, long untilMs) throws Exception {
        var replies = new LinkedBlockingQueue<Reply>();
        for (int attempt = 0; nowMs() < untilMs; attempt++) {
            int asked = (node + attempt) % urls.length;
            long sentMs = nowMs();
            http.sendAsync(request(urls[asked], verb, params), HttpResponse.BodyHandlers.ofString())
                .handle((answer, error) -> replies.add(error == null
                    ? new Reply(asked, sentMs, answer.statusCode(), answer.body())
                    : new Reply(asked, sentMs, 0, error.toString())));
            long nextMs = Math.min(sentMs + waitMs + 1000, untilMs);
            Reply reply;
            while ((reply = replies.poll(nextMs - nowMs(), TimeUnit.MILLISECONDS)) != null) {
                index = reply.field("index", index);
                if (reply.status == 200 || reply.status == 409) {
                    node = reply.node;
                    return reply;
                }
                String failure = verb + " at " + urls[reply.node] + ": " + reply.body.strip();
                if (reply.status != 0 && reply.status < 502) throw new IOException(failure);
                System.err.println(failure);
                long pauseMs = (long) (100 * (attempt + 1) * (1 + Math.random()) / 2);
                if (reply.sentMs == sentMs) nextMs = Math.min(nextMs, sentMs + pauseMs);
            }
        }
        return new Reply(node, 0, 0, "");
    }

    private HttpRequest request(String url, String verb, String params) throws IOException {
        String body = "{" + names + ",\"index\":\"" + index + "\"" + params + "}";
        return HttpRequest.newBuilder(URI.create(url).resolve("/v1/" + verb))
            .header("Authorization", "Bearer " + readSecret())
            .header("Content-Type", "application/json")
            .timeout(Duration.ofMillis(TTL_MS))
            .POST(HttpRequest.BodyPublishers.ofString(body)).build();
    }

    /** The last good token serves while the file is being replaced. */
    private String readSecret() throws IOException {
        try {
            var found = Pattern.compile("tenure_\\w{64}").matcher(Files.readString(tokenFile));
            if (!found.find()) throw new IOException(tokenFile + " has no access token");
            secret = found.group();
        } catch (IOException unusable) {
            if (secret == null) throw unusable;
        }
        return secret;
    }

    private static String quote(String string) {
        return '"' + string.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
    }

    private static String variable(String name) {
        return Objects.requireNonNull(System.getenv(name), name + " is not set");
    }

    private static long nowMs() {
        return System.nanoTime() / 1_000_000;
    }
}
