/* Searches the order of writes over HTTP (P13; "Writes over HTTP" in docs/protocol.md).
 *
 * Alice holds a key. She sends a write to the node HOME, gives it up, and goes on there or at
 * another node. The rule is that a call which she has given up never harms a lease that a later
 * call of hers was granted. json_order.c, prompt_writes.c and the state machine are real.
 *
 * Any step may be delayed, which covers paused nodes. HOME may go on believing in a deposed leader,
 * even in itself. The steps below play the router and proposer.c, and assume that:
 *
 *   - a route names a term only together with the node that has won it (leadership.c);
 *   - a forward is valid in one term only (forward_gate.c), and a link keeps its frames in order;
 *   - a leader commits commands in the order in which it queued them, and a deposed one commits
 *     none. So here a command is committed when it is queued.
 *
 * Left out: reads (json_read_order.c), waits and tickets, permits, expiry, writes that become
 * several commands, TLS, older formats, and restores. Settles are left out too; they only void more
 * commands. */
#include <stdio.h>

#include "tests/search/http/http_world.h"
#include "tests/search/search.h"

#define RULE_ORDER "P13: a call that was given up does not harm a later call's lease"

#define BIT(number) (1u << (number))

/* How a request reaches HOME. */
enum path {
    PATH_FRESH,         /* on a new connection, or within 250 ms of the last reply */
    PATH_IDLE,          /* on a connection that was idle for longer */
    PATH_RETRANSMITTED, /* the same, and it is lost at first */
    PATH_COUNT,
};

enum fault {
    FAULT_ELECTION,
    FAULT_RESTART,    /* of any node */
    FAULT_LOSS,       /* of a frame */
    FAULT_RESEND,     /* the router repeats a command in the same term */
    FAULT_DEADLINE,   /* HOME answers UNKNOWN */
    FAULT_NEIGHBOUR,  /* another thread of Alice writes another key, or an owner in her slot does */
    FAULT_IMPATIENCE, /* Alice gives up within 250 ms, and stays connected */
};

struct bounds {
    unsigned calls_max;
    unsigned first_verbs; /* each of these masks has a bit for each value of its enum */
    unsigned next_verbs;
    unsigned paths;
    unsigned faults;
    unsigned faults_max;
    unsigned questions_max;
    bool sends_index;
    bool home_leads;
    bool home_lags; /* otherwise it knows each index at once, which lets the most writes pass */
    bool commits_quickly; /* quicker than a wait for a hang-up */
};

static const struct bounds *bounds;
static struct facts *const facts = &world.facts;

static bool spend_fault(enum fault fault)
{
    bool may = (bounds->faults & BIT(fault)) != 0 && facts->fault_count < bounds->faults_max;
    facts->fault_count = (uint8_t)(facts->fault_count + may);
    return may;
}

/* --- the leader, as in proposer.c */

static struct effect commit(enum node_id leader, struct write write, uint64_t prompt_count)
{
    const struct command command = log_command(write);
    bool is_prompt = write.is_ordered && prompt_count != 0 &&
                     prompt_writes_is_prompt(node_prompt(leader), &command, prompt_count);
    write.is_ordered = write.is_ordered && !is_prompt;
    prompt_writes_count(node_prompt(leader), &command);
    struct effect effect = log_commit(write);

    bool is_late = write.call + 1 < facts->relies_on;
    search_require(!is_late || !effect.harms, RULE_ORDER);
    search_reach(is_late && effect.status == STATUS_OVERTAKEN, "a late write is overtaken");
    search_reach(is_late && prompt_count != 0 && write.is_ordered, "a count is too old");
    search_reach(is_prompt && facts->term == 1, "a write is prompt");
    search_reach(is_prompt && facts->term > 1, "a write is prompt at a new leader");
    search_reach(facts->calls[write.call].is_closed && effect.harms,
                 "a write is served after its hang-up");
    if (!effect.holds) {
        facts->relies_on = 0;
    } else if (effect.is_new && effect.is_grant && !is_late) {
        facts->relies_on = (uint8_t)(write.call + 1);
    }
    if (leader == HOME) {
        facts->applied_index = log_index();
    }
    return effect;
}

