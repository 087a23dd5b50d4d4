/* New jobs move to other keys every few seconds, since tests/checker cannot judge a key with too
 * many unknown operations. */
#include "tests/sim/sim_queues.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "tests/sim/sim_history.h"
#include "tests/sim/sim_queue_check.h"

#define CLIENTS_OF_NODE  3u
#define FIRST_CLIENT     3000u /* in histories */
#define MOVE_NS          (6000 * SIM_MS)
#define THINK_NS_MAX     (150 * SIM_MS)
#define LEASE_MS_MIN     200u
#define LEASE_MS_SPREAD  2200u
#define WAIT_MS_MIN      50u
#define WAIT_MS_SPREAD   2500u
#define DEADLINE_MS      3000u
#define LEAVES_PER_MILLE 40u
#define LEAVES_NS_MAX    (200 * SIM_MS)
#define DIES_PER_MILLE   30u
#define STARVED_NS       (25000 * SIM_MS) /* after the load has ended */

struct client {
    struct sim_node *node;
    struct sim_job *job;    /* borrowed; NULL: it is between two jobs */
    enum proto_method next; /* the job's next call */
    bool busy;
    bool asked; /* dispatch has the call */
    bool answered;
    bool reply_read;
    unsigned node_incarnation;
    uint64_t called_ns;
    uint64_t sent_ns; /* on the clock of its host */
    uint64_t leaves_ns;
    struct dispatch_call call;
    struct proto_request request;
    struct key_item item;
    char described[SIM_JOB_NAME_LEN];
};

struct sim_queues {
    struct client clients[SIM_NODES_MAX * CLIENTS_OF_NODE];
    unsigned count;
    struct sim_job **jobs; /* owned: all so far, by the number in their owner names */
    size_t job_count;
    uint64_t ending_ns;
    uint64_t waited;
};

static void again(struct client *client, uint64_t think_ns_max);
static void next_call(void *arg);
static struct sim_job *job_create(struct client *client);
static void add_permit(struct sim_job *job, const char *name, uint64_t weight, uint64_t limit);
static void name_key(const struct sim *sim, const char *name, char *out_key);
static void make_request(struct client *client);
static void leave(void *arg);
static void on_done(struct dispatch_call *call, const struct proto_reply *reply);
static void deliver(void *arg);
static void learn(struct client *client, const struct proto_reply *reply);
static void learn_nothing(struct client *client, enum api_error error, bool by_node);
static void stop_waiting(struct client *client);
static struct sim_said said_of(const struct client *client);

static bool asks_for_lease(const struct client *client)
{
    return client->request.method == PROTO_METHOD_ACQUIRE ||
           client->request.method == PROTO_METHOD_CLAIM;
}

void sim_queues_create(struct sim *sim)
{
    sim->queues = xcalloc(1, sizeof *sim->queues);
    sim->queues->count = sim->config.queues ? sim->config.nodes * CLIENTS_OF_NODE : 0;
    for (unsigned i = 0; i < sim->queues->count; i++) {
        sim->queues->clients[i].node = &sim->nodes[i % sim->config.nodes];
    }
    sim_queue_check_create(sim);
}

void sim_queues_destroy(struct sim *sim)
{
    sim_queue_check_destroy(sim);
    for (size_t i = 0; i < sim->queues->job_count; i++) {
        free(sim->queues->jobs[i]);
    }
    free(sim->queues->jobs);
    free(sim->queues);
}

void sim_queues_begin(struct sim *sim, unsigned node)
{
    for (unsigned i = 0; sim->loaded && i < sim->queues->count; i++) {
        struct client *client = &sim->queues->clients[i];
        if (client->node->idx == node && !client->busy) {
            client->busy = true;
            again(client, THINK_NS_MAX);
        }
    }
}

void sim_queues_node_died(struct sim *sim, unsigned node)
{
    for (unsigned i = 0; i < sim->queues->count; i++) {
        struct client *client = &sim->queues->clients[i];
        if (client->node->idx != node) {
            continue;
        }
        if (client->asked && !client->answered) {
            learn_nothing(client, API_ERROR_UNKNOWN, false);
        }
        client->asked = false;
        client->busy = false;
    }
}

