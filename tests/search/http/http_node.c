/* What json_order.c and prompt_writes.c call, for the search in http.c: the kernel's view of a
 * connection, the HTTP server, timers, the route and the links.
 *
 * Of the table of prompt_writes.c, a state holds only Alice's slot. */
#include <linux/tcp.h>
#include <stddef.h>
#include <sys/socket.h>

#include "fsm/fsm_state.h"
#include "node/dispatch/order/prompt_writes_state.h"
#include "node/net/peer_frame.h"
#include "tests/search/http/http_world.h"
#include "tests/search/search.h"

#define OLD_MS          250u
#define RTT_US          1000u
#define TCP_ESTABLISHED 1u
#define TCP_CLOSE_WAIT  8u
#define PROMPT_HEAD_LEN offsetof(struct prompt_writes, slots)

int __wrap_getsockopt(int fd, int level, int name, void *value, socklen_t *len);
int __wrap_setsockopt(int fd, int level, int name, const void *value, socklen_t len);

struct world world;

static struct prompt_writes prompts[NODE_END];
static struct outbox *shared_outbox;
static size_t alice_slot;
static void (*on_timer)(void *ctx, uint64_t now_ns);

/* The question that a peer is answering. */
static const struct message *question;

static unsigned idx_of(const void *json_call)
{
    return (unsigned)((const struct json_call *)json_call - world.json_calls);
}

/* --- the kernel and the HTTP server. A request, its timer and its descriptor stand for its call.
 */

int http_client_fd(const struct http_request *request)
{
    return (int)idx_of(request);
}

int __wrap_getsockopt(int fd, int, int name, void *value, socklen_t *len)
{
    CHECK(name == TCP_INFO && *len == sizeof(struct tcp_info));
    const struct call *call = &world.facts.calls[fd];
    *(struct tcp_info *)value = (struct tcp_info){
        .tcpi_state = call->is_closed ? TCP_CLOSE_WAIT : TCP_ESTABLISHED,
        .tcpi_last_data_sent = call->is_idle ? OLD_MS : 0,
        .tcpi_last_data_recv = call->is_old ? OLD_MS : 0,
        .tcpi_rtt = RTT_US,
    };
    return 0;
}

int __wrap_setsockopt(int fd, int, int name, const void *, socklen_t)
{
    world.facts.calls[fd].is_acknowledged |= name == TCP_QUICKACK;
    return 0;
}

uint64_t *http_connection_note(struct http_request *request)
{
    return &world.notes[idx_of(request)];
}

bool http_tls_has_ended(const struct http_request *)
{
    return false;
}

bool http_is_caught_up(const struct http *)
{
    bool is_caught_up = true;
    for (unsigned i = 0; i < CALLS_MAX; i++) {
        is_caught_up = is_caught_up && world.facts.calls[i].stage != STAGE_ARRIVED;
    }
    return is_caught_up;
}

/* --- the loop. Its clock stands still, since the steps of the search say what has timed out. */

uint64_t loop_now_ns(const struct loop *)
{
    return 0;
}

uint64_t loop_refresh_ns(struct loop *loop)
{
    return loop_now_ns(loop);
}

struct loop_timer *loop_timer_create(struct loop *, void (*cb)(void *ctx, uint64_t now_ns),
                                     void *ctx)
{
    on_timer = cb;
    return ctx;
}

void loop_timer_set(struct loop_timer *timer, uint64_t at_ns)
{
    world.facts.calls[idx_of(timer)].timer =
        at_ns >= (uint64_t)RTT_US * 1000 ? TIMER_AFTER_ROUND_TRIP : TIMER_AT_ONCE;
}

void loop_timer_destroy(struct loop_timer *timer)
{
    world.facts.calls[idx_of(timer)].timer = TIMER_OFF;
}

/* --- json_api.c and the dispatcher */

void json_call_submit(struct json_call *json_call)
{
    node_submit(idx_of(json_call));
}

void node_submit(unsigned idx)
{
    const struct json_call *json_call = &world.json_calls[idx];
    struct facts *facts = &world.facts;
    struct call *call = &facts->calls[idx];
    call->stage = STAGE_SUBMITTED;
    call->sent_term = 0;
    call->write.origin = facts->home_origin;
    call->write.sequence = ++facts->sequences[facts->home_origin];
    call->write.is_ordered = json_call->request.op.ordered;
    call->write.seen_index = (uint8_t)json_call->request.op.seen.index;
}

void json_call_leave_dispatcher(struct json_call *json_call)
{
    world.facts.calls[idx_of(json_call)].stage = STAGE_WAITS;
}

void json_call_end(struct json_call *json_call, const struct proto_reply *reply)
{
    unsigned idx = idx_of(json_call);
    struct call *call = &world.facts.calls[idx];
    json_order_replying(json_call);
    json_order_deinit(json_call);
    if (call->has_index && !call->is_given_up && reply->status != STATUS_UNKNOWN) {
        world.facts.last_index = (uint8_t)reply->position.index;
    }
    *json_call = (struct json_call){0};
    world.notes[idx] = 0;
    *call = (struct call){.stage = STAGE_OVER, .is_given_up = true};
}

uint64_t dispatch_applied_index(const struct dispatch *)
{
    return world.facts.applied_index;
}

bool dispatch_ask_leader_index(struct dispatch *, struct dispatch_index_query *query)
{
    if (world.facts.route_leader != HOME) {
        prompt_writes_ask(&prompts[HOME], query);
    }
    return world.facts.route_leader != HOME;
}

/* --- the view, the replica and the transport. Only HOME asks for its route. */

