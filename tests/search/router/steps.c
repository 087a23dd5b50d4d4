/* The steps of the router's search. Each has a number `which`, and returns false before it changes
 * anything if it is not possible. */
#include <stdio.h>

#include "fsm/fsm_state.h"
#include "node/router/waiters_internal.h"
#include "tests/search/router/world.h"

#define THREAD_COUNT  2u
#define WAIT_MS       60000u
#define CLOCK_JUMP_MS (LEASE_TTL_MS / 2 + 1000)

static const struct {
    const char *name;
    enum proto_method method;
    uint32_t key_count;
    uint32_t wait_ms;
} call_kinds[] = {
    [CALL_KIND_CLAIM] = {"claim", PROTO_METHOD_CLAIM, 1, 0},
    [CALL_KIND_CLAIM_BOTH] = {"claim of both keys", PROTO_METHOD_CLAIM, 2, 0},
    [CALL_KIND_CLAIM_WAITING] = {"waiting claim", PROTO_METHOD_CLAIM, 1, WAIT_MS},
    [CALL_KIND_TAKE] = {"take", PROTO_METHOD_TAKE, 1, 0},
    [CALL_KIND_ACQUIRE] = {"acquire", PROTO_METHOD_ACQUIRE, 1, WAIT_MS},
    [CALL_KIND_ACQUIRE_STAYING] = {"acquire with stay", PROTO_METHOD_ACQUIRE, 1, WAIT_MS},
    [CALL_KIND_RENEW] = {"renew", PROTO_METHOD_RENEW, 1, 0},
    [CALL_KIND_REESTABLISH] = {"renew with reestablish", PROTO_METHOD_RENEW, 1, 0},
    [CALL_KIND_RENEW_ALL] = {"renew_all", PROTO_METHOD_RENEW_ALL, 0, 0},
    [CALL_KIND_RELEASE] = {"release", PROTO_METHOD_RELEASE, 1, 0},
    [CALL_KIND_RELEASE_BOTH] = {"release of both keys", PROTO_METHOD_RELEASE, 2, 0},
    [CALL_KIND_OWNER] = {"owner", PROTO_METHOD_OWNER, 1, 0},
    [CALL_KIND_LIST] = {"list", PROTO_METHOD_LIST, 0, 0},
};

/* Counts the fault, if the row still allows it. */
static bool spend_fault(enum fault fault)
{
    if ((world.bounds->fault_kinds & fault) == 0 || world.fault_count == world.bounds->faults) {
        return false;
    }
    world.fault_count++;
    return true;
}

/* --- Alice */

static struct proto_request request_of(enum call_kind kind)
{
    enum op_kind op = proto_method_op(call_kinds[kind].method);
    uint32_t key_count = call_kinds[kind].key_count;
    return (struct proto_request){
        .id = 1,
        .method = call_kinds[kind].method,
        .wait_ms = call_kinds[kind].wait_ms,
        .stay = kind == CALL_KIND_ACQUIRE_STAYING,
        .op = {.kind = op,
               .ns = slice_text("n"),
               .owner = op != 0 ? slice_text("Alice") : (struct slice){0},
               .ttl_ms = op != 0 && op != OP_KIND_RELEASE ? LEASE_TTL_MS : 0,
               .reestablish = kind == CALL_KIND_REESTABLISH,
               .keys = key_count > 0 ? &world_keys[KEY_COUNT - key_count] : nullptr,
               .key_count = key_count},
    };
}

static bool send_call(unsigned which)
{
    enum call_kind kind = world.bounds->menu[which];
    struct call call = {.kind = (uint8_t)kind, .stage = STAGE_SENT};
    unsigned busy_count = 0;
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        call.follows[idx] = world.calls[idx].is_over_for_alice;
        busy_count += call.follows[idx] ? 0 : 1;
    }
    if (kind == CALL_KIND_NONE || world.call_count == world.bounds->calls ||
        busy_count == THREAD_COUNT) {
        return false;
    }
    world.asked[world.call_count] = request_of(kind);
    world.calls[world.call_count++] = call;
    return true;
}

static bool is_write(enum call_kind kind)
{
    return !proto_method_reads(call_kinds[kind].method);
}

/* A read changes nothing, so it is never given up. */
static bool is_open_write(unsigned which)
{
    return which < world.call_count && world.calls[which].stage != STAGE_OVER &&
           !world.calls[which].has_hung_up && is_write(world.calls[which].kind);
}

static bool hang_up(unsigned which)
{
    if (!is_open_write(which)) {
        return false;
    }
    world.calls[which].has_hung_up = true;
    world.calls[which].is_over_for_alice = true;
    return true;
}

static bool send_call_and_hang_up(unsigned which)
{
    return is_write(world.bounds->menu[which]) && send_call(which) && hang_up(world.call_count - 1);
}

