/* A parameter without a row here is refused. That keeps out those that mean nothing over HTTP, such
 * as instants of the node's clock, and a token in the body or the URL. */
#include "node/api/json/json_params.h"

#include "fsm/codec/operations.h"

#define SAME(name, type, id)          name, name, JSON_PARAM_TYPE_##type, PROTO_PARAM_##id
#define AS(name, wire_name, type, id) name, wire_name, JSON_PARAM_TYPE_##type, PROTO_PARAM_##id

#define MANY_KEYS (OP_FIELD_KEYS | OP_FIELD_BARE_KEYS)
#define MAY_GRANT (OP_FIELD_KEYS | OP_FIELD_KEY_META)

/* The first rows are those of a request alone. From `key` on they also describe an element of
 * `keys`. */
static const struct json_param params[] = {
    {SAME("ns", TEXT, NS), 0, "The namespace. Default: `default`; for a watch, all."},
    {SAME("owner", TEXT, OWNER), OP_FIELD_OWNER,
     "Who asks, unique for each process; in a read, a filter."},
    {SAME("ttl_ms", NUMBER, TTL_MS), OP_FIELD_TTL_MS, "How long the lease lasts: 10..86400000."},
    {SAME("keys", ARRAY, KEYS), MANY_KEYS, "Up to 10,000 keys, in place of `key`."},
    {AS("permits", "!permits", ARRAY, PERMITS), MAY_GRANT,
     "1..8 permits, granted with the lease or not at all. Name the narrowest limit first."},
    {SAME("wait_ms", NUMBER, WAIT_MS), 0, "How long to wait a refusal out: 0..60000."},
    {SAME("stay", FLAG, STAY), 0, "Keep the place in the queue when the wait runs out."},
    {SAME("destroy", FLAG, DESTROY), OP_FIELD_DESTROY, "Grant the lease as a teardown marker."},
    {SAME("adopt", FLAG, ADOPT), OP_FIELD_GRACE_MS, "Grant only a key unowned for `grace_ms`."},
    {SAME("grace_ms", NUMBER, GRACE_MS), OP_FIELD_GRACE_MS, "The grace of `adopt`."},
    {SAME("reestablish", FLAG, REESTABLISH), OP_FIELD_REESTABLISH, "Grant an absent lease again."},
    {SAME("set_version", DIGITS, SET_VERSION), OP_FIELD_SET_VERSION, "The version seen last."},
    {SAME("index", DIGITS, INDEX), 0,
     "The `index` of your last reply, or \"0\". It keeps a late write from undoing your later "
     "ones: that fails with OVERTAKEN. A renewal or purge ignores it."},
    {SAME("prefix", TEXT, PREFIX), 0, "Only keys that begin with this."},
    {SAME("state", TEXT, STATE), 0, "Only leases in this state: `own` or `del`."},
    {SAME("after", TEXT, AFTER), 0, "Only keys greater than this, in byte order."},
    {SAME("from", HEX, FROM), 0, "Continue at the `resume` of an earlier reply or event."},
    {SAME("limit", NUMBER, LIMIT), 0, "The size of a page: 1..1000."},
    {SAME("stale", FLAG, STALE), 0, "Answer from this node's table, without a quorum."},
    {SAME("why", FLAG, WHY), 0, "Also ask all members who holds, who waits and who held before."},
    {SAME("why_token", DIGITS, WHY_TOKEN), 0, "Also say how the lease with this token ended."},
    {SAME("timeout_ms", NUMBER, TIMEOUT_MS), 0,
     "The deadline, counted from receipt: 1..60000. Default: 5000 more than any wait."},
    {SAME("key", TEXT, KEY), OP_FIELD_KEY | MANY_KEYS, "1..512 bytes without control characters."},
    {SAME("if_token", DIGITS, IF_TOKEN), OP_FIELD_KEY_IF_TOKEN | MANY_KEYS,
     "Act only on the lease with this fencing token. A claim needs `destroy` for it."},
    {SAME("meta", TEXT, META), MAY_GRANT, "Up to 1,024 bytes that are stored with the lease."},
    {AS("meta_base64", "meta", BASE64, META), MAY_GRANT, "`meta` that is not UTF-8."},
    {SAME("identity", TEXT, IDENTITY), MAY_GRANT, "Up to 32 bytes that must match the lease's."},
    {AS("identity_base64", "identity", BASE64, IDENTITY), MAY_GRANT,
     "`identity` that is not UTF-8."},
    {0},
};

static const struct json_param permit_params[] = {
    {SAME("key", TEXT, KEY), 0, "The key on which the permit counts."},
    {SAME("weight", NUMBER, PERMITS), 0, "How much it counts. Default: 1."},
    {SAME("limit", NUMBER, PERMITS), 0, "The most that all permits there may weigh together."},
    {SAME("exclusive", FLAG, PERMITS), 0, "Admit no other permit or lease on that key."},
    {0},
};

bool json_params_need_index(enum proto_method method)
{
    enum op_kind op = proto_method_op(method);
    return op == OP_KIND_RELEASE || op == OP_KIND_RELEASE_ALL;
}

const struct json_param *json_params(void)
{
    return params;
}

const struct json_param *json_params_of_element(const struct json_param *param)
{
    CHECK(param->type == JSON_PARAM_TYPE_ARRAY);
    return param->id == PROTO_PARAM_KEYS ? json_param_find(params, slice_text("key"))
                                         : permit_params;
}

const struct json_param *json_param_find(const struct json_param *table, struct slice name)
{
    for (const struct json_param *param = table; param->name != nullptr; param++) {
        if (slice_equal(name, slice_text(param->name))) {
            return param;
        }
    }
    return nullptr;
}

bool json_api_serves(enum proto_method method)
{
    const struct proto_method_spec *spec = proto_method_spec(method);
    return (spec->callers & CALLER_HTTP_TOKEN) != 0 && spec->role >= ACCESS_ROLE_READ &&
           spec->role <= ACCESS_ROLE_MANAGE;
}
