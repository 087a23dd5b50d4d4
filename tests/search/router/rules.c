/* The rules of the router's search. The numbers are those of docs/protocol.md. */
#include "tests/search/router/world.h"

enum party holder_of(unsigned key)
{
    struct lease_view lease;
    if (!fsm_query_owner(world.fsm, slice_text("n"), world_keys[key].key, world.clock_ms, &lease)) {
        return PARTY_NOBODY;
    }
    return slice_equal(lease.owner, slice_text("Alice")) ? PARTY_ALICE : PARTY_BOB;
}

static bool is_change(enum outcome_kind kind)
{
    return kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_RENEWED ||
           kind == OUTCOME_KIND_REESTABLISHED || kind == OUTCOME_KIND_RELEASED;
}

static bool names_key(const struct op *op, unsigned key)
{
    return op->key_count != 1 || slice_equal(op->keys[0].key, world_keys[key].key);
}

/* --- what the state machine does */

/* The call `earlier`, or its settle, has changed the key. That is too late for each call that
 * Alice has sent afterwards, and that has been served. */
static void note_change(unsigned earlier, unsigned key)
{
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        struct fate *fate = &world.calls[idx].fates[key];
        fate->is_undone |= world.calls[idx].follows[earlier] && fate->is_served;
    }
}

static void note_settled(unsigned key)
{
    search_reach(true, "a grant is taken back");
    bool was_new_grant = false;
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        struct fate *fate = &world.calls[idx].fates[key];
        fate->is_undone |= fate->wrote_current;
        if (fate->began_current) {
            was_new_grant = true;
            note_change(idx, key);
        }
    }
    search_require(was_new_grant, "1.4: a settle ends only a new grant");
}

static void note_executed(unsigned call, unsigned key, enum outcome_kind kind, bool had_key)
{
    struct fate *fate = &world.calls[call].fates[key];
    fate->is_served = true;
    search_reach(kind == OUTCOME_KIND_REESTABLISHED, "a lease is re-established");
    if (!is_change(kind)) {
        return;
    }
    search_require(!fate->has_changed, "P7: a call takes effect at most once");
    fate->has_changed = true;
    fate->wrote_current = kind != OUTCOME_KIND_RELEASED;
    fate->began_current = kind == OUTCOME_KIND_GRANTED && !had_key;
    note_change(call, key);
    if (world.asked[call].wait_ms > 0) {
        world.waited_ms_max[call] = ns_to_ms_floor(world.now_ns - world.arrived_ns[call]);
    }
}

static void note_withdrawn(void)
{
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        const struct call *call = &world.calls[idx];
        bool is_waiting = world.asked[idx].method == PROTO_METHOD_ACQUIRE &&
                          call->stage == STAGE_SUBMITTED && !call->is_over_for_alice;
        search_require(!(is_waiting && call->fates[KEY_MAIN].is_served),
                       "1.6: no withdrawal removes the ticket of a later wait");
    }
}

void rules_on_command(unsigned call, const struct op *op, const struct result *result,
                      const bool had[KEY_COUNT])
{
    /* A repeated command gets the stored result, with the position of the first. */
    bool is_executed = result->position.index == fsm_index(world.fsm);
    search_reach(result->status == STATUS_ORIGIN_UNKNOWN, "a command has a forgotten origin");
    search_reach(result->status == STATUS_OK && !is_executed, "a command is repeated");
    if (op->kind == OP_KIND_WITHDRAW && result->status == STATUS_OK && is_executed) {
        note_withdrawn();
    }
    for (unsigned key = 0; key < KEY_COUNT; key++) {
        if (op->kind == OP_KIND_SETTLE && had[key] && holder_of(key) != PARTY_ALICE) {
            note_settled(key);
        }
        if (call != NO_CALL && result->status == STATUS_OK && is_executed && names_key(op, key)) {
            enum outcome_kind of_renew_all = had[key] ? OUTCOME_KIND_RENEWED : OUTCOME_KIND_LAPSED;
            note_executed(call, key, op->key_count > 0 ? result->outcomes[0].kind : of_renew_all,
                          had[key]);
        }
    }
}

