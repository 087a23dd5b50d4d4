/* One call of each client is remembered while it waits. */
#include "tests/sim/sim_waits.h"

#include <stdlib.h>

#include "fsm/base/check.h"
#include "tests/sim/sim_check.h"
#include "tests/sim/sim_faults.h"

#define CALM_NS     (500 * SIM_MS) /* until what went wrong before is dealt with */
#define FIRST_NS    (50 * SIM_MS)  /* by then who came is refused, or has the key */
#define FREE_NS     (300 * SIM_MS)
#define SLACK_SHARE 8u /* of a wait: clocks run at rates of their own */

struct sim_wait {
    const struct sim_node *node; /* NULL: there is none */
    unsigned key;
    bool plain; /* as good as any other claim */
    uint64_t called_ns;
    uint64_t wait_ns;
};

static void check_refused(struct sim *sim, unsigned client, const struct sim_wait *wait);
static void check_turn(struct sim *sim, unsigned client, const struct sim_wait *wait,
                       uint64_t waited_ns);

static bool is_refusal(enum outcome_kind kind)
{
    return kind == OUTCOME_KIND_HELD || kind == OUTCOME_KIND_TEARDOWN || kind == OUTCOME_KIND_GRACE;
}

void sim_waits_create(struct sim *sim)
{
    sim->waits = calloc(sim->client_count + 1, sizeof *sim->waits);
    CHECK(sim->waits != nullptr);
}

void sim_waits_destroy(struct sim *sim)
{
    free(sim->waits);
}

void sim_waits_ask(struct sim *sim, unsigned client, const struct sim_node *node,
                   const struct proto_request *request)
{
    const struct op *op = &request->op;
    if (request->wait_ms > 0) {
        sim->waits[client] = (struct sim_wait){
            .node = node,
            .key = sim_key_of(op->keys[0].key),
            .plain = op->kind == OP_KIND_CLAIM && !op->destroy && !op->adopt,
            .called_ns = sim->clock.now_ns,
            .wait_ns = request->wait_ms * SIM_MS,
        };
    }
}

void sim_waits_end(struct sim *sim, unsigned client)
{
    sim->waits[client].node = nullptr;
}

void sim_waits_answered(struct sim *sim, unsigned client, const struct proto_reply *reply,
                        bool was_refused)
{
    struct sim_wait wait = sim->waits[client];
    sim_waits_end(sim, client);
    if (wait.node == nullptr || reply->status != STATUS_OK) {
        return;
    }
    uint64_t took_ns = sim->clock.now_ns - wait.called_ns;
    uint64_t waited_ns = reply->waited_ms * SIM_MS;
    if (waited_ns > took_ns + took_ns / SLACK_SHARE) {
        sim_fail(sim, "client %u was answered after %llu ms, and waited %llu", client,
                 (unsigned long long)(took_ns / SIM_MS), (unsigned long long)reply->waited_ms);
    }
    enum outcome_kind kind = reply->outcomes[0].outcome.kind;
    if (is_refusal(kind)) {
        check_refused(sim, client, &wait);
    } else if (kind == OUTCOME_KIND_GRANTED && wait.plain && was_refused) {
        check_turn(sim, client, &wait, waited_ns);
    }
}

static void check_refused(struct sim *sim, unsigned client, const struct sim_wait *wait)
{
    uint64_t now_ns = sim->clock.now_ns;
    if (now_ns + wait->wait_ns / SLACK_SHARE < wait->called_ns + wait->wait_ns) {
        sim_fail(sim, "client %u wanted to wait %llu ms for k%u, and was refused after %llu",
                 client, (unsigned long long)(wait->wait_ns / SIM_MS), wait->key,
                 (unsigned long long)((now_ns - wait->called_ns) / SIM_MS));
    }
    const struct sim_past *last = sim_check_last(sim, wait->key);
    if (last != nullptr && sim_reads_own_table(wait->node) &&
        fsm_index(replica_fsm(wait->node->replica)) < last->index) {
        return; /* its node has not heard of that: sim_report.behind_ms */
    }
    if (wait->plain && last != nullptr && !last->held && !last->unseen &&
        now_ns - max_u64(last->at_ns, wait->called_ns) > FREE_NS &&
        wait->called_ns > sim->disturbed_ns + CALM_NS) {
        sim_fail(sim, "client %u waits for k%u in vain, which is free for %llu ms", client,
                 wait->key, (unsigned long long)((now_ns - last->at_ns) / SIM_MS));
    }
}

/* Who came before, was refused by then and still waits has been passed over. */
static void check_turn(struct sim *sim, unsigned client, const struct sim_wait *wait,
                       uint64_t waited_ns)
{
    uint64_t asked_ns = wait->called_ns + waited_ns;
    for (unsigned i = 0; i < sim->client_count; i++) {
        const struct sim_wait *other = &sim->waits[i];
        if (other->node == wait->node && other->key == wait->key && other->plain &&
            other->called_ns < wait->called_ns && other->called_ns + FIRST_NS < asked_ns &&
            other->called_ns + other->wait_ns > sim->clock.now_ns + FIRST_NS &&
            other->called_ns > sim->disturbed_ns + CALM_NS) {
            sim_fail(sim, "k%u was granted to client %u, before client %u who came first",
                     wait->key, client, i);
        }
    }
}
