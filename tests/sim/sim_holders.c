/* A holder and each of the tenant's threads are callers with one call at a time. */
#include "tests/sim/sim_holders.h"

#include "fsm/base/alloc.h"

#define HOLDERS_PER_NODE 5u
#define TENANT_CALLERS   2500u
#define TENANT_KEYS      20u
#define BURST_NS         (3000 * SIM_MS) /* between the tenant's bursts */
#define CALL_NS          (5000 * SIM_MS) /* the clients' default deadline */
#define RETRY_NS         (50 * SIM_MS)

struct caller {
    struct sim_node *node;
    bool is_holder;
    char name[24]; /* of its key and its owner */
    struct key_item item;
    struct proto_request request;
    struct dispatch_call call;
    uint64_t send_ns;  /* when the present call was sent, or the next one will be */
    uint64_t until_ns; /* a holder's local deadline */
};

struct sim_holders {
    bool running;
    unsigned excused; /* a bit for each node */
    unsigned holder_count;
    struct caller callers[]; /* the holders come first */
};

static void send_call(void *arg);

static void on_delivered(void *arg)
{
    struct caller *caller = arg;
    struct sim_node *node = caller->node;
    dispatch_delivered(node->dispatch, &caller->call, true, sim_local_ns(node));
    sim_at(node, max_u64(caller->send_ns, node->sim->clock.now_ns), send_call, caller);
}

static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct caller *caller = call->ctx;
    struct sim *sim = caller->node->sim;
    uint64_t now_ns = sim->clock.now_ns;
    uint64_t ttl_ns = caller->request.op.ttl_ms * SIM_MS;
    enum outcome_kind kind =
        reply->status == STATUS_OK ? reply->outcomes[0].outcome.kind : OUTCOME_KIND_UNKNOWN;
    if (!caller->is_holder) {
        caller->send_ns = (now_ns / BURST_NS + 1) * BURST_NS;
    } else if (kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_RENEWED) {
        sim_note(sim, caller->name, caller->node->idx, (now_ns - caller->send_ns) / SIM_MS);
        caller->request.method = PROTO_METHOD_RENEW;
        caller->request.op.kind = OP_KIND_RENEW;
        caller->until_ns = caller->send_ns + ttl_ns - ttl_ns / 100;
        caller->send_ns = max_u64(caller->send_ns + ttl_ns / 3, now_ns);
    } else {
        caller->send_ns = now_ns;
    }
    sim_at(caller->node, now_ns, on_delivered, caller);
}

static void send_call(void *arg)
{
    struct caller *caller = arg;
    struct sim_node *node = caller->node;
    if (!node->sim->holders->running) {
        return;
    }
    /* As in the clients, a renewal may take all the time that the lease has left. */
    uint64_t left_ns = sub_or_zero_u64(caller->until_ns, node->sim->clock.now_ns);
    caller->call = (struct dispatch_call){
        .request = &caller->request,
        .deadline_ns = sim_local_ns(node) + (caller->is_holder && left_ns > 0 ? left_ns : CALL_NS),
        .on_done = on_done,
        .ctx = caller,
    };
    if (dispatch_submit(node->dispatch, &caller->call, sim_local_ns(node)) != STATUS_OK) {
        caller->send_ns = node->sim->clock.now_ns + RETRY_NS;
        sim_at(node, caller->send_ns, send_call, caller);
    }
}

void sim_holders_begin(struct sim *sim, uint32_t ttl_ms, bool has_tenant)
{
    uint64_t ttl_ns = ttl_ms * SIM_MS;
    unsigned holder_count = HOLDERS_PER_NODE * sim->config.nodes;
    unsigned count = holder_count + (has_tenant ? TENANT_CALLERS : 0);
    sim->holders = xcalloc(1, sizeof *sim->holders + count * sizeof(struct caller));
    sim->holders->running = true;
    sim->holders->holder_count = holder_count;
    uint64_t tenant_node = rng_below(&sim->rng, sim->config.nodes);
    for (unsigned i = 0; i < count; i++) {
        struct caller *caller = &sim->holders->callers[i];
        caller->is_holder = i < holder_count;
        caller->node = &sim->nodes[caller->is_holder ? i % sim->config.nodes : tenant_node];
        (void)snprintf(caller->name, sizeof caller->name, "%s-%u",
                       caller->is_holder ? "holder" : "tenant",
                       caller->is_holder ? i : i % TENANT_KEYS);
        caller->item.key = slice_text(caller->name);
        caller->request = (struct proto_request){
            .method = PROTO_METHOD_TAKE,
            .op = {.kind = OP_KIND_TAKE,
                   .ns = slice_text("trouble"),
                   .owner = slice_text(caller->name),
                   .ttl_ms = ttl_ms,
                   .keys = &caller->item,
                   .key_count = 1},
        };
        caller->send_ns =
            sim->clock.now_ns + (caller->is_holder ? rng_below(&sim->rng, ttl_ns / 3) : ttl_ns / 3);
        caller->until_ns = caller->send_ns + ttl_ns;
        sim_at(caller->node, caller->send_ns, send_call, caller);
    }
}

void sim_holders_excuse(const struct sim_node *node)
{
    node->sim->holders->excused |= 1u << node->idx;
}

const char *sim_holders_loser(const struct sim *sim)
{
    for (unsigned i = 0; i < sim->holders->holder_count; i++) {
        const struct caller *holder = &sim->holders->callers[i];
        if (sim->clock.now_ns >= holder->until_ns &&
            (sim->holders->excused >> holder->node->idx & 1) == 0) {
            return holder->name;
        }
    }
    return nullptr;
}

void sim_holders_end(struct sim *sim)
{
    sim->holders->running = false;
}