const struct route *view_route(const struct view *)
{
    static struct route route;
    bool leads = world.facts.route_leader == HOME;
    route = (struct route){.kind = leads ? ROUTE_KIND_SELF : ROUTE_KIND_PEER,
                           .peer_id = leads ? 0 : world.facts.route_leader,
                           .term = world.facts.route_term};
    return &route;
}

/* The next question is always due. */
uint64_t view_now_ns(const struct view *)
{
    return prompts[HOME].asked_ns + NS_PER_S;
}

const struct fsm *replica_fsm(const struct replica *)
{
    static struct fsm fsm;
    fsm.index = log_index();
    return &fsm;
}

static bool send_notice(void *, uint64_t peer_id, enum frame_type type, bool, struct slice payload)
{
    struct frame_query query = {0};
    struct frame_query_reply reply = {0};
    bool asks = type == FRAME_TYPE_QUERY;
    CHECK((asks ? frame_query_decode(payload, &query)
                : frame_query_reply_decode(payload, &reply)) == STATUS_OK);
    struct slice notice = asks ? query.request : reply.reply;
    struct message message = {.kind = asks ? MESSAGE_QUESTION : MESSAGE_ANSWER,
                              .peer = asks ? (uint8_t)peer_id : question->peer,
                              .notice_len = (uint8_t)notice.len};
    CHECK(notice.len <= NOTICE_LEN);
    memcpy(message.notice, notice.base, notice.len);
    link_push(asks ? &world.up : &world.down, message);
    return true;
}

/* --- the search's side */

void link_push(struct link *link, struct message message)
{
    CHECK(link->count < MESSAGES_MAX);
    link->messages[link->count++] = message;
}

void node_start(enum node_id node, uint64_t random)
{
    if (shared_outbox == nullptr) {
        shared_outbox = outbox_create(&(struct transport){.send = send_notice});
        const struct command command = log_command((struct write){0});
        alice_slot = prompt_slot_idx(&command.op);
    }
    struct prompt_writes *created = prompt_writes_create(nullptr, shared_outbox, nullptr, random);
    memcpy(&prompts[node], created, PROMPT_HEAD_LEN);
    prompts[node].slots[alice_slot] = created->slots[alice_slot];
    list_init(&prompts[node].queries);
    prompt_writes_destroy(created);
    prompt_writes_follow_leader(&prompts[node]);
    if (node == HOME) {
        world.api = (struct json_api){.has_tokens = true, .commit_ns = UINT64_MAX};
        memset(world.json_calls, 0, sizeof world.json_calls);
    }
}

struct prompt_writes *node_prompt(enum node_id node)
{
    return &prompts[node];
}

void node_read(unsigned idx)
{
    struct call *call = &world.facts.calls[idx];
    struct json_call *json_call = &world.json_calls[idx];
    *json_call = (struct json_call){
        .api = &world.api,
        .http = (struct http_request *)(void *)json_call,
        .timeout_ms = DEADLINE_MS_DEFAULT,
        .request = {.op = log_command(call->write).op,
                    .has_index = call->has_index,
                    .index = call->index,
                    .deadline_ns = ms_to_ns(DEADLINE_MS_DEFAULT)},
        .dispatch.ctx = json_call,
    };
    call->stage = STAGE_WAITS;
    json_order_submit(json_call);
}

void node_fire_timer(unsigned idx)
{
    world.facts.calls[idx].timer = TIMER_OFF;
    on_timer(&world.json_calls[idx], 0);
}

void node_answer(unsigned idx, enum status status, uint64_t index)
{
    const struct proto_reply reply = {.status = status, .position.index = index};
    if (!json_order_answered(&world.json_calls[idx], &reply)) {
        json_call_end(&world.json_calls[idx], &reply);
    }
}

void node_ask(void)
{
    prompt_writes_turn(&prompts[HOME]);
}

void node_receive_notice(const struct message *message)
{
    struct slice notice = slice_from(message->notice, message->notice_len);
    if (message->kind == MESSAGE_QUESTION) {
        question = message;
        prompt_writes_receive_question(&prompts[message->peer], HOME, notice);
    } else {
        prompt_writes_receive_answer(&prompts[HOME], message->peer, notice);
    }
}

void node_fingerprint(void)
{
    const struct prompt_writes *home = &prompts[HOME];
    SEARCH_MIX(home->asked_number, home->heard_term, home->heard_count, world.api.index,
               world.api.commit_ns, world.api.caught_up_index);
    for (enum node_id node = HOME; node < NODE_END; node++) {
        const struct owner_slot *slot = &prompts[node].slots[alice_slot];
        SEARCH_MIX(prompts[node].count, slot->origin, slot->count, slot->other_count);
    }
    for (unsigned i = 0; i < world.facts.call_count; i++) {
        const struct json_order *order = &world.json_calls[i].order;
        bool asks = order->query.on_index != nullptr && list_linked(&order->query.link);
        SEARCH_MIX(world.notes[i], order->index, asks ? order->query.number : 0,
                   order->awaits_leader, order->awaited_hang_up, order->was_overtaken);
    }
}

size_t node_save(uint8_t *out_bytes)
{
    uint8_t *at = out_bytes;
    for (enum node_id node = HOME; node < NODE_END; node++) {
        at = mempcpy(at, &prompts[node], PROMPT_HEAD_LEN);
        at = mempcpy(at, &prompts[node].slots[alice_slot], sizeof(struct owner_slot));
    }
    return (size_t)(at - out_bytes);
}

void node_load(const uint8_t *bytes)
{
    for (enum node_id node = HOME; node < NODE_END; node++) {
        memcpy(&prompts[node], bytes, PROMPT_HEAD_LEN);
        memcpy(&prompts[node].slots[alice_slot], bytes + PROMPT_HEAD_LEN,
               sizeof(struct owner_slot));
        bytes += PROMPT_HEAD_LEN + sizeof(struct owner_slot);
    }
}
