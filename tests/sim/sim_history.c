/* Keys and owners of the simulation need no escaping. */
#include "tests/sim/sim_history.h"

#include <inttypes.h>

#include "tests/sim/sim_faults.h"
#include "tests/sim/sim_limits.h"

static void put_asked(FILE *out, const struct sim_said *said);
static void put_redis(const struct sim *sim, const struct sim_said *said);
static void put_holder(FILE *out, struct slice owner, enum lease_state state, uint64_t token,
                       uint64_t ms_left);
static void put_outcome(FILE *out, const struct sim_said *said);
static void put_read(FILE *out, const struct proto_reply *reply);
static void put_description(FILE *out, const struct proto_description *description);
static void put_position(FILE *out, struct position position, uint64_t clock_ms);

void sim_history_begin(struct sim *sim)
{
    if (sim->config.history != nullptr) {
        (void)fprintf(sim->config.history,
                      "{\"kind\":\"history\",\"fresh\":true,\"retention_ms\":%llu}\n",
                      sim_limits_has_budget() ? 1 : TOMBSTONE_RETENTION_MS_DEFAULT);
    }
}

void sim_history_said(struct sim *sim, const struct sim_said *said)
{
    FILE *out = sim->config.history;
    if (out == nullptr) {
        return;
    }
    put_asked(out, said);
    (void)fputs(said->request->only_new ? ",\"only_new\":true" : "", out);
    (void)fprintf(out, ",\"call_ns\":%" PRIu64 ",\"return_ns\":%" PRIu64, said->called_ns,
                  sim->clock.now_ns);
    if (said->error != API_ERROR_NONE) {
        (void)fprintf(out, ",\"error\":\"%s\"%s", api_error_name(said->error),
                      said->by_node ? ",\"by_node\":true" : "");
    } else if (said->outcome != nullptr) {
        put_outcome(out, said);
    } else if (said->request->method == PROTO_METHOD_OWNER) {
        put_read(out, said->reply);
    } else if (said->request->method == PROTO_METHOD_DESCRIBE) {
        CHECK(!said->reply->more);
        put_read(out, said->reply);
        put_description(out, &said->reply->description);
    } else {
        (void)fprintf(out, ",\"outcome\":\"DONE\"");
        put_position(out, said->reply->position, said->reply->clock_ms);
    }
    (void)fprintf(out, "}\n");
    if (said->request->op.redis && sim_faults_clocks_good(sim)) {
        put_redis(sim, said);
    }
}

void sim_history_believed(struct sim *sim, const struct sim_believed *believed)
{
    if (sim->config.history != nullptr && sim_faults_clocks_good(sim)) {
        (void)fprintf(sim->config.history,
                      "{\"kind\":\"belief\",\"key\":\"k%u\",\"owner\":\"%s\",\"token\":%" PRIu64
                      ",\"from_ns\":%" PRIu64 ",\"until_ns\":%" PRIu64 "}\n",
                      believed->key, believed->owner, believed->token, believed->from_ns,
                      believed->until_ns);
    }
}

static void put_asked(FILE *out, const struct sim_said *said)
{
    const struct op *op = &said->request->op;
    (void)fprintf(out, "{\"kind\":\"op\",\"client\":%u,\"node\":\"n%u.%u\",\"key\":\"%.*s\"",
                  said->client, said->node->idx, said->node_incarnation,
                  said->item == nullptr ? 1 : (int)said->item->key.len,
                  said->item == nullptr ? "*" : (const char *)said->item->key.base);
    (void)fprintf(out, ",\"owner\":\"%s\",\"op\":\"%s\",\"ttl_ms\":%" PRIu64, said->owner,
                  proto_method_name(said->request->method), op->ttl_ms);
    (void)fprintf(out, "%s%s", op->destroy ? ",\"destroy\":true" : "",
                  op->reestablish ? ",\"reestablish\":true" : "");
    (void)fprintf(out, ",\"ns\":\"%.*s\"%s", (int)op->ns.len, (const char *)op->ns.base,
                  op->remote ? ",\"remote\":true" : "");
    if (op->redis) {
        struct slice identity = said->item->identity;
        (void)fprintf(out, ",\"redis\":true,\"add\":%s,\"identity\":\"%.*s\"",
                      op->add ? "true" : "false", (int)identity.len,
                      identity.len > 0 ? (const char *)identity.base : "");
    }
    for (uint32_t i = 0; i < op->permit_count; i++) {
        const struct permit *permit = &op->permits[i];
        (void)fprintf(out,
                      "%s{\"key\":\"%.*s\",\"weight\":%" PRIu64 ",\"limit\":%" PRIu64
                      ",\"exclusive\":%s}%s",
                      i == 0 ? ",\"permits\":[" : ",", (int)permit->key.len,
                      (const char *)permit->key.base, permit->weight, permit->limit,
                      permit->exclusive ? "true" : "false", i + 1 == op->permit_count ? "]" : "");
    }
    if (op->adopt) {
        (void)fprintf(out, ",\"adopt\":true,\"grace_ms\":%" PRIu64, op->grace_ms);
    }
    if (said->item != nullptr && said->item->has_if_token) {
        (void)fprintf(out, ",\"if_token\":%" PRIu64, said->item->if_token);
    }
}

