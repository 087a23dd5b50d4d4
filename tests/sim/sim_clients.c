/* A reply counts when it was wholly written; a gateway that dies before has never seen it. */
#include "tests/sim/sim_clients.h"

#include <stdlib.h>
#include <string.h>

#include "client/lease/held_lease.h"
#include "fsm/base/check.h"
#include "fsm/base/hash.h"
#include "fsm/base/limit.h"
#include "fsm/base/units.h"
#include "node/router/waiters.h"
#include "tests/sim/sim_check.h"
#include "tests/sim/sim_history.h"
#include "tests/sim/sim_limits.h"
#include "tests/sim/sim_queues.h"
#include "tests/sim/sim_redis.h"
#include "tests/sim/sim_remote.h"
#include "tests/sim/sim_socket.h"
#include "tests/sim/sim_waits.h"

#define OWNERS_OF_CLIENT 2u /* one client speaks for several gateways */
#define OWNER_TEXT_LEN   32u
#define KEYS_OF_CALL_MAX SIM_SOCKET_KEYS_MAX
#define SHORT_MS_MIN     50u /* short ones end UNKNOWN in a fail-over, and are settled */
#define LONG_MS          3000u
#define LATE_MS          100u
#define SOCKET_NS        30000u
#define THINK_MS_DEFAULT 5u
#define LEASE_MS_MIN     50u
#define LEASE_MS_SPREAD  1000u
#define LEAVES_PER_MILLE 10u
#define UNREAD_PER_MILLE 5u /* leave before the node has read the call */
#define LEAVES_NS_MAX    3000000u
#define DIES_PER_MILLE   300u /* of those that leave */

/* A client that only reads asks so many times as often as the others. It gives up soon, so that
 * its reads also begin after the other side of a split has written. */
#define READER_HASTE  4u
#define READER_MS_MAX 100u

/* Who waits does so for few keys, and has them for a short time. After a while it is for others:
 * waits that end UNKNOWN pile up, and a key with too many of them can't be judged any more. */
#define WAIT_KEYS      2u
#define WAIT_MOVE_NS   (4000 * SIM_MS)
#define WAIT_THINKS    3u /* times as long as others */
#define WAIT_MS_MIN    100u
#define WAIT_MS_SPREAD 2500u
#define WAIT_TTL_MAX   300u

/* What one owner believes of one key, and since when, for the history. */
struct belief {
    struct held_lease holding;
    uint64_t token; /* 0: nothing is believed */
    uint64_t from_ns;
    uint64_t until_ns;
};

struct sim_client {
    struct sim *sim;
    struct sim_node *node;
    unsigned idx;
    unsigned life; /* counts the gateways that had this place */
    bool waits;
    bool only_reads; /* so it is not stuck in a write when its node is cut off */
    char owners[OWNERS_OF_CLIENT][OWNER_TEXT_LEN];
    struct belief *beliefs; /* owned; of each owner, of each key */
    unsigned owner;         /* of the present call */
    bool asked;             /* dispatch has the call */
    bool answered;          /* and its on_done came */
    bool in_doubt;          /* its last write ended UNKNOWN: it uses that key again at once */
    bool busy;
    bool served;
    unsigned node_incarnation;
    struct sim_socket_call *sent; /* borrowed while `asked` */
    struct dispatch_call call;
    struct proto_request request;
    struct key_item items[KEYS_OF_CALL_MAX];
    char names[KEYS_OF_CALL_MAX][8];
    unsigned keys[KEYS_OF_CALL_MAX];
    uint64_t numbers[KEYS_OF_CALL_MAX]; /* of held_lease_ask */
    uint64_t called_ns;                 /* of the simulator's clock */
    uint64_t sent_ns;                   /* of the host's clock */
    uint64_t floor;
    struct sim_report seen;
};