/* The last call just ends. HOME can still learn its index, by home_applies() or by a question. */
static void send_result(enum node_id leader, struct write write, struct effect effect)
{
    if (write.call + 1u == bounds->calls_max) {
        world.facts.calls[write.call] = (struct call){.stage = STAGE_OVER, .is_given_up = true};
        return;
    }
    link_push(&world.down, (struct message){.kind = MESSAGE_RESULT,
                                            .peer = (uint8_t)leader,
                                            .write = write,
                                            .is_overtaken = effect.status == STATUS_OVERTAKEN,
                                            .index = (uint8_t)effect.index});
}

/* Removes the oldest frame to or from the peer. Returns false if there is none. */
static bool link_pop(struct link *link, unsigned peer, struct message *out_message)
{
    for (unsigned i = 0; i < link->count; i++) {
        if (link->messages[i].peer == peer) {
            *out_message = link->messages[i];
            link->count--;
            memmove(&link->messages[i], &link->messages[i + 1],
                    (link->count - i) * sizeof *out_message);
            return true;
        }
    }
    return false;
}

static bool peer_receives(unsigned peer)
{
    struct message message;
    if (!link_pop(&world.up, peer, &message)) {
        return false;
    }
    if (message.kind == MESSAGE_QUESTION) {
        node_receive_notice(&message);
    } else if (message.term == facts->term) {
        send_result(peer, message.write, commit(peer, message.write, message.prompt_count));
    }
    return true;
}

/* --- Alice */

static struct call *last_call(void)
{
    return &facts->calls[facts->call_count - 1];
}

/* Returns her next call, or NULL if she cannot send that one now. */
static struct call *begin_call(unsigned verb)
{
    unsigned verbs = facts->call_count == 0 ? bounds->first_verbs : bounds->next_verbs;
    if ((verbs & BIT(verb)) == 0 || facts->call_count == bounds->calls_max ||
        (facts->call_count > 0 && !last_call()->is_given_up)) {
        return nullptr;
    }
    facts->calls[facts->call_count] = (struct call){
        .write = {.call = facts->call_count, .verb = (uint8_t)verb},
        .has_index = bounds->sends_index,
        .index = bounds->sends_index ? facts->last_index : 0,
    };
    return &facts->calls[facts->call_count++];
}

static bool sends_home(unsigned choice)
{
    enum path path = choice / VERB_COUNT;
    unsigned paths = facts->call_count == 0 ? bounds->paths : BIT(PATH_FRESH);
    struct call *call = (paths & BIT(path)) != 0 ? begin_call(choice % VERB_COUNT) : nullptr;
    if (call == nullptr) {
        return false;
    }
    call->stage = path == PATH_RETRANSMITTED ? STAGE_IN_NETWORK : STAGE_ARRIVED;
    call->is_idle = path != PATH_FRESH;
    world.notes[call->write.call] = call->is_idle ? log_index() - 1u : 0;
    if (facts->call_count == bounds->calls_max) {
        node_submit(call->write.call); /* it cannot be late, so it needs no order */
    }
    return true;
}

/* The other node is up to date, and nothing delays it. */
static bool writes_away(unsigned verb)
{
    struct call *call = facts->call_count > 0 ? begin_call(verb) : nullptr;
    if (call == nullptr) {
        return false;
    }
    struct write write = call->write;
    write.sequence = ++facts->sequences[ORIGIN_AWAY];
    *call = (struct call){.stage = STAGE_OVER, .is_given_up = true};
    struct effect effect = commit(facts->leader, write, 0);
    facts->last_index = bounds->sends_index ? (uint8_t)effect.index : 0;
    return true;
}

/* Nothing follows her last call, so giving that up would change nothing. */
static bool may_give_up(unsigned idx)
{
    return idx < facts->call_count && idx + 1 < bounds->calls_max && !facts->calls[idx].is_given_up;
}

