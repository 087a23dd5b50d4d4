/* Chooses the client's node, and keeps its login and its table of connections. Files are read and
 * nodes are dialled outside the lock. */
#include "client/rpc/remote/remote.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include "client/net/fork_lock.h"
#include "client/rpc/base/process.h"
#include "client/rpc/remote/remote_internal.h"
#include "fsm/base/alloc.h"

/* How long an interrupted search or a spare link may rest before it is too old to be trusted. */
#define PARKED_NS (2 * NS_PER_S)

/* How long the reason of a failed search outranks the "no answer" of one that a deadline cut short.
 * A call's last attempt begins only just before its deadline. */
#define FAILURE_NS NS_PER_S

/* The pauses between searches for a better node. They grow, so that thousands of clients do not
 * keep a cluster without a quorum busy with handshakes. */
#define SEARCH_PAUSE_NS_MIN (330 * NS_PER_MS)
#define SEARCH_PAUSE_NS_MAX (4 * NS_PER_S)

/* After this long without a refusal, the pauses of claims are short again. */
#define CROWDED_NS (10 * NS_PER_S)

/* The pauses after a wide search has failed, which double. */
#define WIDE_PAUSE_NS_MIN (500 * NS_PER_MS)
#define WIDE_PAUSE_NS_MAX (30 * NS_PER_S)

/* How long a balancer is assumed to go on using a node that has failed. */
#define FAILOVER_NS (60 * NS_PER_S)

/* How long a node may take to restart and to let its clients in again. */
#define RESTART_NS (2500 * NS_PER_MS)

#define WHY_NO_OPENSSL "the process is exiting, and OpenSSL has ended before this call"
#define WHY_QUEUED     "no answer yet to the connections that other calls are opening"
#define WHY_LEADERLESS "new connections lead to a node that has no leader"
#define RULE_DIRECTORY "must have absolute paths, since the working directory cannot be named"

static_assert(REMOTE_WHY_LEN == DIAL_WHY_LEN, "a search's reason is kept whole");
static_assert(REMOTE_WHY_LEN == CLIENT_LOGIN_WHY_LEN, "and so is a file's");

/* One thread's attempt to get a connection. */
struct search {
    struct remote *remote;
    const struct remote_need *need;
    /* The link that is to be replaced, or NULL. The search ends when that becomes readable, and its
     * result is a spare. */
    const struct remote_link *silent;
    struct search_waiter waiter;
    bool is_idle;    /* `conn` has carried another call */
    bool is_refused; /* its last result was worse than a connection that the client has */
    int conn;
};

static enum status run_search(struct search *search);
static void on_search_ended(void *ctx);
static enum status search_in_turn(struct search *search);
static enum status search_nodes(struct search *search);
static bool has_better_node(const struct search *search, const struct remote_conn *found,
                            uint64_t now_ns);
static void accept_result(struct search *search, const struct dial_result *result);
static void report_found(struct remote *remote, const struct remote_conn *conn);
static void note_led(struct remote *remote, const struct remote_conn *conn);
static int take_spare(struct remote *remote, enum search_lane lane);
static uint64_t search_pause_ns(uint64_t trouble_ns);
static uint64_t jitter_ns(uint64_t pause_ns);
static bool make_absolute(char path[URL_PATH_LEN_MAX + 1]);
static void shuffle_nodes(struct url *url);
static bool refresh_login(struct remote *remote, uint64_t *out_files_hash);
static struct dial *create_dial(struct remote *remote, bool needs_leader, bool may_be_wide);
static struct dial *unpark_dial(struct remote *remote);
static void park_dial(struct remote *remote, struct dial **dial);
static void pause_wide_searches(struct remote *remote, const struct dial *dial);
static void adopt_node(struct remote *remote, const struct dial_result *result);
static int add_link(struct remote *remote, const struct dial_result *result, bool is_spare);
static void set_leaderless(struct remote *remote, bool leaderless);
static bool take_search_turn(struct remote *remote);