static void next_call(void *arg);
static void choose(struct sim_client *client);
static void count_read(const struct sim_node *node);
static void choose_wait(struct sim_client *client);
static void choose_set(struct sim_client *client, uint64_t dice);
static void choose_guard(struct sim_client *client);
static void add_key(struct sim_client *client, unsigned key);
static void announce(struct sim_client *client);
static void leave(void *arg);
static void on_done(struct dispatch_call *call, const struct proto_reply *reply);
static void learn(struct sim_client *client, const struct proto_reply *reply);
static void learn_outcome(struct sim_client *client, unsigned i, const struct proto_reply *reply);
static void check_belief(const struct sim_client *client, unsigned key, const struct outcome *told);
static void learn_nothing(struct sim_client *client, enum api_error error, bool by_node);
static void deliver(void *arg);
static void die(struct sim_client *client);
static void name_owners(struct sim_client *client);
static struct belief *belief_of(const struct sim_client *client, unsigned owner, unsigned key);
static void note_belief(struct sim_client *client, unsigned owner, unsigned key);
static void count_status(struct sim_client *client, enum status status);
static void again(struct sim_client *client);

void sim_clients_create(struct sim *sim)
{
    unsigned others = sim->config.clients * sim->config.nodes;
    sim->client_count = others + sim->config.waiting * sim->config.nodes;
    sim->clients = calloc(sim->client_count + 1, sizeof *sim->clients);
    CHECK(sim->clients != nullptr);
    sim_history_begin(sim);
    sim_redis_create(sim);
    sim_remote_create(sim);
    sim_queues_create(sim);
    for (unsigned i = 0; i < sim->client_count; i++) {
        struct sim_client *client = &sim->clients[i];
        client->sim = sim;
        client->idx = i;
        client->waits = i >= others;
        client->only_reads = sim->config.reads && i < min_u64(others, sim->config.nodes);
        client->node = &sim->nodes[i % sim->config.nodes];
        size_t beliefs = (size_t)OWNERS_OF_CLIENT * sim->config.keys;
        client->beliefs = calloc(beliefs, sizeof *client->beliefs);
        CHECK(client->beliefs != nullptr);
        for (size_t at = 0; at < beliefs; at++) {
            held_lease_init(&client->beliefs[at].holding);
        }
        name_owners(client);
    }
}

void sim_clients_destroy(struct sim *sim)
{
    for (unsigned i = 0; i < sim->client_count; i++) {
        free(sim->clients[i].beliefs);
    }
    free(sim->clients);
    sim_redis_destroy(sim);
    sim_remote_destroy(sim);
    sim_queues_destroy(sim);
}

void sim_clients_begin(struct sim *sim, unsigned node)
{
    sim_redis_begin(sim, node);
    sim_remote_begin(sim);
    sim_queues_begin(sim, node);
    for (unsigned i = 0; sim->loaded && i < sim->client_count; i++) {
        struct sim_client *client = &sim->clients[i];
        if (client->node->idx == node && !client->busy) {
            client->busy = true;
            again(client);
        }
    }
}

void sim_clients_node_died(struct sim *sim, unsigned node)
{
    sim_redis_node_died(sim, node);
    sim_remote_node_died(sim, node);
    sim_queues_node_died(sim, node);
    for (unsigned i = 0; i < sim->client_count; i++) {
        struct sim_client *client = &sim->clients[i];
        if (client->node->idx != node) {
            continue;
        }
        if (client->asked) {
            client->asked = false;
            sim_waits_end(sim, client->idx);
            if (!client->answered) { /* otherwise on_done() has ended the call already */
                learn_nothing(client, API_ERROR_UNKNOWN, false);
            }
        }
        client->answered = false;
        client->busy = false;
    }
}

void sim_clients_end(struct sim *sim)
{
    for (unsigned i = 0; i < sim->client_count; i++) {
        struct sim_client *client = &sim->clients[i];
        for (unsigned at = 0; at < OWNERS_OF_CLIENT * sim->config.keys; at++) {
            held_lease_let_go(&client->beliefs[at].holding);
            note_belief(client, at / sim->config.keys, at % sim->config.keys);
        }
    }
}