bool sim_queues_idle(const struct sim *sim)
{
    for (unsigned i = 0; i < sim->queues->count; i++) {
        if (sim->queues->clients[i].busy) {
            return false;
        }
    }
    return true;
}

const struct sim_job *sim_queues_job(const struct sim *sim, struct slice owner)
{
    size_t number = 0;
    for (size_t i = 1; i < owner.len; i++) {
        number = number * 10 + (size_t)(owner.base[i] - '0');
    }
    CHECK(number < sim->queues->job_count);
    return sim->queues->jobs[number];
}

uint64_t sim_queues_waited(const struct sim *sim)
{
    return sim->queues->waited;
}

static void again(struct client *client, uint64_t think_ns_max)
{
    struct sim *sim = client->node->sim;
    sim_at(client->node, sim->clock.now_ns + 1 + rng_below(&sim->rng, think_ns_max), next_call,
           client);
}

static void next_call(void *arg)
{
    struct client *client = arg;
    struct sim_node *node = client->node;
    struct sim *sim = node->sim;
    struct sim_queues *queues = sim->queues;
    queues->ending_ns =
        sim->ending && queues->ending_ns == 0 ? sim->clock.now_ns : queues->ending_ns;
    if (client->job == nullptr && sim->ending) {
        client->busy = false;
        return;
    }
    if (sim->ending && sim->clock.now_ns > queues->ending_ns + STARVED_NS) {
        sim_fail(sim, "Q5: %s still waits for %s, long after the last job began",
                 client->job->owner, client->job->names[0]);
    }
    if (client->job == nullptr && rng_chance(&sim->rng, 600)) {
        client->next = PROTO_METHOD_DESCRIBE;
    } else if (client->job == nullptr) {
        client->job = job_create(client);
        client->next = client->job->fair ? PROTO_METHOD_ACQUIRE : PROTO_METHOD_CLAIM;
    }
    make_request(client);
    client->called_ns = sim->clock.now_ns;
    client->sent_ns = sim_local_ns(node);
    client->node_incarnation = node->incarnation;
    /* Some deadlines end with the wait, and so may find a submission in flight. */
    uint64_t deadline_ms =
        rng_chance(&sim->rng, 300) ? max_u64(client->request.wait_ms, WAIT_MS_MIN) : DEADLINE_MS;
    client->call = (struct dispatch_call){
        .request = &client->request,
        .deadline_ns = client->sent_ns + deadline_ms * SIM_MS,
        .on_done = on_done,
        .ctx = client,
    };
    client->answered = false;
    enum status st = dispatch_submit(node->dispatch, &client->call, client->sent_ns);
    client->asked = st == STATUS_OK;
    if (st != STATUS_OK) {
        learn_nothing(client, status_api_error(st), false);
        again(client, THINK_NS_MAX);
        return;
    }
    if (asks_for_lease(client)) {
        client->job->asking_ns = sim->clock.now_ns;
    }
    if (asks_for_lease(client) && !sim->ending && rng_chance(&sim->rng, LEAVES_PER_MILLE)) {
        uint64_t within_ns = rng_chance(&sim->rng, 500) ? 2 * SIM_MS : LEAVES_NS_MAX;
        client->leaves_ns = client->called_ns;
        sim_at(node, sim->clock.now_ns + rng_below(&sim->rng, within_ns), leave, client);
    }
    sim_turn_soon(node);
}

