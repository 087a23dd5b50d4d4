/* An attempt goes through these stages. A lookup ends by adding its addresses to the queue.
 *
 *   LOOKUP ──► (queue) ──► CONNECT ──► HANDSHAKE ──► LOGIN ──► winner, fallback or HELD
 *                   a unix socket ────────────────────┘ */
#include "client/rpc/remote/dial.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "client/rpc/base/io.h"
#include "client/rpc/base/process.h"
#include "fsm/base/alloc.h"
#include "fsm/base/phrases.h"
#include "fsm/base/rng.h"
#include "fsm/base/units.h"

/* How often a search dials a balancer again. Under `leastconn` it needs as many connections to the
 * bad node as each good node has. If several nodes have no leader, probably none has one. */
#define REDIALS_NARROW     4u
#define REDIALS_LEADERLESS 32u
#define REDIALS_MAX        128u

#define RUNNING_MAX  16u /* the attempts under way at once, but for a silent balancer */
#define ATTEMPTS_MAX (URL_NODES_MAX + 2 + REDIALS_MAX) /* so that a redial always has room */
#define QUEUE_MAX    (2 * URL_NODES_MAX * LOOKUP_ADDRESSES_MAX) /* the last and the new results */

#define STAGGER_NS (500 * NS_PER_MS) /* how long an attempt runs alone */

/* How long the attempts may make no progress if a new search could do better: an attempt has
 * failed, or no address accepts a connection and the names may have new ones. */
#define PATIENCE_NS (2 * NS_PER_S)

/* How long it may take otherwise. A busy node has a queue of handshakes, and a new search would
 * only join its end. */
#define PATIENCE_NS_MAX (10 * NS_PER_S)

enum stage {
    STAGE_FREE,
    STAGE_LOOKUP,
    STAGE_CONNECT,
    STAGE_HANDSHAKE,
    STAGE_LOGIN,
    STAGE_HELD, /* its node has no leader; the connection only counts at the balancer */
};

struct attempt {
    enum stage stage;
    struct dial_target target;
    struct lookup *lookup;
    int fd; /* the socket in STAGE_CONNECT; later it belongs to `conn` */
    struct remote_conn *conn;
};

struct dial {
    struct dial_plan plan;
    uint64_t process;
    struct rng rng;
    unsigned nodes_begun; /* the URL's nodes whose lookup has begun */
    bool last_begun;      /* true once plan.last was tried, or if there is none */
    struct dial_target queue[QUEUE_MAX];
    unsigned queue_head;
    unsigned queue_count;
    unsigned addresses; /* how many have been dialled */
    unsigned redials;
    struct attempt attempts[ATTEMPTS_MAX];
    uint64_t begun_ns;       /* when the latest attempt began, not counting redials */
    uint64_t progress_ns;    /* the same, or when an attempt last advanced */
    uint64_t redialled_ns;   /* when the latest redial began */
    uint64_t fallback_ns;    /* when the redials end, and a node without a leader will do */
    uint64_t dead_node_ns;   /* see dial_dead_node_ns() */
    bool several_leaderless; /* true if different nodes have answered that they have no leader */
    bool may_begin;          /* true if the next attempt need not wait for its turn */
    struct dial_result best; /* the winner, or else the first node that answered */
    bool settled;            /* true if there is a winner, or the token was refused */
    enum status failure;     /* sums up the failed attempts; OK if there are none */
    char why[DIAL_WHY_LEN];
};

static void begin_attempts(struct dial *dial);
static bool begin_next(struct dial *dial, struct attempt *attempt);
static void begin_connect(struct dial *dial, struct attempt *attempt, struct dial_target target);
static void begin_unix(struct dial *dial, struct attempt *attempt);
static bool has_more(const struct dial *dial);
static unsigned count_attempts(const struct dial *dial, enum stage first, enum stage last);
static const struct dial_target *redial_target(const struct dial *dial);
static bool lacks_redials(const struct dial *dial);
static uint64_t redial_due_ns(const struct dial *dial);
static void redial(struct dial *dial);
static uint64_t next_step_ns(const struct dial *dial);
static bool await_attempts(struct dial *dial, uint64_t until_ns, const int interrupt_fds[2]);
static void finish_lookup(struct dial *dial, struct attempt *attempt);
static void queue_addresses(struct dial *dial, unsigned node, const struct lookup_result *result);
static void finish_connect(struct dial *dial, struct attempt *attempt);
static void advance_login(struct dial *dial, struct attempt *attempt);
static void judge_node(struct dial *dial, struct attempt *attempt);
static void fail_attempt(struct dial *dial, struct attempt *attempt, enum status status,
                         const char *why);