bool sim_clients_idle(const struct sim *sim)
{
    for (unsigned i = 0; i < sim->client_count; i++) {
        if (sim->clients[i].busy) {
            return false;
        }
    }
    return sim_redis_idle(sim) && sim_remote_idle(sim) && sim_queues_idle(sim);
}

uint64_t sim_clients_believe(const struct sim *sim, struct slice owner, unsigned key,
                             uint64_t token)
{
    for (unsigned i = 0; i < sim->client_count; i++) {
        const struct sim_client *client = &sim->clients[i];
        for (unsigned k = 0; k < OWNERS_OF_CLIENT; k++) {
            const struct held_lease *holding = &belief_of(client, k, key)->holding;
            if (slice_equal(owner, slice_text(client->owners[k])) && holding->token == token) {
                uint64_t until_ns = held_lease_until_ns(holding);
                return until_ns == 0 ? 0 : sim_when_ns(client->node, until_ns);
            }
        }
    }
    return 0;
}

void sim_clients_unserved(struct sim *sim)
{
    sim_redis_unserved(sim);
    sim_remote_unserved(sim);
    for (unsigned i = 0; i < sim->client_count; i++) {
        sim->clients[i].served = false;
    }
}

bool sim_clients_served(const struct sim *sim)
{
    for (unsigned i = 0; i < sim->client_count; i++) {
        if (!sim->clients[i].served) {
            return false;
        }
    }
    return sim_redis_served(sim) && sim_remote_served(sim);
}

void sim_clients_report(const struct sim *sim, struct sim_report *out_report)
{
    out_report->late = sim_remote_late(sim);
    out_report->queued = sim_queues_waited(sim);
    for (unsigned i = 0; i < sim->client_count; i++) {
        const struct sim_report *seen = &sim->clients[i].seen;
        out_report->calls += seen->calls;
        out_report->granted += seen->granted;
        out_report->refused += seen->refused;
        out_report->reads += seen->reads;
        out_report->unknown += seen->unknown;
        out_report->unavailable += seen->unavailable;
        out_report->waited += seen->waited;
        out_report->longest_ms = max_u64(out_report->longest_ms, seen->longest_ms);
    }
}

/* --- asking */

/* The next call, after some thought. */
static void again(struct sim_client *client)
{
    struct sim *sim = client->sim;
    unsigned think_ms = sim->config.think_ms != 0 ? sim->config.think_ms : THINK_MS_DEFAULT;
    think_ms *= client->waits ? WAIT_THINKS : 1;
    think_ms = client->only_reads ? 1 + think_ms / READER_HASTE : think_ms;
    uint64_t think_ns = rng_below(&sim->rng, client->in_doubt ? SOCKET_NS : think_ms * SIM_MS);
    sim_at(client->node, sim->clock.now_ns + SOCKET_NS + think_ns, next_call, client);
}

/* Returns true if the client wants to wait, and other clients have all of its node's places for
 * that. A node refuses it rightly then, and with a small limit it may do so each time. */
static bool is_crowded_out(const struct sim_client *client)
{
    unsigned waiting = 0;
    for (unsigned i = 0; i < client->sim->client_count; i++) {
        const struct sim_client *other = &client->sim->clients[i];
        bool waits = other->asked && !other->answered && other->request.wait_ms > 0;
        waiting += other->node == client->node && waits ? 1 : 0;
    }
    return client->request.wait_ms > 0 && waiting >= LIMIT(WAITERS_MAX);
}

