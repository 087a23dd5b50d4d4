/* Every line is written when all of it is known; a belief when it ends. */
#include "tests/chaos/caller.h"

#include <inttypes.h>
#include <sys/socket.h>

#include "client/rpc/base/io.h"

#define GIVE_UP_NS (50 * NS_PER_MS) /* a node says at the deadline what it knows */

static bool connect_node(struct caller *caller);
static void disconnect(struct caller *caller);
static void tell_holding(struct caller *caller, struct call *call);
static enum status exchange(struct caller *caller, struct call *call, struct proto_reply *reply);
static void encode(struct caller *caller, const struct call *call, uint64_t deadline_ns);
static enum status receive(struct caller *caller, const struct call *call,
                           struct proto_reply *reply);
static void conclude(struct caller *caller, const struct call *call, uint32_t idx,
                     const struct proto_reply *reply);
static void conclude_outcome(struct caller *caller, const struct call *call, uint32_t idx,
                             const struct keyed_outcome *keyed);
static void conclude_error(struct caller *caller, const struct call *call, uint32_t idx,
                           enum status st);
static void follow(struct caller *caller, struct held *held, uint64_t now_ns);
static void end_belief(struct caller *caller, struct held *held, uint64_t now_ns);
static void write_asked(const struct caller *caller, const struct call *call, uint32_t idx);
static void write_holder(FILE *history, const struct holder *holder);
static void write_position(FILE *history, struct position position, uint64_t clock_ms);

void caller_open(struct caller *caller, unsigned host, unsigned number, const char *socket,
                 const char *folder)
{
    char path[4096];
    (void)snprintf(path, sizeof path, "%s/load-%u.jsonl", folder, number);
    *caller = (struct caller){.host = host, .number = number, .socket = socket, .conn = -1};
    caller->history = fopen(path, "we");
    CHECK(caller->history != nullptr);
    buf_init(&caller->out, MESSAGE_LEN_MAX);
    buf_init(&caller->in, MESSAGE_LEN_MAX);
    caller->decoder = proto_decoder_create();
}

void caller_close(struct caller *caller)
{
    disconnect(caller);
    CHECK(fclose(caller->history) == 0);
    buf_deinit(&caller->out);
    buf_deinit(&caller->in);
    proto_decoder_destroy(caller->decoder);
}

void caller_follow_key(struct caller *caller, struct held *held, const char *key, const char *owner)
{
    end_belief(caller, held, caller_now());
    *held = (struct held){.owner = owner};
    (void)snprintf(held->key, sizeof held->key, "%s", key);
    held_lease_init(&held->holding);
}

void call_add_key(struct call *call, struct held *held)
{
    CHECK(call->count < CALL_KEYS_MAX);
    call->items[call->count] = (struct key_item){.key = slice_text(held->key)};
    call->held[call->count] = held;
    call->count++;
}

bool caller_ask(struct caller *caller, struct call *call)
{
    if (caller->conn < 0 && !connect_node(caller)) {
        return false;
    }
    call->sent_ns = caller_now();
    tell_holding(caller, call);
    struct proto_reply reply = {0};
    enum status st = exchange(caller, call, &reply);
    call->returned_ns = caller_now();
    for (uint32_t i = 0; i < call->count; i++) {
        write_asked(caller, call, i);
        if (st != STATUS_OK) {
            conclude_error(caller, call, i, st);
        } else if (reply.status != STATUS_OK) {
            (void)fprintf(caller->history, ",\"by_node\":true");
            conclude_error(caller, call, i, reply.status);
        } else {
            conclude(caller, call, i, &reply);
        }
        follow(caller, call->held[i], call->returned_ns);
    }
    buf_clear(&caller->in);
    return true;
}

uint64_t caller_now(void)
{
    return io_system()->now(nullptr);
}

void caller_pause(uint64_t ns)
{
    (void)io_system()->await(nullptr, -1, 0, caller_now() + ns);
}