static void end_attempt(const struct dial *dial, struct attempt *attempt);
static void add_reason(const struct url *url, unsigned node, const char *why, char *out_why);

struct dial *dial_create(const struct dial_plan *plan)
{
    struct dial *dial = xcalloc(1, sizeof *dial);
    dial->plan = *plan;
    (void)client_login_share(plan->login);
    dial->process = process_stamp();
    rng_init(&dial->rng, io_system()->now(nullptr) ^ dial->process);
    dial->last_begun = plan->last.address.any.sa_family == 0 && plan->url->node_count > 0;
    dial->may_begin = true;
    dial->fallback_ns = UINT64_MAX;
    return dial;
}

void dial_destroy(struct dial *dial)
{
    if (dial == nullptr) {
        return;
    }
    for (unsigned i = 0; i < ATTEMPTS_MAX; i++) {
        end_attempt(dial, &dial->attempts[i]);
    }
    remote_conn_destroy(dial->best.conn);
    client_login_drop(dial->plan.login);
    free(dial);
}

enum status dial_run(struct dial *dial, uint64_t deadline_ns, const int interrupt_fds[2],
                     struct dial_result *out_result)
{
    for (;;) {
        begin_attempts(dial);
        uint64_t until_ns = min_u64(next_step_ns(dial), redial_due_ns(dial));
        if (!await_attempts(dial, min_u64(until_ns, deadline_ns), interrupt_fds)) {
            return STATUS_DEADLINE;
        }
        uint64_t now_ns = io_system()->now(nullptr);
        if (dial->best.conn != nullptr && !dial->plan.needs_leader) {
            uint64_t spare_ns = min_u64(sub_or_zero_u64(deadline_ns, now_ns) / 2, 2 * STAGGER_NS);
            dial->fallback_ns = min_u64(dial->fallback_ns, now_ns + spare_ns);
        }
        while (now_ns >= redial_due_ns(dial)) {
            redial(dial);
        }
        if (dial->settled || (!has_more(dial) && now_ns >= next_step_ns(dial)) ||
            now_ns >= dial->begun_ns + PATIENCE_NS_MAX) {
            break;
        }
        if (now_ns >= deadline_ns) {
            return STATUS_DEADLINE;
        }
    }
    if (dial->best.conn != nullptr && (dial->best.conn->has_leader || !dial->plan.needs_leader)) {
        *out_result = dial->best;
        dial->best.conn = nullptr;
        return STATUS_OK;
    }
    bool runs = !dial->settled && count_attempts(dial, STAGE_LOOKUP, STAGE_LOGIN) > 0;
    return dial->failure != STATUS_OK && !runs ? dial->failure : STATUS_NOT_CONNECTED;
}

unsigned dial_count(const struct dial *dial)
{
    return (unsigned)max_u64(dial->addresses, dial->nodes_begun) + dial->redials;
}

bool dial_was_wide(const struct dial *dial)
{
    return dial->redials > REDIALS_NARROW;
}

uint64_t dial_dead_node_ns(const struct dial *dial)
{
    return dial->dead_node_ns;
}

void dial_explain(const struct dial *dial, char out_why[DIAL_WHY_LEN])
{
    memcpy(out_why, dial->why, DIAL_WHY_LEN);
    for (unsigned i = 0; i < ATTEMPTS_MAX && !dial->settled; i++) {
        const struct attempt *attempt = &dial->attempts[i];
        if (attempt->stage != STAGE_FREE && attempt->stage != STAGE_HELD) {
            add_reason(dial->plan.url, attempt->target.node,
                       attempt->stage == STAGE_LOOKUP ? "no answer from DNS" : "no answer",
                       out_why);
        }
    }
}