static bool pass_deadline(unsigned which)
{
    struct call *call = &world.calls[which];
    if (!is_open_write(which) || call->is_over_for_alice ||
        (call->stage == STAGE_UNWRITTEN && !spend_fault(FAULT_UNREAD_GRANT))) {
        return false;
    }
    if (call->stage == STAGE_SUBMITTED) { /* The deadline moves, so that no other timer fires. */
        struct request *request = world.requests[which];
        heap_remove(&world.router->deadlines, &request->timer);
        request->deadline_ns = world.now_ns;
        heap_insert(&world.router->deadlines, &request->timer);
    }
    call->is_over_for_alice = true;
    return true;
}

static bool end_wait(unsigned which)
{
    bool is_submitted = is_open_write(which) && world.calls[which].stage == STAGE_SUBMITTED;
    struct waiter *waiter = is_submitted ? world.requests[which]->waiter : nullptr;
    if (waiter == nullptr || waiter->until_ns <= world.now_ns) {
        return false;
    }
    heap_remove(&world.router->waiters->timers, &waiter->timer);
    waiter->timer_ns = waiter->until_ns = world.now_ns;
    heap_insert(&world.router->waiters->timers, &waiter->timer);
    return true;
}

static bool read_grant(unsigned which)
{
    if (!is_open_write(which) || world.calls[which].stage != STAGE_UNWRITTEN) {
        return false;
    }
    node_deliver(which, true);
    return true;
}

/* --- the cluster */

static bool has_outdated_command(void)
{
    return world.commands.count > 0 && world.commands.items[0]->term < world.term;
}

static bool submit_proposals(unsigned)
{
    bool has_any = false;
    for (unsigned idx = 0; idx < world.commands.count; idx++) {
        struct message *command = world.commands.items[idx];
        has_any = has_any || (command->is_proposal && !command->is_submitted);
        command->is_submitted = command->is_proposal;
    }
    return has_any;
}

static bool commit_command(unsigned)
{
    if (world.commands.count == 0) {
        return false;
    }
    log_commit_first();
    return true;
}

/* The answers of one term arrive in order, but may overtake those of an earlier term. */
static bool receive_answer(unsigned which)
{
    if (which >= world.answers.count) {
        return false;
    }
    for (unsigned idx = 0; idx < which; idx++) {
        if (world.answers.items[idx]->term == world.answers.items[which]->term) {
            return false;
        }
    }
    node_receive(which);
    return true;
}

static bool serve_read(unsigned which)
{
    return !has_outdated_command() && node_serve_read(which);
}

static bool move_rival(unsigned)
{
    if (world.rival_move_count == world.bounds->rival_moves) {
        return false;
    }
    world.rival_move_count++;
    log_commit_rival();
    return true;
}

/* --- time */

static bool fire_timers(unsigned)
{
    if (!node_has_due_timer()) {
        return false;
    }
    bool is_quiet = world.commands.count + world.answers.count == 0;
    if (is_quiet && world.timer_count < world.bounds->timers) {
        world.timer_count++;
    } else if (!spend_fault(FAULT_EARLY_TIMER)) {
        return false;
    }
    world.now_ns += TIMER_STEP_NS;
    return true;
}

/* The node's clock stands still meanwhile, so its timers may fire before or after. */
static bool jump_clock(unsigned)
{
    if (world.clock_jump_count == world.bounds->clock_jumps) {
        return false;
    }
    world.clock_jump_count++;
    world.clock_ms += CLOCK_JUMP_MS;
    return true;
}

static bool remove_expired(unsigned)
{
    if (fsm_next_due_ms(world.fsm) > world.clock_ms) {
        return false;
    }
    search_reach(true, "something expires");
    log_tick();
    return true;
}

/* --- faults */

/* Any command of an earlier term or process may be missing from the log. */
static bool lose_command(unsigned)
{
    if (world.commands.count == 0 ||
        !(has_outdated_command() ||
          (!world.commands.items[0]->is_proposal && spend_fault(FAULT_LOSS)))) {
        return false;
    }
    messages_drop(&world.commands, 0);
    return true;
}

static bool lose_answer(unsigned)
{
    if (world.answers.count == 0 || world.answers.items[0]->is_proposal ||
        !spend_fault(FAULT_LOSS)) {
        return false;
    }
    messages_drop(&world.answers, 0);
    return true;
}

static bool refuse_command(unsigned)
{
    if (world.commands.count == 0 || world.commands.items[0]->is_submitted ||
        !spend_fault(FAULT_REFUSAL)) {
        return false;
    }
    log_refuse_first(world.commands.items[0]->is_proposal ? STATUS_DISK_FULL : STATUS_BUSY);
    return true;
}

/* What the link has carried may still arrive. */
static bool break_link(unsigned)
{
    if (list_empty(&world.router->sent) || world.router->route.kind != ROUTE_KIND_PEER ||
        !spend_fault(FAULT_BROKEN_LINK)) {
        return false;
    }
    router_peer_down(world.router, world.router->route.peer_id, world.now_ns);
    return true;
}

static bool lose_leader(unsigned)
{
    if (!world.knows_leader || !spend_fault(FAULT_ELECTION)) {
        return false;
    }
    node_lose_leader();
    return true;
}