static void next_call(void *arg)
{
    struct sim_client *client = arg;
    struct sim *sim = client->sim;
    if (sim->ending) {
        client->busy = false;
        return;
    }
    choose(client);
    client->in_doubt = false;
    client->called_ns = sim->clock.now_ns;
    client->sent_ns = sim_local_ns(client->node);
    client->floor = sim_check_floor(sim);
    client->node_incarnation = client->node->incarnation;
    announce(client);
    uint64_t deadline_ms =
        rng_chance(&sim->rng, 300) ? SHORT_MS_MIN + rng_below(&sim->rng, 500) : LONG_MS;
    /* A wait that lasts until its deadline may rightly end in UNKNOWN. Runs with pauses count each
     * UNKNOWN as a fault, so they leave the last attempt time to commit. */
    uint64_t spare_ms = sim->config.pauses ? SHORT_MS_MIN : 0;
    deadline_ms = max_u64(deadline_ms, client->request.wait_ms + spare_ms);
    deadline_ms = client->only_reads ? min_u64(deadline_ms, READER_MS_MAX) : deadline_ms;
    sim_waits_ask(sim, client->idx, client->node, &client->request);
    client->call = (struct dispatch_call){
        .request = &client->request,
        .deadline_ns = client->sent_ns + deadline_ms * SIM_MS,
        .on_done = on_done,
        .ctx = client,
    };
    client->answered = false;
    client->seen.calls++;
    client->sent = sim_socket_write(client->node, &client->call);
    if (rng_chance(&sim->rng, UNREAD_PER_MILLE)) {
        client->asked = true;
        leave(client);
        return;
    }
    enum status st = sim_socket_read(client->sent);
    client->asked = st == STATUS_OK;
    if (st != STATUS_OK) {
        sim_waits_end(sim, client->idx);
        count_status(client, st);
        client->served = client->served || (st == STATUS_OVERLOADED && is_crowded_out(client));
        learn_nothing(client, status_api_error(st), false);
        again(client);
        return;
    }
    if (rng_chance(&sim->rng, LEAVES_PER_MILLE)) {
        sim_at(client->node, sim->clock.now_ns + rng_below(&sim->rng, LEAVES_NS_MAX), leave,
               client);
    }
    sim_turn_soon(client->node);
}

static void choose(struct sim_client *client)
{
    struct rng *rng = &client->sim->rng;
    client->owner = client->in_doubt ? client->owner : (unsigned)rng_below(rng, OWNERS_OF_CLIENT);
    client->request = (struct proto_request){
        .op = {.ns = slice_text(NAMESPACE_DEFAULT), .keys = client->items},
    };
    struct op *op = &client->request.op;
    if (client->waits) {
        choose_wait(client);
        return;
    }
    bool reads = client->only_reads || (client->in_doubt && rng_chance(rng, 300));
    uint64_t dice = reads ? 0 : rng_below(rng, 100);
    if (dice >= 97) {
        choose_set(client, dice);
        return;
    }
    uint64_t keys = dice >= 35 && dice < 80 ? 1 + rng_below(rng, KEYS_OF_CALL_MAX) : 1;
    for (; keys > 0; keys--) {
        add_key(client, (unsigned)rng_below(rng, client->sim->config.keys));
    }
    if (dice < 20) {
        client->request.method = PROTO_METHOD_OWNER;
        count_read(client->node);
        return;
    }
    op->owner = slice_text(client->owners[client->owner]);
    op->ttl_ms = LEASE_MS_MIN + rng_below(rng, LEASE_MS_SPREAD);
    if (dice < 35) {
        client->request.method = PROTO_METHOD_TAKE;
        op->kind = OP_KIND_TAKE;
    } else if (dice < 55) {
        client->request.method = PROTO_METHOD_CLAIM;
        op->kind = OP_KIND_CLAIM;
        op->destroy = rng_chance(rng, 400);
        op->adopt = rng_chance(rng, 150);
        op->grace_ms = op->adopt ? rng_below(rng, 300) : 0;
    } else if (dice < 80) {
        client->request.method = PROTO_METHOD_RENEW;
        op->kind = OP_KIND_RENEW;
        op->reestablish = rng_chance(rng, 200);
    } else if (dice < 86) {
        client->request.method = PROTO_METHOD_HEARTBEAT;
        op->kind = OP_KIND_HEARTBEAT;
    } else {
        client->request.method = PROTO_METHOD_RELEASE;
        op->kind = OP_KIND_RELEASE;
        op->ttl_ms = 0;
    }
    choose_guard(client);
}