static bool connect_node(struct caller *caller)
{
    if (io_system()->connect(nullptr, caller->socket, &caller->conn) != STATUS_OK) {
        caller->conn = -1;
        return false;
    }
    struct ucred peer = {0};
    socklen_t len = sizeof peer;
    CHECK(getsockopt(caller->conn, SOL_SOCKET, SO_PEERCRED, &peer, &len) == 0);
    (void)snprintf(caller->node, sizeof caller->node, "%u.%d", caller->host, (int)peer.pid);
    return true;
}

static void disconnect(struct caller *caller)
{
    if (caller->conn >= 0) {
        io_system()->close(nullptr, caller->conn, true);
        caller->conn = -1;
    }
}

/* What is let go, or may end earlier by this call, is not believed any longer than that. */
static void tell_holding(struct caller *caller, struct call *call)
{
    for (uint32_t i = 0; i < call->count; i++) {
        struct held *held = call->held[i];
        follow(caller, held, call->sent_ns);
        if (call->method == PROTO_METHOD_RELEASE) {
            held_lease_let_go(&held->holding);
        } else if (call->method != PROTO_METHOD_OWNER) {
            call->numbers[i] = held_lease_ask(&held->holding, call->sent_ns, call->op.ttl_ms);
        }
        follow(caller, held, call->sent_ns);
    }
}

/* OK: *reply has what the node said. NOT_CONNECTED: it was never wholly sent. LINK_LOST: nothing
 * was heard, and it may have been done. */
static enum status exchange(struct caller *caller, struct call *call, struct proto_reply *reply)
{
    uint64_t deadline_ns = call->sent_ns + ms_to_ns(call->deadline_ms);
    encode(caller, call, deadline_ns);
    enum status st = STATUS_NOT_CONNECTED;
    if (io_system()->send(nullptr, caller->conn, buf_slice(&caller->out), deadline_ns, 0) ==
        STATUS_OK) {
        st = receive(caller, call, reply);
    }
    if (st != STATUS_OK) {
        disconnect(caller);
    }
    return st;
}

static void encode(struct caller *caller, const struct call *call, uint64_t deadline_ns)
{
    static const enum op_kind kinds[] = {
        [PROTO_METHOD_TAKE] = OP_KIND_TAKE,       [PROTO_METHOD_CLAIM] = OP_KIND_CLAIM,
        [PROTO_METHOD_RENEW] = OP_KIND_RENEW,     [PROTO_METHOD_HEARTBEAT] = OP_KIND_HEARTBEAT,
        [PROTO_METHOD_RELEASE] = OP_KIND_RELEASE,
    };
    struct proto_request request = {
        .id = ++caller->id,
        .method = call->method,
        .deadline_ns = deadline_ns,
        .op = call->op,
        .stale = call->stale,
    };
    if (call->method != PROTO_METHOD_OWNER) {
        request.op.kind = kinds[call->method];
        request.op.owner = slice_text(call->held[0]->owner);
    }
    request.op.ns = slice_text(NAMESPACE_DEFAULT);
    request.op.keys = call->items;
    request.op.key_count = call->count;
    buf_clear(&caller->out);
    proto_encode_request(&request, &caller->out);
}

/* After giving up the receiving side is shut, so that the node learns that nobody read its answer;
 * one that was written before that still counts. */
static enum status receive(struct caller *caller, const struct call *call,
                           struct proto_reply *reply)
{
    uint64_t waits_ns = ms_to_ns(call->deadline_ms) + GIVE_UP_NS;
    uint64_t give_up_ns = call->sent_ns + (call->cancel_ns != 0 ? call->cancel_ns : waits_ns);
    struct proto_scanner scanner;
    proto_scanner_init(&scanner);
    size_t len = 0;
    enum proto_verdict verdict = PROTO_VERDICT_MORE;
    while (verdict == PROTO_VERDICT_MORE) {
        if (io_system()->receive(nullptr, caller->conn, &caller->in, give_up_ns) != STATUS_OK) {
            return STATUS_LINK_LOST;
        }
        verdict = proto_scanner_look(&scanner, buf_slice(&caller->in), &len);
    }
    struct slice message = slice_from(caller->in.base, len);
    uint32_t id = 0;
    CHECK(verdict == PROTO_VERDICT_WHOLE && proto_reply_id(message, &id) == STATUS_OK);
    CHECK(id == caller->id || id == 0); /* 0: this connection is refused as a whole */
    CHECK(proto_decode_reply(caller->decoder, message, call->method, reply) == STATUS_OK);
    if (caller_now() >= give_up_ns) {
        disconnect(caller);
    }
    return STATUS_OK;
}

