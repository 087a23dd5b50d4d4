/* A closed-loop load generator: each connection sends its next request when the last one is
 * answered. One thread, one epoll. An empty line when the clock starts, a line of JSON at the end.
 *
 * Usage: bench_load [-p DEPTH] [-w|-a] WORKLOAD CONNECTIONS SECONDS SOCKET[,SOCKET...] [PERIOD_MS]
 *   take      every request takes one of 10,000 keys (W1 with one connection)
 *   mixed     70 % renew own, 20 % take, 5 % claim (half against a peer), 5 % release (W2)
 *   contend   50 % take, 25 % claim, 25 % release of 100 shared keys, by Zipf's law with 0.99 (W3)
 *   set       as take, but Redis gets a plain SET
 *   owner     linearizable owner reads of own keys (W5)
 *   renew_one every request renews one own key
 *   renew     10,000 leases of one owner renewed by their keys in one request (W4a)
 *   renew_all the same by one request without keys (W4b)
 *   lock      claims an own key and releases it, in turns; each is one operation
 *   lock_new  the same with a new key each time
 *   lock_lua  as lock, but the Redis port gets a release script that it does not know
 *
 * A socket may be tenure://IPv4:PORT, a network port, with the token in $TENURE_TOKEN_FILE.
 *
 * A socket may be redis://[PASSWORD@]IPv4:PORT or redis:///PATH. The last three then send SET NX
 * with a random value, and redis-py's release script by its digest, which a real Redis must have
 * loaded. The others, but for renew_all, need a real Redis: a read is GET, and a write one call of
 * a script.
 *
 * Connections are spread over the sockets in turn; each is an owner with its own share of the keys,
 * taken before the clock starts. With a period, for one connection only, requests are at least so
 * far apart.
 *
 * With -p a connection pipelines: it sends DEPTH requests in one write, and the next ones when all
 * are answered. That is for take, set and owner, and not for a network port. With -w each write to
 * Redis, or each pipeline of them, has WAIT 1 0 behind it and lasts until that is answered. With -a
 * WAITAOF 1 1 0 follows that WAIT. Alone it would stall for a second: it asks the replicas once,
 * they answer before they have synced, and they report again only each second. */
#include <arpa/inet.h>
#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "client/protocol/protocol.h"
#include "fsm/base/rng.h"
#include "tests/bench/histogram.h"

#define KEYS_COUNT 10000u
#define KEY_TEXT_LEN 40u
#define TTL_MS 120000u
#define CONNECTIONS_MAX KEYS_COUNT
#define HOT_KEYS 100u
#define BATCH_KEYS 1000u
#define DEPTH_MAX 256u /* so many requests fit into a socket's buffer: a send never blocks */
#define REMOTE_SCHEME "tenure://"
#define REDIS_SCHEME "redis://"
#define REDIS_RELEASE "c3f8721cbb97f72bc19e972846bd7aaf91901658"
#define REDIS_WAIT "*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"
#define REDIS_WAITAOF "*4\r\n$7\r\nWAITAOF\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n0\r\n"
#define REDIS_VALUE_LEN 32u
#define REDIS_DIGEST_LEN 40u

enum workload {
    WORKLOAD_TAKE,
    WORKLOAD_MIXED,
    WORKLOAD_CONTEND,
    WORKLOAD_SET,
    WORKLOAD_OWNER,
    WORKLOAD_RENEW_ONE,
    WORKLOAD_RENEW,
    WORKLOAD_RENEW_ALL,
    WORKLOAD_LOCK,
    WORKLOAD_LOCK_NEW,
    WORKLOAD_LOCK_LUA,
};

static const char *const workload_names[] = {
    "take",      "mixed", "contend",   "set",  "owner",
    "renew_one", "renew", "renew_all", "lock", "lock_new", "lock_lua",
};
#define WORKLOAD_COUNT (sizeof workload_names / sizeof workload_names[0])

/* The writes as Lua, for `key`. A value is its owner, or begins with del: during a teardown. */
#define LUA_GET "local held = redis.call('GET', key) "
#define LUA_SET "redis.call('SET', key, ARGV[1], 'PX', ARGV[2]) return 1"
#define LUA_OWN LUA_GET "if held ~= ARGV[1] then return 0 end "
static const char *const redis_scripts[] = {
    [OP_KIND_TAKE] = LUA_GET "if held and held:sub(1, 4) == 'del:' then return 0 end " LUA_SET,
    [OP_KIND_CLAIM] = LUA_GET "if held and held ~= ARGV[1] then return 0 end " LUA_SET,
    [OP_KIND_RENEW] = LUA_OWN "return redis.call('PEXPIRE', key, ARGV[2])",
    [OP_KIND_RELEASE] = LUA_OWN "return redis.call('DEL', key)",
};
#define SCRIPT_COUNT (sizeof redis_scripts / sizeof redis_scripts[0])

