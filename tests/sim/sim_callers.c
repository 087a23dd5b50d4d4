/* A caller waits for one write at a time. So whatever ends its lease in the log after a grant, and
 * before it has sent its next release, is a write that it had given up. */
#include "tests/sim/sim_callers.h"

#include <inttypes.h>

#include "fsm/base/alloc.h"
#include "tests/sim/sim_ports.h"

#define HOLDER_TTL_MS 10000u
#define TTL_MS        3000u
#define DEADLINE_MS   5000u /* the clients' default */
#define REDIS_MS      2500u /* RESP_COMMAND_NS */
#define RETRY_NS      (50 * SIM_MS)
#define THINK_NS_MAX  (100 * SIM_MS)
#define HOLD_NS_MAX   (1200 * SIM_MS)
#define PER_HOST      (3 * SIM_PORT_COUNT) /* at each port a holder and two callers */

struct caller {
    struct sim *sim;
    enum sim_port port;
    unsigned host;
    bool is_holder;
    bool sends_index;
    char owner[32];
    const char *key; /* the owner's name of the first caller that uses it */

    struct sim_connection *connection; /* NULL between two writes */
    enum proto_method method;
    uint64_t sent_ns;
    uint64_t give_up_ns;
    uint64_t index; /* of the last reply */
    bool must_release;

    struct position granted; /* its last grant */
    struct position ended;   /* the last release or settle of its lease in the log */
    uint64_t until_ns;       /* its local deadline; 0 from when it sends a release */
    uint64_t served_ns;      /* when it sent the write of its last grant */
    bool is_unchecked;       /* the Redis port has skipped its check of the present write */
    uint64_t exposed_ns;     /* until then, such a release that it has given up may still arrive */
};

struct sim_callers {
    struct sim_node *const *hosts; /* NULL when the load has ended */
    unsigned host_count;
    unsigned count;
    struct caller callers[];
};

static void send_write(void *arg);

static void send_after(struct caller *caller, uint64_t after_ns)
{
    struct fake_clock *clock = &caller->sim->clock;
    fake_clock_schedule(clock, clock->now_ns + 1 + after_ns, send_write, caller);
}

/* After its local deadline the lease may have expired, and a settle may end a later one. */
static void check_order(struct caller *caller)
{
    if (caller->sim->clock.now_ns >= caller->until_ns || caller->granted.index == 0 ||
        !position_before(caller->granted, caller->ended)) {
        return;
    }
    if (caller->served_ns < caller->exposed_ns) {
        caller->until_ns = 0;
        return;
    }
    sim_fail(caller->sim, "P13: a late write at %" PRIu64 " ended the lease of %s from %" PRIu64,
             caller->ended.index, caller->owner, caller->granted.index);
}

static void check_rivals(const struct caller *caller)
{
    struct sim *sim = caller->sim;
    for (unsigned i = 0; i < sim->callers->count; i++) {
        const struct caller *rival = &sim->callers->callers[i];
        if (rival != caller && rival->key == caller->key &&
            min_u64(rival->until_ns, caller->until_ns) > sim->clock.now_ns) {
            sim_fail(sim, "P3: %s and %s both hold a key", caller->owner, rival->owner);
        }
    }
}

/* Ends the wait for a write whose outcome the caller will not learn. */
static void give_up(struct caller *caller)
{
    caller->connection = nullptr;
    if (caller->is_unchecked && caller->method == PROTO_METHOD_RELEASE) {
        caller->exposed_ns = caller->sim->clock.now_ns + DEADLINE_MS * SIM_MS;
    }
    send_after(caller, rng_below(&caller->sim->rng, RETRY_NS));
}

static void on_granted(struct caller *caller, struct position position)
{
    struct sim *sim = caller->sim;
    uint64_t ttl_ns = (caller->is_holder ? HOLDER_TTL_MS : TTL_MS) * SIM_MS;
    caller->granted = position;
    caller->served_ns = caller->sent_ns;
    caller->until_ns = caller->sent_ns + ttl_ns - ttl_ns / 100;
    caller->must_release = !caller->is_holder;
    check_order(caller);
    check_rivals(caller);
    send_after(caller, caller->is_holder
                           ? sub_or_zero_u64(caller->sent_ns + ttl_ns / 3, sim->clock.now_ns)
                           : rng_below(&sim->rng, 1 + rng_below(&sim->rng, HOLD_NS_MAX)));
}

static void on_reply(void *ctx, const struct proto_reply *reply)
{
    struct caller *caller = ctx;
    sim_note(caller->sim, caller->owner, (uint64_t)reply->status, reply->position.index);
    if (reply->status == STATUS_OK || reply->status == STATUS_OVERTAKEN) {
        caller->index = reply->position.index;
    }
    if (reply->status != STATUS_OK) {
        give_up(caller);
        return;
    }
    caller->connection = nullptr;
    enum outcome_kind kind = reply->outcomes[0].outcome.kind;
    if (kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_RENEWED ||
        kind == OUTCOME_KIND_REESTABLISHED) {
        on_granted(caller, reply->outcomes[0].position);
    } else {
        send_after(caller, rng_below(&caller->sim->rng, THINK_NS_MAX));
    }
}

static void on_unchecked(void *ctx)
{
    struct caller *caller = ctx;
    caller->is_unchecked = true;
}

static void on_timeout(void *arg)
{
    struct caller *caller = arg;
    struct sim *sim = caller->sim;
    if (caller->connection != nullptr && caller->give_up_ns == sim->clock.now_ns) {
        sim_note(sim, caller->owner, UINT64_MAX, 0);
        sim_ports_hang_up(caller->connection, rng_chance(&sim->rng, 200));
        give_up(caller);
    }
}

