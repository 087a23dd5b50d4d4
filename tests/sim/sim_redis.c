/* Two keys are in use at a time: on the even one everybody stores the same value and lets it
 * expire, on the odd one each lock has a value of its own. They move on, since a key with too many
 * unknown operations can't be judged. */
#include "tests/sim/sim_redis.h"

#include <stdlib.h>

#include "fsm/base/check.h"
#include "tests/sim/sim_faults.h"
#include "tests/sim/sim_history.h"

#define KEYS             256u /* no run of minutes comes back to a key */
#define MOVE_NS          (4000 * SIM_MS)
#define THINK_NS_MAX     (40 * SIM_MS)
#define LOCK_MS_MIN      50u
#define LOCK_MS_SPREAD   400u
#define DEADLINE_MS      2500u
#define SHORT_MS_MAX     300u
#define LEAVES_PER_MILLE 150u          /* of those who ask for a key that nobody believes to have */
#define NOTICE_NS_MAX    (60 * SIM_MS) /* until a node learns that its caller has left */
#define FIRST_CLIENT     1000u         /* in histories */

enum verb { VERB_GET, VERB_SET, VERB_SET_OR_EXPIRE, VERB_EXPIRE, VERB_ADD, VERB_RELEASE };

/* One acquisition. */
struct lock {
    uint64_t serial; /* 0: none */
    unsigned key;
    uint64_t until_ns; /* if it was granted, it can't have expired before */
};

struct connection {
    struct sim_node *node;
    struct lock lock;
    enum verb verb;
    bool busy;
    bool asked; /* dispatch has the call, and it is not in the history yet */
    bool answered;
    bool served;
    unsigned node_incarnation;
    uint64_t called_ns;
    struct dispatch_call call;
    struct proto_request request;
    struct key_item item;
    char key[16];
    char value[24];
    char identity[24];
};

struct sim_redis {
    struct connection connections[SIM_NODES_MAX];
    unsigned count;
    uint64_t serial;
    struct lock beliefs[KEYS];
    struct lock doubt; /* was asked for without an answer; another node's connection looks */
    const struct sim_node *doubt_node;
};

static void again(struct connection *connection);
static void next_call(void *arg);
static void choose(struct connection *connection);
static void make_request(struct connection *connection);
static void on_done(struct dispatch_call *call, const struct proto_reply *reply);
static void hand_back(void *arg);
static void learn(struct connection *connection, const struct proto_reply *reply);
static void learn_nothing(struct connection *connection, enum api_error error, bool by_node);
static void believe(struct sim *sim, const struct lock *lock);
static struct sim_said said_of(const struct connection *connection);
static uint64_t safe_ns(uint64_t ttl_ms);

void sim_redis_create(struct sim *sim)
{
    sim->redis = calloc(1, sizeof *sim->redis);
    CHECK(sim->redis != nullptr);
    sim->redis->count = sim->config.redis ? sim->config.nodes : 0;
    for (unsigned i = 0; i < sim->redis->count; i++) {
        sim->redis->connections[i].node = &sim->nodes[i];
    }
}

void sim_redis_destroy(struct sim *sim)
{
    free(sim->redis);
}

void sim_redis_begin(struct sim *sim, unsigned node)
{
    if (sim->loaded && node < sim->redis->count && !sim->redis->connections[node].busy) {
        sim->redis->connections[node].busy = true;
        again(&sim->redis->connections[node]);
    }
}

void sim_redis_node_died(struct sim *sim, unsigned node)
{
    if (node >= sim->redis->count) {
        return;
    }
    struct connection *connection = &sim->redis->connections[node];
    if (connection->asked) {
        learn_nothing(connection, API_ERROR_UNKNOWN, false);
    }
    connection->busy = false;
}

bool sim_redis_idle(const struct sim *sim)
{
    for (unsigned i = 0; i < sim->redis->count; i++) {
        if (sim->redis->connections[i].busy) {
            return false;
        }
    }
    return true;
}

void sim_redis_unserved(struct sim *sim)
{
    for (unsigned i = 0; i < sim->redis->count; i++) {
        sim->redis->connections[i].served = false;
    }
}

bool sim_redis_served(const struct sim *sim)
{
    for (unsigned i = 0; i < sim->redis->count; i++) {
        if (!sim->redis->connections[i].served) {
            return false;
        }
    }
    return true;
}

