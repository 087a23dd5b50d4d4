/* The surroundings of the router: the node, which drives it as node/dispatch and api_hang_up.c do,
 * and the log, which applies its commands to the one state machine. This file has no rules. */
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "tests/search/router/arena.h"
#include "tests/search/router/world.h"

#define NODE_ID 2u
#define PEER_ID 1u
/* No row needs more jobs than this, nor more numbers in one origin. */
#define JOBS_USED_MAX 32u

/* Takes the place of fsm/base/limit.c. */
uint32_t limit_of(const char *name, uint32_t value)
{
    bool is_tiny = world.bounds->has_tiny_window && strcmp(name, "UNCONFIRMED_MAX") == 0;
    return is_tiny ? 1 : value;
}

/* --- messages */

static struct message *message_create(const struct message *head, struct slice bytes)
{
    struct message *message = xcalloc(1, sizeof *message + bytes.len);
    *message = *head;
    message->len = bytes.len;
    if (bytes.len > 0) {
        memcpy(message->bytes, bytes.base, bytes.len);
    }
    return message;
}

static void messages_append(struct messages *messages, struct message *message)
{
    CHECK(messages->count < MESSAGES_MAX);
    messages->items[messages->count++] = message;
}

void messages_drop(struct messages *messages, unsigned idx)
{
    free(messages->items[idx]);
    for (messages->count--; idx < messages->count; idx++) {
        messages->items[idx] = messages->items[idx + 1];
    }
}

static void send_answer(struct message *command, enum status status, struct slice result)
{
    if (command->is_awaited) {
        struct message *answer = message_create(command, result);
        answer->status = status;
        messages_append(&world.answers, answer);
        command->is_awaited = false;
    }
}

/* --- the log */

static void on_result(void *ctx, uint32_t, struct slice bytes)
{
    *(struct message **)ctx = message_create(&(struct message){0}, bytes);
}

/* Returns the command's result, which the caller frees. The node sees each entry at once. */
static struct message *log_apply(const struct command *command)
{
    struct message *result = nullptr;
    uint64_t index = fsm_index(world.fsm) + 1;
    const struct entry entry = {world.clock_ms, command, command != nullptr ? 1 : 0};
    fsm_apply(world.fsm, index, &entry, on_result, (void *)&result);
    waiters_changed(router_waiters(world.router), fsm_changes(world.fsm));
    for (uint32_t idx = 0; idx < fsm_wakeup_count(world.fsm); idx++) {
        struct wakeup wakeup = fsm_wakeup(world.fsm, idx);
        waiters_wake(router_waiters(world.router), index, &wakeup);
    }
    return result;
}

void log_tick(void)
{
    free(log_apply(nullptr));
}

void log_commit_first(void)
{
    struct message *message = world.commands.items[0];
    struct command command;
    CHECK(command_decode(world.command_decoder, slice_from(message->bytes, message->len),
                         &command) == STATUS_OK);
    const bool had[KEY_COUNT] = {holder_of(KEY_OTHER) == PARTY_ALICE,
                                 holder_of(KEY_MAIN) == PARTY_ALICE};
    struct message *encoded = log_apply(&command);
    struct slice bytes = slice_from(encoded->bytes, encoded->len);
    struct result result;
    CHECK(result_decode(world.result_decoder, bytes, &result) == STATUS_OK);
    rules_on_command(message->call, &command.op, &result, had);
    search_reach(message->is_proposal && message->term < world.term,
                 "a proposal outlives its leader");
    bool is_answered_here = message->is_proposal && message->is_awaited;
    send_answer(message, STATUS_OK, bytes);
    free(encoded);
    messages_drop(&world.commands, 0);
    if (is_answered_here) {
        node_receive(world.answers.count - 1);
    }
}

void log_refuse_first(enum status status)
{
    send_answer(world.commands.items[0], status, (struct slice){0});
    messages_drop(&world.commands, 0);
}

void log_commit_rival(void)
{
    bool has_key = holder_of(KEY_MAIN) == PARTY_BOB;
    world.rival_sequence++;
    free(log_apply(&(struct command){
        .origin = 1,
        .sequence = world.rival_sequence,
        .confirmed = world.rival_sequence - 1,
        .op = {.kind = has_key ? OP_KIND_RELEASE : OP_KIND_TAKE,
               .ns = slice_text("n"),
               .owner = slice_text("Bob"),
               .ttl_ms = has_key ? 0 : LEASE_TTL_MS,
               .keys = &world_keys[KEY_MAIN],
               .key_count = 1},
    }));
}

/* --- the node's life */

static bool drop_unsubmitted(struct messages *messages, const struct job *job)
{
    for (unsigned idx = 0; idx < messages->count; idx++) {
        const struct message *message = messages->items[idx];
        if (message->is_proposal && !message->is_submitted && message->ticket.id == job->id &&
            message->ticket.attempt + 1 == job->attempts) {
            search_reach(true, "a proposal is withdrawn");
            messages_drop(messages, idx);
            return true;
        }
    }
    return false;
}