struct connection {
    int fd;
    SSL *ssl; /* NULL unless it leads to a network port */
    struct client_channel channel;
    unsigned idx;
    uint32_t id;
    enum proto_method method;
    uint64_t sent_ns;
    unsigned sent_count; /* of the requests in the last write, without WAIT */
    unsigned reply_count; /* of the replies to that write so far */
    struct buf in;
    struct proto_scanner scanner; /* of the reply that is not whole yet */
    char owner[64];
    bool speaks_redis;
    char expected[96]; /* from Redis, unless the workload expects refusals */
    bool locked; /* lock: the last request took `key` */
    char key[KEY_TEXT_LEN + 1];
    char value[REDIS_VALUE_LEN];
};

struct load {
    enum workload workload;
    unsigned connection_count;
    uint64_t period_ns; /* 0: the next request leaves when the last one is answered */
    unsigned depth; /* requests in one write */
    unsigned wait_count; /* of the commands behind each write to Redis: WAIT, and then WAITAOF */
    struct connection *connections;
    struct key_item *all; /* KEYS_COUNT items, of one owner in renew */
    char (*key_text)[KEY_TEXT_LEN + 1];
    bool *held;
    double hot_sums[HOT_KEYS]; /* of the weights of the first keys */
    char digests[SCRIPT_COUNT][2][REDIS_DIGEST_LEN + 1]; /* for one key, and for many */
    struct proto_decoder *decoder;
    struct buf out;
    struct rng rng;
    struct histogram histogram;
    uint64_t outcomes_bad; /* neither success nor a refusal that the workload expects */
    uint64_t errors;
};

static bool options_parse(struct load *load, int argc, char **argv);
static uint64_t clock_ns(void);
static int connect_to(const char *path);
static int connect_tcp(const char *address);
static void keys_make(struct load *load);
static void connections_open(struct load *load, char *sockets);
static int connect_with_password(const char *login);
static void log_in(struct load *load, struct connection *connection);
static void scripts_load(struct load *load, struct connection *connection);
static void take_all(struct load *load);
static void pace(const struct load *load, const struct connection *connection);
static void send_next(struct load *load, struct connection *connection);
static void next_request(struct load *load, struct connection *connection);
static void mixed_fill(struct load *load, struct connection *connection,
                       struct proto_request *request, unsigned key);
static void contend_fill(struct load *load, struct proto_request *request);
static void next_lock(struct load *load, struct connection *connection, unsigned key);
static void fill_random(struct load *load, char *text, size_t len);
static void encode_redis_lock(struct load *load, struct connection *connection);
static void encode_redis(struct load *load, struct connection *connection,
                         const struct proto_request *request);
static void put_count(struct load *load, char kind, size_t count);
static void put_word(struct load *load, struct slice word);
static size_t consume_redis(struct load *load, struct connection *connection, struct slice bytes);
static bool expects_refusals(const struct load *load);
static unsigned own_key(struct load *load, const struct connection *connection);
static void encode_request(struct load *load, struct connection *connection,
                           struct proto_request *request);
static void send_requests(struct load *load, struct connection *connection, unsigned count);
static void send_all(struct load *load, struct connection *connection);
static bool receive_replies(struct load *load, struct connection *connection);
static size_t consume_reply(struct load *load, struct connection *connection, struct slice bytes);
static void judge(struct load *load, const struct proto_reply *reply);
static void run(struct load *load, uint64_t seconds);
static void fail(const char *what);

