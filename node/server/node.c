/* Wiring and life of a node. Everything here happens on the loop's thread.
 *
 *   RUNNING ──stop──► TRANSFERRING ──► DRAINING ──► CLOSING ──► the loop stops
 *      │                (a leader only)                ▲
 *      └────────────────── second stop ────────────────┘ */
#include "node/server/node.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/api/api_socket.h"
#include "node/cluster/superseded.h"
#include "node/config/options.h"
#include "node/net/tls/self_test.h"
#include "node/os/close_on_fork.h"
#include "node/os/wall_clock.h"
#include "node/server/node_internal.h"
#include "node/server/preflight.h"

#define WHY_LEN 512u
#define UPKEEP_NS (200 * NS_PER_MS)       /* while this node is not a member yet */
#define UPKEEP_SLOW_NS (5000 * NS_PER_MS) /* afterwards nothing here is urgent */
#define TRANSFER_NS (1500 * NS_PER_MS)    /* three election time-outs */
#define DRAIN_NS (2000 * NS_PER_MS)
#define PORTS_TRIED    16u /* that are free for links, until one is for gossip as well */

/* The two are written alike today, in headers that do not know each other. */
/* NOLINTNEXTLINE(misc-redundant-expression) */
_Static_assert(FRAME_REPLICA_LEN_MAX == REPLICA_MESSAGE_LEN_MAX,
               "what a replica sends fits a frame, or libraft sends it again for ever");

static bool check_machine(struct node *node);
static enum node_exit open_all(struct node *node);
static enum node_exit check_start(struct node *node);
static enum node_exit check_directory(struct node *node);
static enum node_exit check_addresses(struct node *node);
static enum status configure_api(const struct node *node, struct api_config *out_config,
                                 char *out_why);
static enum node_exit open_directory(struct node *node);
static enum node_exit open_replica(struct node *node);
static enum node_exit open_links(struct node *node);
static bool listens_at_any_port(const struct node *node);
static enum status open_port(struct node *node, const char *listen, char *out_why);
static enum node_exit open_trust(struct node *node);
static enum node_exit open_api(struct node *node);
static enum node_exit refuse(struct node *node, const char *event, enum status status,
                             const char *why);
static void on_view(void *ctx);
static void on_turn_end(void *ctx, uint64_t now_ns);
static void on_timer(void *ctx, uint64_t now_ns);
static void on_upkeep(void *ctx, uint64_t now_ns);
static void on_signal(void *ctx, int signal_number);
static void on_transferred(void *ctx, enum status status);
static bool is_succeeded(const struct node *node);
static void drain(struct node *node);
static void on_drained(void *ctx);
static void close_all(struct node *node);
static void on_links_closed(void *ctx);
static void on_part_closed(void *ctx);
static uint64_t on_now(void *ctx);
static struct replica_callbacks replica_callbacks_of(struct node *node);

/* --- life */

enum node_exit node_create(const struct config *config, const struct node_callbacks *callbacks,
                           struct node **out_node)
{
    struct node *node = calloc(1, sizeof *node);
    CHECK(node != NULL);
    node->config = *config;
    node->callbacks = *callbacks;
    node->start_ns = loop_clock_ns();
    node->log = log_create(&(struct log_config){
        .level = (enum log_level)config->log_level,
        .sink = callbacks->on_log,
        .ctx = callbacks->ctx,
    });
    peer_table_init(&node->peers);
    credentials_init(&node->credentials);
    list_init(&node->founders);
    list_init(&node->guests);
    for (unsigned kind = 0; kind < ROTATION_KIND_COUNT; kind++) {
        list_init(&node->rotations[kind].callers);
    }
    if (!check_machine(node)) {
        node->exit = NODE_EXIT_CONFIG;
    } else if (loop_create(&node->loop) != STATUS_OK) {
        node->exit = NODE_EXIT_FAILED;
    } else {
        node->exit = open_all(node);
    }
    if (node->exit != NODE_EXIT_STOPPED || callbacks->checks_only) {
        enum node_exit code = node->exit;
        if (node->loop != NULL) {
            close_all(node);
            loop_run(node->loop);
        }
        node_destroy(node);
        return code;
    }
    node->phase = NODE_PHASE_RUNNING;
    LOG_EVENT(node->log, LOG_LEVEL_INFO, "started", log_text("version", TENURE_VERSION),
              log_text("data", node->config.data), log_text("socket", node->config.socket),
              log_text("address", links_address(node->links)));
    *out_node = node;
    return NODE_EXIT_STOPPED;
}