struct remote *remote_create(const char *url, const char **out_rule)
{
    struct remote *remote = xcalloc(1, sizeof *remote);
    *out_rule = url_parse(url, &remote->url);
    if (*out_rule == nullptr &&
        (!make_absolute(remote->url.token_file) || !make_absolute(remote->url.ca_file))) {
        *out_rule = RULE_DIRECTORY;
    }
    if (*out_rule != nullptr) {
        free(remote);
        return nullptr;
    }
    shuffle_nodes(&remote->url);
    remote_io_init(remote);
    return remote;
}

void remote_destroy(struct remote *remote)
{
    if (remote == nullptr) {
        return;
    }
    const struct remote_need need = {.deadline_ns = io_system()->now(nullptr) + REMOTE_FAREWELL_NS};
    int conn = -1;
    if (remote_must_close(remote) && remote_connect(remote, &need, &conn) == STATUS_OK) {
        /* Nobody is left to notify of a failure. */
        (void)remote_close_channel(remote, conn, need.deadline_ns, 0);
        remote_conn_destroy(remote_detach(remote, conn));
    }
    while ((conn = take_spare(remote, SEARCH_LANE_RENEWAL)) >= 0) {
        remote_conn_destroy(remote_detach(remote, conn));
    }
    dial_destroy(remote->parked);
    client_login_drop(remote->login);
    free((void *)remote->links);
    free(remote);
}

const struct io *remote_io(struct remote *remote)
{
    return &remote->io;
}

enum status remote_connect(struct remote *remote, const struct remote_need *need, int *out_conn)
{
    for (;;) {
        struct search search = {
            .remote = remote, .need = need, .conn = take_spare(remote, need->rank.lane)};
        bool is_spare = search.conn >= 0;
        enum status st = is_spare ? STATUS_OK : run_search(&search);
        if (st != STATUS_OK) {
            return st == STATUS_DEADLINE ? STATUS_NOT_CONNECTED : st;
        }
        struct remote_link *link = remote_link_of(remote, search.conn);
        bool is_old = is_spare && (link->conn->process != process_stamp() ||
                                   io_system()->now(nullptr) >= link->conn->heard_ns + PARKED_NS);
        if (!is_old && (!search.is_idle || remote_reuse(remote, search.conn, need) == STATUS_OK)) {
            link->rank = need->rank;
            *out_conn = search.conn;
            return STATUS_OK;
        }
        remote_conn_destroy(remote_detach(remote, search.conn));
    }
}

void remote_explain(struct remote *remote, char out_why[REMOTE_WHY_LEN])
{
    remote_lock(remote);
    (void)snprintf(out_why, REMOTE_WHY_LEN, "%s",
                   remote->why[0] != '\0' ? remote->why : "the connection broke");
    remote_unlock();
}

bool remote_is_current(struct remote *remote, const struct remote_link *link)
{
    remote_lock(remote);
    if (take_search_turn(remote)) {
        remote->target_failed = true;
        remote->epoch++;
    }
    /* Behind a balancer, a connection may lead to another node than the client's others. */
    bool is_behind = link->leaderless_ns != 0 && remote->leaderless_ns == 0;
    bool current = link->epoch == remote->epoch && !(is_behind && link->conn->tls != nullptr);
    remote_unlock();
    return current;
}

bool remote_note_answer(struct remote *remote, int conn, enum status status)
{
    struct remote_link *link = remote_link_of(remote, conn);
    uint64_t files_hash = 0;
    if (status == STATUS_DENIED) {
        return refresh_login(remote, &files_hash) && files_hash != link->files_hash;
    }
    if (link->conn->tls == nullptr) {
        return false;
    }
    if (status == STATUS_CLOSING || status == STATUS_QUARANTINED ||
        status == STATUS_UNINITIALISED) {
        remote_move_on(remote, link->epoch, status == STATUS_CLOSING);
        return true;
    }
    if (status == STATUS_NO_LEADER || status == STATUS_NO_QUORUM ||
        status_class(status) == STATUS_CLASS_MAYBE) {
        remote_note_leader(remote, link, false);
    }
    return false;
}