/* The same call again, with no more than a Redis client learns of it. */
static void put_redis(const struct sim *sim, const struct sim_said *said)
{
    FILE *out = sim->config.history;
    const struct op *op = &said->request->op;
    const char *name = said->request->method == PROTO_METHOD_OWNER ? "get"
                       : op->kind == OP_KIND_CLAIM                 ? "set"
                       : op->kind == OP_KIND_RELEASE               ? "release"
                       : op->reestablish                           ? "set_or_expire"
                       : op->add                                   ? "add"
                                                                   : "expire";
    struct slice value = slice_text(said->owner);
    const char *field = "outcome";
    const char *word = "NO";
    if (said->error != API_ERROR_NONE) {
        field = "error";
        word = api_error_name(said->error);
    } else if (said->outcome != nullptr) {
        const struct outcome *outcome = &said->outcome->outcome;
        word = outcome->token != 0 || outcome->kind == OUTCOME_KIND_RELEASED ? "YES" : "NO";
    } else if (said->reply->leases[0].key.base != nullptr) {
        word = "YES";
        value = said->reply->leases[0].meta;
    }
    (void)fprintf(
        out,
        "{\"kind\":\"redis\",\"op\":\"%s\",\"key\":\"%.*s\",\"value\":\"%.*s\","
        "\"ttl_ms\":%" PRIu64 ",\"call_ns\":%" PRIu64 ",\"return_ns\":%" PRIu64 ",\"%s\":\"%s\"}\n",
        name, (int)said->item->key.len, (const char *)said->item->key.base, (int)value.len,
        (const char *)value.base, op->ttl_ms, said->called_ns, sim->clock.now_ns, field, word);
}

static void put_holder(FILE *out, struct slice owner, enum lease_state state, uint64_t token,
                       uint64_t ms_left)
{
    (void)fprintf(out,
                  ",\"holder\":{\"owner\":\"%.*s\",\"state\":\"%s\",\"token\":%" PRIu64
                  ",\"ms_left\":%" PRIu64 "}",
                  (int)owner.len, (const char *)owner.base, lease_state_name(state), token,
                  ms_left);
}

static void put_outcome(FILE *out, const struct sim_said *said)
{
    const struct outcome *outcome = &said->outcome->outcome;
    (void)fprintf(out, ",\"outcome\":\"%s\"", outcome_kind_name(outcome->kind));
    if (outcome->token != 0) {
        (void)fprintf(out, ",\"token\":%" PRIu64 ",\"ms_left\":%" PRIu64, outcome->token,
                      sub_or_zero_u64(outcome->expiry_ms, said->outcome->clock_ms));
    }
    if (outcome->held_before) {
        (void)fprintf(out, ",\"held_before\":true");
    }
    if (outcome->kind == OUTCOME_KIND_GRACE) {
        (void)fprintf(out, ",\"grace_ms_left\":%" PRIu64, outcome->grace_ms_left);
    }
    if (outcome->kind == OUTCOME_KIND_FULL) {
        const struct blocked *blocked = &outcome->blocked;
        (void)fprintf(out,
                      ",\"blocked\":{\"key\":\"%.*s\",\"used\":%" PRIu64 ",\"limit\":%" PRIu64
                      ",\"waiting\":%" PRIu64 "}",
                      (int)blocked->key.len, (const char *)blocked->key.base, blocked->used,
                      blocked->limit, blocked->waiting);
    }
    const struct holder *holder = &outcome->holder;
    if (holder->owner.base != nullptr) {
        put_holder(out, holder->owner, holder->state, holder->token, holder->ms_left);
    }
    put_position(out, said->outcome->position, said->outcome->clock_ms);
}

static void put_read(FILE *out, const struct proto_reply *reply)
{
    const struct lease_view *lease = &reply->leases[0];
    if (lease->key.base == nullptr) {
        (void)fprintf(out, ",\"outcome\":\"NONE\"");
    } else {
        (void)fprintf(out, ",\"outcome\":\"LEASE\"");
        put_holder(out, lease->owner, lease->state, lease->token,
                   sub_or_zero_u64(lease->expiry_ms, reply->clock_ms));
    }
    put_position(out, reply->position, reply->clock_ms);
}

static void put_description(FILE *out, const struct proto_description *description)
{
    (void)fprintf(out, ",\"shown\":{\"used\":%" PRIu64, description->used);
    for (unsigned waiting = 0; waiting <= 1; waiting++) {
        const char *comma = "";
        (void)fprintf(out, ",\"%s\":[", waiting ? "waiters" : "holders");
        for (uint32_t i = 0; i < description->share_count; i++) {
            const struct share_view *share = &description->shares[i];
            if (share->waiting != (waiting == 1)) {
                continue;
            }
            (void)fprintf(out,
                          "%s{\"key\":\"%.*s\",\"owner\":\"%.*s\",\"%s\":%" PRIu64
                          ",\"weight\":%" PRIu64 ",\"limit\":%" PRIu64 "}",
                          comma, (int)share->key.len, (const char *)share->key.base,
                          (int)share->owner.len, (const char *)share->owner.base,
                          waiting ? "ticket" : "token", waiting ? share->number : share->token,
                          share->weight, share->limit);
            comma = ",";
        }
        (void)fprintf(out, "]");
    }
    (void)fprintf(out, "}");
}

static void put_position(FILE *out, struct position position, uint64_t clock_ms)
{
    (void)fprintf(out, ",\"index\":%" PRIu64 ",\"place\":%" PRIu32 ",\"clock_ms\":%" PRIu64,
                  position.index, position.place, clock_ms);
}