/* Counts the situation of the leader that a read at this node will ask. */
static void count_read(const struct sim_node *node)
{
    struct sim *sim = node->sim;
    for (unsigned i = 0; sim->config.reads && i < sim->config.nodes; i++) {
        const struct sim_node *asked = &sim->nodes[i];
        if (asked->replica == nullptr || asked->stopped || !asked->view.serving ||
            asked->node_id != node->view.leader_id) {
            continue;
        }
        int newest = sim_leader(sim);
        unsigned gone = 0;
        unsigned voters = sim_voters(asked, &gone);
        struct sim_read_counts *counts = &sim->read_counts;
        counts->at_followers += asked != node ? 1 : 0;
        counts->deposed += newest >= 0 && sim->nodes[newest].view.term > asked->view.term ? 1 : 0;
        counts->changing += asked->view.changing ? 1 : 0;
        counts->four_voters += voters == 4 ? 1 : 0;
        counts->five_voters += voters == 5 ? 1 : 0;
    }
}

/* A key that it has is let go first: somebody waits for it. */
static void choose_wait(struct sim_client *client)
{
    struct rng *rng = &client->sim->rng;
    struct op *op = &client->request.op;
    uint64_t first = client->sim->clock.now_ns / WAIT_MOVE_NS * WAIT_KEYS;
    unsigned key = (unsigned)((first + rng_below(rng, WAIT_KEYS)) % client->sim->config.keys);
    add_key(client, key);
    op->owner = slice_text(client->owners[client->owner]);
    const struct held_lease *holding = &belief_of(client, client->owner, client->keys[0])->holding;
    if (held_lease_believes(holding, sim_local_ns(client->node))) {
        client->request.method = PROTO_METHOD_RELEASE;
        op->kind = OP_KIND_RELEASE;
        return;
    }
    bool take = rng_chance(rng, 100);
    client->request.method = take ? PROTO_METHOD_TAKE : PROTO_METHOD_CLAIM;
    client->request.wait_ms = WAIT_MS_MIN + rng_below(rng, WAIT_MS_SPREAD);
    op->kind = take ? OP_KIND_TAKE : OP_KIND_CLAIM;
    op->destroy = !take && rng_chance(rng, 100);
    op->ttl_ms = LEASE_MS_MIN + rng_below(rng, WAIT_TTL_MAX);
}

/* With the longest TTL of all a renewal of everything shortens nothing that anybody believes. */
static void choose_set(struct sim_client *client, uint64_t dice)
{
    struct op *op = &client->request.op;
    op->owner = slice_text(client->owners[client->owner]);
    if (dice == 97) {
        client->request.method = PROTO_METHOD_RELEASE_ALL;
        op->kind = OP_KIND_RELEASE_ALL;
    } else {
        client->request.method = PROTO_METHOD_RENEW_ALL;
        op->kind = OP_KIND_RENEW_ALL;
        op->ttl_ms = LEASE_MS_MIN + LEASE_MS_SPREAD;
    }
}

/* Often by the token that the owner has, as a careful one does. */
static void choose_guard(struct sim_client *client)
{
    const struct op *op = &client->request.op;
    bool guarded = op->kind == OP_KIND_RENEW || op->kind == OP_KIND_HEARTBEAT ||
                   op->kind == OP_KIND_RELEASE || (op->kind == OP_KIND_CLAIM && op->destroy);
    for (unsigned i = 0; guarded && i < op->key_count; i++) {
        const struct held_lease *holding =
            &belief_of(client, client->owner, client->keys[i])->holding;
        if (holding->token != 0 && rng_chance(&client->sim->rng, 500)) {
            client->items[i].has_if_token = true;
            client->items[i].if_token = holding->token;
        }
    }
    /* Of a key that is named twice the first one counts. */
    for (unsigned i = 1; i < op->key_count; i++) {
        for (unsigned k = 0; k < i; k++) {
            if (client->keys[k] == client->keys[i]) {
                client->items[i].has_if_token = client->items[k].has_if_token;
                client->items[i].if_token = client->items[k].if_token;
                break;
            }
        }
    }
}