struct remote_conn *remote_detach(struct remote *remote, int conn)
{
    remote_lock(remote);
    struct remote_link *link = remote->links[conn];
    remote->links[conn] = nullptr;
    remote_unlock();
    if (link->conn->why_broken != nullptr) {
        remote_set_why(remote, link->conn->why_broken);
        remote_move_on(remote, link->epoch, !link->conn->is_given_up);
    }
    struct remote_conn *detached = link->conn;
    free(link);
    return detached;
}

void remote_lock(struct remote *remote)
{
    uint64_t process = process_stamp();
    fork_lock_take(FORK_LOCK_REMOTE);
    if (remote->process != process) {
        remote->process = process;
        remote->channel = (struct channel_state){0};
        remote->parked_ns = 0;
        search_queue_init(&remote->queue);
    }
}

void remote_unlock(void)
{
    fork_lock_release(FORK_LOCK_REMOTE);
}

uint64_t remote_note_crowd(struct remote *remote, uint64_t now_ns)
{
    remote_lock(remote);
    if (remote->crowded_ns == 0 || now_ns > remote->crowded_ns + CROWDED_NS) {
        remote->crowded_since_ns = now_ns;
    }
    remote->crowded_ns = now_ns;
    uint64_t trouble_ns = sub_or_zero_u64(now_ns, remote->crowded_since_ns);
    remote_unlock();
    return min_u64(trouble_ns, SEARCH_PAUSE_NS_MAX);
}

void remote_set_why(struct remote *remote, const char *why)
{
    remote_lock(remote);
    (void)snprintf(remote->why, sizeof remote->why, "%s", why);
    remote_unlock();
}

struct remote_link *remote_link_of(struct remote *remote, int conn)
{
    fork_lock_take(FORK_LOCK_REMOTE);
    CHECK(conn >= 0 && (unsigned)conn < remote->link_cap && remote->links[conn] != nullptr);
    struct remote_link *link = remote->links[conn];
    fork_lock_release(FORK_LOCK_REMOTE);
    return link;
}

void remote_move_on(struct remote *remote, uint64_t epoch, bool may_restart)
{
    remote_lock(remote);
    remote->moved_ns = io_system()->now(nullptr);
    if (epoch == remote->epoch) {
        remote->calm_ns = may_restart ? remote->moved_ns + RESTART_NS : 0;
        search_queue_note_trouble(&remote->queue);
        remote->target_failed = true;
        remote->epoch++;
    }
    remote_unlock();
}

void remote_suspect(struct remote *remote, uint64_t epoch)
{
    remote_lock(remote);
    remote->moved_ns = io_system()->now(nullptr);
    if (epoch == remote->epoch) {
        remote->calm_ns = 0;
        search_queue_note_trouble(&remote->queue);
        remote->target_failed = true;
        remote->silent_ns = remote->silent_epoch == epoch ? remote->silent_ns : remote->moved_ns;
        remote->silent_epoch = epoch;
    }
    remote_unlock();
}

void remote_note_leader(struct remote *remote, struct remote_link *link, bool has_leader)
{
    if (has_leader || link->leaderless_ns == 0) {
        link->leaderless_ns = has_leader ? 0 : io_system()->now(nullptr);
    }
    remote_lock(remote);
    if (link->epoch == remote->epoch) {
        set_leaderless(remote, !has_leader);
        if (has_leader) {
            note_led(remote, link->conn);
        }
        remote->target_failed = false;
        remote->silent_epoch = 0;
    }
    remote_unlock();
}

bool remote_find_leader(struct remote *remote, const struct remote_link *link, uint64_t until_ns,
                        int cancel_fd)
{
    remote_lock(remote);
    bool found = link->epoch != remote->epoch && !remote->target_failed &&
                 remote->leaderless_ns == 0; /* by another thread */
    bool searches = !found && (remote->leaderless_ns == 0 || take_search_turn(remote));
    set_leaderless(remote, !found);
    remote_unlock();
    uint64_t files_hash = 0;
    if (!searches || !client_tls_is_available() || !refresh_login(remote, &files_hash)) {
        return found;
    }
    struct dial *dial = create_dial(remote, true, true);
    struct dial_result result;
    enum status st = dial_run(dial, until_ns, (const int[2]){cancel_fd, link->conn->fd}, &result);
    found = st == STATUS_OK && strcmp(result.conn->node_id, link->conn->node_id) != 0;
    if (st == STATUS_OK && !found) {
        remote_conn_destroy(result.conn);
    }
    remote_lock(remote);
    if (found) {
        remote->epoch++; /* behind a load balancer the address stays the same */
        adopt_node(remote, &result);
        int spare = add_link(remote, &result, true); /* a new connection could reach the old node */
        remote->links[spare]->rank = link->rank;
        report_found(remote, result.conn);
    } else if (st != STATUS_OK && st != STATUS_DEADLINE) {
        pause_wide_searches(remote, dial);
    }
    remote_unlock();
    dial_destroy(dial);
    return found;
}