enum node_exit node_run(struct node *node)
{
    loop_run(node->loop);
    return node->exit;
}

void node_stop(struct node *node)
{
    if (node->phase == NODE_PHASE_CLOSING) {
        return;
    }
    if (node->phase != NODE_PHASE_RUNNING) {
        close_all(node);
        return;
    }
    log_event(node->log, LOG_LEVEL_INFO, "stopping");
    struct replica_view view;
    replica_view(node->replica, &view);
    node->phase = NODE_PHASE_TRANSFERRING;
    if (!view.leader || replica_transfer(node->replica, dispatch_transfer_target(node->dispatch),
                                         on_transferred, node) != STATUS_OK) {
        drain(node);
    } else {
        loop_timer_set(node->upkeep, loop_now_ns(node->loop) + TRANSFER_NS);
    }
}

void node_destroy(struct node *node)
{
    if (node->loop != NULL) {
        loop_close(node->loop);
        loop_destroy(node->loop);
    }
    peer_table_deinit(&node->peers);
    credentials_deinit(&node->credentials);
    explicit_bzero(node->gossip_keys, sizeof node->gossip_keys);
    buf_deinit(&node->snapshot.bytes);
    explicit_bzero(&node->token, sizeof node->token);
    log_destroy(node->log);
    free(node);
}

/* Before the loop, which needs descriptors itself. */
static bool check_machine(struct node *node)
{
    char why[WHY_LEN] = "";
    if (!descriptors_share_process(&node->descriptors, why)) {
        (void)refuse(node, "open_files_refused", STATUS_LIMIT, why);
        return false;
    }
    if (!self_test_openssl(node_config_sealed(&node->config), why)) {
        (void)refuse(node, "openssl_refused", STATUS_INVALID, why);
        return false;
    }
    return true;
}

static enum node_exit open_all(struct node *node)
{
    node->timer = loop_timer_create(node->loop, on_timer, node);
    node->upkeep = loop_timer_create(node->loop, on_upkeep, node);
    loop_add_turn_end(node->loop, on_turn_end, node);
    node_open_names(node);
    enum node_exit code = check_start(node);
    if (code != NODE_EXIT_STOPPED || node->callbacks.checks_only) {
        return code;
    }
    code = open_directory(node);
    if (code == NODE_EXIT_STOPPED) {
        code = open_replica(node);
    }
    if (code == NODE_EXIT_STOPPED) {
        code = open_links(node);
    }
    if (code == NODE_EXIT_STOPPED) {
        code = open_trust(node);
    }
    if (code != NODE_EXIT_STOPPED) {
        return code;
    }
    if (!node_twin_check(node)) {
        return NODE_EXIT_REFUSED;
    }
    node_count_start(node);
    node->dispatch = dispatch_create(&(struct dispatch_config){
        .replica = node->replica,
        .transport = links_transport(node->links),
        .seed = node->start_ns,
        .clock_ns = on_now,
        .clock_ctx = node,
    });
    if (node->admitted) {
        dispatch_admitted(node->dispatch);
    }
    on_view(node);
    node_note_founding(node);
    code = open_api(node);
    if (code != NODE_EXIT_STOPPED) {
        return code;
    }
    if (node->callbacks.catches_signals) {
        loop_catch_signals(node->loop, on_signal, node);
    }
    node_start_names(node);
    node_announce_self(node);
    for (uint32_t i = 0; i < node->peers.count; i++) {
        links_add_peer(node->links, node->peers.items[i].id, node->peers.items[i].address);
    }
    loop_timer_set(node->upkeep, loop_now_ns(node->loop));
    return NODE_EXIT_STOPPED;
}