int main(int argc, char **argv)
{
    struct load *load = calloc(1, sizeof *load);
    if (load == nullptr) {
        fail("memory");
    }
    bool has_known_options = options_parse(load, argc, argv);
    argc -= optind - 1;
    argv += optind - 1;
    if (!has_known_options || argc < 5 || argc > 6) {
        (void)fprintf(stderr, "usage: bench_load [-p DEPTH] [-w] WORKLOAD CONNECTIONS SECONDS "
                              "SOCKET[,SOCKET...] [PERIOD_MS]\n");
        return 2;
    }
    unsigned workload = 0;
    while (workload < WORKLOAD_COUNT && strcmp(workload_names[workload], argv[1]) != 0) {
        workload++;
    }
    load->workload = (enum workload)workload;
    load->connection_count = (unsigned)strtoul(argv[2], nullptr, 10);
    uint64_t seconds = strtoull(argv[3], nullptr, 10);
    load->period_ns = argc > 5 ? strtoull(argv[5], nullptr, 10) * 1000000u : 0;
    if (workload == WORKLOAD_COUNT || load->connection_count < 1 ||
        load->connection_count > CONNECTIONS_MAX || seconds < 1 || seconds > 600) {
        (void)fprintf(stderr, "bench_load: unknown workload, or 1..10000 connections, 1..600 s\n");
        return 2;
    }
    if (load->workload == WORKLOAD_RENEW || load->workload == WORKLOAD_RENEW_ALL) {
        load->connection_count = 1;
    }
    load->decoder = proto_decoder_create();
    buf_init(&load->out, MESSAGE_LEN_MAX);
    rng_init(&load->rng, clock_ns());
    if (load->period_ns > 0 && load->connection_count > 1) {
        (void)fprintf(stderr, "bench_load: a period is for one connection\n");
        return 2;
    }
    bool can_pipeline = strstr(argv[4], REMOTE_SCHEME) == nullptr &&
                        (load->workload == WORKLOAD_TAKE || load->workload == WORKLOAD_SET ||
                         load->workload == WORKLOAD_OWNER);
    if (load->depth < 1 || load->depth > (can_pipeline ? DEPTH_MAX : 1)) {
        (void)fprintf(stderr, "bench_load: a depth is 1..256, for take, set and owner, and not for "
                              "a network port\n");
        return 2;
    }
    keys_make(load);
    connections_open(load, argv[4]);
    if (load->workload < WORKLOAD_LOCK) {
        take_all(load);
    }
    for (unsigned i = 0; load->workload == WORKLOAD_LOCK_LUA && i < load->connection_count; i++) {
        scripts_load(load, &load->connections[i]); /* each node has a cache of its own */
    }
    (void)puts("");
    (void)fflush(stdout);
    uint64_t start_ns = clock_ns();
    run(load, seconds);
    double elapsed = (double)(clock_ns() - start_ns) / 1e9;
    (void)printf("{\"workload\": \"%s\", \"connections\": %u, \"ops\": %" PRIu64
                 ", \"per_s\": %.0f, \"p50_ms\": %.4f, \"p99_ms\": %.4f, \"max_ms\": %.3f, "
                 "\"errors\": %" PRIu64 ", \"unexpected\": %" PRIu64 "}\n",
                 argv[1], load->connection_count, load->histogram.count,
                 (double)load->histogram.count / elapsed,
                 (double)histogram_at(&load->histogram, 500) / 1e6,
                 (double)histogram_at(&load->histogram, 990) / 1e6,
                 (double)load->histogram.max_ns / 1e6, load->errors, load->outcomes_bad);
    return load->errors == 0 && load->outcomes_bad == 0 ? 0 : 1;
}

/* False for an unknown option. `optind` is the first other argument afterwards. */
static bool options_parse(struct load *load, int argc, char **argv)
{
    load->depth = 1;
    for (int option; (option = getopt(argc, argv, "p:wa")) != -1;) {
        if (option == 'p') {
            load->depth = (unsigned)strtoul(optarg, nullptr, 10);
        } else if (option == 'w' || option == 'a') {
            load->wait_count = option == 'w' ? 1 : 2;
        } else {
            return false;
        }
    }
    return true;
}

static uint64_t clock_ns(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

static void fail(const char *what)
{
    (void)fprintf(stderr, "bench_load: %s: %s\n", what, strerror(errno));
    exit(1);
}

static int connect_to(const char *path)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    if (strlen(path) >= sizeof address.sun_path) {
        errno = ENAMETOOLONG;
        fail(path);
    }
    memcpy(address.sun_path, path, strlen(path) + 1);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (const struct sockaddr *)&address, sizeof address) != 0) {
        fail(path);
    }
    return fd;
}

static int connect_tcp(const char *address)
{
    char host[INET_ADDRSTRLEN] = "";
    size_t host_len = strcspn(address, ":");
    struct sockaddr_in name = {.sin_family = AF_INET};
    if (host_len < sizeof host && address[host_len] == ':') {
        memcpy(host, address, host_len);
        name.sin_port = htons((uint16_t)strtoul(address + host_len + 1, nullptr, 10));
    }
    const int yes = 1;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    errno = EINVAL;
    if (fd < 0 || inet_pton(AF_INET, host, &name.sin_addr) != 1 ||
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes) != 0 ||
        connect(fd, (const struct sockaddr *)&name, sizeof name) != 0) {
        fail(address);
    }
    return fd;
}