/* A proposal's handle is its job. One that the replica was about to refuse is withdrawn too. */
static bool on_withdraw(void *, void *job)
{
    return drop_unsubmitted(&world.commands, job) || drop_unsubmitted(&world.answers, job);
}

static void set_route(enum route_kind kind)
{
    const struct route route = {.kind = kind,
                                .peer_id = kind == ROUTE_KIND_PEER ? PEER_ID : 0,
                                .term = world.term,
                                .has_table = world.role != ROLE_SIDECAR,
                                .node_id = NODE_ID};
    world.knows_leader = kind != ROUTE_KIND_NONE;
    router_set_route(world.router, &route, world.now_ns);
}

void node_learn_leader(enum role role)
{
    world.role = role;
    set_route(role == ROLE_LEADER ? ROUTE_KIND_SELF : ROUTE_KIND_PEER);
}

/* The replica fails its proposals, as replica_propose() says. Those that Raft has may commit. */
static void fail_proposals(void)
{
    for (unsigned idx = 0; idx < world.commands.count;) {
        struct message *command = world.commands.items[idx];
        if (command->is_proposal) {
            enum status status = command->is_submitted ? STATUS_LEADERSHIP_LOST : STATUS_NOT_LEADER;
            send_answer(command, status, (struct slice){0});
        }
        if (command->is_proposal && !command->is_submitted) {
            messages_drop(&world.commands, idx);
        } else {
            idx++;
        }
    }
}

void node_lose_leader(void)
{
    fail_proposals();
    struct read_queue *reads = router_reads(world.router);
    for (uint32_t round = 0; round < READ_QUEUE_ROUNDS_MAX; round++) {
        if (reads->rounds[round].state == READ_ROUND_STATE_ASKED_HERE) {
            (void)read_queue_reached(reads, round, STATUS_NOT_LEADER, 0, world.now_ns);
        }
    }
    world.term++;
    set_route(ROUTE_KIND_NONE);
}

static void start_router(void)
{
    world.router = router_create(++world.term, on_withdraw, nullptr);
    router_cut_finely(world.router, true);
    router_keep_origin(world.router);
    node_learn_leader(world.role);
}

void node_begin(void)
{
    world.now_ns = NS_PER_S;
    world.clock_ms = 1000;
    world.role = world.bounds->role;
    buf_init(&world.encoded, 256);
    start_router();
    struct router *router = world.router;
    arena_omit(&router->slots[JOBS_USED_MAX], &router->slots[ROUTER_JOBS_MAX]);
    arena_omit(&router->window.numbers[JOBS_USED_MAX], &router->window.numbers[UNCONFIRMED_MAX]);
    world.asked = xcalloc(world.bounds->calls, sizeof *world.asked);
    world.command_decoder = command_decoder_create();
    world.result_decoder = result_decoder_create();
    world.fsm = fsm_create();
    free(log_apply(&(struct command){.op = {.kind = OP_KIND_BOOTSTRAP,
                                            .identity = {{1}, 1, 1},
                                            .settings = settings_default()}}));
    free(log_apply(
        &(struct command){.op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = PEER_ID, .nonce = 1}}));
    if (world.bounds->rival_moves > 0) {
        log_commit_rival();
    }
    node_turn();
    log_commit_first();
    if (world.answers.count > 0) {
        node_receive(0);
    }
    CHECK(router->origin != 0 && (holder_of(KEY_MAIN) == PARTY_BOB) == (world.rival_sequence > 0));
}

void node_restart(void)
{
    fail_proposals();
    while (world.answers.count > 0) {
        messages_drop(&world.answers, 0);
    }
    for (unsigned idx = 0; idx < world.commands.count; idx++) {
        world.commands.items[idx]->is_awaited = false;
    }
    uintptr_t address = (uintptr_t)world.router;
    router_destroy(world.router);
    start_router();
    CHECK((uintptr_t)world.router == address); /* The arena omits parts of it. */
}

/* --- a turn of its loop */

unsigned call_of(const struct request *request)
{
    return request != nullptr && !request->own ? (unsigned)(request->asked - world.asked) : NO_CALL;
}

static void end_call(unsigned call, bool is_delivered)
{
    rules_on_delivery(call, is_delivered);
    world.calls[call].stage = STAGE_OVER;
    world.calls[call].is_over_for_alice = true;
    world.calls[call].has_hung_up = false;
}

void node_deliver(unsigned call, bool wholly)
{
    router_delivered(world.router, world.requests[call], wholly, world.now_ns);
    end_call(call, wholly);
}

void node_receive(unsigned answer_idx)
{
    const struct message *answer = world.answers.items[answer_idx];
    router_answered(world.router, answer->ticket, answer->status,
                    slice_from(answer->bytes, answer->len), world.now_ns);
    messages_drop(&world.answers, answer_idx);
}

bool node_has_due_timer(void)
{
    return router_next_timer_ns(world.router) <= world.now_ns + TIMER_STEP_NS;
}

static void answer_read(struct request *request)
{
    router_read_done(world.router, request);
    rules_on_read(call_of(request));
    node_deliver(call_of(request), true);
}