/* Her FIN cannot pass a request that was lost. */
static bool hangs_up(unsigned idx)
{
    struct call *call = &facts->calls[idx];
    if (!may_give_up(idx)) {
        return false;
    }
    call->is_given_up = true;
    call->fin_is_stuck = call->stage == STAGE_IN_NETWORK;
    call->is_closed = !call->fin_is_stuck;
    return true;
}

/* From then on Alice may go on without a hang-up. */
static bool grows_old(unsigned idx)
{
    struct call *call = &facts->calls[idx];
    if (call->stage < STAGE_ARRIVED || call->stage == STAGE_OVER || call->is_old ||
        idx + 1 == bounds->calls_max) {
        return false;
    }
    call->is_old = call->is_idle = call->is_given_up = true;
    return true;
}

static bool is_impatient(unsigned idx)
{
    struct call *call = &facts->calls[idx];
    if (!may_give_up(idx) || !spend_fault(FAULT_IMPATIENCE)) {
        return false;
    }
    call->is_given_up = true;
    return true;
}

/* --- HOME */

static bool call_advances(unsigned idx)
{
    struct call *call = &facts->calls[idx];
    if (call->stage == STAGE_IN_NETWORK) {
        call->stage = STAGE_ARRIVED;
    } else if (call->stage == STAGE_ARRIVED) {
        node_read(idx);
    } else if (call->timer != TIMER_OFF) {
        call->is_closed |=
            call->fin_is_stuck && call->is_acknowledged && call->timer == TIMER_AFTER_ROUND_TRIP;
        search_reach(call->fin_is_stuck && call->is_closed, "the wait finds a hang-up");
        node_fire_timer(idx);
    } else {
        return false;
    }
    return true;
}

static bool router_sends(unsigned idx)
{
    struct call *call = &facts->calls[idx];
    if (call->stage != STAGE_SUBMITTED ||
        (call->sent_term == facts->route_term && !spend_fault(FAULT_RESEND))) {
        return false;
    }
    call->sent_term = facts->route_term;
    bool waits = call->write.is_ordered && !call->has_index &&
                 json_order_client_waits(&world.json_calls[idx].dispatch);
    uint64_t count = waits ? prompt_writes_leader_count(node_prompt(HOME)) : 0;
    if (facts->route_leader != HOME) {
        link_push(&world.up, (struct message){.kind = MESSAGE_FORWARD,
                                              .peer = facts->route_leader,
                                              .term = facts->route_term,
                                              .write = call->write,
                                              .prompt_count = count});
    } else if (facts->route_term == facts->term) {
        send_result(HOME, call->write, commit(HOME, call->write, count));
    }
    return true;
}

static bool home_receives(unsigned peer)
{
    struct message message;
    if (!link_pop(&world.down, peer, &message)) {
        return false;
    }
    const struct call *call = &facts->calls[message.write.call];
    if (message.kind == MESSAGE_ANSWER) {
        node_receive_notice(&message);
    } else if (call->stage == STAGE_SUBMITTED && call->write.sequence == message.write.sequence) {
        node_answer(message.write.call, message.is_overtaken ? STATUS_OVERTAKEN : STATUS_OK,
                    message.index);
        search_reach(call->stage == STAGE_WAITS, "an overtaken write may be tried again");
    }
    return true;
}

static bool home_asks(unsigned)
{
    if (facts->route_leader == HOME || facts->question_count == bounds->questions_max) {
        return false;
    }
    facts->question_count++;
    node_ask();
    return true;
}

static bool home_applies(unsigned)
{
    bool is_behind = facts->applied_index < log_index();
    facts->applied_index = log_index();
    return is_behind;
}

static bool home_ends_turn(unsigned)
{
    uint64_t before = world.api.caught_up_index;
    json_api_turn(&world.api);
    return world.api.caught_up_index != before;
}