/* All that can be refused before the first write. Only this yields NODE_EXIT_CONFIG: what fails
 * later, because a port or path was taken meanwhile, is NODE_EXIT_REFUSED. */
static enum node_exit check_start(struct node *node)
{
    char why[WHY_LEN] = "";
    enum status st = node_check_join(node, preflight_is_new(node->config.data), why, sizeof why);
    if (st != STATUS_OK) {
        enum node_exit code = refuse(node, "join_refused", st, why);
        return st == STATUS_INCOMPATIBLE ? code : NODE_EXIT_CONFIG;
    }
    enum node_exit code = check_directory(node);
    return code == NODE_EXIT_STOPPED ? check_addresses(node) : code;
}

/* Where a node runs on this directory, port and socket are taken to be its own: a start will fail
 * at the lock, and a check is about the next start. */
static enum node_exit check_addresses(struct node *node)
{
    char why[WHY_LEN] = "";
    enum status st = open_port(node, node->config.listen, why);
    if (st == STATUS_OK) {
        gossip_close(node->gossip, NULL, NULL);
        links_close(node->links, NULL, NULL);
        node->gossip = NULL;
        node->links = NULL;
    } else if (st != STATUS_IN_USE ||
               !(listens_at_any_port(node) || preflight_is_locked(node->config.data))) {
        (void)refuse(node, "address_refused", st, why);
        return NODE_EXIT_CONFIG;
    }
    struct api_config config;
    st = configure_api(node, &config, why);
    if (st == STATUS_OK) {
        st = api_socket_check(&config, why);
    }
    if (st != STATUS_OK &&
        !(preflight_is_socket(node->config.socket) && preflight_is_locked(node->config.data))) {
        (void)refuse(node, "socket_refused", st, why);
        return NODE_EXIT_CONFIG;
    }
    return NODE_EXIT_STOPPED;
}

/* The directory itself, which no recovery may have left behind; its parent must be there. */
static enum node_exit check_directory(struct node *node)
{
    int error = preflight_directory_error(node->config.data);
    if (error != 0) {
        return refuse(node, "no_data_directory", STATUS_IO, strerror(error));
    }
    uint64_t generation = 0;
    enum superseded how = superseded_read(node->config.data, &generation);
    if (how != SUPERSEDED_NOT) {
        char why[WHY_LEN];
        (void)snprintf(why, sizeof why, "superseded by generation %" PRIu64 ": %s", generation,
                       superseded_why(how));
        return refuse(node, "superseded", STATUS_INCOMPATIBLE, why);
    }
    return NODE_EXIT_STOPPED;
}

static enum node_exit open_directory(struct node *node)
{
    if (mkdir(node->config.data, 0700) != 0 && errno != EEXIST) {
        return refuse(node, "no_data_directory", STATUS_IO, strerror(errno));
    }
    return NODE_EXIT_STOPPED;
}

static enum node_exit open_replica(struct node *node)
{
    uint64_t seed = 0;
    struct hash_key hash_key = {0};
    if (getrandom(&seed, sizeof seed, 0) != (ssize_t)sizeof seed ||
        getrandom(&hash_key, sizeof hash_key, 0) != (ssize_t)sizeof hash_key) {
        return refuse(node, "no_randomness", STATUS_IO, strerror(errno));
    }
    struct replica_config config = {
        .dir = node->config.data,
        .loop = loop_uv(node->loop),
        .seed = seed,
        .hash_key = hash_key,
        .tick_ms = (unsigned)node->config.tick_ms,
        .election_ms = (unsigned)node->config.election_ms,
        .voters_wanted = (unsigned)node->config.voters,
        .token_floor = token_floor_now(),
        .snapshot_entries = node->config.snapshot_entries,
        .snapshot_bytes = node->config.snapshot_bytes,
        .reserve_len = node->config.reserve_bytes,
    };
    struct replica_callbacks callbacks = replica_callbacks_of(node);
    char why[WHY_LEN] = "";
    enum status st = replica_open(&config, &callbacks, why, &node->replica);
    if (st != STATUS_OK) {
        return refuse(node, "data_refused", st, why);
    }
    close_on_fork_add(replica_lock_fd(node->replica));
    /* Only now: the lock says that nobody else writes here. */
    node_read_peers(node);
    node_read_membership(node);
    return NODE_EXIT_STOPPED;
}

