/* A client makes one call at a time, but the calls that it has given up stay under way. The keys
 * change every few seconds, since a key with too many unknown operations cannot be judged. */
#include "tests/sim/sim_remote.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "tests/sim/sim_history.h"

#define CLIENTS           2u
#define KEYS              2u
#define MOVE_NS           (4000 * SIM_MS)
#define THINK_NS_MAX      (80 * SIM_MS)
#define TRANSIT_NS_MAX    (2 * SIM_MS)
#define DELAYED_PER_MILLE 20u
#define DELAY_NS_MAX      (1500 * SIM_MS)
#define TIMEOUT_MS_MIN    100u
#define TIMEOUT_MS_SPREAD 500u
#define LEASE_MS_MIN      100u
#define LEASE_MS_SPREAD   900u
#define UNCLOSED_MAX      4u
#define FIRST_CLIENT      2000u /* in histories */

struct remote_client {
    struct sim *sim;
    unsigned idx;
    unsigned node;
    char owner[24];
    struct client_channel channel;
    struct client_channel unclosed[UNCLOSED_MAX];
    unsigned unclosed_count;
    uint64_t clock_ms; /* the latest that a reply has shown */
    bool busy;
    bool served;
};

/* One request, from its sending until its node has finished with it. */
struct flight {
    struct list link;
    struct remote_client *client;
    struct sim_node *node;
    unsigned node_incarnation;
    bool awaited; /* the client has not given it up */
    bool live;    /* it is on its way to the node, or the node has it */
    uint64_t called_ns;
    uint64_t timeout_ms;
    struct dispatch_call call;
    struct proto_request request;
    struct key_item item;
    char key[16];
};

struct sim_remote {
    struct remote_client clients[CLIENTS];
    unsigned count;
    struct list flights; /* owned: all of the run */
    uint64_t late;
};

static void again(struct remote_client *client);
static void next_call(void *arg);
static void choose(struct flight *flight);
static void arrive(void *arg);
static void on_done(struct dispatch_call *call, const struct proto_reply *reply);
static void hand_back(void *arg);
static void give_up(void *arg);
static void learn(struct flight *flight, const struct proto_reply *reply);
static void fail(struct flight *flight, enum status status);
static void open_channel(struct remote_client *client);
static void record(const struct flight *flight, enum api_error error,
                   const struct proto_reply *reply);

void sim_remote_create(struct sim *sim)
{
    sim->remote = xcalloc(1, sizeof *sim->remote);
    sim->remote->count = sim->config.remote ? CLIENTS : 0;
    list_init(&sim->remote->flights);
    for (unsigned i = 0; i < sim->remote->count; i++) {
        struct remote_client *client = &sim->remote->clients[i];
        *client = (struct remote_client){.sim = sim, .idx = i, .node = i % sim->config.nodes};
        (void)snprintf(client->owner, sizeof client->owner, "remote-%u", i);
        open_channel(client);
    }
}

void sim_remote_destroy(struct sim *sim)
{
    struct list *link;
    while ((link = list_pop(&sim->remote->flights)) != nullptr) {
        free(CONTAINER_OF(link, struct flight, link));
    }
    free(sim->remote);
}

void sim_remote_begin(struct sim *sim)
{
    for (unsigned i = 0; sim->loaded && i < sim->remote->count; i++) {
        if (!sim->remote->clients[i].busy) {
            sim->remote->clients[i].busy = true;
            again(&sim->remote->clients[i]);
        }
    }
}

/* The client is not told. It gives up at its timeout, as it would with a host that has vanished. */
void sim_remote_node_died(struct sim *sim, unsigned node)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &sim->remote->flights)
    {
        struct flight *flight = CONTAINER_OF(link, struct flight, link);
        flight->live = flight->live && flight->node->idx != node;
    }
}

bool sim_remote_idle(const struct sim *sim)
{
    struct list *link;
    struct list *after;
    bool idle = true;
    LIST_FOR_EACH(link, after, &sim->remote->flights)
    {
        idle = idle && !CONTAINER_OF(link, struct flight, link)->live;
    }
    for (unsigned i = 0; i < sim->remote->count; i++) {
        idle = idle && !sim->remote->clients[i].busy;
    }
    return idle;
}