bool remote_find_replacement(struct remote *remote, struct remote_link *link, uint64_t until_ns,
                             int cancel_fd)
{
    uint64_t began_ns = io_system()->now(nullptr);
    const struct remote_need need = {
        .deadline_ns = until_ns, .cancel_fd = cancel_fd, .rank = link->rank};
    remote_suspect(remote, link->epoch);
    enum status st = run_search(&(struct search){.remote = remote, .need = &need, .silent = link});
    if (st != STATUS_DEADLINE) {
        link->search_ns = began_ns + search_pause_ns(began_ns - link->silent_ns);
    }
    return st == STATUS_OK || st == STATUS_DENIED; /* the caller should hear of a revoked token */
}

/* Returns what dial_run() does. A thread leaves the queue also if it is cancelled. */
static enum status run_search(struct search *search)
{
    if (search->remote->url.node_count == 0) {
        return search_nodes(search); /* a unix socket needs no handshake */
    }
    search->waiter = (struct search_waiter){
        .rank = search->need->rank,
        .takes_idle = search->need->takes_idle,
        .silent_epoch = search->silent != nullptr ? search->silent->epoch : 0,
    };
    enum status st = STATUS_OK;
    pthread_cleanup_push(on_search_ended, search);
    st = search_in_turn(search);
    pthread_cleanup_pop(1);
    return st;
}

static void on_search_ended(void *ctx)
{
    struct search *search = ctx;
    struct remote *remote = search->remote;
    remote_lock(remote);
    bool is_unused = search->waiter.state == SEARCH_WAITER_GIVEN && !search->is_idle;
    search_queue_leave(&remote->queue, &search->waiter, io_system()->now(nullptr));
    remote_unlock();
    if (is_unused) {
        remote_conn_destroy(remote_detach(remote, search->waiter.conn));
    }
}

/* Waits for a turn, and searches. A caller that finds no node while others wait tries again from
 * its place in the queue: they would overtake it during a pause of its own. One that has refused a
 * node leaves, so that the others may fall back to it. */
static enum status search_in_turn(struct search *search)
{
    struct remote *remote = search->remote;
    struct search_waiter *waiter = &search->waiter;
    const int interrupt_fds[2] = {search->need->cancel_fd,
                                  search->silent != nullptr ? search->silent->conn->fd : 0};
    remote_lock(remote);
    search_queue_join(&remote->queue, waiter, io_system()->now(nullptr));
    remote_unlock();
    while (search_queue_await(&remote->queue, waiter, search->need->deadline_ns, interrupt_fds) ==
           SEARCH_WAITER_SEARCHING) {
        enum status st = search_nodes(search);
        uint64_t now_ns = io_system()->now(nullptr);
        remote_lock(remote);
        bool stays = st == STATUS_NOT_CONNECTED && now_ns < search->need->deadline_ns &&
                     !search->is_refused &&
                     search_queue_has_waiters(&remote->queue, waiter->rank.lane);
        if (stays) {
            search_queue_leave(&remote->queue, waiter, now_ns);
            search_queue_join(&remote->queue, waiter, now_ns);
        }
        remote_unlock();
        if (!stays) {
            return st;
        }
    }
    if (waiter->state == SEARCH_WAITER_GIVEN) {
        search->conn = waiter->conn;
        search->is_idle = true;
        return STATUS_OK;
    }
    remote_lock(remote);
    if (waiter->state == SEARCH_WAITER_OUT && remote->why[0] == '\0') {
        memcpy(remote->why, WHY_QUEUED, sizeof WHY_QUEUED);
    }
    remote_unlock();
    return waiter->state == SEARCH_WAITER_ANSWERED ? waiter->status : STATUS_DEADLINE;
}