/* With port 0 the port of last time is tried first, so that a restarted node is where it was. */
static enum node_exit open_links(struct node *node)
{
    char why[WHY_LEN] = "";
    size_t listen_len = strlen(node->config.listen);
    bool any_port = listens_at_any_port(node);
    bool same_host = strncmp(node->peers.self_address, node->config.listen, listen_len - 1) == 0;
    enum status st = STATUS_IN_USE;
    if (any_port && same_host) {
        st = open_port(node, node->peers.self_address, why);
    }
    for (unsigned i = 0; st != STATUS_OK && i < (any_port ? PORTS_TRIED : 1); i++) {
        st = open_port(node, node->config.listen, why);
    }
    if (st != STATUS_OK) {
        return refuse(node, "address_refused", st, why);
    }
    if (node->config.insecure_network) {
        log_event(node->log, LOG_LEVEL_WARN, "insecure_network");
    }
    if (node_config_needs_proxy(&node->config)) {
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "listens_on_loopback",
                  log_text("listen", node->config.listen),
                  log_text("advertise", node->config.advertise));
    }
    return NODE_EXIT_STOPPED;
}

static bool listens_at_any_port(const struct node *node)
{
    const char *port = strrchr(node->config.listen, ':');
    return port != NULL && strcmp(port, ":0") == 0;
}

/* One port: TCP for the links, UDP for gossip. */
static enum status open_port(struct node *node, const char *listen, char *out_why)
{
    struct link_config config = {
        .listen = listen,
        .advertise = node->config.advertise[0] != '\0' ? node->config.advertise : NULL,
        .moves = node_has_name(node),
        .sealed = node_config_sealed(&node->config),
        .insecure_network = node->config.insecure_network,
        .connections_max = node->descriptors.links,
    };
    struct link_callbacks callbacks = node_link_callbacks(node);
    enum status st = links_open(node->loop, &config, &callbacks, out_why, &node->links);
    if (st != STATUS_OK) {
        return st;
    }
    st = node_gossip_open(node, listen, out_why);
    if (st != STATUS_OK) {
        links_close(node->links, NULL, NULL);
        node->links = NULL;
    }
    return st;
}

static enum node_exit open_trust(struct node *node)
{
    char why[WHY_LEN] = "";
    enum status st = node_open_trust(node, why, sizeof why);
    if (st != STATUS_OK) {
        return refuse(node, "credentials_refused", st, why);
    }
    st = node_open_join(node, why, sizeof why);
    return st == STATUS_OK ? NODE_EXIT_STOPPED : refuse(node, "join_refused", st, why);
}

static enum node_exit open_api(struct node *node)
{
    node->service = service_create(&(struct service_config){
        .loop = node->loop,
        .dispatch = node->dispatch,
        .node = node_service_node(node),
        .admin_uid = (uint32_t)geteuid(),
    });
    struct api_config config;
    struct api_callbacks callbacks = service_api_callbacks(node->service);
    char why[WHY_LEN] = "";
    enum status st = configure_api(node, &config, why);
    if (st == STATUS_OK) {
        st = api_open(node->loop, &config, &callbacks, why, &node->api);
    }
    if (st != STATUS_OK) {
        return refuse(node, "socket_refused", st, why);
    }
    service_set_api(node->service, node->api);
    return NODE_EXIT_STOPPED;
}