/* Names are drawn anew for each run, so that runs on one cluster do not meet. */
static void keys_make(struct load *load)
{
    load->all = calloc(KEYS_COUNT, sizeof *load->all);
    load->key_text = calloc(KEYS_COUNT, sizeof *load->key_text);
    load->held = calloc(KEYS_COUNT, sizeof *load->held);
    if (load->all == nullptr || load->key_text == nullptr || load->held == nullptr) {
        fail("memory");
    }
    for (unsigned i = 0; i < KEYS_COUNT; i++) {
        (void)snprintf(load->key_text[i], KEY_TEXT_LEN + 1, "sbx-%016" PRIx64 "%016" PRIx64 "%04x",
                       rng_next(&load->rng), rng_next(&load->rng), i & 0xffffu);
        load->all[i].key = slice_text(load->key_text[i]);
    }
    for (unsigned i = 0; i < HOT_KEYS; i++) {
        load->hot_sums[i] = (i > 0 ? load->hot_sums[i - 1] : 0) + pow(i + 1, -0.99);
    }
}

static void connections_open(struct load *load, char *sockets)
{
    char *paths[64];
    unsigned path_count = 0;
    char *rest = nullptr;
    for (char *path = strtok_r(sockets, ",", &rest); path != nullptr && path_count < 64;
         path = strtok_r(nullptr, ",", &rest)) {
        paths[path_count++] = path;
    }
    load->connections = calloc(load->connection_count, sizeof *load->connections);
    if (load->connections == nullptr || path_count == 0) {
        fail("sockets");
    }
    for (unsigned i = 0; i < load->connection_count; i++) {
        struct connection *connection = &load->connections[i];
        connection->idx = i;
        const char *path = paths[i % path_count];
        connection->speaks_redis = strncmp(path, REDIS_SCHEME, strlen(REDIS_SCHEME)) == 0;
        if (connection->speaks_redis && load->workload == WORKLOAD_RENEW_ALL) {
            errno = EINVAL;
            fail("Redis has no renew_all");
        }
        if (!connection->speaks_redis && load->wait_count > 0) {
            errno = EINVAL;
            fail("-w and -a are for Redis");
        }
        path += connection->speaks_redis ? strlen(REDIS_SCHEME) : 0;
        bool is_remote = strncmp(path, REMOTE_SCHEME, strlen(REMOTE_SCHEME)) == 0;
        path += is_remote ? strlen(REMOTE_SCHEME) : 0;
        bool is_tcp = is_remote || (connection->speaks_redis && path[0] != '/');
        if (is_tcp && strchr(path, '@') != nullptr) {
            connection->fd = connect_with_password(path);
        } else {
            connection->fd = is_tcp ? connect_tcp(path) : connect_to(path);
        }
        buf_init(&connection->in, MESSAGE_LEN_MAX + 65536u);
        proto_scanner_init(&connection->scanner);
        (void)snprintf(connection->owner, sizeof connection->owner,
                       "host:%016" PRIx64 "%016" PRIx64, rng_next(&load->rng),
                       rng_next(&load->rng));
        if (is_remote) {
            log_in(load, connection);
        }
    }
}

/* Connects to the Redis port PASSWORD@IPv4:PORT, and logs in. */
static int connect_with_password(const char *login)
{
    int len = (int)strcspn(login, "@");
    int fd = connect_tcp(login + len + 1);
    char reply[sizeof "+OK\r\n"] = "";
    errno = EACCES;
    if (dprintf(fd, "*2\r\n$4\r\nAUTH\r\n$%d\r\n%.*s\r\n", len, len, login) < 0 ||
        recv(fd, reply, sizeof reply - 1, MSG_WAITALL) < 0 || strcmp(reply, "+OK\r\n") != 0) {
        fail("AUTH");
    }
    return fd;
}

/* Starts TLS, without verifying the node, sends the token, and draws a channel. */
static void log_in(struct load *load, struct connection *connection)
{
    char token[128] = "";
    const char *path = getenv("TENURE_TOKEN_FILE");
    FILE *file = fopen(path != nullptr ? path : "", "re");
    if (file == nullptr || fgets(token, sizeof token, file) == nullptr || fclose(file) != 0) {
        fail("TENURE_TOKEN_FILE");
    }
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    connection->ssl = SSL_new(context);
    SSL_CTX_free(context);
    if (connection->ssl == nullptr || SSL_set_fd(connection->ssl, connection->fd) != 1 ||
        SSL_connect(connection->ssl) != 1) {
        fail("TLS");
    }
    SSL_set_read_ahead(connection->ssl, 1);
    const struct proto_request hello = {.id = ++connection->id,
                                        .method = PROTO_METHOD_HELLO,
                                        .token = slice_from(token, strcspn(token, "\n"))};
    connection->method = hello.method;
    proto_encode_request(&hello, &load->out);
    send_requests(load, connection, 1);
    while (!receive_replies(load, connection)) {
    }
}