static void conclude(struct caller *caller, const struct call *call, uint32_t idx,
                     const struct proto_reply *reply)
{
    FILE *history = caller->history;
    if (call->method != PROTO_METHOD_OWNER) {
        conclude_outcome(caller, call, idx, &reply->outcomes[idx]);
        return;
    }
    const struct lease_view *lease = &reply->leases[idx];
    (void)fprintf(history, ",\"outcome\":\"%s\"", lease->owner.base == nullptr ? "NONE" : "LEASE");
    if (lease->owner.base != nullptr) {
        struct holder holder = {
            .owner = lease->owner,
            .state = lease->state,
            .token = lease->token,
            .ms_left = sub_or_zero_u64(lease->expiry_ms, reply->clock_ms),
        };
        write_holder(history, &holder);
        call->held[idx]->token_seen = lease->token;
    }
    write_position(history, reply->position, reply->clock_ms);
}

static void conclude_outcome(struct caller *caller, const struct call *call, uint32_t idx,
                             const struct keyed_outcome *keyed)
{
    const struct outcome *outcome = &keyed->outcome;
    struct held *held = call->held[idx];
    FILE *history = caller->history;
    if (outcome->kind == OUTCOME_KIND_UNKNOWN || outcome->kind == OUTCOME_KIND_UNAVAILABLE) {
        bool unknown = outcome->kind == OUTCOME_KIND_UNKNOWN;
        (void)fprintf(history, ",\"by_node\":true");
        conclude_error(caller, call, idx, unknown ? STATUS_UNKNOWN : STATUS_LIMIT);
        return;
    }
    (void)fprintf(history, ",\"outcome\":\"%s\"", outcome_kind_name(outcome->kind));
    if (outcome->token != 0) {
        (void)fprintf(history, ",\"token\":%" PRIu64 ",\"ms_left\":%" PRIu64, outcome->token,
                      sub_or_zero_u64(outcome->expiry_ms, keyed->clock_ms));
        held->token_seen = outcome->token;
    }
    if (outcome->held_before) {
        (void)fprintf(history, ",\"held_before\":true");
    }
    if (outcome->kind == OUTCOME_KIND_GRACE) {
        (void)fprintf(history, ",\"grace_ms_left\":%" PRIu64, outcome->grace_ms_left);
    }
    if (outcome->holder.owner.base != nullptr) {
        write_holder(history, &outcome->holder);
        held->token_seen = max_u64(held->token_seen, outcome->holder.token);
    }
    write_position(history, keyed->position, keyed->clock_ms);
    if (call->method == PROTO_METHOD_RELEASE) {
        return;
    }
    struct held_lease_answer answer = {
        .number = call->numbers[idx],
        .sent_ns = call->sent_ns,
        .ttl_ms = call->op.ttl_ms,
        .outcome = outcome,
        .position = keyed->position,
        .owner = slice_text(held->owner),
    };
    uint64_t token = held->belief.until_ns > call->returned_ns ? held->belief.token : 0;
    held_lease_answered(&held->holding, &answer);
    if (token != 0 && held->holding.state == HELD_LEASE_STATE_LOST) {
        (void)fprintf(history,
                      "{\"kind\":\"told\",\"owner\":\"%s\",\"key\":\"%s\",\"token\":%" PRIu64
                      ",\"at_ns\":%" PRIu64 "}\n",
                      held->owner, held->key, token, call->returned_ns);
    }
}

/* Ends the line of a call that has no outcome. */
static void conclude_error(struct caller *caller, const struct call *call, uint32_t idx,
                           enum status st)
{
    enum api_error error = status_api_error(st);
    (void)fprintf(caller->history, ",\"error\":\"%s\"}\n", api_error_name(error));
    if (error != API_ERROR_UNKNOWN && error != API_ERROR_UNAVAILABLE) {
        (void)fprintf(stderr, "caller %u: %s: %s\n", caller->number,
                      proto_method_name(call->method), status_text(st));
        caller->unexpected = true;
    }
    if (call->method == PROTO_METHOD_OWNER || call->method == PROTO_METHOD_RELEASE) {
        return;
    }
    struct held_lease *holding = &call->held[idx]->holding;
    if (error == API_ERROR_UNKNOWN) {
        held_lease_unknown(holding, call->numbers[idx]);
    } else {
        held_lease_not_done(holding, call->numbers[idx]);
    }
}