static enum status configure_api(const struct node *node, struct api_config *out_config,
                                 char *out_why)
{
    int64_t gid = -1;
    struct config_error error;
    if (options_group(&node->config, &gid, &error) != STATUS_OK) {
        (void)snprintf(out_why, WHY_LEN, "%s", error.text);
        return STATUS_INVALID;
    }
    uint64_t callers =
        node->config.connections_max > 0 ? node->config.connections_max : API_CONNECTIONS_MAX;
    *out_config = (struct api_config){
        .path = node->config.socket,
        .mode = node->config.socket_mode,
        .gid = gid,
        .connections_max = (uint32_t)min_u64(callers, node->descriptors.callers),
        .insecure_folder = node->config.insecure_socket_folder,
        .log = node->log,
    };
    return STATUS_OK;
}

static enum node_exit refuse(struct node *node, const char *event, enum status status,
                             const char *why)
{
    LOG_EVENT(node->log, LOG_LEVEL_ERROR, event, log_text("status", status_name(status)),
              log_text("data", node->config.data), log_text("why", why));
    /* Somebody will make room; nothing is wrong with the node. */
    return status == STATUS_DISK_FULL ? NODE_EXIT_FAILED : NODE_EXIT_REFUSED;
}

/* --- turns and timers */

static void on_turn_end(void *ctx, uint64_t now_ns)
{
    struct node *node = ctx;
    if (node->dispatch == NULL || node->failed || node->phase == NODE_PHASE_CLOSING) {
        if (node->links != NULL && !node->failed) {
            links_flush(node->links);
        }
        return;
    }
    node_tell_stall(node);
    dispatch_turn(node->dispatch, now_ns);
    node_log_agreement(node);
    node_answer_founders(node);
    node_check_membership(node);
    if (node->phase == NODE_PHASE_TRANSFERRING && is_succeeded(node)) {
        drain(node);
    }
    bool rests = replica_quiet(node->replica);
    loop_rest(node->loop, rests);
    links_rest(node->links, rests);
    links_flush(node->links);
    if (node->api != NULL) {
        api_flush(node->api);
    }
    if (node->superseded && !node->loss.keeps && node->phase != NODE_PHASE_CLOSING) {
        close_all(node); /* nothing is handed over or drained: there is another table now */
    }
    if (node->phase == NODE_PHASE_CLOSING || node->failed) {
        return; /* this very turn ended the last call, and the timers with it */
    }
    loop_timer_set(node->timer, min_u64(dispatch_next_timer_ns(node->dispatch),
                                        replica_next_timer_ns(node->replica)));
}

/* The loop did not run for a while, and the dispatcher has not heard of it yet. */
void node_tell_stall(struct node *node)
{
    uint64_t stall_ns = loop_stall_ns(node->loop);
    if (stall_ns > 0) {
        dispatch_stalled(node->dispatch, stall_ns, loop_now_ns(node->loop));
    }
}

/* The turn's end does the work. */
static void on_timer(void *ctx, uint64_t now_ns)
{
    (void)ctx;
    (void)now_ns;
}

static void on_upkeep(void *ctx, uint64_t now_ns)
{
    struct node *node = ctx;
    if (node->phase == NODE_PHASE_TRANSFERRING) {
        drain(node);
        return;
    }
    if (node->phase != NODE_PHASE_RUNNING || node->failed) {
        return;
    }
    node_gossip_upkeep(node, now_ns);
    if (node->peers_unsaved) {
        node_save_peers(node);
    }
    node_forget_snapshot(node, now_ns);
    node_note_loss(node, now_ns);
    struct replica_view view;
    replica_view(node->replica, &view);
    bool member = view.role != REPLICA_MEMBER_ROLE_NONE || node->admitted;
    if (view.state == REPLICA_STATE_RUNNING && !member && node_gossip_may_join(node)) {
        node_ask_to_be_admitted(node);
    }
    node_tend_trust(node);
    node_tell_again(node, now_ns);
    node_await_token(node);
    node_seek_members(node);
    node_tell_unanswered(node, now_ns);
    if (node->phase != NODE_PHASE_RUNNING) {
        return; /* its name was taken, or its token is of no use */
    }
    bool slow = member && node_knows_time(node);
    loop_timer_set(node->upkeep, now_ns + (slow ? UPKEEP_SLOW_NS : UPKEEP_NS));
}