/* --- what the router does */

void rules_on_sending(const struct router_effect *effect)
{
    bool is_proposal = effect->kind == ROUTER_EFFECT_KIND_PROPOSE;
    search_require(world.knows_leader && effect->term == world.term &&
                       is_proposal == (world.role == ROLE_LEADER),
                   "a command goes to the leader that the node knows");
    unsigned call = call_of(effect->request);
    search_require(call == NO_CALL || (effect->deadline_ns == world.requests[call]->deadline_ns &&
                                       world.now_ns < effect->deadline_ns),
                   "3: a command has its call's deadline, and is not sent after it");
}

static enum verdict verdict_of(const struct proto_reply *reply, uint32_t idx)
{
    if (reply->status != STATUS_OK) {
        return status_class(reply->status) == STATUS_CLASS_MAYBE ? VERDICT_NONE
                                                                 : VERDICT_UNAVAILABLE;
    }
    if (reply->outcome_count == 0) {
        return VERDICT_SEEN;
    }
    enum outcome_kind kind = reply->outcomes[idx].outcome.kind;
    if (kind == OUTCOME_KIND_UNKNOWN || kind == OUTCOME_KIND_UNAVAILABLE) {
        return kind == OUTCOME_KIND_UNKNOWN ? VERDICT_NONE : VERDICT_UNAVAILABLE;
    }
    return is_change(kind) ? VERDICT_DONE : VERDICT_REFUSED;
}

void rules_on_reply(unsigned call, const struct proto_reply *reply)
{
    const struct proto_request *asked = &world.asked[call];
    uint32_t idx = 0;
    for (unsigned key = 0; key < KEY_COUNT; key++) {
        if (!names_key(&asked->op, key)) {
            continue;
        }
        struct fate *fate = &world.calls[call].fates[key];
        enum verdict verdict = verdict_of(reply, idx++);
        fate->verdict = (uint8_t)verdict;
        bool is_error = verdict == VERDICT_NONE || verdict == VERDICT_UNAVAILABLE;
        search_require(is_error ||
                           (fate->is_served && (verdict != VERDICT_DONE || fate->has_changed)),
                       "P6, P8: an outcome is one that the state machine gave");
        search_require(!is_error || world.calls[call].is_over_for_alice || world.fault_count > 0,
                       "without a fault, no call fails before its deadline");
        search_require(verdict != VERDICT_DONE || reply->waited_ms <= world.waited_ms_max[call],
                       "P3: a reported wait ends before its grant");
        search_reach(verdict == VERDICT_DONE && world.requests[call]->refusal != nullptr,
                     "a wait is granted");
        search_reach(verdict == VERDICT_DONE && holder_of(key) == PARTY_NOBODY &&
                         asked->op.ttl_ms > 0 && world.clock_jump_count > 1,
                     "a lease ends before its reply");
    }
    world.waited_ms_max[call] = 0;
    search_reach(world.requests[call]->part_count > 1, "a call is split");
}

void rules_on_read(unsigned call)
{
    for (unsigned key = 0; key < KEY_COUNT; key++) {
        if (names_key(&world.asked[call].op, key)) {
            world.calls[call].fates[key].is_served = true;
            world.calls[call].fates[key].verdict = VERDICT_SEEN;
        }
    }
}

void rules_on_delivery(unsigned call, bool wholly)
{
    world.calls[call].is_reply_read = wholly;
    const struct proto_request *asked = &world.asked[call];
    bool is_granted = world.calls[call].fates[KEY_MAIN].has_changed;
    bool is_told_so = world.calls[call].fates[KEY_MAIN].verdict == VERDICT_DONE;
    if (asked->stay && wholly && !is_told_so) {
        world.may_ticket_stay = true;
    } else if (asked->method == PROTO_METHOD_ACQUIRE && !wholly && !is_granted) {
        world.may_ticket_stay = false; /* A hang-up during a wait withdraws the ticket. */
    }
}

/* --- what holds after each step */