bool node_serve_read(unsigned idx)
{
    struct read_queue *reads = router_reads(world.router);
    const struct pending_read_round *round = &reads->rounds[idx];
    if (round->state == READ_ROUND_STATE_ASKED_HERE) {
        (void)read_queue_reached(reads, idx, STATUS_OK, world.clock_ms, world.now_ns);
    } else if (round->state == READ_ROUND_STATE_ASKED_PEER) {
        const struct read_queue_point_reply reply = {round->ticket, STATUS_OK, fsm_index(world.fsm),
                                                     world.clock_ms};
        read_queue_point(reads, &reply, world.now_ns);
    } else if (idx < world.call_count && world.calls[idx].stage == STAGE_SUBMITTED &&
               world.requests[idx]->query_ticket != 0) {
        uint64_t ticket = world.requests[idx]->query_ticket;
        answer_read(read_queue_query_answered(reads, ticket, STATUS_OK, world.now_ns));
    } else {
        return false;
    }
    return true;
}

static void send_command(struct router_effect *effect)
{
    rules_on_sending(effect);
    effect->command.op.nonce = effect->command.op.nonce != 0 ? 1 : 0; /* It is random. */
    buf_clear(&world.encoded);
    command_encode(&effect->command, &world.encoded);
    const struct message head = {.ticket = effect->ticket,
                                 .term = effect->term,
                                 .call = call_of(effect->request),
                                 .is_proposal = effect->kind == ROUTER_EFFECT_KIND_PROPOSE,
                                 .is_awaited = true};
    messages_append(&world.commands, message_create(&head, buf_slice(&world.encoded)));
    if (head.is_proposal) {
        router_proposed(world.router, effect->ticket,
                        world.router->slots[effect->ticket.id % ROUTER_JOBS_MAX]);
    }
}

/* A reply without a grant leaves nothing to take back, so its time of writing does not matter.
 * Alice also reads the reply that comes at a call's deadline, as the contract asks. */
static void send_reply(const struct router_effect *effect)
{
    unsigned idx = call_of(effect->request);
    struct call *call = &world.calls[idx];
    rules_on_reply(idx, &effect->reply);
    call->stage = STAGE_UNWRITTEN;
    bool has_grant = false;
    for (uint32_t at = 0; at < effect->reply.outcome_count; at++) {
        has_grant = has_grant || effect->reply.outcomes[at].outcome.kind == OUTCOME_KIND_GRANTED;
    }
    if (!call->has_hung_up && (!has_grant || call->is_over_for_alice)) {
        node_deliver(idx, true);
    }
}

void node_carry_out_effects(void)
{
    struct router_effect effect;
    while (router_next_effect(world.router, world.now_ns, &effect)) {
        if (effect.kind == ROUTER_EFFECT_KIND_REPLY) {
            send_reply(&effect);
        } else if (effect.kind != ROUTER_EFFECT_KIND_READ) {
            send_command(&effect);
        } else if (effect.read.kind == READ_EFFECT_KIND_WAIT) {
            (void)read_queue_reached(router_reads(world.router), effect.read.round, STATUS_OK,
                                     world.clock_ms, world.now_ns);
        } else if (effect.read.kind == READ_EFFECT_KIND_ANSWER) {
            answer_read(effect.read.request);
        } /* node_serve_read() finds the questions to the leader in the queue of reads. */
    }
}

/* The newest connection is read first, which is the worst order. */
static void read_calls(void)
{
    for (unsigned idx = world.call_count; idx-- > 0;) {
        if (world.calls[idx].stage != STAGE_SENT) {
            continue;
        }
        CHECK(router_submit(world.router, &world.asked[idx], UINT64_MAX / 2, nullptr,
                            &world.requests[idx]) == STATUS_OK);
        if (world.asked[idx].wait_ms > 0) {
            router_await(world.router, world.requests[idx], world.now_ns);
        }
        world.arrived_ns[idx] = world.now_ns;
        world.calls[idx].stage = STAGE_SUBMITTED;
    }
}

/* The calls of a connection that has hung up get the rest of the turn, and are then given up. */
void node_turn(void)
{
    read_calls();
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        if (world.calls[idx].has_hung_up && world.calls[idx].stage == STAGE_UNWRITTEN) {
            node_deliver(idx, false);
        } else if (world.calls[idx].has_hung_up) {
            router_hung_up(world.router, world.requests[idx], HANG_UP_GOES_FIRST);
        }
    }
    router_tick(world.router, world.now_ns);
    node_carry_out_effects();
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        if (world.calls[idx].has_hung_up && world.calls[idx].stage == STAGE_UNWRITTEN) {
            node_deliver(idx, false);
        } else if (world.calls[idx].has_hung_up) {
            router_abandon(world.router, world.requests[idx], world.now_ns);
            end_call(idx, false);
        }
    }
    node_carry_out_effects();
    CHECK(world.router->slot_count < JOBS_USED_MAX && world.router->window.last < JOBS_USED_MAX);
}