static struct sim_job *job_create(struct client *client)
{
    struct sim *sim = client->node->sim;
    struct sim_queues *queues = sim->queues;
    struct rng *rng = &sim->rng;
    struct sim_job *job = xcalloc(1, sizeof *job);
    queues->jobs = xrealloc(queues->jobs, (queues->job_count + 1) * sizeof(struct sim_job *));
    (void)snprintf(job->owner, sizeof job->owner, "j%zu", queues->job_count);
    (void)snprintf(job->names[0], sizeof job->names[0], "own-%zu", queues->job_count);
    queues->jobs[queues->job_count++] = job;
    job->node = client->node;
    job->ttl_ms = LEASE_MS_MIN + rng_below(rng, LEASE_MS_SPREAD);
    job->fair = !rng_chance(rng, 100);
    job->only_new = queues->job_count % 4 == 0;
    uint64_t dice = rng_below(rng, 100);
    bool flip = rng_chance(rng, 500);
    if (dice < 20) {
        name_key(sim, "lock", job->names[0]);
    } else if (dice < 35) {
        add_permit(job, "lock", 1, 0);
    } else if (dice < 60) { /* The callers disagree on the limit, as during a rollout. */
        add_permit(job, "seats", 1 + rng_below(rng, 3), flip ? 3 : 4);
    } else if (dice < 85) {
        add_permit(job, flip ? "alice" : "bob", 1, 1);
        add_permit(job, "seats", 1, 3);
    } else {
        add_permit(job, flip ? "lock" : "alice", 0, 0);
        add_permit(job, flip ? "alice" : "lock", 0, 0);
    }
    return job;
}

/* A weight of 0 makes the permit exclusive. */
static void add_permit(struct sim_job *job, const char *name, uint64_t weight, uint64_t limit)
{
    char *key = job->names[1 + job->permit_count];
    name_key(job->node->sim, name, key);
    job->permits[job->permit_count++] = (struct permit){
        .key = slice_text(key),
        .weight = max_u64(weight, 1),
        .limit = limit,
        .exclusive = weight == 0,
    };
}

static void name_key(const struct sim *sim, const char *name, char *out_key)
{
    (void)snprintf(out_key, SIM_JOB_NAME_LEN, "%s-%u", name,
                   (unsigned)(sim->clock.now_ns / MOVE_NS));
}

static void make_request(struct client *client)
{
    struct sim *sim = client->node->sim;
    struct sim_job *job = client->job;
    struct proto_request *request = &client->request;
    *request = (struct proto_request){
        .method = client->next,
        .op = {.kind = proto_method_op(client->next),
               .ns = slice_text(SIM_QUEUES_NS),
               .keys = &client->item,
               .key_count = 1},
    };
    if (job == nullptr) {
        name_key(sim, rng_chance(&sim->rng, 500) ? "lock" : "seats", client->described);
        client->item = (struct key_item){.key = slice_text(client->described)};
        return;
    }
    client->item = (struct key_item){.key = slice_text(job->names[0])};
    request->op.owner = slice_text(job->owner);
    if (client->next == PROTO_METHOD_RELEASE) {
        job->believes_until_ns = 0;
    } else if (client->next != PROTO_METHOD_WITHDRAW) {
        request->op.ttl_ms = job->ttl_ms;
    }
    if (asks_for_lease(client)) {
        request->op.permits = job->permit_count > 0 ? job->permits : nullptr;
        request->op.permit_count = job->permit_count;
        bool waits = sim->ending || !rng_chance(&sim->rng, 100);
        request->wait_ms = waits ? WAIT_MS_MIN + rng_below(&sim->rng, WAIT_MS_SPREAD) : 0;
        request->stay = job->fair && waits && (sim->ending || rng_chance(&sim->rng, 700));
        /* The checker knows no refusal by the job's own lease or ticket, so these must not refuse.
         */
        request->only_new = job->only_new && waits && !job->in_doubt;
    }
}

/* The caller hangs up before its reply, unless the call that it meant is over. */
static void leave(void *arg)
{
    struct client *client = arg;
    if (!client->asked || client->answered || client->leaves_ns != client->called_ns) {
        return;
    }
    client->asked = false;
    dispatch_abandon(client->node->dispatch, &client->call, sim_local_ns(client->node));
    sim_turn_soon(client->node);
    learn_nothing(client, API_ERROR_UNKNOWN, false);
    stop_waiting(client);
    again(client, THINK_NS_MAX);
}