bool call_is_told(const struct call *call, unsigned key)
{
    uint8_t verdict = call->fates[key].verdict;
    return call->is_reply_read && verdict != VERDICT_NONE && verdict != VERDICT_UNAVAILABLE;
}

static void check_fate(struct call *call, unsigned key, bool is_hers)
{
    struct fate *fate = &call->fates[key];
    search_require(!(call_is_told(call, key) && fate->is_undone), RULE_ORDER);
    bool is_denied = fate->verdict == VERDICT_REFUSED || fate->verdict == VERDICT_UNAVAILABLE;
    search_require(!(is_denied && fate->has_changed), "P8: a refusal or UNAVAILABLE has no effect");
    fate->wrote_current &= is_hers;
    fate->began_current &= is_hers;
}

static bool has_ticket(void)
{
    struct fsm_stats stats;
    fsm_stats(world.fsm, &stats);
    return stats.tickets > 0;
}

/* Nothing is under way and no timer will fire, so a call that has no reply would never get one. */
static void check_standstill(unsigned idx)
{
    const struct request *request = world.requests[idx];
    bool is_key_taken =
        holder_of(KEY_MAIN) == PARTY_BOB || fsm_clock_ms(world.fsm) < world.clock_ms;
    search_require(request->state == REQUEST_STATE_READING ||
                       (request->state == REQUEST_STATE_WAITING && is_key_taken),
                   "a call waits only for the leader, or for a rival's key");
}

/* All calls are over, and all their commands are answered. */
static void check_rest(void)
{
    const struct router *router = world.router;
    search_require(router_idle(router) && router->job_count == 0 && router->stats.waiting == 0 &&
                       router->parking.busy_count == 0 &&
                       (router->origin == 0 || router->window.mark == router->window.last),
                   "a router at rest has confirmed every number");
    if (world.has_lost_settles) {
        return;
    }
    search_require(!has_ticket() || world.may_ticket_stay, "1.6: a wait leaves no ticket");
    for (unsigned key = 0; key < KEY_COUNT; key++) {
        unsigned writer_count = 0;
        bool is_unheard = false;
        for (const struct call *call = world.calls; call < world.calls + world.call_count; call++) {
            writer_count += call->fates[key].wrote_current ? 1 : 0;
            is_unheard = is_unheard || (call->fates[key].began_current && !call_is_told(call, key));
        }
        search_require(!is_unheard || writer_count > 1,
                       "1.4: a new grant that nobody has learned of is taken back");
    }
}

void rules_check(void)
{
    for (unsigned key = 0; key < KEY_COUNT; key++) {
        bool is_hers = holder_of(key) == PARTY_ALICE;
        for (unsigned idx = 0; idx < world.call_count; idx++) {
            check_fate(&world.calls[idx], key, is_hers);
        }
    }
    bool is_quiet = world.commands.count + world.answers.count == 0 && world.knows_leader;
    bool stands_still = is_quiet && !node_has_due_timer();
    bool is_all_over = true;
    for (unsigned idx = 0; idx < world.call_count; idx++) {
        const struct call *call = &world.calls[idx];
        is_all_over = is_all_over && call->stage == STAGE_OVER;
        if (call->stage != STAGE_SUBMITTED || call->has_hung_up) {
            continue;
        }
        search_require(!call->is_over_for_alice, "3: a call is answered at its deadline");
        if (stands_still) {
            check_standstill(idx);
        }
        bool is_queued = world.asked[idx].method == PROTO_METHOD_ACQUIRE &&
                         world.requests[idx]->state == REQUEST_STATE_WAITING;
        if (is_queued && is_quiet && world.clock_jump_count == 0) {
            search_require(has_ticket() && holder_of(KEY_MAIN) == PARTY_BOB,
                           "1.6: a wait keeps its ticket, and asks again as soon as there is room");
        }
    }
    if (stands_still && is_all_over) {
        check_rest();
    }
    search_reach(!list_empty(&world.router->held), "a call is held back");
    search_reach(world.router->parking.busy_count > 0, "an origin is parked");
    search_reach(world.router->stats.withdrawals > 0, "a ticket is withdrawn");
}
