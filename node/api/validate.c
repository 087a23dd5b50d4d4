/* Writes are validated by the state machine's own rules (op_validate). The rules for reads and for
 * the bootstrap of a cluster are here. */
#include "node/api/validate.h"

#include "fsm/codec/command.h"
#include "node/dispatch/queue_reply.h"
#include "node/router/watchers.h"

/* Lower limits for cluster settings. The state machine accepts smaller values, but no cluster would
 * work with them. */
static const struct {
    const char *name;
    const char *rule;
    uint64_t min;
} settings_floors[] = {
    /* The limit on origins, the nodes' sessions by which the cluster deduplicates requests. Every
     * node needs one, and must start a new one if the cluster forgets it. */
    {"origins_max", "must be 1024..1000000", 1024},
    /* The cluster must remember a node's session for deduplication as long as a request may be
     * resent, which is until the request's deadline. */
    {"origin_retention_ms", "must be a whole number of milliseconds in 60000..86400000 (1m..24h)",
     DEADLINE_MS_MAX},
    /* The number of expired leases removed per log entry must be high enough to remove them faster
     * than they accumulate. */
    {"removal_slice", "must be 100..1000", 100},
};

static enum status validate_settings(const struct op *op, struct violation *out_violation);
static enum status validate_wait(const struct proto_request *request,
                                 struct violation *out_violation);
static enum status validate_read(const struct proto_request *request,
                                 struct violation *out_violation);
static enum status validate_init(const struct proto_request *request,
                                 struct violation *out_violation);

enum status request_validate(const struct proto_request *request, struct violation *out_violation)
{
    enum status st = STATUS_OK;
    if (proto_method_op(request->method) != 0) {
        st = op_validate(&request->op, out_violation);
        if (st == STATUS_OK && request->op.settings_given != 0) {
            st = validate_settings(&request->op, out_violation);
        }
        st = st == STATUS_OK ? validate_wait(request, out_violation) : st;
        if (st == STATUS_OK && request->only_new && request->op.key_count > 1) {
            violation_set_text(out_violation, "only_new", "true", "goes with one key");
            st = STATUS_INVALID;
        }
    } else if (request->method == PROTO_METHOD_WATCH || request->op.ns.base != nullptr) {
        st = validate_read(request, out_violation); /* a read of leases */
    } else if (request->method == PROTO_METHOD_CLUSTER_INIT) {
        st = validate_init(request, out_violation);
    }
    if (st == STATUS_OK && proto_reply_len_max(request) > MESSAGE_LEN_MAX) {
        violation_set_u64(out_violation, "keys", request->op.key_count,
                          "the largest reply must fit one message of 8 MiB");
        st = STATUS_INVALID;
    }
    return st;
}

static enum status validate_settings(const struct op *op, struct violation *out_violation)
{
    struct settings settings = op->settings;
    for (size_t i = 0; i < sizeof settings_floors / sizeof settings_floors[0]; i++) {
        unsigned idx = 0;
        CHECK(settings_find(slice_text(settings_floors[i].name), &idx));
        uint64_t value = *settings_at(&settings, idx);
        if ((op->settings_given >> idx & 1) != 0 && value < settings_floors[i].min) {
            violation_set_u64(out_violation, settings_floors[i].name, value,
                              settings_floors[i].rule);
            return STATUS_INVALID;
        }
    }
    return STATUS_OK;
}

/* Checks wait_ms, the time that a request may wait for a held key. It must be 0 in a request for
 * several keys, and must not exceed the request's timeout. If the request has an absolute deadline
 * instead, the node does not know the original timeout and accepts up to DEADLINE_MS_MAX; the wait
 * still ends at the deadline. */
static enum status validate_wait(const struct proto_request *request,
                                 struct violation *out_violation)
{
    uint64_t deadline_ms = request->deadline_ns == 0 ? DEADLINE_MS_DEFAULT : DEADLINE_MS_MAX;
    if (request->wait_ms > (request->op.key_count > 1 ? 0 : deadline_ms)) {
        violation_set_u64(out_violation, "wait_ms", request->wait_ms, PROTO_RULE_WAIT_MS);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

static enum status validate_read(const struct proto_request *request,
                                 struct violation *out_violation)
{
    enum status st = STATUS_OK;
    struct watch_position from;
    if (request->op.ns.base != nullptr) {
        st = namespace_validate(request->op.ns, out_violation);
    }
    bool describes = request->method == PROTO_METHOD_DESCRIBE;
    if (st == STATUS_OK && request->from.base != nullptr &&
        !(describes ? request->from.len == QUEUE_REPLY_RESUME_LEN
                    : watch_position_read(request->from, &from))) {
        violation_set(out_violation, "from", request->from, PROTO_RULE_FROM);
        st = STATUS_INVALID;
    }
    if (st == STATUS_OK && request->op.owner.base != nullptr) {
        st = owner_validate(request->op.owner, out_violation);
    }
    if (st == STATUS_OK && request->waiter.base != nullptr &&
        owner_validate(request->waiter, out_violation) != STATUS_OK) {
        out_violation->field = "waiter";
        st = STATUS_INVALID;
    }
    if (request->method == PROTO_METHOD_OWNER && st == STATUS_OK &&
        (request->op.key_count < 1 || request->op.key_count > KEYS_MAX)) {
        violation_set_u64(out_violation, "keys", request->op.key_count, "must be 1..10000 keys");
        st = STATUS_INVALID;
    }
    if (describes && st == STATUS_OK && request->op.key_count != 1) {
        violation_set_u64(out_violation, "keys", request->op.key_count, RULE_ONE_KEY);
        st = STATUS_INVALID;
    }
    for (uint32_t i = 0; i < request->op.key_count && st == STATUS_OK; i++) {
        st = key_validate(request->op.keys[i].key, out_violation);
    }
    if (st == STATUS_OK && request->prefix.len > 0) {
        st = key_validate(request->prefix, out_violation);
        if (st != STATUS_OK) {
            out_violation->field = "prefix";
        }
    }
    return st;
}

/* Validates the parameters of `cluster init`: the number of voters and the token floor (the lower
 * bound for the new cluster's fencing tokens). */
static enum status validate_init(const struct proto_request *request,
                                 struct violation *out_violation)
{
    struct settings settings = settings_default();
    if (request->voters_wanted != 0) {
        settings.voters_wanted = request->voters_wanted;
    }
    enum status st = settings_validate(&settings, out_violation);
    if (st != STATUS_OK) {
        out_violation->field = "voters";
    } else if (request->has_token_floor && request->token_floor > TOKEN_FLOOR_MAX) {
        violation_set_u64(out_violation, "token_floor", request->token_floor, RULE_TOKEN_FLOOR);
        st = STATUS_INVALID;
    }
    return st;
}