static void on_signal(void *ctx, int signal_number)
{
    struct node *node = ctx;
    LOG_EVENT(node->log, LOG_LEVEL_INFO, "signal", log_i64("number", signal_number));
    node_stop(node);
}

/* --- stopping */

static void on_transferred(void *ctx, enum status status)
{
    struct node *node = ctx;
    LOG_EVENT(node->log, LOG_LEVEL_INFO, "leadership_handed_over",
              log_text("status", status_name(status)));
}

/* Whoever leads next may need this node's vote, and has it when it is heard to lead. */
static bool is_succeeded(const struct node *node)
{
    struct replica_view view;
    struct link_stats stats;
    replica_view(node->replica, &view);
    link_stats(node->links, &stats);
    bool alone = stats.up == 0; /* everybody else has stopped */
    return view.leader ? !view.transferring : view.leader_id != 0 || alone;
}

static void drain(struct node *node)
{
    node->phase = NODE_PHASE_DRAINING;
    dispatch_drain(node->dispatch, loop_now_ns(node->loop) + DRAIN_NS, on_drained, node);
}

static void on_drained(void *ctx)
{
    struct node *node = ctx;
    if (node->phase == NODE_PHASE_DRAINING) {
        close_all(node);
    }
}

/* Everything that was opened, each on its own; the loop stops when the last one is gone. */
static void close_all(struct node *node)
{
    node->phase = NODE_PHASE_CLOSING;
    node->parts_open = 1; /* this function itself */
    loop_timer_destroy(node->timer);
    loop_timer_destroy(node->upkeep);
    node_end_founders(node);
    node_end_guests(node);
    node_end_rotations(node);
    if (node->dispatch != NULL) {
        dispatch_end_orders(node->dispatch);
    }
    node_close_names(node);
    if (node->api != NULL) {
        node->parts_open++;
        api_flush(node->api);
        api_close(node->api, on_part_closed, node);
    }
    if (node->gossip != NULL) {
        if (node->dispatch != NULL) {
            dispatch_set_gossip(node->dispatch, NULL);
        }
        node->parts_open++;
        gossip_close(node->gossip, on_part_closed, node);
        node->gossip = NULL;
        node->gossips = false;
    }
    if (node->links != NULL) {
        node->parts_open++;
        links_close(node->links, on_links_closed, node);
    }
    if (node->peers_file != NULL) {
        node->parts_open++;
        atomic_file_close(node->peers_file, on_part_closed, node);
    }
    if (node->credentials_file != NULL) {
        node->parts_open++;
        atomic_file_close(node->credentials_file, on_part_closed, node);
    }
    if (node->member_file != NULL) {
        node->parts_open++;
        atomic_file_close(node->member_file, on_part_closed, node);
    }
    if (node->replica != NULL) {
        node->parts_open++;
        close_on_fork_remove(replica_lock_fd(node->replica));
        replica_close(node->replica, on_part_closed, node);
    }
    on_part_closed(node);
}

/* Gone while other parts still close, whose turns would flush them. */
static void on_links_closed(void *ctx)
{
    struct node *node = ctx;
    node->links = NULL;
    on_part_closed(node);
}

static void on_part_closed(void *ctx)
{
    struct node *node = ctx;
    CHECK(node->parts_open > 0);
    if (--node->parts_open > 0) {
        return;
    }
    if (node->service != NULL) {
        service_destroy(node->service);
    }
    if (node->dispatch != NULL) {
        dispatch_destroy(node->dispatch);
    }
    if (node->replica != NULL) {
        replica_destroy(node->replica);
    }
    /* Else it never ran, or one line said why it ends. */
    if (node->exit == NODE_EXIT_STOPPED && !node->callbacks.checks_only) {
        log_event(node->log, LOG_LEVEL_INFO, "stopped");
    }
    loop_stop(node->loop);
}