/* Runs a search, or continues the parked one. Of a lane's searches only one may be wide. */
static enum status search_nodes(struct search *search)
{
    struct remote *remote = search->remote;
    const struct remote_link *silent = search->silent;
    uint64_t deadline_ns = search->need->deadline_ns;
    if (remote->url.node_count > 0 && !client_tls_is_available()) {
        remote_set_why(remote, WHY_NO_OPENSSL);
        return STATUS_HINDERED;
    }
    uint64_t files_hash = 0;
    struct dial *dial = unpark_dial(remote);
    if (dial == nullptr && !refresh_login(remote, &files_hash)) {
        return STATUS_INVALID;
    }
    dial = dial != nullptr ? dial : create_dial(remote, false, search->waiter.is_alone);
    unsigned dialled = dial_count(dial);
    struct dial_result result;
    const int interrupt_fds[2] = {search->need->cancel_fd,
                                  silent != nullptr ? silent->conn->fd : 0};
    enum status st = dial_run(dial, deadline_ns, interrupt_fds, &result);
    uint64_t now_ns = io_system()->now(nullptr);
    bool may_continue = st == STATUS_DEADLINE && (silent == nullptr || now_ns >= deadline_ns);
    uint64_t new_hash = 0;
    if (st == STATUS_DENIED && refresh_login(remote, &new_hash) && new_hash != files_hash) {
        st = STATUS_NOT_CONNECTED; /* the search may have begun with the old token */
    }
    remote_lock(remote);
    remote->moved_ns = max_u64(remote->moved_ns, dial_dead_node_ns(dial));
    if (!may_continue) {
        pause_wide_searches(remote, dial);
    }
    uint64_t pause_ns = remote->crowded_ns > remote->failed_ns ? SEARCH_PAUSE_NS_MAX : 0;
    struct remote_conn *refused = nullptr;
    if (st == STATUS_OK && has_better_node(search, result.conn, now_ns)) {
        refused = result.conn;
        search->is_refused = true;
        if (*search->need->refused_ns == 0) {
            *search->need->refused_ns = now_ns;
        }
        st = STATUS_NOT_CONNECTED;
        memcpy(remote->why, WHY_LEADERLESS, sizeof WHY_LEADERLESS);
    } else if (st == STATUS_OK) {
        accept_result(search, &result);
    } else if (st != STATUS_DEADLINE || now_ns >= remote->failed_ns + FAILURE_NS + pause_ns) {
        dial_explain(dial, remote->why);
        remote->failed_ns = st != STATUS_DEADLINE ? now_ns : 0;
    }
    if (st == STATUS_OK && result.conn->has_leader) {
        report_found(remote, result.conn);
    } else if (st == STATUS_DENIED || st == STATUS_INCOMPATIBLE) {
        search_queue_note_refusal(&remote->queue, &search->waiter, st);
    } else {
        /* A node without a leader still serves stale reads, so its search counts as one dial. */
        unsigned count = st == STATUS_OK ? 1 : dial_count(dial) - dialled;
        search_queue_note_failure(&remote->queue, &search->waiter, count);
    }
    if (may_continue) {
        park_dial(remote, &dial);
    }
    remote_unlock();
    remote_conn_destroy(refused);
    dial_destroy(dial);
    return st;
}

/* Returns true if a call should try again and not fall back to `found`, which has no leader,
 * because another of the client's connections has one. A balancer can lead new connections to a
 * node that is cut off, where a write would end UNKNOWN. A call that can be repeated falls back at
 * once, since remote_find_leader() then searches for longer. Any other call does so a second after
 * its first refusal: its own searches are too short to reach a distant node, and each wide one
 * doubles a pause that renewals must wait out too. The caller holds the lock. */