static bool home_finds_leader(unsigned)
{
    bool is_behind = facts->route_term < facts->term;
    facts->route_term = facts->term;
    facts->route_leader = facts->leader;
    return is_behind;
}

/* --- faults */

static void elect(enum node_id node)
{
    facts->term++;
    facts->leader = (uint8_t)node;
    facts->applied_index = node == HOME ? log_index() : facts->applied_index;
}

static bool is_elected(unsigned node)
{
    if (node < HOME || !spend_fault(FAULT_ELECTION)) {
        return false;
    }
    elect(node);
    return true;
}

/* The frames that the old process has sent may still arrive. A leader is elected again. */
static bool restarts(unsigned node)
{
    if (node < HOME || (node == HOME && facts->home_origin + 1 == ORIGIN_COUNT) ||
        !spend_fault(FAULT_RESTART)) {
        return false;
    }
    node_start(node, 100 * node - 20 * facts->fault_count);
    if (node == facts->leader) {
        elect(node);
    }
    if (node == HOME) {
        facts->home_origin++;
        world.down.count = 0;
        for (unsigned i = 0; i < facts->call_count; i++) {
            facts->calls[i] = (struct call){.stage = STAGE_OVER, .is_given_up = true};
        }
    }
    return true;
}

static bool frame_is_lost(unsigned peer)
{
    struct link link = world.up;
    struct message message;
    if (!link_pop(&link, peer, &message) || !spend_fault(FAULT_LOSS)) {
        return false;
    }
    world.up = link;
    return true;
}

static bool deadline_passes(unsigned idx)
{
    if (idx + 1 == bounds->calls_max || facts->calls[idx].stage != STAGE_SUBMITTED ||
        !spend_fault(FAULT_DEADLINE)) {
        return false;
    }
    node_answer(idx, STATUS_UNKNOWN, 0);
    return true;
}

/* Only the leader's table notices such a write. */
static bool neighbour_writes(unsigned origin)
{
    if (!spend_fault(FAULT_NEIGHBOUR)) {
        return false;
    }
    const struct command command = log_command((struct write){.origin = (uint8_t)origin});
    prompt_writes_count(node_prompt(facts->leader), &command);
    return true;
}

/* --- the world */

static const struct action {
    bool (*take)(unsigned choice);
    unsigned choice_count;
    const char *text;
} actions[] = {
    {sends_home, (unsigned)PATH_COUNT * VERB_COUNT, "Alice sends to HOME; 10 * path + verb ="},
    {writes_away, VERB_COUNT, "Alice writes at AWAY; verb"},
    {hangs_up, CALLS_MAX, "Alice hangs up on call"},
    {grows_old, CALLS_MAX, "250 ms pass for call"},
    {is_impatient, CALLS_MAX, "Alice stays connected, but gives up call"},
    {call_advances, CALLS_MAX, "HOME gets, reads or stops waiting with call"},
    {router_sends, CALLS_MAX, "the router sends the command of call"},
    {peer_receives, NODE_END, "a frame of HOME reaches node"},
    {home_receives, NODE_END, "HOME gets a frame or result of node"},
    {home_asks, 1, "HOME asks for the count"},
    {home_applies, 1, "HOME applies the log"},
    {home_ends_turn, 1, "HOME ends a turn"},
    {home_finds_leader, 1, "HOME learns who leads"},
    {is_elected, NODE_END, "a new term is won by node"},
    {restarts, NODE_END, "a new process starts at node"},
    {frame_is_lost, NODE_END, "a frame is lost on its way to node"},
    {deadline_passes, CALLS_MAX, "HOME answers UNKNOWN to call"},
    {neighbour_writes, ORIGIN_COUNT, "a neighbour in Alice's slot writes through origin"},
};