static void scripts_load(struct load *load, struct connection *connection)
{
    for (size_t i = 0; i < 2 * SCRIPT_COUNT; i++) {
        const char *body = redis_scripts[i / 2];
        bool many = i % 2 == 1;
        if (body == nullptr) {
            continue;
        }
        char script[512];
        (void)snprintf(script, sizeof script,
                       many ? "local function one(key) %s end local done = 0 "
                              "for i = 1, #KEYS do done = done + one(KEYS[i]) end return done"
                            : "local key = KEYS[1] %s",
                       body);
        put_count(load, '*', 3);
        put_word(load, slice_text("SCRIPT"));
        put_word(load, slice_text("LOAD"));
        put_word(load, slice_text(script));
        send_all(load, connection);
        char reply[5 + REDIS_DIGEST_LEN + 2];
        if (recv(connection->fd, reply, sizeof reply, MSG_WAITALL) != sizeof reply ||
            reply[0] != '$') {
            fail("SCRIPT LOAD");
        }
        memcpy(load->digests[i / 2][many], reply + 5, REDIS_DIGEST_LEN);
    }
}

/* Each connection claims its share, BATCH_KEYS keys a request. */
static void take_all(struct load *load)
{
    struct key_item *items = calloc(BATCH_KEYS, sizeof *items);
    if (items == nullptr) {
        fail("memory");
    }
    if (load->connections[0].speaks_redis) {
        scripts_load(load, &load->connections[0]);
    }
    for (unsigned i = 0; i < load->connection_count; i++) {
        struct connection *connection = &load->connections[i];
        unsigned key = i;
        while (key < KEYS_COUNT) {
            uint32_t count = 0;
            for (; key < KEYS_COUNT && count < BATCH_KEYS; key += load->connection_count) {
                items[count++] = load->all[key];
                load->held[key] = true;
            }
            struct proto_request request = {
                .method = PROTO_METHOD_CLAIM,
                .op = {.kind = OP_KIND_CLAIM, .keys = items, .key_count = count},
            };
            encode_request(load, connection, &request);
            send_requests(load, connection, 1);
            while (!receive_replies(load, connection)) {
            }
        }
    }
    free(items);
    memset(&load->histogram, 0, sizeof load->histogram);
}

/* The only connection has nothing under way meanwhile, so nobody else waits. */
static void pace(const struct load *load, const struct connection *connection)
{
    uint64_t at_ns = connection->sent_ns + load->period_ns;
    struct timespec at = {.tv_sec = (time_t)(at_ns / 1000000000u),
                          .tv_nsec = (long)(at_ns % 1000000000u)};
    while (load->period_ns > 0 &&
           clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &at, nullptr) == EINTR) {
    }
}

static void send_next(struct load *load, struct connection *connection)
{
    for (unsigned i = 0; i < load->depth; i++) {
        next_request(load, connection);
    }
    send_requests(load, connection, load->depth);
}

static void next_request(struct load *load, struct connection *connection)
{
    struct proto_request request = {0};
    unsigned key = own_key(load, connection);
    struct key_item item = load->all[key];
    request.op.keys = &item;
    request.op.key_count = 1;
    switch (load->workload) {
    case WORKLOAD_TAKE:
    case WORKLOAD_SET:
        request.method = PROTO_METHOD_TAKE;
        request.op.kind = OP_KIND_TAKE;
        break;
    case WORKLOAD_MIXED:
        mixed_fill(load, connection, &request, key);
        item = request.op.keys[0];
        request.op.keys = &item;
        break;
    case WORKLOAD_CONTEND:
        contend_fill(load, &request);
        break;
    case WORKLOAD_OWNER:
        request.method = PROTO_METHOD_OWNER;
        break;
    case WORKLOAD_RENEW_ONE:
        request.method = PROTO_METHOD_RENEW;
        request.op.kind = OP_KIND_RENEW;
        break;
    case WORKLOAD_RENEW:
        request.method = PROTO_METHOD_RENEW;
        request.op.kind = OP_KIND_RENEW;
        request.op.keys = load->all;
        request.op.key_count = KEYS_COUNT;
        break;
    case WORKLOAD_RENEW_ALL:
        request.method = PROTO_METHOD_RENEW_ALL;
        request.op.kind = OP_KIND_RENEW_ALL;
        request.op.key_count = 0;
        break;
    case WORKLOAD_LOCK:
    case WORKLOAD_LOCK_NEW:
    case WORKLOAD_LOCK_LUA:
        next_lock(load, connection, key);
        return;
    }
    encode_request(load, connection, &request);
}