static bool has_better_node(const struct search *search, const struct remote_conn *found,
                            uint64_t now_ns)
{
    const struct remote *remote = search->remote;
    const uint64_t *refused_ns = search->need->refused_ns;
    bool may_refuse =
        refused_ns != nullptr && (*refused_ns == 0 || now_ns < *refused_ns + REMOTE_LEADERLESS_NS);
    bool has_time_to_retry = now_ns + REMOTE_LEADERLESS_NS < search->need->deadline_ns;
    bool is_own_node_well = remote->leaderless_ns == 0 && !remote->target_failed;
    bool has_seen_leader_elsewhere =
        remote->led_ns != 0 && search->waiter.state_ns < remote->led_ns + REMOTE_LEADERLESS_NS &&
        strcmp(found->node_id, remote->led_node_id) != 0;
    return !found->has_leader && may_refuse && has_time_to_retry && is_own_node_well &&
           has_seen_leader_elsewhere;
}

/* Enters the result of a search into the table. If another search has found a good node meanwhile,
 * the client stays with that, since each move retires all its connections. The caller of this
 * function and the next holds the lock. */
static void accept_result(struct search *search, const struct dial_result *result)
{
    struct remote *remote = search->remote;
    const struct remote_link *silent = search->silent;
    /* A search from before the silence may end before the node has had time to answer a probe. */
    bool leaves_silent = silent != nullptr ? remote->epoch == silent->epoch
                                           : remote->epoch == remote->silent_epoch &&
                                                 search->waiter.state_ns >= remote->silent_ns;
    if (leaves_silent) {
        remote->epoch++; /* behind a load balancer the address stays the same */
    }
    bool is_overtaken = search->waiter.state == SEARCH_WAITER_SEARCHING &&
                        search->waiter.state_ns < remote->queue.found_ns &&
                        result->files_hash == remote->login->files_hash;
    if (leaves_silent || !is_overtaken || remote->target_failed || remote->leaderless_ns != 0) {
        adopt_node(remote, result);
    }
    search->conn = add_link(remote, result, silent != nullptr);
    remote->links[search->conn]->rank = search->need->rank;
}

/* Tells the queue that the client has a new connection to a node with a leader. */
static void report_found(struct remote *remote, const struct remote_conn *conn)
{
    struct search_find find = {
        .epoch = remote->epoch, .login_ns = UINT64_MAX, .path_ns = remote_conn_path_ns(conn)};
    for (unsigned i = 0; i < remote->link_cap; i++) {
        const struct remote_link *link = remote->links[i];
        if (link != nullptr && link->epoch == remote->epoch) {
            find.login_ns = min_u64(find.login_ns, link->login_ns);
            find.conn_count++;
        }
    }
    search_queue_note_found(&remote->queue, &find, io_system()->now(nullptr));
    note_led(remote, conn);
}

/* Records that the node of `conn` has just shown a leader. The caller holds the lock. */
static void note_led(struct remote *remote, const struct remote_conn *conn)
{
    remote->led_ns = conn->heard_ns;
    memcpy(remote->led_node_id, conn->node_id, sizeof remote->led_node_id);
}

/* Returns the number of a spare link, which is then the caller's, or -1. A renewal's spare is not
 * for other lanes. */
static int take_spare(struct remote *remote, enum search_lane lane)
{
    int conn = -1;
    remote_lock(remote);
    for (unsigned i = 0; i < remote->link_cap && conn < 0; i++) {
        struct remote_link *link = remote->links[i];
        if (link != nullptr && link->is_spare &&
            (lane == SEARCH_LANE_RENEWAL || link->rank.lane != SEARCH_LANE_RENEWAL)) {
            link->is_spare = false;
            conn = (int)i;
        }
    }
    remote_unlock();
    return conn;
}

/* Returns the time from the start of one search to the next, when the trouble has lasted so long.
 */
static uint64_t search_pause_ns(uint64_t trouble_ns)
{
    return jitter_ns(min_u64(max_u64(trouble_ns / 3, SEARCH_PAUSE_NS_MIN), SEARCH_PAUSE_NS_MAX));
}

/* Draws from the upper half of a pause, so that clients that failed together return apart. */
static uint64_t jitter_ns(uint64_t pause_ns)
{
    uint64_t drawn = 0;
    CHECK(getrandom(&drawn, sizeof drawn, 0) == (ssize_t)sizeof drawn);
    return pause_ns - drawn % (pause_ns / 2 + 1);
}