static void add_key(struct sim_client *client, unsigned key)
{
    unsigned at = client->request.op.key_count++;
    key = at == 0 && client->in_doubt ? client->keys[0] : key;
    client->keys[at] = key;
    (void)snprintf(client->names[at], sizeof client->names[at], "k%u", key);
    client->items[at] = (struct key_item){.key = slice_text(client->names[at])};
}

/* Beliefs know of a write before it leaves. */
static void announce(struct sim_client *client)
{
    const struct op *op = &client->request.op;
    if (op->kind == OP_KIND_RELEASE_ALL) {
        for (unsigned key = 0; key < client->sim->config.keys; key++) {
            held_lease_let_go(&belief_of(client, client->owner, key)->holding);
            note_belief(client, client->owner, key);
        }
    }
    for (unsigned i = 0; client->request.method != PROTO_METHOD_OWNER && i < op->key_count; i++) {
        struct held_lease *holding = &belief_of(client, client->owner, client->keys[i])->holding;
        if (op->kind == OP_KIND_RELEASE) {
            held_lease_let_go(holding);
        } else {
            client->numbers[i] = held_lease_ask(holding, client->sent_ns, op->ttl_ms);
        }
        note_belief(client, client->owner, client->keys[i]);
    }
}

/* --- learning */

/* The caller hangs up, mostly before its reply, and knows nothing; sometimes because it died. It
 * may be a later call of the client that is hit, which is as good. */
static void leave(void *arg)
{
    struct sim_client *client = arg;
    if (!client->asked || client->answered) {
        return;
    }
    client->asked = false;
    sim_waits_end(client->sim, client->idx);
    sim_socket_hang_up(client->sent);
    sim_note(client->sim, "left", client->idx, client->called_ns);
    learn_nothing(client, API_ERROR_UNKNOWN, false);
    if (rng_chance(&client->sim->rng, DIES_PER_MILLE)) {
        die(client);
    }
    again(client);
}

static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct sim_client *client = call->ctx;
    struct sim *sim = client->sim;
    CHECK(client->asked && !client->answered);
    if (client->node->stopped) {
        return; /* the process has ended before */
    }
    client->answered = true;
    uint64_t now_ns = sim_local_ns(client->node);
    uint64_t took_ms = (now_ns - client->sent_ns) / SIM_MS;
    client->seen.longest_ms = max_u64(client->seen.longest_ms, took_ms);
    /* A node that was paused answers when it is let go on, and not before. */
    uint64_t latest_ns = max_u64(client->call.deadline_ns, client->node->resumed_ns);
    if (now_ns > latest_ns + LATE_MS * SIM_MS) {
        sim_fail(sim, "a call of client %u took %llu ms", client->idx, (unsigned long long)took_ms);
    }
    sim_note(sim, "reply", (uint64_t)client->idx << 32 | (uint64_t)reply->status,
             hash64(reply->position.index, &reply->clock_ms, sizeof reply->clock_ms));
    count_status(client, reply->status);
    client->seen.waited += reply->waited_ms > 0 ? 1 : 0;
    sim_waits_answered(sim, client->idx, reply, sim_socket_was_refused(client->sent));
    bool read = !rng_chance(&sim->rng, LEAVES_PER_MILLE);
    if (!read) {
        learn_nothing(client, API_ERROR_UNKNOWN, false);
    } else if (reply->status == STATUS_OK) {
        learn(client, reply);
    } else {
        learn_nothing(client, status_api_error(reply->status), true);
    }
    bool is_full = reply->status == STATUS_LIMIT && sim_limits_is_near_budget(sim) &&
                   (reply->method == PROTO_METHOD_TAKE || reply->method == PROTO_METHOD_CLAIM);
    client->served = client->served || reply->status == STATUS_OK || is_full;
    client->call.ctx = read ? client : nullptr;
    sim_at(client->node, sim->clock.now_ns + SOCKET_NS, deliver, client);
}