static unsigned begin(const void *row_bounds)
{
    bounds = row_bounds;
    log_begin();
    for (enum node_id node = HOME; node < NODE_END; node++) {
        node_start(node, 100 * node);
    }
    facts->term = facts->route_term = 1;
    facts->leader = facts->route_leader = bounds->home_leads ? HOME : AWAY;
    facts->home_origin = ORIGIN_HOME;
    facts->last_index = bounds->sends_index ? log_index() : 0;
    facts->applied_index = (uint8_t)(log_index() - !bounds->home_leads);
    world.api.commit_ns = bounds->commits_quickly ? 0 : UINT64_MAX;
    unsigned step_count = 0;
    for (size_t i = 0; i < sizeof actions / sizeof actions[0]; i++) {
        step_count += actions[i].choice_count;
    }
    return step_count;
}

/* Returns the action of a step, and leaves its choice in `*number`. */
static const struct action *action_of(unsigned *number)
{
    const struct action *action = actions;
    for (; *number >= action->choice_count; action++) {
        *number -= action->choice_count;
    }
    return action;
}

/* Returns false once all calls are sent, and only the last one can still take effect. */
static bool may_be_late(void)
{
    bool may = facts->call_count < bounds->calls_max;
    for (unsigned i = 0; i + 1 < facts->call_count; i++) {
        may = may || facts->calls[i].stage != STAGE_OVER;
    }
    for (unsigned i = 0; i < world.up.count; i++) {
        const struct message *message = &world.up.messages[i];
        may = may ||
              (message->kind == MESSAGE_FORWARD && message->write.call + 1 < facts->call_count);
    }
    return may;
}

static bool step(unsigned number)
{
    const struct action *action = action_of(&number);
    if (!may_be_late() || !action->take(number)) {
        return false;
    }
    if (!bounds->home_lags) {
        (void)home_applies(0);
        (void)home_ends_turn(0);
    }
    return true;
}

static void describe(unsigned number)
{
    const struct action *action = action_of(&number);
    printf("%s", action->text);
    if (action->choice_count > 1) {
        printf(" %u", number);
    }
}

/* Frames of different peers do not wait for each other, so their mutual order does not count. */
static void mix_link(const struct link *link)
{
    SEARCH_MIX(link->count);
    for (enum node_id peer = HOME; peer < NODE_END; peer++) {
        for (unsigned i = 0; i < link->count; i++) {
            if (link->messages[i].peer == peer) {
                search_mix(&link->messages[i], sizeof link->messages[i]);
            }
        }
    }
}

static void fingerprint(void)
{
    search_mix(facts, sizeof *facts);
    mix_link(&world.up);
    mix_link(&world.down);
    node_fingerprint();
}

static size_t save(uint8_t *out_bytes)
{
    memcpy(out_bytes, &world, sizeof world);
    return sizeof world + node_save(out_bytes + sizeof world);
}

static void load(const uint8_t *bytes, size_t)
{
    memcpy(&world, bytes, sizeof world);
    node_load(bytes + sizeof world);
}

/* --- the rows */

#define OVERTAKEN  "a late write is overtaken"
#define OLD_COUNT  "a count is too old"
#define PROMPT     "a write is prompt"
#define NEW_LEADER "a write is prompt at a new leader"
#define SERVED     "a write is served after its hang-up"
#define FOUND      "the wait finds a hang-up"
#define AGAIN      "an overtaken write may be tried again"

#define ALL_PATHS          (BIT(PATH_COUNT) - 1)
#define ALL_FAULTS         (BIT(FAULT_IMPATIENCE) - 1)
#define RELEASES           (BIT(VERB_RELEASE) | BIT(VERB_RELEASE_TWO))
#define RELEASE_THEN_CLAIM .first_verbs = BIT(VERB_RELEASE), .next_verbs = BIT(VERB_CLAIM)