/* Puts the working directory in front of a relative path, since the program may change it. */
static bool make_absolute(char path[URL_PATH_LEN_MAX + 1])
{
    if (path[0] == '\0' || path[0] == '/') {
        return true;
    }
    char *directory = getcwd(nullptr, 0);
    size_t len = directory != nullptr ? strlen(directory) : URL_PATH_LEN_MAX;
    bool fits = len + 1 + strlen(path) <= URL_PATH_LEN_MAX;
    if (fits && directory != nullptr) {
        memmove(path + len + 1, path, strlen(path) + 1);
        memcpy(path, directory, len);
        path[len] = '/';
    }
    free(directory);
    return fits;
}

static void shuffle_nodes(struct url *url)
{
    uint64_t seed = 0;
    CHECK(getrandom(&seed, sizeof seed, 0) == (ssize_t)sizeof seed);
    struct rng rng;
    rng_init(&rng, seed);
    for (unsigned count = url->node_count; count > 1; count--) {
        struct url_node *drawn = &url->nodes[rng_below(&rng, count)];
        struct url_node last = url->nodes[count - 1];
        url->nodes[count - 1] = *drawn;
        *drawn = last;
    }
}

/* Reads the token file again. A new login retires the idle connections, and may be for another
 * cluster, as after a restore. Returns false if the client has no login. */
static bool refresh_login(struct remote *remote, uint64_t *out_files_hash)
{
    remote_lock(remote);
    struct client_login *known = client_login_share(remote->login);
    remote_unlock();
    char why[CLIENT_LOGIN_WHY_LEN] = "";
    struct client_login *login = client_login_read(&remote->url, known, why);
    client_login_drop(known);
    remote_lock(remote);
    bool usable = login != nullptr;
    *out_files_hash = usable ? login->files_hash : 0;
    if (!usable) {
        memcpy(remote->why, why, sizeof why);
    } else if (remote->login == nullptr || remote->login->files_hash != login->files_hash) {
        struct client_login *old = remote->login;
        remote->login = login;
        login = old;
        remote->cluster_id[0] = '\0';
        remote->epoch++;
    }
    remote_unlock();
    client_login_drop(login);
    return usable;
}

/* The first search also looks up the names that it may not need. Their addresses are then known if
 * the name server is down when the client's node fails. */
static struct dial *create_dial(struct remote *remote, bool needs_leader, bool may_be_wide)
{
    uint64_t now_ns = io_system()->now(nullptr);
    remote_lock(remote);
    struct dial_plan plan = {
        .url = &remote->url,
        .login = remote->login,
        .last = remote->target,
        .avoids_last = remote->target_failed || needs_leader,
        .is_wide = may_be_wide && now_ns >= remote->wide_ns,
        .is_failover = remote->moved_ns != 0 && now_ns < remote->moved_ns + FAILOVER_NS,
        .calm_ns = remote->calm_ns,
        .needs_leader = needs_leader,
    };
    memcpy(plan.cluster_id, remote->cluster_id, sizeof plan.cluster_id);
    struct dial *dial = dial_create(&plan);
    bool is_first = !remote->has_searched;
    remote->has_searched = true;
    remote_unlock();
    for (unsigned i = 1; is_first && i < remote->url.node_count; i++) {
        lookup_abandon(lookup_start(&remote->url.nodes[i]));
    }
    return dial;
}

/* Returns the interrupted search if there is a recent one. After an older one the client tries
 * another node first, since the one with which that search began did not answer in time. */
static struct dial *unpark_dial(struct remote *remote)
{
    remote_lock(remote);
    struct dial *dial = remote->parked;
    remote->parked = nullptr;
    bool old = dial != nullptr && io_system()->now(nullptr) - remote->parked_ns > PARKED_NS;
    if (old && remote->url.node_count > 0) {
        unsigned next = (remote->target.node + 1) % remote->url.node_count;
        remote->target = (struct dial_target){.node = next};
        remote->target_failed = false;
    }
    remote_unlock();
    if (old) {
        dial_destroy(dial);
    }
    return old ? nullptr : dial;
}