void sim_remote_unserved(struct sim *sim)
{
    for (unsigned i = 0; i < sim->remote->count; i++) {
        sim->remote->clients[i].served = false;
    }
}

bool sim_remote_served(const struct sim *sim)
{
    bool served = true;
    for (unsigned i = 0; i < sim->remote->count; i++) {
        served = served && sim->remote->clients[i].served;
    }
    return served;
}

uint64_t sim_remote_late(const struct sim *sim)
{
    return sim->remote->late;
}

static void again(struct remote_client *client)
{
    struct sim *sim = client->sim;
    fake_clock_schedule(&sim->clock, sim->clock.now_ns + 1 + rng_below(&sim->rng, THINK_NS_MAX),
                        next_call, client);
}

static void next_call(void *arg)
{
    struct remote_client *client = arg;
    struct sim *sim = client->sim;
    struct sim_node *node = &sim->nodes[client->node];
    if (sim->ending) {
        client->busy = false;
        return;
    }
    if (node->dispatch == nullptr) { /* the connection is refused */
        client->node = (client->node + 1) % sim->config.nodes;
        again(client);
        return;
    }
    struct flight *flight = xmalloc(sizeof *flight);
    *flight = (struct flight){
        .client = client,
        .node = node,
        .node_incarnation = node->incarnation,
        .awaited = true,
        .live = true,
        .called_ns = sim->clock.now_ns,
        .timeout_ms = TIMEOUT_MS_MIN + rng_below(&sim->rng, TIMEOUT_MS_SPREAD),
    };
    list_init(&flight->link);
    list_append(&sim->remote->flights, &flight->link);
    choose(flight);
    bool delayed = rng_chance(&sim->rng, DELAYED_PER_MILLE);
    uint64_t transit_ns = rng_below(&sim->rng, delayed ? DELAY_NS_MAX : TRANSIT_NS_MAX);
    sim_at(node, flight->called_ns + transit_ns, arrive, flight);
    fake_clock_schedule(&sim->clock, flight->called_ns + flight->timeout_ms * SIM_MS, give_up,
                        flight);
}

/* While a channel is still to be closed, the client may only renew. */
static void choose(struct flight *flight)
{
    static const enum proto_method methods[] = {PROTO_METHOD_TAKE,    PROTO_METHOD_TAKE,
                                                PROTO_METHOD_CLAIM,   PROTO_METHOD_RENEW,
                                                PROTO_METHOD_RELEASE, PROTO_METHOD_OWNER};
    struct remote_client *client = flight->client;
    struct sim *sim = client->sim;
    struct proto_request *request = &flight->request;
    struct op *op = &request->op;
    if (client->unclosed_count == 0) {
        request->method = methods[rng_below(&sim->rng, sizeof methods / sizeof methods[0])];
    } else if (client->unclosed_count < UNCLOSED_MAX && rng_chance(&sim->rng, 200)) {
        request->method = PROTO_METHOD_RENEW;
    } else {
        request->method = PROTO_METHOD_CLOSE_CHANNEL;
        op->kind = OP_KIND_CLOSE_CHANNEL;
        op->channel = client->unclosed[client->unclosed_count - 1];
        return;
    }
    unsigned key = (unsigned)(sim->clock.now_ns / MOVE_NS * KEYS + rng_below(&sim->rng, KEYS));
    (void)snprintf(flight->key, sizeof flight->key, "r%u", key);
    flight->item.key = slice_text(flight->key);
    *op = (struct op){.ns = slice_text("remote"), .keys = &flight->item, .key_count = 1};
    if (request->method != PROTO_METHOD_OWNER) {
        op->kind = proto_method_op(request->method);
        op->owner = slice_text(client->owner);
        op->remote = true;
        op->channel = client->channel;
        op->ttl_ms =
            op->kind == OP_KIND_RELEASE ? 0 : LEASE_MS_MIN + rng_below(&sim->rng, LEASE_MS_SPREAD);
    }
}