/* --- callbacks of the replica */

static uint64_t on_now(void *ctx)
{
    (void)ctx;
    return loop_clock_ns();
}

static bool on_replica_send(void *ctx, uint64_t peer_id, bool bulk, struct slice bytes)
{
    struct node *node = ctx;
    if (node->links == NULL || node->phase == NODE_PHASE_CLOSING) {
        return false;
    }
    struct transport transport = links_transport(node->links);
    return transport.send(transport.ctx, peer_id, FRAME_TYPE_REPLICA, bulk, bytes);
}

static void on_view(void *ctx)
{
    struct node *node = ctx;
    if (node->replica == NULL || node->dispatch == NULL) {
        return;
    }
    struct replica_view view;
    replica_view(node->replica, &view);
    struct replica_view *last = &node->view;
    if (view.term != last->term || view.leader_id != last->leader_id ||
        view.role != last->role || view.serving != last->serving || view.leader != last->leader) {
        LOG_EVENT(node->log, LOG_LEVEL_INFO, "view", log_u64("term", view.term),
                  log_id("leader", view.leader_id), log_text("role", node_role_name(view.role)),
                  log_text("leads", view.leader ? "yes" : "no"),
                  log_text("serving", view.serving ? "yes" : "no"));
    }
    if (node->upkeep != NULL && node->phase == NODE_PHASE_RUNNING &&
        (view.leader_id != last->leader_id || view.role != last->role ||
         view.serving != last->serving)) {
        loop_timer_set(node->upkeep, loop_now_ns(node->loop)); /* keys: node_tend_trust() */
    }
    if (view.serving && !last->serving) {
        node->newcomer_ns = loop_now_ns(node->loop); /* the last leader may have let one in */
    }
    if (view.leader_id == 0 && last->leader_id != 0) {
        node_doubt_names(node);
    }
    struct dispatch_stats stats;
    dispatch_stats(node->dispatch, &stats);
    if (stats.connectivity_transfers != node->connectivity_transfers) {
        node->connectivity_transfers = stats.connectivity_transfers;
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "leadership_transfer",
                  log_text("why", "another voter is better connected than this node"));
    }
    node->view = view;
    dispatch_on_view(node->dispatch);
    node_see_format(node);
    if (view.leader && node->phase != NODE_PHASE_CLOSING) {
        node_tell_peers(node); /* spares hold no configuration and know roles from this alone */
    }
}

static void on_applied(void *ctx, uint64_t index, const struct changes *changes)
{
    struct node *node = ctx;
    if (node->dispatch != NULL) {
        dispatch_on_applied(node->dispatch, index, changes);
    }
}

static void on_fatal(void *ctx, enum status status, const char *detail)
{
    struct node *node = ctx;
    node->failed = true;
    LOG_EVENT(node->log, LOG_LEVEL_ERROR, "fail_stop", log_text("status", status_name(status)),
              log_text("why", detail));
    bool refused = status == STATUS_INCOMPATIBLE || status == STATUS_CORRUPT;
    node->exit = refused ? NODE_EXIT_REFUSED : NODE_EXIT_FAILED;
    node->callbacks.on_stuck(node->callbacks.ctx, node->exit);
}

static void on_replica_log(void *ctx, int level, const char *text)
{
    struct node *node = ctx;
    LOG_EVENT(node->log, (enum log_level)level, "replica", log_text("what", text));
}

static struct replica_callbacks replica_callbacks_of(struct node *node)
{
    return (struct replica_callbacks){
        .ctx = node,
        .now_ns = on_now,
        .send = on_replica_send,
        .on_view = on_view,
        .on_applied = on_applied,
        .on_fatal = on_fatal,
        .on_log = on_replica_log,
    };
}