static void mixed_fill(struct load *load, struct connection *, struct proto_request *request,
                       unsigned key)
{
    uint64_t dice = rng_below(&load->rng, 1000);
    if (dice < 700 && load->held[key]) {
        request->method = PROTO_METHOD_RENEW;
        request->op.kind = OP_KIND_RENEW;
    } else if (dice < 900 || !load->held[key]) {
        request->method = PROTO_METHOD_TAKE;
        request->op.kind = OP_KIND_TAKE;
        load->held[key] = true;
    } else if (dice < 950) {
        request->method = PROTO_METHOD_CLAIM;
        request->op.kind = OP_KIND_CLAIM;
        bool of_peer = dice < 925 && load->connection_count > 1;
        unsigned peer = (key + 1) % KEYS_COUNT;
        request->op.keys = of_peer ? &load->all[peer] : &load->all[key];
    } else {
        request->method = PROTO_METHOD_RELEASE;
        request->op.kind = OP_KIND_RELEASE;
        load->held[key] = false;
    }
}

static void contend_fill(struct load *load, struct proto_request *request)
{
    static const enum proto_method methods[] = {PROTO_METHOD_TAKE, PROTO_METHOD_TAKE,
                                                PROTO_METHOD_CLAIM, PROTO_METHOD_RELEASE};
    double drawn = (double)rng_below(&load->rng, 1000000) / 1e6 * load->hot_sums[HOT_KEYS - 1];
    unsigned key = 0;
    while (load->hot_sums[key] < drawn) {
        key++;
    }
    request->method = methods[rng_below(&load->rng, 4)];
    request->op.kind = proto_method_op(request->method);
    request->op.keys = &load->all[key];
}

static void next_lock(struct load *load, struct connection *connection, unsigned key)
{
    connection->locked = !connection->locked;
    if (connection->locked) {
        memcpy(connection->key, load->key_text[key], sizeof connection->key);
        fill_random(load, connection->value, sizeof connection->value);
    }
    if (connection->locked && load->workload == WORKLOAD_LOCK_NEW) {
        fill_random(load, connection->key + 4, 16);
    }
    if (connection->speaks_redis) {
        encode_redis_lock(load, connection);
        return;
    }
    struct key_item item = {.key = slice_text(connection->key)};
    struct proto_request request = {
        .method = connection->locked ? PROTO_METHOD_CLAIM : PROTO_METHOD_RELEASE,
        .op = {.keys = &item, .key_count = 1},
    };
    request.op.kind = proto_method_op(request.method);
    encode_request(load, connection, &request);
}

static void fill_random(struct load *load, char *text, size_t len)
{
    uint64_t bits = 0;
    for (size_t at = 0; at < len; at++, bits >>= 4) {
        bits = at % 16 == 0 ? rng_next(&load->rng) : bits;
        text[at] = "0123456789abcdef"[bits & 15];
    }
}

static void encode_redis_lock(struct load *load, struct connection *connection)
{
    static_assert(KEY_TEXT_LEN == 40 && REDIS_VALUE_LEN == 32 && TTL_MS == 120000, "as below");
    const char *head = connection->locked ? "*6\r\n$3\r\nSET" : "*5\r\n$7\r\nEVALSHA\r\n$40\r\n";
    const char *digest =
        load->workload == WORKLOAD_LOCK_LUA ? load->digests[OP_KIND_RELEASE][0] : REDIS_RELEASE;
    const char *tail = connection->locked ? "\r\n$2\r\nNX\r\n$2\r\nPX\r\n$6\r\n120000\r\n" : "\r\n";
    buf_append(&load->out, head, strlen(head));
    if (!connection->locked) {
        buf_append(&load->out, digest, REDIS_DIGEST_LEN);
        buf_append(&load->out, "\r\n$1\r\n1", 7);
    }
    buf_append(&load->out, "\r\n$40\r\n", 7);
    buf_append(&load->out, connection->key, KEY_TEXT_LEN);
    buf_append(&load->out, "\r\n$32\r\n", 7);
    buf_append(&load->out, connection->value, REDIS_VALUE_LEN);
    buf_append(&load->out, tail, strlen(tail));
    (void)snprintf(connection->expected, sizeof connection->expected, "%s",
                   connection->locked ? "+OK\r\n" : ":1\r\n");
}