/* Brings the belief up to what `holding` says now; between two calls of this nothing changes it. */
static void follow(struct caller *caller, struct held *held, uint64_t now_ns)
{
    struct belief *belief = &held->belief;
    enum held_lease_state news;
    (void)held_lease_news(&held->holding, now_ns, &news);
    uint64_t until_ns = held_lease_until_ns(&held->holding);
    bool goes_on =
        until_ns > now_ns && belief->until_ns > now_ns && belief->token == held->holding.token;
    if (!goes_on) {
        end_belief(caller, held, now_ns);
    }
    if (until_ns > now_ns) {
        if (belief->token == 0) {
            *belief = (struct belief){.token = held->holding.token, .from_ns = now_ns};
        }
        belief->until_ns = until_ns;
    }
}

static void end_belief(struct caller *caller, struct held *held, uint64_t now_ns)
{
    struct belief *belief = &held->belief;
    if (belief->token != 0) {
        (void)fprintf(caller->history,
                      "{\"kind\":\"belief\",\"owner\":\"%s\",\"key\":\"%s\",\"token\":%" PRIu64
                      ",\"from_ns\":%" PRIu64 ",\"until_ns\":%" PRIu64 "}\n",
                      held->owner, held->key, belief->token, belief->from_ns,
                      min_u64(belief->until_ns, now_ns));
    }
    *belief = (struct belief){0};
}

/* The line of a call on one key, as far as it was known before it was sent, and its times. */
static void write_asked(const struct caller *caller, const struct call *call, uint32_t idx)
{
    const struct key_item *item = &call->items[idx];
    const struct op *op = &call->op;
    FILE *history = caller->history;
    (void)fprintf(history,
                  "{\"kind\":\"op\",\"client\":%u,\"node\":\"%s\",\"key\":\"%s\",\"owner\":\"%s\""
                  ",\"op\":\"%s\",\"call_ns\":%" PRIu64 ",\"return_ns\":%" PRIu64,
                  caller->number, caller->node, call->held[idx]->key, call->held[idx]->owner,
                  proto_method_name(call->method), call->sent_ns, call->returned_ns);
    if (op->ttl_ms != 0) {
        (void)fprintf(history, ",\"ttl_ms\":%" PRIu64, op->ttl_ms);
    }
    if (op->adopt) {
        (void)fprintf(history, ",\"adopt\":true,\"grace_ms\":%" PRIu64, op->grace_ms);
    }
    if (item->has_if_token) {
        (void)fprintf(history, ",\"if_token\":%" PRIu64, item->if_token);
    }
    if (item->identity.base != nullptr) {
        (void)fprintf(history, ",\"identity\":\"%.*s\"", (int)item->identity.len,
                      (const char *)item->identity.base);
    }
    (void)fprintf(history, "%s%s%s", op->destroy ? ",\"destroy\":true" : "",
                  op->reestablish ? ",\"reestablish\":true" : "",
                  call->stale ? ",\"stale\":true" : "");
}

static void write_holder(FILE *history, const struct holder *holder)
{
    (void)fprintf(history,
                  ",\"holder\":{\"owner\":\"%.*s\",\"state\":\"%s\",\"token\":%" PRIu64
                  ",\"ms_left\":%" PRIu64 "}",
                  (int)holder->owner.len, (const char *)holder->owner.base,
                  lease_state_name(holder->state), holder->token, holder->ms_left);
}

/* The last thing on the line of an outcome. */
static void write_position(FILE *history, struct position position, uint64_t clock_ms)
{
    (void)fprintf(history, ",\"index\":%" PRIu64 ",\"place\":%u,\"clock_ms\":%" PRIu64 "}\n",
                  position.index, position.place, clock_ms);
}