/* Takes over *dial, unless a search is parked already. The caller of this function and the next two
 * holds the lock. */
static void park_dial(struct remote *remote, struct dial **dial)
{
    if (remote->parked == nullptr) {
        remote->parked = *dial;
        remote->parked_ns = io_system()->now(nullptr);
        *dial = nullptr;
    }
}

/* Starts a pause after a wide search. adopt_node() ends it if that has found a leader. */
static void pause_wide_searches(struct remote *remote, const struct dial *dial)
{
    if (dial_was_wide(dial)) {
        uint64_t pause_ns = max_u64(2 * remote->wide_pause_ns, WIDE_PAUSE_NS_MIN);
        remote->wide_pause_ns = min_u64(pause_ns, WIDE_PAUSE_NS_MAX);
        remote->wide_ns = io_system()->now(nullptr) + jitter_ns(remote->wide_pause_ns);
    }
}

/* Makes the result of a search the client's node. */
static void adopt_node(struct remote *remote, const struct dial_result *result)
{
    const struct sockaddr_in6 *address = &result->target.address.v6;
    if (memcmp(address, &remote->target.address.v6, sizeof *address) != 0) {
        remote->epoch++;
    }
    remote->target = result->target;
    remote->target_failed = false;
    remote->why[0] = '\0';
    remote->failed_ns = 0;
    if (result->conn->has_leader) {
        remote->wide_ns = 0;
        remote->wide_pause_ns = 0;
    }
    if (remote->cluster_id[0] == '\0' && result->files_hash == remote->login->files_hash) {
        memcpy(remote->cluster_id, result->conn->cluster_id, sizeof remote->cluster_id);
    }
    if (result->conn->hello.clock_ms != 0) {
        remote->channel.clock_ms = result->conn->hello.clock_ms;
    }
    set_leaderless(remote, !result->conn->has_leader && result->conn->tls != nullptr);
}

/* Enters a new connection into the table, and returns its number. The caller holds the lock. A
 * socket's own number would not do: a forked child reuses those of its parent's connections. */
static int add_link(struct remote *remote, const struct dial_result *result, bool is_spare)
{
    unsigned idx = 0;
    while (idx < remote->link_cap && remote->links[idx] != nullptr) {
        idx++;
    }
    if (idx == remote->link_cap) {
        remote->link_cap = 2 * idx + 4;
        struct remote_link **links =
            (struct remote_link **)xcalloc(remote->link_cap, sizeof(void *));
        for (unsigned i = 0; i < idx; i++) {
            links[i] = remote->links[i];
        }
        free((void *)remote->links);
        remote->links = links;
    }
    struct remote_conn *conn = result->conn;
    conn->hello.answered = false;
    remote->links[idx] = xmalloc(sizeof(struct remote_link));
    *remote->links[idx] = (struct remote_link){
        .conn = conn,
        .epoch = remote->epoch,
        .files_hash = result->files_hash,
        .login_ns = conn->hello.round_trip_ns,
        .round_trip_ns = conn->hello.round_trip_ns,
        .leaderless_ns = conn->has_leader ? 0 : conn->heard_ns,
        .is_spare = is_spare,
    };
    return (int)idx;
}

/* The caller of this function and the next holds the lock. */
static void set_leaderless(struct remote *remote, bool leaderless)
{
    if (!leaderless) {
        remote->leaderless_ns = 0;
    } else if (remote->leaderless_ns == 0) {
        remote->leaderless_ns = io_system()->now(nullptr);
        remote->search_ns = remote->leaderless_ns + REMOTE_LEADERLESS_NS;
    }
}

/* Returns true if it is time to look for a node with a leader, and schedules the next time. */
static bool take_search_turn(struct remote *remote)
{
    uint64_t now_ns = remote->leaderless_ns != 0 ? io_system()->now(nullptr) : 0;
    if (now_ns == 0 || now_ns < remote->search_ns) {
        return false;
    }
    remote->search_ns = now_ns + search_pause_ns(now_ns - remote->leaderless_ns);
    return true;
}