static void encode_redis(struct load *load, struct connection *connection,
                         const struct proto_request *request)
{
    const struct key_item *keys = request->op.keys;
    uint32_t count = request->op.key_count;
    if (request->method == PROTO_METHOD_OWNER) {
        put_count(load, '*', 2);
        put_word(load, slice_text("GET"));
        put_word(load, keys[0].key);
        (void)snprintf(connection->expected, sizeof connection->expected, "$%zu\r\n%s\r\n",
                       strlen(connection->owner), connection->owner);
        return;
    }
    if (request->method == PROTO_METHOD_TAKE && load->workload == WORKLOAD_SET) {
        put_count(load, '*', 5);
        put_word(load, slice_text("SET"));
        put_word(load, keys[0].key);
        put_word(load, request->op.owner);
        put_word(load, slice_text("PX"));
        (void)snprintf(connection->expected, sizeof connection->expected, "+OK\r\n");
    } else {
        char number[16];
        (void)snprintf(number, sizeof number, "%" PRIu32, count);
        put_count(load, '*', 5 + (size_t)count);
        put_word(load, slice_text("EVALSHA"));
        put_word(load, slice_text(load->digests[request->op.kind][count > 1]));
        put_word(load, slice_text(number));
        for (uint32_t i = 0; i < count; i++) {
            put_word(load, keys[i].key);
        }
        put_word(load, request->op.owner);
        (void)snprintf(connection->expected, sizeof connection->expected, ":%s\r\n", number);
    }
    put_word(load, slice_text("120000"));
}

/* Not by snprintf, whose cost would count against Redis. */
static void put_count(struct load *load, char kind, size_t count)
{
    char text[24] = {[22] = '\r', [23] = '\n'};
    size_t at = 22;
    do {
        text[--at] = (char)('0' + count % 10);
        count /= 10;
    } while (count > 0);
    text[--at] = kind;
    buf_append(&load->out, text + at, sizeof text - at);
}

static void put_word(struct load *load, struct slice word)
{
    put_count(load, '$', word.len);
    buf_append(&load->out, word.base, word.len);
    buf_append(&load->out, "\r\n", 2);
}

/* As consume_reply. A reply is one line, two if it is a string, and three from WAITAOF. */
static size_t consume_redis(struct load *load, struct connection *connection, struct slice bytes)
{
    const uint8_t *end = memchr(bytes.base, '\n', bytes.len);
    bool is_string = end != nullptr && bytes.base[0] == '$' && bytes.base[1] != '-';
    unsigned more = end != nullptr && bytes.base[0] == '*' ? 2 : is_string;
    for (; more > 0 && end != nullptr; more--) {
        end = memchr(end + 1, '\n', bytes.len - (size_t)(end + 1 - bytes.base));
    }
    if (end == nullptr) {
        return 0;
    }
    struct slice reply = slice_from(bytes.base, (size_t)(end + 1 - bytes.base));
    bool is_zero = slice_equal(reply, slice_text(":0\r\n"));
    if (reply.base[0] == '-') {
        load->errors++;
    } else if (connection->reply_count >= connection->sent_count) {
        /* Both commands count the copies that have the write. */
        load->outcomes_bad += memchr(reply.base, '0', reply.len) != nullptr ? 1 : 0;
    } else if (!slice_equal(reply, slice_text(connection->expected)) &&
               !(expects_refusals(load) && is_zero)) {
        load->outcomes_bad++;
    }
    return reply.len;
}

static bool expects_refusals(const struct load *load)
{
    return load->workload == WORKLOAD_MIXED || load->workload == WORKLOAD_CONTEND;
}

static unsigned own_key(struct load *load, const struct connection *connection)
{
    unsigned share = (KEYS_COUNT - connection->idx + load->connection_count - 1) /
                     load->connection_count;
    return connection->idx + (unsigned)rng_below(&load->rng, share) * load->connection_count;
}

static void encode_request(struct load *load, struct connection *connection,
                           struct proto_request *request)
{
    request->id = ++connection->id;
    request->op.ns = slice_text("bench");
    if (request->method != PROTO_METHOD_OWNER) {
        request->op.owner = slice_text(connection->owner);
    }
    if (request->method != PROTO_METHOD_OWNER && request->method != PROTO_METHOD_RELEASE) {
        request->op.ttl_ms = TTL_MS;
    }
    if (connection->ssl != nullptr) {
        request->timeout_ms = DEADLINE_MS_DEFAULT;
        request->op.channel = request->op.kind != 0 ? connection->channel : request->op.channel;
    }
    connection->method = request->method;
    if (connection->speaks_redis) {
        encode_redis(load, connection, request);
    } else {
        proto_encode_request(request, &load->out);
    }
}

/* Sends the `count` requests that have been encoded. */
static void send_requests(struct load *load, struct connection *connection, unsigned count)
{
    if (load->wait_count > 0) {
        const char *waits = load->wait_count == 1 ? REDIS_WAIT : REDIS_WAIT REDIS_WAITAOF;
        buf_append(&load->out, waits, strlen(waits));
    }
    connection->sent_count = count;
    connection->reply_count = 0;
    connection->sent_ns = clock_ns();
    send_all(load, connection);
}