static void again(struct connection *connection)
{
    struct sim *sim = connection->node->sim;
    sim_at(connection->node, sim->clock.now_ns + 1 + rng_below(&sim->rng, THINK_NS_MAX), next_call,
           connection);
}

static void next_call(void *arg)
{
    struct connection *connection = arg;
    struct sim_node *node = connection->node;
    struct sim *sim = node->sim;
    if (sim->ending) {
        connection->busy = false;
        return;
    }
    connection->called_ns = sim->clock.now_ns;
    connection->node_incarnation = node->incarnation;
    choose(connection);
    make_request(connection);
    uint64_t deadline_ms = rng_chance(&sim->rng, 300)
                               ? DEADLINE_MS_MIN + rng_below(&sim->rng, SHORT_MS_MAX)
                               : DEADLINE_MS;
    connection->call = (struct dispatch_call){
        .request = &connection->request,
        .deadline_ns = sim_local_ns(node) + deadline_ms * SIM_MS,
        .on_done = on_done,
        .ctx = connection,
    };
    connection->answered = false;
    enum status st = dispatch_submit(node->dispatch, &connection->call, sim_local_ns(node));
    if (st != STATUS_OK) {
        learn_nothing(connection, status_api_error(st), false);
        again(connection);
        return;
    }
    connection->asked = true;
    bool looks_free = sim->redis->beliefs[connection->lock.key].until_ns <= sim->clock.now_ns;
    if (connection->verb == VERB_SET && looks_free && rng_chance(&sim->rng, LEAVES_PER_MILLE)) {
        learn_nothing(connection, API_ERROR_UNKNOWN, false);
        sim_at(node, sim->clock.now_ns + rng_below(&sim->rng, NOTICE_NS_MAX), hand_back,
               connection);
    }
    sim_turn_soon(node);
}

static void choose(struct connection *connection)
{
    static const enum verb of_holder[] = {VERB_RELEASE, VERB_RELEASE,       VERB_EXPIRE,
                                          VERB_ADD,     VERB_SET_OR_EXPIRE, VERB_GET};
    struct sim *sim = connection->node->sim;
    struct sim_redis *redis = sim->redis;
    if (connection->lock.serial != 0 && connection->lock.key % 2 == 1) {
        connection->verb = of_holder[rng_below(&sim->rng, sizeof of_holder / sizeof of_holder[0])];
    } else if (redis->doubt.serial != 0 && redis->doubt_node != connection->node) {
        connection->verb = VERB_GET;
        connection->lock = redis->doubt;
        redis->doubt.serial = 0;
    } else {
        bool own_value = rng_chance(&sim->rng, 700);
        connection->verb = own_value && rng_chance(&sim->rng, 150) ? VERB_SET_OR_EXPIRE : VERB_SET;
        connection->lock = (struct lock){
            .serial = ++redis->serial,
            .key = (unsigned)(sim->clock.now_ns / MOVE_NS * 2 % KEYS) + (own_value ? 1 : 0),
        };
    }
}

/* What may end or shorten the lock counts for the belief before it leaves. */
static void make_request(struct connection *connection)
{
    struct sim *sim = connection->node->sim;
    struct lock *lock = &connection->lock;
    enum verb verb = connection->verb;
    (void)snprintf(connection->key, sizeof connection->key, "lock-%u", lock->key);
    (void)snprintf(connection->identity, sizeof connection->identity, "%llu",
                   (unsigned long long)lock->serial);
    (void)snprintf(connection->value, sizeof connection->value, "v%llu",
                   lock->key % 2 == 1 ? (unsigned long long)lock->serial : 0);
    connection->item = (struct key_item){.key = slice_text(connection->key)};
    struct proto_request *request = &connection->request;
    *request = (struct proto_request){
        .method = verb == VERB_GET       ? PROTO_METHOD_OWNER
                  : verb == VERB_SET     ? PROTO_METHOD_CLAIM
                  : verb == VERB_RELEASE ? PROTO_METHOD_RELEASE
                                         : PROTO_METHOD_RENEW,
        .op = {.redis = true,
               .ns = slice_text("redis:0"),
               .keys = &connection->item,
               .key_count = 1},
    };
    if (verb == VERB_GET) {
        return;
    }
    struct op *op = &request->op;
    op->kind = proto_method_op(request->method);
    op->owner = slice_text(connection->value);
    op->ttl_ms = verb == VERB_RELEASE ? 0 : LOCK_MS_MIN + rng_below(&sim->rng, LOCK_MS_SPREAD);
    op->add = verb == VERB_ADD;
    op->reestablish = verb == VERB_SET_OR_EXPIRE;
    if (verb == VERB_SET || verb == VERB_SET_OR_EXPIRE) {
        connection->item.meta = op->owner;
        connection->item.identity = slice_text(connection->identity);
    }
    if (verb == VERB_ADD) {
        return;
    }
    lock->until_ns = sim->clock.now_ns + safe_ns(op->ttl_ms);
    struct lock *belief = &sim->redis->beliefs[lock->key];
    if (belief->serial == lock->serial) {
        belief->until_ns = min_u64(belief->until_ns, lock->until_ns);
    }
}