static bool follow_peer(unsigned)
{
    if (world.knows_leader) {
        return false;
    }
    node_learn_leader(world.role == ROLE_SIDECAR ? ROLE_SIDECAR : ROLE_FOLLOWER);
    return true;
}

/* The node may ask the router for effects before it has run a timer that is due. */
static bool follow_peer_at_deadline(unsigned which)
{
    if (world.knows_leader || !pass_deadline(which)) {
        return false;
    }
    (void)follow_peer(0);
    node_carry_out_effects();
    return true;
}

static bool win_election(unsigned)
{
    if (world.knows_leader || world.role == ROLE_SIDECAR) {
        return false;
    }
    node_learn_leader(ROLE_LEADER);
    return true;
}

/* 0 is the current origin, and the others are parked ones. */
static bool forget_origin(unsigned which)
{
    const struct router *router = world.router;
    uint64_t number = which == 0 ? router->origin : router->parking.origins[which - 1].origin;
    struct origin *origin = origin_find(&world.fsm->origins, number);
    if (origin == nullptr || !spend_fault(FAULT_FORGOTTEN_ORIGIN)) {
        return false;
    }
    origin_forget(&world.fsm->origins, origin);
    world.has_lost_settles = true;
    return true;
}

static bool restart(unsigned)
{
    if (!spend_fault(FAULT_RESTART)) {
        return false;
    }
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        world.calls[idx].stage = STAGE_OVER;
        world.calls[idx].is_over_for_alice = true;
        world.calls[idx].has_hung_up = false;
    }
    world.has_lost_settles = true;
    node_restart();
    return true;
}

/* --- the table */

enum choice {
    CHOICE_NONE,   /* `which` is always 0 */
    CHOICE_MENU,   /* `which` is a place in the row's menu */
    CHOICE_NUMBER, /* `which` is the number of a call, an answer, a read or an origin */
};

static const struct step {
    bool (*take)(unsigned which);
    const char *text;
    enum choice choice;
    /* No turn of the node follows, so it may see the step together with Alice's next call. */
    bool is_unnoticed;
} steps[] = {
    {send_call, "Alice sends", CHOICE_MENU, false},
    {send_call_and_hang_up, "Alice sends and hangs up on", CHOICE_MENU, true},
    {hang_up, "Alice hangs up on call", CHOICE_NUMBER, true},
    {pass_deadline, "the deadline passes for call", CHOICE_NUMBER, false},
    {end_wait, "the wait ends for call", CHOICE_NUMBER, false},
    {read_grant, "Alice reads the grant of call", CHOICE_NUMBER, false},
    {submit_proposals, "Raft gets the node's proposals", CHOICE_NONE, true},
    {commit_command, "the first command commits", CHOICE_NONE, false},
    {receive_answer, "the node receives answer", CHOICE_NUMBER, false},
    {serve_read, "the leader serves read", CHOICE_NUMBER, false},
    {move_rival, "Bob releases or takes the key", CHOICE_NONE, false},
    {fire_timers, "the node's timers fire", CHOICE_NONE, false},
    {jump_clock, "over half of a TTL passes", CHOICE_NONE, true},
    {remove_expired, "an entry removes what has expired", CHOICE_NONE, false},
    {lose_command, "the first command is lost", CHOICE_NONE, false},
    {lose_answer, "the first answer is lost", CHOICE_NONE, false},
    {refuse_command, "the leader refuses the first command", CHOICE_NONE, false},
    {break_link, "the link to the leader breaks", CHOICE_NONE, false},
    {lose_leader, "an election begins", CHOICE_NONE, false},
    {follow_peer, "a peer wins the election", CHOICE_NONE, false},
    {follow_peer_at_deadline, "a peer wins at the deadline of call", CHOICE_NUMBER, false},
    {win_election, "the node wins the election", CHOICE_NONE, false},
    {forget_origin, "the state machine forgets origin", CHOICE_NUMBER, false},
    {restart, "the node restarts", CHOICE_NONE, false},
};

#define WHICH_COUNT 4u
static_assert(WHICH_COUNT == CALLS_MAX, "a step can name each call");
static_assert(WHICH_COUNT == MENU_MAX, "a step can name each place of a menu");

unsigned steps_count(void)
{
    return WHICH_COUNT * (unsigned)(sizeof steps / sizeof steps[0]);
}

bool steps_take(unsigned number)
{
    const struct step *step = &steps[number / WHICH_COUNT];
    unsigned which = number % WHICH_COUNT;
    if ((step->choice == CHOICE_NONE && which > 0) || !step->take(which)) {
        return false;
    }
    if (!step->is_unnoticed) {
        node_turn();
    }
    rules_check();
    return true;
}

void steps_describe(unsigned number)
{
    const struct step *step = &steps[number / WHICH_COUNT];
    unsigned which = number % WHICH_COUNT;
    printf("%s", step->text);
    if (step->choice == CHOICE_MENU) {
        printf(" call %u: %s", world.call_count, call_kinds[world.bounds->menu[which]].name);
    } else if (step->choice == CHOICE_NUMBER) {
        printf(" %u", which);
    }
}
