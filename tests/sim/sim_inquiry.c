/* An inquiry lives until the run ends, since its events may outlive both ends. */
#include "tests/sim/sim_inquiry.h"

#include <stdlib.h>
#include <string.h>

#include "node/cluster/cluster.h"
#include "node/cluster/formation/bootstrap_record.h"
#include "node/net/link/inquiry.h"

#define LATENCY_NS_MAX (2 * SIM_MS)

struct inquiry {
    struct inquiry *older;
    uint64_t guest;
    struct sim_node *asker;
    struct sim_node *asked;
    unsigned incarnation;                                                /* of the asker */
    void (*on_reply)(void *ctx, enum status status, struct slice reply); /* NULL: it is closed */
    void *ctx;
    struct buf bytes; /* the question, and then the reply */
    enum status status;
};

static struct sim_node *machine_at(struct sim *sim, const char *address);
static bool is_cut(const struct sim_node *one, const struct sim_node *other);
static void send_to(struct sim_node *node, void (*run)(void *arg), struct inquiry *inquiry);
static void on_asked(void *arg);
static void on_answered(void *arg);

struct inquiry *inquiry_open(struct loop *loop, const struct inquiry_options *options)
{
    struct sim_node *asker = (struct sim_node *)(void *)loop;
    struct sim *sim = asker->sim;
    char address[ADDRESS_TEXT_LEN];
    address_format(&options->address, address);
    struct inquiry *inquiry = malloc(sizeof *inquiry);
    CHECK(inquiry != nullptr);
    *inquiry = (struct inquiry){
        .older = sim->inquiries,
        .guest = sim->inquiries != nullptr ? sim->inquiries->guest + 1 : SIM_INQUIRY_GUEST_MIN,
        .asker = asker,
        .asked = machine_at(sim, address),
        .incarnation = asker->incarnation,
        .on_reply = options->on_reply,
        .ctx = options->ctx,
        .status = STATUS_IO,
    };
    sim->inquiries = inquiry;
    buf_init(&inquiry->bytes, BOOTSTRAP_RECORD_LEN_MAX);
    CHECK(inquiry->asked != nullptr);
    if (is_cut(asker, inquiry->asked)) {
        return inquiry;
    }
    if (inquiry->asked->self == nullptr || inquiry->asked->self->formation == nullptr) {
        send_to(asker, on_answered, inquiry);
    } else {
        buf_append(&inquiry->bytes, options->question.base, options->question.len);
        send_to(inquiry->asked, on_asked, inquiry);
    }
    return inquiry;
}

void inquiry_close(struct inquiry *inquiry)
{
    inquiry->on_reply = nullptr;
}

void sim_inquiry_answer(struct sim_node *from, uint64_t guest, struct slice payload)
{
    struct inquiry *inquiry = from->sim->inquiries;
    while (inquiry->guest != guest) {
        inquiry = inquiry->older;
    }
    buf_clear(&inquiry->bytes);
    buf_append(&inquiry->bytes, payload.base, payload.len);
    inquiry->status = payload.len > 0 ? STATUS_OK : STATUS_IO;
    if (inquiry->asker->incarnation == inquiry->incarnation && !is_cut(from, inquiry->asker)) {
        send_to(inquiry->asker, on_answered, inquiry);
    }
}

void sim_inquiry_dial_peers(struct sim *sim)
{
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct sim_node *caller = &sim->nodes[i];
        if (caller->self == nullptr || caller->node_id == 0) {
            continue;
        }
        struct link_callbacks on = cluster_link_callbacks(caller->self);
        const struct peer_table *peers = address_book_peers(caller->self->book);
        for (uint32_t k = 0; k < peers->count; k++) {
            struct sim_node *called = machine_at(sim, peers->items[k].address);
            if (called == nullptr || called == caller || caller->link[called->idx] != 0 ||
                !sim_inquiry_can_talk(caller, called) ||
                !on.claims_peer(caller->self, peers->items[k].id)) {
                continue;
            }
            on.on_claimed(called->self, caller->identity.id, caller->address);
            if (called->node_id != 0 &&
                memcmp(called->identity.id, caller->identity.id, CLUSTER_ID_LEN) != 0) {
                on.on_other_cluster(caller->self, called->address);
            }
        }
    }
}

bool sim_inquiry_can_talk(const struct sim_node *one, const struct sim_node *other)
{
    return one->self != nullptr && other->self != nullptr && !one->paused && !other->paused &&
           !is_cut(one, other);
}

void sim_inquiry_destroy_all(struct sim *sim)
{
    while (sim->inquiries != nullptr) {
        struct inquiry *inquiry = sim->inquiries;
        sim->inquiries = inquiry->older;
        buf_deinit(&inquiry->bytes);
        free(inquiry);
    }
}

static struct sim_node *machine_at(struct sim *sim, const char *address)
{
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        if (strcmp(sim->nodes[i].address, address) == 0) {
            return &sim->nodes[i];
        }
    }
    return nullptr;
}

static bool is_cut(const struct sim_node *one, const struct sim_node *other)
{
    const struct sim_network *network = &one->sim->network;
    return network->ways[one->idx][other->idx].cuts + network->ways[other->idx][one->idx].cuts > 0;
}

static void send_to(struct sim_node *node, void (*run)(void *arg), struct inquiry *inquiry)
{
    struct sim *sim = node->sim;
    sim_at(node, sim->clock.now_ns + 1 + rng_below(&sim->rng, LATENCY_NS_MAX), run, inquiry);
}

/* The answer replaces the question, so the node reads a copy. */
static void on_asked(void *arg)
{
    struct inquiry *inquiry = arg;
    struct cluster *cluster = inquiry->asked->self;
    struct buf question = inquiry->bytes;
    buf_init(&inquiry->bytes, BOOTSTRAP_RECORD_LEN_MAX);
    cluster_link_callbacks(cluster).on_join(cluster, inquiry->guest, buf_slice(&question));
    buf_deinit(&question);
}

static void on_answered(void *arg)
{
    struct inquiry *inquiry = arg;
    if (inquiry->on_reply != nullptr) {
        inquiry->on_reply(inquiry->ctx, inquiry->status, buf_slice(&inquiry->bytes));
    }
}