static void send_all(struct load *load, struct connection *connection)
{
    if (connection->ssl != nullptr) {
        if (SSL_write(connection->ssl, load->out.base, (int)load->out.len) <= 0) {
            fail("send");
        }
        buf_clear(&load->out);
        return;
    }
    size_t at = 0;
    while (at < load->out.len) {
        ssize_t len = send(connection->fd, load->out.base + at, load->out.len - at, MSG_NOSIGNAL);
        if (len < 0 && errno != EINTR) {
            fail("send");
        }
        at += len > 0 ? (size_t)len : 0;
    }
    buf_clear(&load->out);
}

/* True once all replies to the last write are whole and judged. Each request lasts until then. */
static bool receive_replies(struct load *load, struct connection *connection)
{
    uint8_t *into = buf_reserve(&connection->in, 65536);
    if (into == nullptr) {
        fail("reply too long");
    }
    ssize_t len = connection->ssl != nullptr ? SSL_read(connection->ssl, into, 65536)
                                          : recv(connection->fd, into, 65536, 0);
    if (len <= 0) {
        fail("connection lost");
    }
    buf_commit(&connection->in, (size_t)len);
    uint64_t took_ns = clock_ns() - connection->sent_ns;
    size_t at = 0;
    while (at < connection->in.len) {
        struct slice rest = slice_from(connection->in.base + at, connection->in.len - at);
        size_t whole = connection->speaks_redis ? consume_redis(load, connection, rest)
                                                : consume_reply(load, connection, rest);
        if (whole == 0) {
            break;
        }
        at += whole;
        connection->reply_count++;
    }
    buf_consume(&connection->in, at);
    if (connection->reply_count < connection->sent_count + load->wait_count) {
        return false;
    }
    for (unsigned i = 0; i < connection->sent_count; i++) {
        histogram_add(&load->histogram, took_ns);
    }
    return true;
}

/* Judges the first reply in `bytes` and returns its length, or 0 if it is not whole yet. */
static size_t consume_reply(struct load *load, struct connection *connection, struct slice bytes)
{
    size_t whole = 0;
    enum proto_verdict verdict = proto_scanner_look(&connection->scanner, bytes, &whole);
    if (verdict == PROTO_VERDICT_MORE) {
        return 0;
    }
    struct proto_reply reply;
    bytes.len = whole;
    uint32_t id = 0;
    if (verdict == PROTO_VERDICT_REFUSED || proto_reply_id(bytes, &id) != STATUS_OK ||
        connection->id - id >= connection->sent_count ||
        proto_decode_reply(load->decoder, bytes, connection->method, &reply) != STATUS_OK) {
        fail("malformed reply");
    }
    if (connection->method == PROTO_METHOD_HELLO) {
        connection->channel = (struct client_channel){rng_next(&load->rng) | 1, reply.clock_ms};
    }
    judge(load, &reply);
    return whole;
}

static void judge(struct load *load, const struct proto_reply *reply)
{
    if (reply->status != STATUS_OK) {
        load->errors++;
        return;
    }
    for (uint32_t i = 0; i < reply->outcome_count; i++) {
        enum outcome_kind kind = reply->outcomes[i].outcome.kind;
        bool expected = kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_RENEWED ||
                        kind == OUTCOME_KIND_RELEASED ||
                        (expects_refusals(load) &&
                         (kind == OUTCOME_KIND_HELD || kind == OUTCOME_KIND_LOST ||
                          kind == OUTCOME_KIND_NOT_OWNER));
        load->outcomes_bad += expected ? 0 : 1;
    }
    if (reply->method == PROTO_METHOD_RENEW_ALL && reply->count != KEYS_COUNT) {
        load->outcomes_bad++;
    }
}

static void run(struct load *load, uint64_t seconds)
{
    int epoll = epoll_create1(EPOLL_CLOEXEC);
    for (unsigned i = 0; i < load->connection_count; i++) {
        struct epoll_event event = {.events = EPOLLIN, .data.ptr = &load->connections[i]};
        if (epoll_ctl(epoll, EPOLL_CTL_ADD, load->connections[i].fd, &event) != 0) {
            fail("epoll");
        }
    }
    uint64_t end_ns = clock_ns() + seconds * 1000000000u;
    unsigned pending = load->connection_count;
    for (unsigned i = 0; i < load->connection_count; i++) {
        send_next(load, &load->connections[i]);
    }
    while (pending > 0) {
        struct epoll_event events[256];
        int count = epoll_wait(epoll, events, 256, 10000);
        if (count <= 0 && errno != EINTR) {
            fail("no reply for 10 s");
        }
        for (int i = 0; i < count; i++) {
            struct connection *connection = events[i].data.ptr;
            if (!receive_replies(load, connection)) {
                continue;
            }
            pace(load, connection);
            if (clock_ns() < end_ns || connection->locked) {
                send_next(load, connection);
            } else {
                pending--;
            }
        }
    }
    (void)close(epoll);
}