static void learn(struct sim_client *client, const struct proto_reply *reply)
{
    const struct op *op = &client->request.op;
    bool is_read = client->request.method == PROTO_METHOD_OWNER;
    if (!is_read && op->key_count > 0) {
        if (reply->outcome_count != op->key_count) {
            sim_fail(client->sim, "%u keys asked for, %u answered", op->key_count,
                     reply->outcome_count);
            return;
        }
        for (unsigned i = 0; i < reply->outcome_count; i++) {
            learn_outcome(client, i, reply);
        }
        return;
    }
    struct sim_said said = {
        .node = client->node,
        .node_incarnation = client->node_incarnation,
        .client = client->idx,
        .request = &client->request,
        .owner = is_read ? "" : client->owners[client->owner],
        .item = is_read ? &client->items[0] : nullptr,
        .called_ns = client->called_ns,
        .reply = reply,
    };
    sim_history_said(client->sim, &said);
    if (is_read) {
        client->seen.reads++;
        sim_check_read(client->sim, client->keys[0], reply, client->floor);
    }
}

static void learn_outcome(struct sim_client *client, unsigned i, const struct proto_reply *reply)
{
    const struct keyed_outcome *keyed = &reply->outcomes[i];
    enum outcome_kind kind = keyed->outcome.kind;
    sim_check_outcome(client->sim, client->keys[i], client->owners[client->owner], keyed,
                      client->floor);
    struct sim_said said = {
        .node = client->node,
        .node_incarnation = client->node_incarnation,
        .client = client->idx,
        .request = &client->request,
        .owner = client->owners[client->owner],
        .item = &client->items[i],
        .called_ns = client->called_ns,
        .error = kind == OUTCOME_KIND_UNKNOWN       ? API_ERROR_UNKNOWN
                 : kind == OUTCOME_KIND_UNAVAILABLE ? API_ERROR_UNAVAILABLE
                                                    : API_ERROR_NONE,
        .by_node = true,
        .reply = reply,
        .outcome = keyed,
    };
    bool repeated = false;
    for (unsigned k = 0; k < i; k++) {
        repeated = repeated || client->keys[k] == client->keys[i];
    }
    if (!repeated) {
        sim_history_said(client->sim, &said);
    }
    if (client->request.op.kind != OP_KIND_RELEASE) {
        struct held_lease_answer answer = {
            .number = client->numbers[i],
            .sent_ns = client->sent_ns,
            .waited_ms = reply->waited_ms,
            .ttl_ms = client->request.op.ttl_ms,
            .outcome = &keyed->outcome,
            .position = keyed->position,
            .owner = slice_text(client->owners[client->owner]),
        };
        held_lease_answered(&belief_of(client, client->owner, client->keys[i])->holding, &answer);
        check_belief(client, client->keys[i], &keyed->outcome);
        note_belief(client, client->owner, client->keys[i]);
    }
    bool granted = kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_REESTABLISHED;
    client->seen.granted += granted ? 1 : 0;
    client->seen.refused += granted ? 0 : 1;
}

/* A client asks one thing after the other: no answer is newer than the one that it has just had, so
 * it believes in the lease which that one names as its own, or in none. */
static void check_belief(const struct sim_client *client, unsigned key, const struct outcome *told)
{
    const char *owner = client->owners[client->owner];
    const struct held_lease *holding = &belief_of(client, client->owner, key)->holding;
    bool definite = told->kind != OUTCOME_KIND_UNKNOWN && told->kind != OUTCOME_KIND_UNAVAILABLE;
    bool granted = told->kind == OUTCOME_KIND_GRANTED || told->kind == OUTCOME_KIND_RENEWED ||
                   told->kind == OUTCOME_KIND_REESTABLISHED;
    bool own = told->holder.owner.len > 0 && slice_equal(told->holder.owner, slice_text(owner));
    uint64_t token = granted ? told->token : own ? told->holder.token : 0;
    if (definite && held_lease_until_ns(holding) != 0 && holding->token != token) {
        sim_fail(client->sim, "%s believes in token %llu of k%u, but was told of %llu", owner,
                 (unsigned long long)holding->token, key, (unsigned long long)token);
    }
}