/* The timeout counts from here, so a node does not know that a request is late. */
static void arrive(void *arg)
{
    struct flight *flight = arg;
    struct sim_node *node = flight->node;
    flight->call = (struct dispatch_call){
        .request = &flight->request,
        .deadline_ns = sim_local_ns(node) + flight->timeout_ms * SIM_MS,
        .on_done = on_done,
        .ctx = flight,
    };
    enum status st = dispatch_submit(node->dispatch, &flight->call, sim_local_ns(node));
    if (st != STATUS_OK) {
        flight->live = false;
        fail(flight, st);
    }
    sim_turn_soon(node);
}

static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct flight *flight = call->ctx;
    struct sim *sim = flight->node->sim;
    if (flight->node->stopped) {
        return; /* the process has ended before */
    }
    sim_note(sim, "remote", (uint64_t)reply->status, reply->position.index);
    sim->remote->late += reply->status == STATUS_CHANNEL_CLOSED ? 1 : 0;
    call->ctx = flight->awaited ? flight : nullptr;
    sim_at(flight->node, sim->clock.now_ns + 1, hand_back, flight);
    if (reply->status != STATUS_OK) {
        fail(flight, reply->status);
    } else if (flight->awaited) {
        learn(flight, reply);
    }
}

/* The reply was written, or the node has noticed that its client is gone. */
static void hand_back(void *arg)
{
    struct flight *flight = arg;
    struct sim_node *node = flight->node;
    flight->live = false;
    dispatch_delivered(node->dispatch, &flight->call, flight->call.ctx != nullptr,
                       sim_local_ns(node));
    sim_turn_soon(node);
}

static void give_up(void *arg)
{
    fail(arg, STATUS_UNKNOWN);
}

static void learn(struct flight *flight, const struct proto_reply *reply)
{
    struct remote_client *client = flight->client;
    flight->awaited = false;
    client->served = true;
    client->clock_ms = reply->clock_ms;
    if (flight->request.method == PROTO_METHOD_CLOSE_CHANNEL) {
        client->unclosed_count--;
    } else {
        record(flight, API_ERROR_NONE, reply);
    }
    again(client);
}

/* Ends the client's wait for this request with an error, unless it has ended already. */
static void fail(struct flight *flight, enum status status)
{
    struct remote_client *client = flight->client;
    enum api_error error = status_api_error(status);
    if (!flight->awaited) {
        return;
    }
    flight->awaited = false;
    if (error != API_ERROR_UNKNOWN && error != API_ERROR_UNAVAILABLE &&
        error != API_ERROR_INCOMPATIBLE) {
        sim_fail(client->sim, "a remote call ended in %s", status_name(status));
    }
    if (flight->request.op.remote) {
        record(flight, error, nullptr);
        if (error == API_ERROR_UNKNOWN || status == STATUS_CHANNEL_CLOSED) {
            client->unclosed[client->unclosed_count++] = client->channel;
            open_channel(client);
        }
    }
    client->node = (client->node + 1) % client->sim->config.nodes;
    again(client);
}

static void open_channel(struct remote_client *client)
{
    client->channel = (struct client_channel){.id = 1 + rng_below(&client->sim->rng, UINT64_MAX),
                                              .opened_ms = client->clock_ms};
}

static void record(const struct flight *flight, enum api_error error,
                   const struct proto_reply *reply)
{
    bool write = flight->request.op.remote;
    const struct sim_said said = {
        .node = flight->node,
        .node_incarnation = flight->node_incarnation,
        .client = FIRST_CLIENT + flight->client->idx,
        .request = &flight->request,
        .owner = write ? flight->client->owner : "",
        .item = &flight->item,
        .called_ns = flight->called_ns,
        .error = error,
        .reply = reply,
        .outcome = write && reply != nullptr ? &reply->outcomes[0] : nullptr,
    };
    sim_history_said(flight->client->sim, &said);
}