/* Begins the attempts whose turn it is. One that ends at once passes its turn to the next. */
static void begin_attempts(struct dial *dial)
{
    uint64_t now_ns = io_system()->now(nullptr);
    dial->may_begin = dial->may_begin || now_ns >= dial->begun_ns + STAGGER_NS;
    for (unsigned i = 0; i < ATTEMPTS_MAX && dial->may_begin && !dial->settled;) {
        if (dial->attempts[i].stage != STAGE_FREE) {
            i++;
            continue;
        }
        dial->may_begin = false;
        if (begin_next(dial, &dial->attempts[i])) {
            dial->begun_ns = now_ns;
            dial->progress_ns = now_ns;
        }
    }
}

/* Returns false if there is nothing to begin now. */
static bool begin_next(struct dial *dial, struct attempt *attempt)
{
    const struct dial_plan *plan = &dial->plan;
    const struct url *url = plan->url;
    bool others = dial->queue_head < dial->queue_count || dial->nodes_begun < url->node_count;
    if (!dial->last_begun && (!plan->avoids_last || !others)) {
        dial->last_begun = true;
        if (url->node_count == 0) {
            begin_unix(dial, attempt);
        } else {
            dial->addresses++;
            begin_connect(dial, attempt, plan->last);
        }
    } else if (dial->queue_head < dial->queue_count) {
        dial->addresses++;
        begin_connect(dial, attempt, dial->queue[dial->queue_head++]);
    } else if (others) {
        unsigned first = plan->last.node + (plan->avoids_last ? 1 : 0);
        unsigned node = (first + dial->nodes_begun++) % url->node_count;
        const struct lookup_result last = lookup_last(&url->nodes[node]);
        queue_addresses(dial, node, &last); /* for the next turn, unless the lookup is quicker */
        *attempt = (struct attempt){.stage = STAGE_LOOKUP,
                                    .target = {.node = node},
                                    .lookup = lookup_start(&url->nodes[node])};
        finish_lookup(dial, attempt);
    } else {
        return false;
    }
    return true;
}