static const struct bounds verbs = {
    .calls_max = 2,
    .first_verbs = BIT(VERB_RENEW + 1) - 1,
    .next_verbs = BIT(VERB_COUNT) - BIT(VERB_TAKE),
    .paths = BIT(PATH_FRESH),
};
static const struct bounds connections = {
    .calls_max = 2,
    .first_verbs = RELEASES,
    .next_verbs = BIT(VERB_RENEW),
    .paths = ALL_PATHS,
    .questions_max = 1,
    .home_lags = true,
};
static const struct bounds quick_commits = {
    .calls_max = 2,
    RELEASE_THEN_CLAIM,
    .paths = ALL_PATHS,
    .questions_max = 1,
    .commits_quickly = true,
};
static const struct bounds one_fault = {
    .calls_max = 2,
    .first_verbs = BIT(VERB_RELEASE),
    .next_verbs = BIT(VERB_RENEW),
    .paths = BIT(PATH_FRESH),
    .faults = ALL_FAULTS,
    .faults_max = 1,
    .questions_max = 1,
};
static const struct bounds elections = {
    .calls_max = 2,
    .first_verbs = BIT(VERB_RELEASE),
    .next_verbs = BIT(VERB_RENEW),
    .paths = BIT(PATH_FRESH),
    .faults = BIT(FAULT_ELECTION),
    .faults_max = 2,
    .questions_max = 1,
};
static const struct bounds at_leader = {
    .calls_max = 2,
    RELEASE_THEN_CLAIM,
    .paths = ALL_PATHS,
    .faults = ALL_FAULTS,
    .faults_max = 1,
    .home_leads = true,
};
static const struct bounds with_index = {
    .calls_max = 2,
    RELEASE_THEN_CLAIM,
    .paths = BIT(PATH_RETRANSMITTED),
    .faults = ALL_FAULTS | BIT(FAULT_IMPATIENCE),
    .faults_max = 1,
    .sends_index = true,
};
static const struct bounds impatient = {
    .calls_max = 2,
    RELEASE_THEN_CLAIM,
    .paths = BIT(PATH_FRESH),
    .faults = BIT(FAULT_IMPATIENCE),
    .faults_max = 1,
};
static const struct bounds two_questions = {
    .calls_max = 2,
    .first_verbs = BIT(VERB_RELEASE),
    .next_verbs = BIT(VERB_RENEW),
    .paths = BIT(PATH_FRESH),
    .faults = BIT(FAULT_ELECTION) | BIT(FAULT_RESTART),
    .faults_max = 1,
    .questions_max = 2,
};
static const struct bounds three_calls = {
    .calls_max = 3,
    .first_verbs = BIT(VERB_RELEASE),
    .next_verbs = BIT(VERB_RELEASE) | BIT(VERB_CLAIM),
    .paths = BIT(PATH_FRESH),
    .home_leads = true,
};

int main(int argc, char **argv)
{
    static const struct search_world search = {begin, step, describe, fingerprint, save, load};
    static const struct search_row rows[] = {
        {"verbs", SEARCH_TIER_CI, &verbs, {OVERTAKEN, SERVED}, nullptr},
        {"connections", SEARCH_TIER_CI, &connections, {OLD_COUNT, PROMPT, FOUND, AGAIN}, nullptr},
        {"quick-commits", SEARCH_TIER_CI, &quick_commits, {OVERTAKEN, FOUND, AGAIN}, nullptr},
        {"one-fault", SEARCH_TIER_CI, &one_fault, {OLD_COUNT, PROMPT, NEW_LEADER}, nullptr},
        {"elections", SEARCH_TIER_RELEASE, &elections, {OLD_COUNT, NEW_LEADER}, nullptr},
        {"at-leader", SEARCH_TIER_CI, &at_leader, {OVERTAKEN, PROMPT, FOUND}, nullptr},
        {"with-index", SEARCH_TIER_CI, &with_index, {OVERTAKEN}, nullptr},
        {"impatient", SEARCH_TIER_CI, &impatient, {nullptr}, RULE_ORDER},
        {"two-questions", SEARCH_TIER_RELEASE, &two_questions, {OLD_COUNT, NEW_LEADER}, nullptr},
        {"three-calls", SEARCH_TIER_RELEASE, &three_calls, {OVERTAKEN, PROMPT}, nullptr},
        {0},
    };
    return search_main(argc, argv, &search, rows);
}