static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct client *client = call->ctx;
    struct sim *sim = client->node->sim;
    if (client->node->stopped) {
        return; /* the process has ended before */
    }
    client->answered = true;
    sim_note(sim, "queue", (uint64_t)reply->status, reply->position.index);
    client->reply_read = !rng_chance(&sim->rng, LEAVES_PER_MILLE / 4);
    if (!client->reply_read) {
        learn_nothing(client, API_ERROR_UNKNOWN, false);
    } else if (reply->status != STATUS_OK) {
        learn_nothing(client, status_api_error(reply->status), true);
    } else {
        learn(client, reply);
    }
    sim_at(client->node, sim->clock.now_ns + 1, deliver, client);
}

static void deliver(void *arg)
{
    struct client *client = arg;
    client->asked = false;
    dispatch_delivered(client->node->dispatch, &client->call, client->reply_read,
                       sim_local_ns(client->node));
    sim_turn_soon(client->node);
    bool goes_on = client->job != nullptr && client->next == PROTO_METHOD_ACQUIRE;
    again(client, goes_on ? 5 * SIM_MS : THINK_NS_MAX);
}

static void learn(struct client *client, const struct proto_reply *reply)
{
    struct sim *sim = client->node->sim;
    struct sim_job *job = client->job;
    struct sim_said said = said_of(client);
    said.reply = reply;
    said.outcome = reply->outcome_count > 0 ? &reply->outcomes[0] : nullptr;
    sim_history_said(sim, &said);
    if (job == nullptr) {
        return;
    }
    job->asking_ns = 0;
    if (said.outcome != nullptr && said.outcome->outcome.token != 0) {
        uint64_t lasts_ns = reply->waited_ms * SIM_MS + job->ttl_ms * SIM_MS / 100 * 99;
        job->believes_until_ns = sim_when_ns(client->node, client->sent_ns + lasts_ns);
        sim->queues->waited += reply->waited_ms > 0 ? 1 : 0;
        client->next = rng_chance(&sim->rng, 200) ? PROTO_METHOD_RENEW : PROTO_METHOD_RELEASE;
        client->job = rng_chance(&sim->rng, DIES_PER_MILLE) ? nullptr : job;
    } else if (!asks_for_lease(client)) {
        client->job = nullptr;
    } else if (!client->request.stay) {
        stop_waiting(client);
    } else if (!sim->ending && rng_chance(&sim->rng, 200)) {
        client->next = PROTO_METHOD_WITHDRAW;
        client->job = rng_chance(&sim->rng, 200) ? nullptr : job; /* it may die between two calls */
    }
}

/* After an error the job makes the same call again, but for a renewal. */
static void learn_nothing(struct client *client, enum api_error error, bool by_node)
{
    struct sim *sim = client->node->sim;
    if (error != API_ERROR_UNKNOWN && error != API_ERROR_UNAVAILABLE) {
        sim_fail(sim, "%s ended in %s", proto_method_name(client->request.method),
                 api_error_name(error));
    }
    struct sim_said said = said_of(client);
    said.error = error;
    said.by_node = by_node && error == API_ERROR_UNKNOWN;
    sim_history_said(sim, &said);
    if (asks_for_lease(client)) {
        client->job->asking_ns = 0;
        client->job->in_doubt = client->job->in_doubt || error == API_ERROR_UNKNOWN;
    } else if (client->next == PROTO_METHOD_RENEW) {
        client->next = PROTO_METHOD_RELEASE;
    }
}

/* Ends a job that was not granted. Its node has to withdraw the ticket of a call that has waited.
 */
static void stop_waiting(struct client *client)
{
    if (client->request.wait_ms > 0) {
        client->job->left_ns = client->node->sim->clock.now_ns;
    }
    client->job = nullptr;
}

static struct sim_said said_of(const struct client *client)
{
    return (struct sim_said){
        .node = client->node,
        .node_incarnation = client->node_incarnation,
        .client = FIRST_CLIENT + (unsigned)(client - client->node->sim->queues->clients),
        .request = &client->request,
        .owner = client->job == nullptr ? "" : client->job->owner,
        .item = &client->item,
        .called_ns = client->called_ns,
    };
}