static void begin_connect(struct dial *dial, struct attempt *attempt, struct dial_target target)
{
    const union lookup_address *address = &target.address;
    socklen_t len = address->any.sa_family == AF_INET ? sizeof address->v4 : sizeof address->v6;
    int fd = socket(address->any.sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    *attempt = (struct attempt){.target = target, .fd = fd};
    if (fd >= 0) {
        int yes = 1;
        io_system_adopt(fd);
        attempt->stage = STAGE_CONNECT;
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
    }
    if (fd < 0 || (connect(fd, &address->any, len) != 0 && errno != EINPROGRESS)) {
        fail_attempt(dial, attempt, STATUS_NOT_CONNECTED, strerror(errno));
    }
}

static void begin_unix(struct dial *dial, struct attempt *attempt)
{
    int fd = -1;
    *attempt = (struct attempt){0};
    enum status st = io_system()->connect(nullptr, dial->plan.url->socket, &fd);
    if (st != STATUS_OK) {
        fail_attempt(dial, attempt, st,
                     st == STATUS_DENIED ? "this user has " PHRASE_SOCKET_PERMISSION
                     : access(dial->plan.url->socket, F_OK) != 0 ? PHRASE_NO_SOCKET
                                                                 : PHRASE_NO_NODE_ANSWERS);
        return;
    }
    attempt->stage = STAGE_HANDSHAKE;
    attempt->conn = remote_conn_create(fd, nullptr);
    advance_login(dial, attempt);
}

static bool has_more(const struct dial *dial)
{
    return !dial->last_begun || dial->queue_head < dial->queue_count ||
           dial->nodes_begun < dial->plan.url->node_count;
}

static unsigned count_attempts(const struct dial *dial, enum stage first, enum stage last)
{
    unsigned count = 0;
    for (unsigned i = 0; i < ATTEMPTS_MAX; i++) {
        count += dial->attempts[i].stage >= first && dial->attempts[i].stage <= last ? 1 : 0;
    }
    return count;
}

/* Returns the address to dial again, which is the one that got furthest, or NULL. */
static const struct dial_target *redial_target(const struct dial *dial)
{
    if (dial->settled || has_more(dial) || dial->addresses == 0 || dial->addresses > 2) {
        return nullptr;
    }
    const struct attempt *furthest = &dial->attempts[0];
    for (unsigned i = 1; i < ATTEMPTS_MAX; i++) {
        furthest = dial->attempts[i].stage > furthest->stage ? &dial->attempts[i] : furthest;
    }
    return dial->best.conn != nullptr         ? &dial->best.target
           : furthest->stage >= STAGE_CONNECT ? &furthest->target
                                              : nullptr;
}

/* Returns true if the answers without a leader call for more redials, and there is room. */
static bool lacks_redials(const struct dial *dial)
{
    unsigned answers = count_attempts(dial, STAGE_HELD, STAGE_HELD) + (dial->best.conn != nullptr);
    return dial->redials < 3 * answers &&
           count_attempts(dial, STAGE_CONNECT, STAGE_LOGIN) < RUNNING_MAX;
}

/* Returns when to dial again: at once after an answer without a leader, else after some silence. */
static uint64_t redial_due_ns(const struct dial *dial)
{
    unsigned most = dial->several_leaderless ? REDIALS_LEADERLESS : REDIALS_MAX;
    if (redial_target(dial) == nullptr ||
        dial->redials >= (dial->plan.is_wide ? most : REDIALS_NARROW)) {
        return UINT64_MAX;
    }
    if (lacks_redials(dial)) {
        return dial->plan.calm_ns;
    }
    uint64_t silence_ns = dial->plan.is_failover ? STAGGER_NS : PATIENCE_NS;
    return max_u64(max_u64(dial->progress_ns, dial->redialled_ns) + silence_ns, dial->plan.calm_ns);
}

/* Begins two attempts, and in a failover one more for each that is silent. A busy node is silent
 * too, so faster growth would keep a restarted one busy. The search becomes narrow before it takes
 * the application's last descriptors. */
static void redial(struct dial *dial)
{
    const struct dial_target target = *redial_target(dial);
    bool grows = dial->plan.is_wide && dial->plan.is_failover && !lacks_redials(dial);
    unsigned count = 2 + (grows ? count_attempts(dial, STAGE_CONNECT, STAGE_LOGIN) : 0);
    unsigned end = (unsigned)min_u64(dial->redials + count, REDIALS_MAX);
    struct rlimit files;
    CHECK(getrlimit(RLIMIT_NOFILE, &files) == 0);
    for (unsigned i = 0; i < ATTEMPTS_MAX && dial->redials < end; i++) {
        if (dial->attempts[i].stage == STAGE_FREE) {
            begin_connect(dial, &dial->attempts[i], target);
            dial->redials++;
            dial->plan.is_wide &= (rlim_t)dial->attempts[i].fd < files.rlim_cur / 4 * 3;
            end = dial->plan.is_wide || dial->redials < REDIALS_NARROW ? end : 0;
        }
    }
    dial->redialled_ns = io_system()->now(nullptr);
}

/* Returns when the next address is tried, or else when the search ends. */
static uint64_t next_step_ns(const struct dial *dial)
{
    unsigned running = count_attempts(dial, STAGE_LOOKUP, STAGE_LOGIN);
    if (running == 0 || dial->settled) {
        return 0;
    }
    if (has_more(dial)) {
        bool is_full = count_attempts(dial, STAGE_FREE, STAGE_FREE) == 0;
        return dial->begun_ns + (is_full ? PATIENCE_NS_MAX : STAGGER_NS);
    }
    if (dial->best.conn != nullptr && !dial->plan.needs_leader) {
        return dial->redials > 0 ? dial->fallback_ns : dial->begun_ns + STAGGER_NS;
    }
    bool has_choice = dial->failure != STATUS_OK || dial->best.conn != nullptr ||
                      running == count_attempts(dial, STAGE_CONNECT, STAGE_CONNECT);
    return has_choice ? dial->progress_ns + PATIENCE_NS : dial->begun_ns + PATIENCE_NS_MAX;
}

/* Waits for the attempts and advances those that are ready. Returns false if interrupted. */
static bool await_attempts(struct dial *dial, uint64_t until_ns, const int interrupt_fds[2])
{
    struct pollfd files[ATTEMPTS_MAX + 2];
    nfds_t count = 0;
    struct attempt *polled[ATTEMPTS_MAX];
    for (unsigned i = 0; i < ATTEMPTS_MAX; i++) {
        struct attempt *attempt = &dial->attempts[i];
        if (attempt->stage != STAGE_FREE && attempt->stage != STAGE_HELD) {
            polled[count] = attempt;
            files[count++] =
                (struct pollfd){.fd = attempt->stage == STAGE_LOOKUP    ? lookup_fd(attempt->lookup)
                                      : attempt->stage == STAGE_CONNECT ? attempt->fd
                                                                        : attempt->conn->fd,
                                .events = attempt->stage == STAGE_CONNECT ? POLLOUT : POLLIN};
        }
    }
    for (unsigned i = 0; i < 2; i++) {
        files[count + i] =
            (struct pollfd){.fd = interrupt_fds[i] > 0 ? interrupt_fds[i] : -1, .events = POLLIN};
    }
    (void)io_system_poll(files, (unsigned)count + 2, until_ns);
    for (unsigned i = 0; i < count && !dial->settled; i++) {
        if (files[i].revents == 0) {
            continue;
        }
        /* A balancer, or a frozen node's kernel, accepts every redial: that is no progress. */
        if (polled[i]->stage != STAGE_CONNECT || dial->redials == 0) {
            dial->progress_ns = io_system()->now(nullptr);
        }
        if (polled[i]->stage == STAGE_LOOKUP) {
            finish_lookup(dial, polled[i]);
        } else if (polled[i]->stage == STAGE_CONNECT) {
            finish_connect(dial, polled[i]);
        } else {
            (void)remote_conn_read(polled[i]->conn);
            advance_login(dial, polled[i]);
        }
    }
    return files[count].revents == 0 && files[count + 1].revents == 0;
}

/* Replaces the node's addresses in the queue with those that the lookup has found. */
static void finish_lookup(struct dial *dial, struct attempt *attempt)
{
    const struct lookup_result *result = lookup_result(attempt->lookup);
    if (result == nullptr) {
        return;
    }
    if (result->count == 0) {
        fail_attempt(dial, attempt, STATUS_NOT_CONNECTED, result->why);
        return;
    }
    unsigned count = dial->queue_count;
    dial->queue_count = dial->queue_head;
    for (unsigned i = dial->queue_head; i < count; i++) {
        if (dial->queue[i].node != attempt->target.node) {
            dial->queue[dial->queue_count++] = dial->queue[i];
        }
    }
    queue_addresses(dial, attempt->target.node, result);
    end_attempt(dial, attempt);
    dial->may_begin = true;
}

/* Queues the addresses that are new to this search. Their order is random, since one name may stand
 * for all nodes. */
static void queue_addresses(struct dial *dial, unsigned node, const struct lookup_result *result)
{
    unsigned first = dial->queue_count;
    for (unsigned i = 0; i < result->count; i++) {
        const struct sockaddr_in6 *address = &result->addresses[i].v6;
        bool is_new = memcmp(address, &dial->plan.last.address.v6, sizeof *address) != 0;
        for (unsigned j = 0; j < first && is_new; j++) {
            is_new = dial->queue[j].node != node ||
                     memcmp(address, &dial->queue[j].address.v6, sizeof *address) != 0;
        }
        if (is_new) {
            unsigned at = first + (unsigned)rng_below(&dial->rng, dial->queue_count - first + 1);
            dial->queue[dial->queue_count++] = dial->queue[at];
            dial->queue[at] = (struct dial_target){node, result->addresses[i]};
        }
    }
}

static void finish_connect(struct dial *dial, struct attempt *attempt)
{
    int error = 0;
    socklen_t len = sizeof error;
    if (getsockopt(attempt->fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0 || error != 0) {
        fail_attempt(dial, attempt, STATUS_NOT_CONNECTED, strerror(error != 0 ? error : errno));
        return;
    }
    const struct client_login *login = dial->plan.login;
    const char *host = dial->plan.url->nodes[attempt->target.node].host;
    struct client_tls_session *tls =
        client_tls_connect(login->tls, client_login_server_name(login, host));
    if (tls == nullptr) {
        fail_attempt(dial, attempt, STATUS_DENIED, "no certificate can have this name");
        return;
    }
    attempt->stage = STAGE_HANDSHAKE;
    attempt->conn = remote_conn_create(attempt->fd, tls);
    advance_login(dial, attempt);
}

static void advance_login(struct dial *dial, struct attempt *attempt)
{
    struct remote_conn *conn = attempt->conn;
    const struct client_login *login = dial->plan.login;
    if (attempt->stage == STAGE_HANDSHAKE && conn->why_broken == nullptr &&
        (conn->tls == nullptr || client_tls_ready(conn->tls))) {
        attempt->stage = STAGE_LOGIN;
        remote_conn_send_hello(conn, slice_from(login->token, sizeof login->token));
    }
    if (conn->hello.answered) {
        judge_node(dial, attempt);
    } else if (conn->why_broken != nullptr) {
        uint64_t now_ns = io_system()->now(nullptr);
        if (conn->heard_ns == 0 && now_ns >= dial->begun_ns + PATIENCE_NS) {
            dial->dead_node_ns = now_ns;
            dial->plan.is_failover = true;
        }
        fail_attempt(dial, attempt, conn->untrusted ? STATUS_DENIED : STATUS_NOT_CONNECTED,
                     conn->why_broken);
    }
}

/* Decides about a node that has answered `hello`. */
static void judge_node(struct dial *dial, struct attempt *attempt)
{
    struct remote_conn *conn = attempt->conn;
    enum status st = conn->hello.status;
    const char *expected = dial->plan.cluster_id;
    if (st == STATUS_DENIED) {
        /* The other nodes would say the same, and each would count a wrong secret. */
        dial->settled = true;
        dial->failure = STATUS_OK;
        dial->why[0] = '\0';
        remote_conn_destroy(dial->best.conn);
        dial->best.conn = nullptr;
    }
    if (st != STATUS_OK) {
        bool telling = st == STATUS_DENIED || st == STATUS_OVERLOADED || st == STATUS_INCOMPATIBLE;
        fail_attempt(dial, attempt, telling ? st : STATUS_NOT_CONNECTED,
                     conn->hello.detail[0] != '\0' ? conn->hello.detail : status_text(st));
        return;
    }
    if (expected[0] != '\0' && strcmp(expected, conn->cluster_id) != 0) {
        fail_attempt(dial, attempt, STATUS_INCOMPATIBLE,
                     "it belongs to another cluster than the node that this client used first");
        return;
    }
    if (conn->has_leader || dial->best.conn == nullptr) {
        remote_conn_destroy(dial->best.conn);
        dial->best = (struct dial_result){conn, attempt->target, dial->plan.login->files_hash};
        dial->settled = conn->has_leader;
        *attempt = (struct attempt){0};
    } else {
        dial->several_leaderless |= strcmp(conn->node_id, dial->best.conn->node_id) != 0;
        attempt->stage = STAGE_HELD;
    }
    dial->may_begin = true;
}

/* The search's status stays that of its attempts only while they all agree. Otherwise it is one
 * that allows a retry. */
static void fail_attempt(struct dial *dial, struct attempt *attempt, enum status status,
                         const char *why)
{
    bool agrees = dial->failure == STATUS_OK || dial->failure == status;
    dial->failure = agrees ? status : STATUS_NOT_CONNECTED;
    add_reason(dial->plan.url, attempt->target.node, why, dial->why);
    end_attempt(dial, attempt);
    dial->may_begin = true;
}

static void end_attempt(const struct dial *dial, struct attempt *attempt)
{
    if (attempt->stage == STAGE_CONNECT) {
        io_system()->close(nullptr, attempt->fd, dial->process == process_stamp());
    }
    lookup_abandon(attempt->lookup);
    remote_conn_destroy(attempt->conn);
    *attempt = (struct attempt){0};
}

/* Appends "HOST:PORT: why" to `out_why`, unless it is there already. */
static void add_reason(const struct url *url, unsigned node, const char *why, char *out_why)
{
    char reason[DIAL_WHY_LEN];
    const char *host = url->nodes[node].host;
    bool v6 = strchr(host, ':') != nullptr;
    if (url->node_count == 0) {
        (void)snprintf(reason, sizeof reason, "%s: %.140s", url->socket, why);
    } else {
        (void)snprintf(reason, sizeof reason, "%s%.80s%s:%u: %.160s", v6 ? "[" : "", host,
                       v6 ? "]" : "", (unsigned)url->nodes[node].port, why);
    }
    size_t len = strlen(out_why);
    if (strstr(out_why, reason) == nullptr &&
        snprintf(out_why + len, DIAL_WHY_LEN - len, "%s%s", len > 0 ? "; " : "", reason) < 0) {
        out_why[len] = '\0';
    }
}