static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct connection *connection = call->ctx;
    struct sim *sim = connection->node->sim;
    connection->answered = true;
    if (connection->node->stopped || !connection->asked) {
        return; /* the process has ended before, or the caller has left */
    }
    sim_note(sim, "redis", (uint64_t)reply->status, reply->position.index);
    if (reply->status == STATUS_OK) {
        learn(connection, reply);
    } else {
        learn_nothing(connection, status_api_error(reply->status), true);
    }
    call->ctx = nullptr;
    sim_at(connection->node, sim->clock.now_ns + 1, hand_back, connection);
}

/* The reply was written (the call has no context any more), or the node notices that it can't be.
 */
static void hand_back(void *arg)
{
    struct connection *connection = arg;
    struct sim_node *node = connection->node;
    struct dispatch_call *call = &connection->call;
    if (connection->answered) {
        dispatch_delivered(node->dispatch, call, call->ctx == nullptr, sim_local_ns(node));
    } else {
        dispatch_abandon(node->dispatch, call, sim_local_ns(node));
    }
    sim_turn_soon(node);
    again(connection);
}

static void learn(struct connection *connection, const struct proto_reply *reply)
{
    struct sim *sim = connection->node->sim;
    struct sim_said said = said_of(connection);
    said.reply = reply;
    bool mine = false;
    if (connection->verb == VERB_GET) {
        mine = reply->leases[0].key.base != nullptr &&
               slice_equal(reply->leases[0].meta, slice_text(connection->value));
    } else {
        said.outcome = &reply->outcomes[0];
        mine = said.outcome->outcome.token != 0;
    }
    sim_history_said(sim, &said);
    connection->asked = false;
    connection->served = true;
    if (!mine) {
        connection->lock.serial = 0;
        return;
    }
    if (connection->verb == VERB_ADD) {
        connection->lock.until_ns += safe_ns(connection->request.op.ttl_ms);
    }
    believe(sim, &connection->lock);
}

static void learn_nothing(struct connection *connection, enum api_error error, bool by_node)
{
    struct sim *sim = connection->node->sim;
    if (error != API_ERROR_UNKNOWN && error != API_ERROR_UNAVAILABLE) {
        sim_fail(sim, "a Redis command ended in %s", api_error_name(error));
    }
    struct sim_said said = said_of(connection);
    said.error = error;
    said.by_node = by_node && error == API_ERROR_UNKNOWN;
    sim_history_said(sim, &said);
    if (connection->verb == VERB_SET && error == API_ERROR_UNKNOWN &&
        connection->lock.key % 2 == 1) {
        sim->redis->doubt = connection->lock;
        sim->redis->doubt_node = connection->node;
    }
    connection->asked = false;
    connection->lock.serial = 0;
}

static void believe(struct sim *sim, const struct lock *lock)
{
    struct lock *belief = &sim->redis->beliefs[lock->key];
    if (lock->until_ns <= sim->clock.now_ns) {
        return;
    }
    if (belief->serial != lock->serial && belief->until_ns > sim->clock.now_ns &&
        sim_faults_clocks_good(sim)) {
        sim_fail(sim, "P3: lock-%u has two holders, for %llu us", lock->key,
                 (unsigned long long)(belief->until_ns - sim->clock.now_ns) / 1000);
    }
    *belief = *lock;
}

static struct sim_said said_of(const struct connection *connection)
{
    return (struct sim_said){
        .node = connection->node,
        .node_incarnation = connection->node_incarnation,
        .client = FIRST_CLIENT + connection->node->idx,
        .request = &connection->request,
        .owner = connection->verb == VERB_GET ? "" : connection->value,
        .item = &connection->item,
        .called_ns = connection->called_ns,
    };
}

/* What a holder may count on of a TTL. */
static uint64_t safe_ns(uint64_t ttl_ms)
{
    return ttl_ms * SIM_MS / 100 * 99;
}