/* The timeouts range from less than a commit to more than any round trip. */
static void set_timeout(struct caller *caller)
{
    struct sim *sim = caller->sim;
    caller->give_up_ns =
        sim->clock.now_ns + 1 + rng_below(&sim->rng, SIM_MS << (4 + rng_below(&sim->rng, 9)));
    fake_clock_schedule(&sim->clock, caller->give_up_ns, on_timeout, caller);
}

static void send_write(void *arg)
{
    struct caller *caller = arg;
    struct sim *sim = caller->sim;
    if (sim->callers->hosts == nullptr) {
        return;
    }
    bool roams = !caller->is_holder && caller->port != SIM_PORT_SOCKET;
    if (roams && rng_chance(&sim->rng, 600)) {
        caller->host = (unsigned)rng_below(&sim->rng, sim->callers->host_count);
    }
    struct sim_node *node = sim->callers->hosts[caller->host];
    if (node->replica == nullptr) {
        send_after(caller, RETRY_NS);
        return;
    }
    bool is_redis = caller->port == SIM_PORT_REDIS;
    /* As in the clients, a renewal may take all the time that the lease has left. */
    uint64_t left_ms = sub_or_zero_u64(caller->until_ns, sim->clock.now_ns) / SIM_MS;
    struct sim_write write = {
        .port = caller->port,
        .method = is_redis && (caller->is_holder || rng_chance(&sim->rng, 700))
                      ? PROTO_METHOD_RENEW
                      : PROTO_METHOD_CLAIM,
        .key = caller->key,
        .owner = caller->owner,
        .ttl_ms = caller->is_holder ? HOLDER_TTL_MS : TTL_MS,
        .timeout_ms = is_redis ? REDIS_MS : max_u64(left_ms, DEADLINE_MS),
        .has_index = caller->sends_index,
        .index = caller->sends_index ? caller->index : 0,
        .on_reply = on_reply,
        .on_unchecked = on_unchecked,
        .ctx = caller,
    };
    if (caller->must_release) {
        write.method = PROTO_METHOD_RELEASE;
        write.ttl_ms = 0;
        caller->must_release = false;
        caller->until_ns = 0;
    }
    sim_note(sim, caller->owner, node->idx, (uint64_t)write.method << 32);
    caller->method = write.method;
    caller->sent_ns = sim->clock.now_ns;
    caller->is_unchecked = false;
    caller->connection = sim_ports_send(node, &write);
    if (roams) {
        set_timeout(caller);
    }
}

void sim_callers_begin(struct sim *sim, struct sim_node *const *hosts, unsigned host_count)
{
    static const char *const ports[] = {"socket", "redis", "http"};
    unsigned count = host_count * PER_HOST;
    sim->callers = xcalloc(1, sizeof *sim->callers + count * sizeof(struct caller));
    *sim->callers = (struct sim_callers){.hosts = hosts, .host_count = host_count, .count = count};
    for (unsigned i = 0; i < count; i++) {
        struct caller *caller = &sim->callers->callers[i];
        unsigned row = i % PER_HOST / SIM_PORT_COUNT;
        caller->sim = sim;
        caller->port = (enum sim_port)(i % SIM_PORT_COUNT);
        caller->host = i / PER_HOST;
        caller->is_holder = row == 0;
        caller->sends_index = caller->port == SIM_PORT_HTTP && rng_chance(&sim->rng, 300);
        (void)snprintf(caller->owner, sizeof caller->owner, "%s-%s-%u.%u", ports[caller->port],
                       caller->is_holder ? "holder" : "caller", caller->host, row);
        bool is_rival = row == 2 && rng_chance(&sim->rng, 300);
        caller->key = is_rival ? sim->callers->callers[i - SIM_PORT_COUNT].key : caller->owner;
        caller->until_ns = caller->is_holder ? sim->clock.now_ns + HOLDER_TTL_MS * SIM_MS : 0;
        send_after(caller, rng_below(&sim->rng, HOLD_NS_MAX));
    }
}

void sim_callers_check_holders(struct sim *sim, unsigned host_count)
{
    for (unsigned i = 0; i < host_count * PER_HOST; i++) {
        const struct caller *caller = &sim->callers->callers[i];
        if (caller->is_holder && sim->clock.now_ns >= caller->until_ns) {
            sim_fail(sim, "%s has lost its lease, although the voters are healthy", caller->owner);
        }
    }
}

const char *sim_callers_unserved(const struct sim *sim, uint64_t since_ns)
{
    for (unsigned i = 0; i < sim->callers->count; i++) {
        const struct caller *caller = &sim->callers->callers[i];
        if (caller->is_holder && caller->served_ns < since_ns) {
            return caller->owner;
        }
    }
    return nullptr;
}

void sim_callers_applied(struct sim *sim, const struct changes *changes)
{
    for (uint32_t i = 0;
         sim->callers != nullptr && changes != nullptr && i < changes_count(changes); i++) {
        struct change change = changes_get(changes, i);
        bool ends = change.kind == CHANGE_KIND_RELEASED || change.kind == CHANGE_KIND_SETTLED;
        for (unsigned at = 0; ends && at < sim->callers->count; at++) {
            struct caller *caller = &sim->callers->callers[at];
            if (slice_equal(change.owner, slice_text(caller->owner)) &&
                position_before(caller->ended, change.position)) {
                caller->ended = change.position;
                check_order(caller);
            }
        }
    }
}

void sim_callers_end(struct sim *sim)
{
    sim->callers->hosts = nullptr;
}