/* An error for the whole call, of which the client knows at least that much. */
static void learn_nothing(struct sim_client *client, enum api_error error, bool by_node)
{
    const struct op *op = &client->request.op;
    if (client->request.method == PROTO_METHOD_OWNER) {
        return;
    }
    client->in_doubt = error == API_ERROR_UNKNOWN;
    unsigned count = op->key_count > 0 ? op->key_count : 1;
    for (unsigned i = 0; i < count; i++) {
        struct sim_said said = {
            .node = client->node,
            .node_incarnation = client->node_incarnation,
            .client = client->idx,
            .request = &client->request,
            .owner = client->owners[client->owner],
            .item = op->key_count > 0 ? &client->items[i] : nullptr,
            .called_ns = client->called_ns,
            .error = error,
            .by_node = by_node && error == API_ERROR_UNKNOWN,
        };
        sim_history_said(client->sim, &said);
        if (op->key_count == 0 || op->kind == OP_KIND_RELEASE) {
            continue;
        }
        struct held_lease *holding = &belief_of(client, client->owner, client->keys[i])->holding;
        if (error == API_ERROR_UNKNOWN) {
            held_lease_unknown(holding, client->numbers[i]);
        } else {
            held_lease_not_done(holding, client->numbers[i]);
        }
        note_belief(client, client->owner, client->keys[i]);
    }
}

/* The socket has taken the reply, or the caller was gone before it had. */
static void deliver(void *arg)
{
    struct sim_client *client = arg;
    bool wholly = client->call.ctx != nullptr;
    client->asked = false;
    sim_socket_delivered(client->sent, wholly);
    again(client);
}

/* --- gateways and what they believe */

static void die(struct sim_client *client)
{
    for (unsigned at = 0; at < OWNERS_OF_CLIENT * client->sim->config.keys; at++) {
        held_lease_let_go(&client->beliefs[at].holding);
        note_belief(client, at / client->sim->config.keys, at % client->sim->config.keys);
        held_lease_init(&client->beliefs[at].holding);
    }
    client->life++;
    name_owners(client);
}

static void name_owners(struct sim_client *client)
{
    for (unsigned k = 0; k < OWNERS_OF_CLIENT; k++) {
        (void)snprintf(client->owners[k], sizeof client->owners[k], "gateway-%u-%u-%u", client->idx,
                       k, client->life);
    }
}

static struct belief *belief_of(const struct sim_client *client, unsigned owner, unsigned key)
{
    return &client->beliefs[owner * client->sim->config.keys + key];
}

/* Keeps the interval of the present belief, and writes it down when it is over. */
static void note_belief(struct sim_client *client, unsigned owner, unsigned key)
{
    struct belief *belief = belief_of(client, owner, key);
    uint64_t now_ns = client->sim->clock.now_ns;
    uint64_t local_ns = held_lease_until_ns(&belief->holding);
    uint64_t until_ns = local_ns == 0 ? 0 : sim_when_ns(client->node, local_ns);
    bool same = belief->token == belief->holding.token && belief->until_ns > now_ns;
    if (belief->token != 0 && (!same || until_ns <= now_ns)) {
        struct sim_believed believed = {
            .owner = client->owners[owner],
            .key = key,
            .token = belief->token,
            .from_ns = belief->from_ns,
            .until_ns = min_u64(belief->until_ns, now_ns),
        };
        sim_history_believed(client->sim, &believed);
        belief->token = 0;
    }
    if (until_ns > now_ns) {
        belief->from_ns = belief->token == 0 ? now_ns : belief->from_ns;
        belief->token = belief->holding.token;
        belief->until_ns = until_ns;
    }
}

static void count_status(struct sim_client *client, enum status status)
{
    enum api_error error = status_api_error(status);
    client->seen.unknown += error == API_ERROR_UNKNOWN ? 1 : 0;
    client->seen.unavailable += error == API_ERROR_UNAVAILABLE ? 1 : 0;
    if (error != API_ERROR_NONE && error != API_ERROR_UNKNOWN && error != API_ERROR_UNAVAILABLE) {
        sim_fail(client->sim, "a call of client %u ended in %s", client->idx, status_name(status));
    }
}
